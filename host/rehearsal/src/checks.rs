//! Checks the built file, the final name and the auxiliary files of a case.

use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_bundle::Part;
use waybill_plugin::{BuiltFile, Destination};
use waybill_remote::Names;
use waybill_rules::job::model::{ClaimedJob, Replacement};
use waybill_spool::SpoolFile;

use super::build::build;
use super::case::Case;
use super::kept_bytes::KeptBytes;
use super::report::Check;
use super::runner::{self, CaseRunner, Run};
use super::{RehearsalError, every_row, golden, labels, many_rows, set_checks};

/// The results of the checks, and the files to deliver if they were built and named.
pub(super) struct CheckResults {
    pub checks: Vec<Check>,
    pub files: Vec<KeptBytes>,
}

/// Builds and names the file, and compares both with what the case expects.
pub(super) async fn check(
    runner: &CaseRunner,
    destination: &Destination,
    bless: bool,
) -> Result<CheckResults, RehearsalError> {
    let CaseRunner { bundle, case, .. } = runner;
    let mut checks = Vec::new();
    let mut files = Vec::new();
    let mut single = None;
    if bundle.manifest.members().is_empty() {
        single = single_file(runner, destination, bless, &mut checks).await?;
    } else if let Some(set) = set_checks::check(runner, destination, bless, &mut checks).await? {
        checks.extend(Box::pin(labels::check(runner, bless)).await?);
        checks.extend(Box::pin(many_rows::check(runner, None)).await?);
        checks.extend(Box::pin(every_row::check(runner)).await?);
        match set.archive {
            Some(archive) => single = Some((archive.file, archive.rows)),
            None => files.clone_from(runner.members.get_or_init(|| set.members.iter().map(KeptBytes::of).collect())),
        }
    }
    if !bundle.manifest.has(Part::Destination) {
        let says =
            "none: the bundle has only a builder (`part` in partner.toml), so the file is neither named nor delivered";
        checks.push(Check::good("deliveries", says.to_owned()));
        return Ok(CheckResults { checks, files: Vec::new() });
    }
    if bundle.manifest.members().is_empty() || destination.zips() {
        match name(runner, destination).await {
            Ok(name) => {
                checks.push(named(case, &name));
                files.extend(single.map(|(file, rows)| KeptBytes { name, key: None, file, rows, reference: None }));
            }
            Err(why) => checks.push(Check::bad("final name", why)),
        }
    } else if case.final_name.is_some() {
        let says = "the files of a set have their own names; replace `final_name` with a [[member]] for each file";
        checks.push(Check::bad("final name", says.to_owned()));
    }
    let (manifest, attempt) = (&bundle.manifest, runner::FIRST_ATTEMPT.to_string());
    let mint = |name: &str| Names::mint(&manifest.contract, Some(&manifest.names.temporary), name, &case.key, &attempt);
    if let Some(error) = files.iter().find_map(|file| mint(&file.name).err()) {
        checks.push(Check::bad("names", error.to_string()));
        files.clear();
    }
    Ok(CheckResults { checks, files })
}

/// Builds the file of a bundle without members. Returns it with its rows, if it could be built.
async fn single_file(
    runner: &CaseRunner,
    destination: &Destination,
    bless: bool,
    checks: &mut Vec<Check>,
) -> Result<Option<(SpoolFile, Option<u64>)>, RehearsalError> {
    let CaseRunner { bundle, case, .. } = runner;
    let file = match build(runner, destination, runner::FIRST_ATTEMPT).await? {
        Ok(BuiltFile { file, rows, .. }) if !bundle.manifest.has(Part::Builder) || destination.sends_unchanged() => {
            checks.push(Check::good("file", format!("{} bytes, taken from the case", file.bytes())));
            Some((file, (!destination.sends_unchanged()).then_some(rows)))
        }
        Ok(BuiltFile { file, rows, .. }) => {
            checks.push(Check::good("build", format!("{rows} rows, {} bytes", file.bytes())));
            Some((file, Some(rows)))
        }
        Err(error) => {
            checks.push(Check::bad("build", error.with_places()));
            None
        }
    };
    if let Some((file, rows)) = file.as_ref().filter(|_| bundle.manifest.has(Part::Builder)) {
        checks.push(repeatable(runner, destination, file).await?);
        if let Some(golden) = &case.golden {
            checks.push(golden::compare("golden file", "the built file", golden, &golden::bytes(file).await?, bless)?);
        }
        if rows.is_some() {
            checks.extend(Box::pin(labels::check(runner, bless)).await?);
            checks.extend(Box::pin(many_rows::check(runner, *rows)).await?);
            checks.extend(Box::pin(every_row::check(runner)).await?);
        }
    }
    Ok(file)
}

/// Compares the auxiliary files of the runs without a fault with their golden files. In a set, each name is looked for
/// among the auxiliary files of each file, in their order.
pub(super) fn beside(case: &Case, runs: &[Run], bless: bool) -> Result<Vec<Check>, RehearsalError> {
    const NAME: &str = "file beside";
    let Some(first) = runs.first() else { return Ok(Vec::new()) };
    let checked = case.beside.iter().map(|one| {
        let name_in = |run: &Run| one.name.fill(&run.names, &run.expected.sha256.to_string());
        let run = runs.iter().find(|run| run.truth.beside.contains_key(&name_in(run))).unwrap_or(first);
        let name = name_in(run);
        match run.truth.beside.get(&name) {
            Some(Some(bytes)) => golden::compare(NAME, &name, &one.golden, bytes, bless),
            Some(None) => Ok(Check::bad(NAME, format!("{name} was never written"))),
            None => {
                let declared: Vec<&str> = run.truth.beside.keys().map(String::as_str).collect();
                let declared = if declared.is_empty() { "none".to_owned() } else { declared.join(", ") };
                Ok(Check::bad(
                    NAME,
                    format!("the contract does not declare the auxiliary file {name}; it declares: {declared}"),
                ))
            }
        }
    });
    checked.collect()
}

/// Asks for the final name, and checks that another attempt, an edit and a replacement get the same name.
async fn name(runner: &CaseRunner, destination: &Destination) -> Result<String, String> {
    let stop = CancellationToken::new();
    let named = async |job: &ClaimedJob| {
        runner.bundle.final_name(destination, job, &stop).await.map_err(|error| error.with_places())
    };
    let job = runner::job(&runner.case, runner::FIRST_ATTEMPT);
    let name = named(&job).await?;
    let again = ClaimedJob { attempt: Uuid::new_v4(), attempt_count: 2, ..job.clone() };
    let edited = ClaimedJob { version: 2, ..again.clone() };
    let replacement = Replacement { original: job.id, overwrite_agreed: false, original_expected: None };
    let replacing = ClaimedJob { id: Uuid::new_v4(), replacement: Some(replacement), ..again.clone() };
    for (what, job) in [("another attempt", again), ("an edit", edited), ("a replacement", replacing)] {
        let other = named(&job).await?;
        if other != name {
            return Err(format!(
                "the first attempt of the job named the file {name:?}, but {what} named it {other:?}; build the name only from the delivery key, creation time and settings"
            ));
        }
    }
    Ok(name)
}

fn named(case: &Case, name: &str) -> Check {
    const SAME: &str = "the same for another attempt, an edit and a replacement";
    match &case.final_name {
        Some(expected) if expected != name => {
            Check::bad("final name", format!("the plugin named the file {name:?}, but the case expects {expected:?}"))
        }
        Some(_) => Check::good("final name", format!("{name}, as expected, {SAME}")),
        None => Check::good("final name", format!("{name}, {SAME}; the case does not check it")),
    }
}

/// Checks that another attempt builds the same file from the same rows.
async fn repeatable(
    runner: &CaseRunner,
    destination: &Destination,
    first: &SpoolFile,
) -> Result<Check, RehearsalError> {
    if !runner.case.repeatable {
        return Ok(Check::good("repeatable", "not checked: repeatable = false".to_owned()));
    }
    Ok(match build(runner, destination, Uuid::new_v4()).await? {
        Ok(second) if second.file.sha256() == first.sha256() => {
            Check::good("repeatable", "two attempts build the same file".to_owned())
        }
        Ok(second) => {
            let differ = golden::difference(&golden::bytes(first).await?, &golden::bytes(&second.file).await?);
            Check::bad(
                "repeatable",
                format!(
                    "two attempts built different files from the same rows: they differ {differ}; if that is intended (encryption, the attempt's id in the file), set repeatable = false"
                ),
            )
        }
        Err(error) => Check::bad("repeatable", format!("the second build failed: {}", error.with_places())),
    })
}
