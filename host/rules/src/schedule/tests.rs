use time::macros::datetime;

use super::*;

fn berlin(text: &str) -> Schedule {
    toml::from_str(&format!("name = 'a'\ntime_zone = 'Europe/Berlin'\n{text}")).unwrap()
}

/// Returns the periods of the jobs that a host creates if it polls at these times.
fn periods(schedule: &Schedule, since: OffsetDateTime, minutes: impl Iterator<Item = i64>) -> Vec<String> {
    let (mut last, mut all) = (None, Vec::new());
    for now in minutes.map(|minutes| since + Duration::minutes(minutes)) {
        while let Some(due) = schedule.due(Uuid::nil(), since, last, now) {
            all.push(PERIOD.map(|bound| due.scope[bound].as_str().unwrap()[5..22].replace(":00+", "+")).join(" "));
            last = Some(due.at);
        }
    }
    all
}

#[test]
fn a_fixed_time_is_due_once_a_day_across_both_changes_of_summer_time() {
    for missed in ["each", "merge"] {
        let schedule = berlin(&format!("cron = '30 2 * * *'\nmissed = '{missed}'"));
        let two_days = |since| periods(&schedule, since, (0..2880).step_by(10));
        assert_eq!(
            two_days(datetime!(2026-03-28 12:00 UTC)),
            ["03-28T02:30+01 03-29T03:00+02", "03-29T03:00+02 03-30T02:30+02"]
        );
        assert_eq!(
            two_days(datetime!(2026-10-24 12:00 UTC)),
            ["10-24T02:30+02 10-25T02:30+02", "10-25T02:30+02 10-26T02:30+01"]
        );
    }
    let hourly = periods(&berlin("cron = '0 * * * *'"), datetime!(2026-10-24 23:30 UTC), 0..100);
    assert_eq!(hourly, ["10-25T01:00+02 10-25T02:00+02", "10-25T02:00+02 10-25T02:00+01"]);
}

#[test]
fn periods_cover_days_off_and_outages() {
    let after_an_outage = |more: &str| {
        let schedule = berlin(&format!("cron = '0 6 * * MON-FRI'\ndays_off = [2026-12-24, '12-25']\n{more}"));
        periods(&schedule, datetime!(2026-12-24 0:00 UTC), [6 * 1440].into_iter())
    };
    assert_eq!(after_an_outage(""), ["12-23T06:00+01 12-28T06:00+01", "12-28T06:00+01 12-29T06:00+01"]);
    assert_eq!(after_an_outage("missed = 'merge'"), ["12-23T06:00+01 12-29T06:00+01"]);
}

#[test]
fn a_moved_run_keeps_its_key_and_its_place_among_the_periods() {
    let december = |rule: &str| {
        let schedule = berlin(&format!("cron = '0 18 LW * *'\ndays_off = ['12-31', '01-01']\nkey = '%Y%m'\n{rule}"));
        schedule.check(Uuid::nil(), None).unwrap();
        let since = datetime!(2026-12-01 0:00 UTC);
        let key = schedule.due(Uuid::nil(), since, None, since + Duration::days(62)).unwrap().key;
        format!("{key} {}", periods(&schedule, since, [62 * 1440].into_iter()).join(", ").replace("T18:00+01", ""))
    };
    assert_eq!(december(""), "202612 11-30 12-30, 12-30 01-29");
    assert_eq!(december("on_day_off = 'skip'"), "202701 11-30 01-29");
    assert_eq!(december("on_day_off = 'before'"), "202612 11-30 12-30, 12-30 01-29");
    assert_eq!(december("on_day_off = 'after'"), "202612 11-30 01-04, 01-04 01-29");
}

#[test]
fn by_default_only_a_monthly_run_moves_and_it_stays_in_its_month() {
    let (from, to) = (datetime!(2027-02-01 0:00 UTC), datetime!(2027-06-01 0:00 UTC));
    let bank = "calendar.days_off = ['saturday', 'sunday', '2027-03-29']";
    for (cron, days_off, days) in [
        ("'0 6 28 * *'", bank, "02-26 03-30 04-28 05-28"),
        ("'0 6,18 28 2,3 *'", bank, "02-26 02-26 03-30 03-30"),
        ("'0 6 1 5 *'", bank, "05-03"),
        ("'0 6 14,28 2,3,4 *'", bank, "04-14 04-28"),
        ("['0 6 14 2 *', '0 6 28 2 *']", bank, "02-15 02-26"),
        ("'0 6 * 3 MON'", bank, "03-01 03-08 03-15 03-22"),
        // Without a calendar, a run takes place on a weekend, but none moves there.
        ("'0 6 28 * *'", "days_off = ['05-28']", "02-28 03-28 04-28 05-31"),
    ] {
        let schedule = berlin(&format!("cron = {cron}\n{days_off}"));
        let runs: Vec<_> = schedule.after(from).take_while(|at| *at < to).collect();
        let shown: Vec<_> = runs.iter().map(|at| at.date().to_string()[5..].to_owned()).collect();
        assert_eq!(shown.join(" "), days, "{cron}");
        for pair in runs.windows(2) {
            for time in (0..).map(|step| pair[0] + Duration::hours(7 * step)).take_while(|time| *time < pair[1]) {
                assert_eq!(
                    (schedule.latest_through(time), schedule.after(time).next()),
                    (Some(pair[0]), Some(pair[1]))
                );
            }
        }
    }
    let rule = |cron: &str| berlin(&format!("cron = '{cron}'\n{bank}")).rule_for_days_off();
    assert_eq!(["0 6 28 * *", "0 6 * * *"].map(rule), [Some(OnDayOff::Auto), Some(OnDayOff::Skip)]);
}

#[test]
fn a_moved_run_neither_makes_up_for_the_time_before_the_upgrade_nor_repeats_a_run() {
    let schedule = berlin("cron = '0 6 28 * *'\ncalendar.days_off = ['saturday', 'sunday']");
    let (july, saturday, monday) =
        (datetime!(2027-07-28 4:00 UTC), datetime!(2027-08-28 4:00 UTC), datetime!(2027-08-30 4:00 UTC));
    let skipped = |last, upgraded_at| {
        let position = Position { since: july, last: Some(last), began_at: july, earliest_start: None };
        position.outdated_move(&schedule, upgraded_at).map(|(run, _)| run)
    };
    assert_eq!(skipped(july, saturday - Duration::HOUR), None);
    assert_eq!(skipped(july, saturday + Duration::HOUR), Some(monday));
    assert_eq!(skipped(saturday, july), Some(monday));
    // A run that did not move is made up after an upgrade, as after any downtime.
    assert_eq!(skipped(monday, datetime!(2027-10-01 0:00 UTC)), None);
}

/// Cairo changes its clocks on a Friday at midnight, and Berlin on a Sunday at two.
#[test]
fn moved_runs_are_those_that_moving_each_by_hand_gives() {
    let (from, to) = (datetime!(2026-03-01 12:00 UTC), datetime!(2026-05-09 12:00 UTC));
    let days_off = ["saturday", "sunday", "04-03", "2026-04-06", "05-01"];
    for cron in ["'30 2 * * *'", "['0 0 * * SUN', '59 59 23 * * SAT', '0 9 * * FRI']", "'0 6,18 1,L * *'"] {
        for (zone, rule, step) in
            [("Europe/Berlin", "after", 1), ("Europe/Berlin", "before", -1), ("Africa/Cairo", "before", -1)]
        {
            let read =
                |more: String| toml::from_str::<Schedule>(&format!("name = 'a'\ncron = {cron}\n{more}")).unwrap();
            let moved = read(format!("time_zone = '{zone}'\non_day_off = '{rule}'\ncalendar.days_off = {days_off:?}"));
            let (plain, calendar) = (read(String::new()), Calendar::new(days_off));
            let by_hand = plain.after(from - Duration::WEEK).take_while(|at| *at < to + Duration::WEEK).map(|at| {
                let time = Zone::default().rfc_3339(at);
                let days = if calendar.is_working_day(&time).unwrap() { 0 } else { step };
                let time = calendar.add_working_days(&time, days).unwrap();
                if zone == "Africa/Cairo" { time.replace("04-24T00:00", "04-24T01:00") } else { time }
            });
            let local = |at| moved.zone().rfc_3339(at)[..19].to_owned();
            let by_hand: std::collections::BTreeSet<_> =
                by_hand.filter(|at| *at > local(from) && *at < local(to)).collect();
            let runs: Vec<_> = moved.after(from).take_while(|at| *at < to).collect();
            assert_eq!(
                runs.iter().copied().map(local).collect::<Vec<_>>(),
                Vec::from_iter(by_hand),
                "{cron} {zone} {rule}"
            );
            for pair in runs.windows(2) {
                for time in [pair[0], pair[0] + (pair[1] - pair[0]) / 2, pair[1] - Duration::SECOND] {
                    assert_eq!((moved.latest_through(time), moved.after(time).next()), (Some(pair[0]), Some(pair[1])));
                }
            }
        }
    }
}

#[test]
fn the_patterns_of_a_list_share_one_chain_of_periods() {
    let schedule = berlin("cron = ['30 14 * * *', '0 6 * * *', '0 6 * * MON']");
    assert_eq!(
        periods(&schedule, datetime!(2026-12-28 0:00 UTC), [1440].into_iter()),
        ["12-27T14:30+01 12-28T06:00+01", "12-28T06:00+01 12-28T14:30+01"]
    );
}

#[test]
fn the_forms_of_the_manual_mean_the_days_that_it_says() {
    for (days, meant) in [
        ("* * 1", "04 11 18 25"),
        ("* * 0", "03 10 17 24 31"),
        ("* * 7", "03 10 17 24 31"),
        ("? * MON#1", "04"),
        ("* * FRI#L", "29"),
        ("1-7 * +MON", "04"),
        ("1-3 * MON", "01 02 03 04 11 18 25"),
        ("L * *", "31"),
        ("LW * *", "29"),
        ("16W * *", "15"),
    ] {
        let schedule = berlin(&format!("cron = '0 6 {days}'"));
        let january = schedule.after(datetime!(2027-01-01 0:00 UTC)).take_while(|at| at.ordinal() <= 31);
        assert_eq!(january.map(|at| format!("{:02}", at.day())).collect::<Vec<_>>().join(" "), meant, "{days}");
    }
}

#[test]
fn a_schedule_that_cannot_work_names_its_key() {
    for (text, key) in [
        ("cron = '6:00'", "cron"),
        ("cron = '0 6 30 2 *'", "cron"),
        ("cron = []", "cron"),
        ("cron = '0 6 * * ? *'", "cron"),
        ("cron = '0 6 * * SUN'\ncalendar.days_off = ['sunday']", "cron"),
        ("cron = ['0 6 * * *', '0 6 30 2 *']", "cron"),
        ("cron = '0 6,7 * * *'\nkey = '%F'", "key"),
        ("cron = '@daily'\ndeadline = '08:00'", "deadline"),
    ] {
        assert_eq!(berlin(text).check(Uuid::nil(), None).unwrap_err().0, key);
    }
}
