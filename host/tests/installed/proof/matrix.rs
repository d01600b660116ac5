//! The crash matrix: every point of a delivery, with every kind of fault, for each kind of partner.

use std::collections::BTreeMap;
use std::sync::Mutex;

use anyhow::Context as _;
use waybill_tests::sftp_server::Action;
use waybill_tests::{is_current, repository};

use super::checker::check;
use super::history::{COLLECTS, FTPS, HTTPS, HTTPS_BY_ID, HTTPS_IN_CHUNKS, KEEPS};
use super::lane::{Blow, Call, Doubt, Lane, Outcome, Point};

const PAGE: &str = "docs/reference/crash-matrix.md";
const BLOWS: [Blow; 3] = [Blow::Kill, Blow::Freeze, Blow::Cut];
/// Cells mostly wait for leases, so several run at once.
const LANES: usize = 10;

#[test]
#[ignore = "make crash-matrix"]
fn del_11_every_cell_with_kept_files() -> anyhow::Result<()> {
    every_cell("keeps files", KEEPS)
}

#[test]
#[ignore = "make crash-matrix"]
fn del_11_every_cell_with_collected_files() -> anyhow::Result<()> {
    every_cell("collects files", COLLECTS)
}

#[test]
#[ignore = "make crash-matrix"]
fn del_11_every_cell_over_ftps() -> anyhow::Result<()> {
    every_cell("keeps files, over FTPS", FTPS)
}

#[test]
#[ignore = "make crash-matrix"]
fn del_11_every_cell_at_an_api() -> anyhow::Result<()> {
    every_cell("has an API with a status route", HTTPS)
}

#[test]
#[ignore = "make crash-matrix"]
fn del_11_every_cell_at_an_api_with_its_own_ids() -> anyhow::Result<()> {
    every_cell("has an API that assigns the ids", HTTPS_BY_ID)
}

#[test]
#[ignore = "make crash-matrix"]
fn del_11_every_cell_of_an_upload_in_chunks() -> anyhow::Result<()> {
    every_cell("has an API that takes chunks", HTTPS_IN_CHUNKS)
}

#[test]
fn del_11_the_cells_around_the_fence() -> anyhow::Result<()> {
    let at = |name: &str, after| Point { call: Call::Database(name.to_owned()), nth: 1, after };
    let cells = [(at("intend_publish", true), Blow::Kill), (at("finish_delivery", false), Blow::Freeze)];
    assert_eq!(run(KEEPS, &cells, 1)?, [Outcome::ProvenUndelivered, Outcome::Delivered]);
    Ok(())
}

#[test]
fn del_11_the_cells_around_the_rename_over_ftps() -> anyhow::Result<()> {
    let rename = |after, blow| (Point { call: Call::Server(Action::PosixRename), nth: 1, after }, blow);
    let outcomes = run(FTPS, &[rename(false, Blow::Cut), rename(true, Blow::Kill)], 1)?;
    assert_eq!(outcomes, [Outcome::ProvenUndelivered, Outcome::Delivered]);
    Ok(())
}

#[test]
fn del_11_the_cells_around_the_commit_to_an_api() -> anyhow::Result<()> {
    let commit = |after, blow| (Point { call: Call::Api("POST".to_owned()), nth: 1, after }, blow);
    let outcomes = run(HTTPS, &[commit(false, Blow::Cut), commit(true, Blow::Kill)], 1)?;
    assert_eq!(outcomes, [Outcome::Unknown(Doubt::NotAtTheApi), Outcome::Delivered]);
    Ok(())
}

#[test]
fn del_11_a_collected_file_counts_once_the_reply_to_its_rename_is_recorded() -> anyhow::Result<()> {
    let answer = |after| (Point { call: Call::Database("append_evidence".to_owned()), nth: 2, after }, Blow::Kill);
    let outcomes = run(COLLECTS, &[answer(false), answer(true)], 1)?;
    assert_eq!(outcomes, [Outcome::Unknown(Doubt::TemporaryGone), Outcome::Delivered]);
    Ok(())
}

/// Tries every point with every kind of fault, and compares the outcomes with this partner's section of the page.
fn every_cell(partner: &str, contract: &str) -> anyhow::Result<()> {
    // A delivery that a busy machine has delayed checks the final name once more, which other deliveries do not.
    let trials = (0..3).map(|_| block_on(async { Lane::start(contract, None).await?.points().await }));
    let points = trials.collect::<anyhow::Result<Vec<_>>>()?.into_iter().min_by_key(Vec::len).unwrap();
    let cells: Vec<_> = points.iter().flat_map(|point| BLOWS.map(|blow| (point.clone(), blow))).collect();
    let outcomes = run(contract, &cells, LANES)?;
    let table = report(&points, &outcomes);
    println!("{table}");
    // Where files are collected, and at an API, absence proves nothing. The lane checks the cause of each unknown outcome.
    assert!(
        [COLLECTS, HTTPS, HTTPS_BY_ID, HTTPS_IN_CHUNKS].contains(&contract) || 50 * unknown(&outcomes) < outcomes.len(),
        "2 % or more stay unknown"
    );

    let (page, heading) = (std::fs::read_to_string(repository().join(PAGE))?, format!("## A partner that {partner}\n"));
    let (before, section) = page.split_once(&heading).with_context(|| format!("{PAGE} lacks the heading {heading}"))?;
    let after = section.find("\n## ").map_or("", |next| section.split_at(next).1);
    is_current(PAGE, &format!("{before}{heading}\n{table}{after}"));
    Ok(())
}

fn run(contract: &str, cells: &[(Point, Blow)], lanes: usize) -> anyhow::Result<Vec<Outcome>> {
    let (open, results) = (Mutex::new(cells.iter().enumerate()), Mutex::new(BTreeMap::new()));
    let work = async || {
        let mut lane = Lane::start(contract, None).await?;
        for (place, (point, blow)) in std::iter::from_fn(|| open.lock().unwrap().next()) {
            let result = cell(&mut lane, point, *blow).await.with_context(|| format!("{blow:?} {}", name(point)));
            println!("{}/{} {blow:?} {}: {result:?}", place + 1, cells.len(), name(point));
            if result.is_err() {
                lane = Lane::start(contract, None).await?;
            }
            results.lock().unwrap().insert(place, result);
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let lanes: Vec<_> = (0..lanes).map(|_| scope.spawn(|| block_on(work()))).collect();
        lanes.into_iter().try_for_each(|lane| lane.join().unwrap())
    })?;
    results.into_inner().unwrap().into_values().collect()
}

async fn cell(lane: &mut Lane, point: &Point, blow: Blow) -> anyhow::Result<Outcome> {
    let (key, outcome) = lane.suffer(point, blow).await?;
    let broken = check(&lane.history().await?);
    anyhow::ensure!(broken.is_empty(), "{broken:#?}");
    lane.finish(&key, &outcome).await.map(|()| outcome)
}

fn report(points: &[Point], outcomes: &[Outcome]) -> String {
    let (mut rows, mut reasons) = (String::new(), Vec::new());
    for (point, row) in points.iter().zip(outcomes.chunks(BLOWS.len())) {
        let cells = row.iter().map(|outcome| match outcome {
            Outcome::Delivered => "delivered".to_owned(),
            Outcome::ProvenUndelivered => "**proven undelivered**".to_owned(),
            Outcome::Unknown(why) => {
                reasons.extend((!reasons.contains(&why)).then_some(why));
                format!("**unknown** ({})", reasons.iter().position(|known| *known == why).unwrap() + 1)
            }
        });
        rows += &format!("| {} | {} |\n", name(point), cells.collect::<Vec<_>>().join(" | "));
    }
    for (number, why) in (1..).zip(reasons) {
        rows += &format!("\n({number}) {}\n", why_nobody_could_know(*why));
    }
    let share = |cells: usize| {
        let tenths = (1000 * cells + outcomes.len() / 2) / outcomes.len();
        format!("{cells} ({}.{} %)", tenths / 10, tenths % 10)
    };
    let (unknown, proven) =
        (unknown(outcomes), outcomes.iter().filter(|one| **one == Outcome::ProvenUndelivered).count());
    format!(
        "Of {} cells, **{} need a person**: {} stay unknown, and {} are proven undelivered after the fence.\n\n\
         | point | kill | freeze | cut |\n| --- | --- | --- | --- |\n{rows}",
        outcomes.len(),
        share(unknown + proven),
        share(unknown),
        share(proven)
    )
}

fn why_nobody_could_know(doubt: Doubt) -> &'static str {
    match doubt {
        Doubt::TemporaryThere => {
            "No reply is on record, the final name is free, and the temporary file is there. A server that renames in two steps looks \
             the same after the first, if the partner took the file at once. Where the contract says `rename_one_step`, the host \
             removes the temporary file and so proves that nothing arrived."
        }
        Doubt::TemporaryGone => {
            "No reply is on record, and both names are free. Either the rename happened and the partner took the file, or something \
             removed the temporary file before it. An acknowledgment settles that."
        }
        Doubt::NotAtTheApi => {
            "No reply is on record, and the status route does not know the delivery. A request that is still on its way looks the \
             same, and nothing can call it back."
        }
    }
}

fn unknown(outcomes: &[Outcome]) -> usize {
    outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Unknown(_))).count()
}

fn name(point: &Point) -> String {
    let call = match &point.call {
        Call::Database(name) => format!("`{name}`"),
        Call::Server(action) => format!("{action:?}").to_uppercase(),
        Call::Api(method) => method.clone(),
    };
    let nth = if point.nth > 1 { format!(" {}", point.nth) } else { String::new() };
    format!("{} {call}{nth}", if point.after { "after" } else { "before" })
}

/// Commands block, so each lane has a thread, and its server another.
fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?.block_on(work)
}
