//! A destination's calendar, and the days and parameters in names.

use serde_json::json;
use time::format_description::well_known::Rfc3339;
use time::{Date, Duration, OffsetDateTime};
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::sftp_server::{Action, Fault, Gate, When};
use waybill_tests::{ApiHost, SftpPartner};

use super::periods::{DESTINATIONS, assert_one_chain, more_files, schedules_with};

const MANIFEST: &str = "partners/acme/partner.toml";
const DAYS_OFF: &str = "partners/acme/days-off.csv";
const CALENDAR: &str = "[destination.calendar]\nfile = 'days-off.csv'\nweekend = []\n";

/// Saves the days as a spreadsheet does, in UTF-16.
fn save(acme: &SftpPartner, days: &[Date]) -> anyhow::Result<()> {
    let lines: Vec<String> = days.iter().map(|day| format!("\"Closed, all day\",{day}\r\n")).collect();
    let text = format!("\u{feff}Holiday,Date\r\n{}", lines.concat());
    Ok(std::fs::write(acme.path(DAYS_OFF), text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())?)
}

fn now(acme: &SftpPartner) -> anyhow::Result<OffsetDateTime> {
    Ok(OffsetDateTime::parse(acme.ok("/usr/bin/date -u +%FT%TZ").stdout.trim(), &Rfc3339)?)
}

fn digits(day: Date) -> String {
    day.to_string().replace('-', "")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_changed_calendar_moves_runs_and_expected_files_and_gives_names_and_templates_their_days()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let start = now(&acme)?;
    let day = |days| (start + Duration::days(days)).date();
    let on = |days| format!("{} {}", day(days).day(), u8::from(day(days).month()));
    acme.edit(MANIFEST, "{key}.csv", "{key}_{scope.region}_{period_end-1}_{date+1wd}.csv");
    acme.edit(MANIFEST, "\"csv\"", "'template'");
    let template = "{{ rows | count }}\n{{ period_start }},{{ period_end }},{{ period_end | add_working_days(1) | date(\"%Y%m%d\") }}";
    acme.edit(MANIFEST, "[options]", &format!("[options]\nformat = 'text'\ntemplate = '''{template}'''"));
    let times = format!("cron = ['0 0 {} *', '0 0 {} *']\non_day_off = 'before'", on(4), on(5));
    let schedule =
        format!("[[destination.schedule]]\nname = 'monthly'\n{times}\nkey = 'K%Y%m%d%H%M%S'\nscope.region = 'north'");
    let expected = format!("[destination.expected]\ncron = '0 12 {} *'\non_day_off = 'after'", on(4));
    acme.rule("acme", &format!("{CALENDAR}{schedule}\n{expected}"));

    let inspect = "waybill plugin inspect partners/acme";
    acme.run(inspect).says(4, &["destinations.toml line", "days-off.csv", "os error 2"]);
    acme.ok(&format!("printf 'date\\n2020-12-25\\n03/04/2020\\n' >{DAYS_OFF}"));
    acme.run(inspect).says(4, &["days-off.csv line 3"]);
    acme.edit(DAYS_OFF, "03/04/2020", "");
    acme.run(inspect).says(0, &["after 2020"]);
    for (scope, why) in [("area = 'north'", "parameter region"), ("region = '../n'", "only `-`, `_` and `.`")] {
        acme.edit(DESTINATIONS, "region = 'north'", scope);
        acme.run(inspect).says(4, &[why]);
        acme.edit(DESTINATIONS, scope, "region = 'north'");
    }

    let api_host = ApiHost::of(acme, "").await?;
    let (acme, api) = (&api_host.acme, &api_host.admin);
    schedules_with(acme, "acme", &day(5).to_string()).await?;
    acme.run("waybill partner show acme").says(0, &["after 2020"]);
    acme.until("waybill doctor", "calendar_ends").await?;

    // Both runs move to one moment, and the expected file the other way.
    save(acme, &[day(4), day(5), day(500)])?;
    acme.until("waybill partner show acme --runs 3", &format!("{}T00:00", day(3))).await?.says(0, &["day before"]);
    let listed = api.get("/v1/schedules").json[0].clone();
    assert_eq!((&listed["on_day_off"], &listed["warnings"]), (&json!("before"), &json!([])));
    assert!(listed["next_runs"][1].as_str().unwrap() > day(300).to_string().as_str(), "{listed}");
    api.get("/partners/acme?tab=schedule").is(200, &["day before", "day after"]);
    acme.run("waybill audit --target acme").says(0, &["calendar.2020 removed"]);
    let planned = |days| acme.run(&format!("waybill status {} --json", day(days))).json()["days"][0]["files"].clone();
    assert_eq!([3, 4, 5, 6].map(|days| planned(days).as_array().unwrap().len()), [1, 0, 0, 1]);
    assert_eq!(acme.count("export_jobs"), 0);

    // The runs of both days move to today. Those whose new time has passed are made up for, and each moment gets one job.
    acme.edit(DESTINATIONS, "'0 0 ", "'*/2 * * ");
    schedules_with(acme, "acme", "*/2").await?;
    let passed = now(acme)? + Duration::seconds(2);
    acme.until(&format!("test $(/usr/bin/date +%s) -gt {} && echo passed", passed.unix_timestamp()), "passed").await?;
    save(acme, &(1..=5).map(day).filter(|one| *one > passed.date()).collect::<Vec<_>>())?;
    more_files(acme, 2).await?;
    save(acme, &[day(500)])?;
    acme.until("waybill partner show acme --runs 3", &format!("{}T00:00:00", day(4))).await?;
    assert_one_chain(acme, &[]).await?;
    let first = acme.server.names_in("/").into_iter().min().unwrap();
    let text = String::from_utf8(acme.server.read(&format!("/{first}")).unwrap())?;
    let fields: Vec<&str> = text.lines().nth(1).unwrap().split(',').collect();
    let end = OffsetDateTime::parse(fields[1], &Rfc3339)?;
    assert!(end <= passed, "{text}");
    let (key, before, next) = (digits(day(4)), digits(end.date() - Duration::DAY), digits(day(6)));
    assert!(
        first.starts_with(&format!("K{key}")) && first.ends_with(&format!("_north_{before}_{next}.csv")),
        "{first}"
    );
    assert_eq!(fields[2], next);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_name_takes_milliseconds_and_only_plain_parameters() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.edit(MANIFEST, "{key}.csv", "{scope.country}_{date:%s%3f}.csv");
    acme.run("waybill plugin inspect partners/acme").says(4, &["parameter country", "`scope`"]);
    acme.rule("acme", "scope = ['country']");
    let _host = acme.host().await?;

    acme.run("waybill job create --destination acme --key none").says(4, &["ParameterMissing", "country"]);
    let escaping = acme.create("escaping --scope country=../DE");
    acme.tells(&escaping, "cannot stand for {scope.country}").await?;
    acme.delivered("plain --scope country=DE").await?;
    let names = acme.server.names_in("/").concat();
    let name = "format('DE_%s.csv', floor(extract(epoch FROM created_at) * 1000))";
    assert_eq!(acme.count(&format!("export_jobs WHERE delivery_key = 'plain' AND {name} = '{names}'")), 1, "{names}");

    let add = "waybill partner add other --to . --from-env DB --sql 'SELECT :tenant' --no-check --schedule 06:00";
    let name = "--file-name '{scope.region}-{period_start}-{date+1wd:%d%m}.csv'";
    acme.run(&format!("{add} --file-name '{{date+1w}}.csv'")).says(2, &["{date+1wd}"]);
    acme.run(&format!("{add} --file-name '{{date+1wd}}.csv'")).says(2, &["two runs", "{time}"]);
    acme.run(&format!("{add} {name}")).says(2, &["--schedule-scope region=VALUE"]);
    acme.ok(&format!("{add} {name} --schedule-scope region=north"));
    assert!(acme.read("partners/other/tests/first.toml")?.contains("-20260301-0303.csv"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_replacement_keeps_the_name_of_a_file_that_may_have_arrived_when_the_calendar_changes() -> anyhow::Result<()>
{
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.edit(MANIFEST, "{key}.csv", "{key}-{date+3wd}.csv");
    acme.no_later_checks();
    let host = acme.host().await?;
    let late = Gate::default();
    acme.server.once(When::Before, Action::Link, Fault::CutThen(late.clone()));
    let original = acme.create("a");
    acme.becomes(&original, "OutcomeUnknown").await?;
    acme.rule(
        "acme",
        "[destination.calendar]\nweekend = ['monday', 'tuesday', 'wednesday', 'thursday', 'friday', 'sunday']",
    );
    host.logs("calendar.weekend added").await?;
    acme.delivered("b").await?;
    late.open();
    acme.server.all_answered().await?;
    acme.becomes(&acme.resend_anyway(&original, "--cannot-upload surely"), "Failed/OriginalDelivered").await?;
    assert_eq!(acme.server.names_in("/").iter().filter(|name| name.starts_with("a-")).count(), 1);
    Ok(())
}
