//! A schedule's periods have neither gaps nor overlaps, and a period without a job is reported.

use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner, wait};

pub const DESTINATIONS: &str = "partners/acme/destinations.toml";
/// Each file then says which period it has.
pub const BY_PERIOD: &str = "SELECT :period_start::text AS since, :period_end::text AS until";
pub const OFTEN: &str = "[[destination.schedule]]\nname = 'often'\ncron = '*/2 * * * * *'\n";

/// The text of each file that the partner has.
pub fn files(acme: &SftpPartner) -> Vec<String> {
    let names = acme.server.names_in("/").into_iter().filter(|name| name.rsplit('.').next() == Some("csv"));
    names.map(|name| String::from_utf8(acme.server.read(&format!("/{name}")).unwrap()).unwrap()).collect()
}

/// Waits until the partner has this many more files than now.
pub async fn more_files(acme: &SftpPartner, more: usize) -> anyhow::Result<()> {
    let enough = files(acme).len() + more;
    wait::until("more files", async || Ok((files(acme).len() >= enough).then_some(()))).await
}

/// Waits until no job is under way, and checks that the partner's files and these periods follow each other exactly.
pub async fn assert_one_chain(acme: &SftpPartner, without_a_file: &[&Value]) -> anyhow::Result<()> {
    acme.until("waybill job list --status queued --status running --status delivering --json", "[]").await?;
    let time = |text: &str| OffsetDateTime::parse(text, &Rfc3339).expect(text);
    let of_file = |text: &String| {
        let mut row = text.lines().nth(1).unwrap().split(',').map(time);
        (row.next().unwrap(), row.next().unwrap())
    };
    let mut periods: Vec<_> = files(acme).iter().map(of_file).collect();
    periods.extend(
        without_a_file.iter().map(|one| (time(one["start"].as_str().unwrap()), time(one["end"].as_str().unwrap()))),
    );
    periods.sort();
    assert!(periods.len() > 1 && periods.windows(2).all(|pair| pair[0].1 == pair[1].0), "{periods:#?}");
    Ok(())
}

/// Waits until a destination's schedules, as compact JSON, contain this text, and returns them. The rest of
/// `partner show` does not count, because it describes the bundle's files before a host has read them.
pub(super) async fn schedules_with(acme: &SftpPartner, destination: &str, text: &str) -> anyhow::Result<Value> {
    let show = format!("waybill partner show {destination} --runs 3 --json");
    let found = wait::until(text, async || {
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        let shown: Value = serde_json::from_str(&acme.run(&show).stdout).unwrap_or_default();
        Ok(shown.pointer("/destination/schedules").filter(|all| all.to_string().contains(text)).cloned())
    });
    found.await.map_err(|error| error.context(acme.run(&show).said))
}

/// Waits until the database has a schedule of acme with this name.
pub(super) async fn has_schedule(acme: &SftpPartner, name: &str) -> anyhow::Result<Value> {
    schedules_with(acme, "acme", &format!(r#""name":"{name}""#)).await
}

/// All schedules of acme, including those that were removed.
fn schedules(acme: &SftpPartner) -> Value {
    let shown = &acme.ok("waybill partner show acme --json").json()["destination"];
    ["schedules", "removed_schedules"].iter().flat_map(|key| shown[key].as_array().unwrap().clone()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn sch_01_periods_follow_each_other_through_a_rename_a_list_of_times_and_a_removal() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.set_query(BY_PERIOD);
    acme.rule("acme", OFTEN);
    let host = acme.host().await?;
    more_files(&acme, 1).await?;

    // As a new schedule, this one would begin its first period on the first of January.
    acme.edit(DESTINATIONS, OFTEN, "[[destination.schedule]]\nname = 'yearly'\ncron = '0 0 1 1 *'\n");
    has_schedule(&acme, "yearly").await?;
    assert_eq!(schedules(&acme).as_array().unwrap().len(), 1);
    let list = "[[destination.schedule]]\nname = 'listed'\ncron = ['*/4 * * * * *', '1-59/4 * * * * *']\ntime_zone = 'Asia/Kolkata'\n";
    acme.edit(DESTINATIONS, "[[destination.schedule]]\nname = 'yearly'\ncron = '0 0 1 1 *'\n", list);
    has_schedule(&acme, "listed").await?;
    more_files(&acme, 2).await?;

    acme.edit(DESTINATIONS, list, "# none\n");
    host.logs("the schedule was removed").await?;
    acme.until("waybill doctor", "listed has no job from").await?;
    let removed = &schedules(&acme)[0];
    assert_eq!((&removed["removed"], &removed["open_periods"][0]["start"]), (&json!(true), &removed["last_run"]));
    acme.edit(DESTINATIONS, "# none\n", OFTEN);
    has_schedule(&acme, "often").await?;
    more_files(&acme, 2).await?;

    acme.edit(DESTINATIONS, OFTEN, "");
    acme.until("waybill partner show acme", "because the schedule was removed").await?;
    assert_one_chain(&acme, &[&schedules(&acme)[0]["open_periods"][0]]).await?;
    acme.run("waybill job retry --destination acme --schedule often --reason r")
        .refuses(4, "NotOpen")
        .says(4, &["restore the schedule"]);
    acme.ok("waybill job give-up --destination acme --schedule often --reason 'contract ended'");
    assert_eq!(schedules(&acme), json!([]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn sch_02_a_run_whose_key_is_taken_leaves_its_period_open_until_a_person_acts() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.set_query(BY_PERIOD);
    let api_host = ApiHost::of(acme, "").await?;
    let acme = &api_host.acme;
    let (timetable, by_hand) = (
        format!("{OFTEN}key = 'K-%s'\n"),
        "--not-before 2999-01-01T00:00:00Z --scope period_start=a --scope period_end=b",
    );
    acme.rule("acme", &timetable);
    more_files(acme, 1).await?;
    let soon = acme.ok("/usr/bin/date +%s").stdout.trim().parse::<u64>()? / 2 * 2 + 6;
    let takers = [soon, soon + 2].map(|second| acme.create(&format!("K-{second} {by_hand}")));
    api_host.host.logs(&format!("K-{}\"", soon + 4)).await?;

    api_host.host.logs("no job was created").await?;
    acme.run("waybill doctor")
        .says(4, &["open_periods", "schedule_stuck", &format!("K-{soon} was taken (and 1 more)")]);
    api_host.admin.get("/v1/events?cursor=start").is(200, &["schedule.period_open"]);
    api_host.admin.get("/partners/acme?tab=schedule").is(200, &["Send this period", "Skip this period"]);
    let open = api_host.admin.get("/v1/schedules").json[0]["open_periods"].clone();
    let [first, second] = [0, 1].map(|index| open[index]["start"].as_str().unwrap());
    assert_eq!((open[0]["end"].as_str(), open.as_array().unwrap().len()), (Some(second), 2));

    let send = "waybill job retry --destination acme --schedule often --reason checked";
    acme.run(&format!("{send} --key one-for-both")).says(2, &["several periods"]);
    acme.run(&format!("{send} --start {first} --key K-{soon}")).says(4, &["KeyTaken"]);
    acme.ok(&format!("{send} --start {first}"));
    acme.run(&format!("{send} --start {first}")).says(4, &["NotOpen"]);
    acme.run("waybill partner show acme").says(0, &[&format!("the period from {second}")]);
    acme.ok(&format!(
        "waybill job give-up --destination acme --schedule often --start {second} --reason 'sent by mail'"
    ));
    assert!(!acme.run("waybill doctor").said.contains("schedule_stuck"));
    acme.run("waybill audit --target acme").says(0, &["schedule.send_period", "sent by mail"]);

    for job in takers {
        acme.ok(&format!("waybill job cancel {job} --reason test"));
    }
    acme.edit(DESTINATIONS, &timetable, "");
    api_host.host.logs("the schedule was removed").await?;
    assert_one_chain(acme, &[&open[1]]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_hour_repeated_at_the_end_of_summer_time_stays_an_open_period_if_its_key_repeats() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.rule(
        "acme",
        "[[destination.schedule]]\nname = 'hourly'\ncron = '0 0 * * 10 SUN 2026'\ntime_zone = 'Europe/Berlin'\nkey = 'H-%Y%m%d-%H%M'",
    );
    let _host = acme.serve(&["acme"]).await?;
    // After a restore, a person can have past runs made up for.
    acme.ok("waybill partner disable acme --reason test; waybill database restored --reason test");
    acme.ok("waybill database accept --all --lost nothing");
    acme.ok("waybill partner resume acme --schedule hourly --last-run 2026-10-25T01:00:00+02:00 --reason test");
    let caught_up = schedules_with(&acme, "acme", r#""last_run":"2026-10-25T23:00:00+01:00""#).await?;
    let open = &caught_up[0]["open_periods"];
    assert_eq!(
        [&open[0]["start"], &open[0]["end"], &open[1]],
        [&json!("2026-10-25T02:00:00+02:00"), &json!("2026-10-25T02:00:00+01:00"), &Value::Null]
    );
    assert_eq!(acme.count("export_jobs"), 22);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn schedules_that_overlap_repeat_a_key_or_mix_day_and_weekday_get_a_warning() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.set_query(BY_PERIOD);
    let evening = "[[destination.schedule]]\nname = 'evening'\ncron = '0 18 1-7 * MON'\n";
    let hourly = "[[destination.schedule]]\nname = 'hourly'\ncron = '0 * * * *'\ntime_zone = 'Europe/Berlin'\nkey = 'H-%Y%m%d-%H%M'\n";
    acme.rule("acme", &format!("{evening}{hourly}"));
    let warnings = ["evening and hourly", "+MON", "add %s"];
    acme.run("waybill plugin inspect partners/acme").says(0, &warnings);
    let host = acme.serve(&["acme"]).await?;
    assert!(warnings.iter().all(|warning| host.log().contains(warning)), "{}", host.log());
    acme.run("waybill doctor").says(4, &warnings[1..]).says(4, &["schedules_overlap", "hourly waits"]);
    acme.run("waybill partner show acme").says(0, &warnings);
    for warning in warnings {
        schedules_with(&acme, "acme", warning).await?;
    }

    // The schedule that stays covers the other one's time, so nothing is open.
    acme.edit(DESTINATIONS, hourly, "");
    host.logs("schedule.hourly.cron removed").await?;
    assert!(!acme.run("waybill doctor").said.contains("hourly"));
    assert_eq!(schedules(&acme).as_array().unwrap().len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn sch_03_a_run_that_failed_is_sent_with_its_own_period_and_the_corrected_query() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.set_query(&format!("{BY_PERIOD} WHERE 1 / 0 = 1"));
    acme.rule("acme", OFTEN);
    let _host = acme.host().await?;
    let failed = &acme.until("waybill job list --status failed --json", "BuildFailed").await?.json()[0];
    let job = failed["job"].as_str().unwrap();
    let told = acme.run(&format!("waybill job explain {job}"));
    told.says(0, &["\"rows\"", "division by zero", "waybill job retry"]).is_plain(85);

    acme.edit(DESTINATIONS, " WHERE 1 / 0 = 1", "");
    more_files(&acme, 1).await?;
    acme.becomes(&acme.retry(job, "--only-if-unsent"), "Completed").await?;
    let period = ["period_start", "period_end"].map(|bound| failed["scope"][bound].as_str().unwrap()).join(",");
    assert_eq!(files(&acme).iter().filter(|file| file.contains(&period)).count(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn sch_01_a_week_of_a_daily_schedule_is_seven_files_without_a_gap() -> anyhow::Result<()> {
    let acme = SftpPartner::with_clock(&[KEEPS]).await?;
    acme.set_query(BY_PERIOD);
    let until_noon = acme.ok("psql $DB -Atc \"SELECT date_trunc('day', now()) + '36 h' - now()\"").stdout;
    acme.database.pass(&until_noon).await?;
    acme.rule("acme", "[[destination.schedule]]\nname = 'daily'\ncron = '0 6 * * *'\n");
    let _host = acme.host().await?;
    for day in 1..=7 {
        acme.database.pass("1 day").await?;
        acme.completes(day).await?;
    }
    assert_eq!(files(&acme).len(), 7);
    assert_one_chain(&acme, &[]).await
}
