//! A month's statement counts each file once, and says what it cannot know.

use serde_json::{Value, json};
use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::{DECIDED, KEEPS};
use waybill_tests::sftp_server::{Action, Fault, Gate, When};

use crate::rows::{sql, with_payments};

/// A zone in which it is about noon, so that no day or month ends during a test.
pub(crate) fn zone_at_noon(acme: &SftpPartner) -> String {
    let hour: i8 = acme.ok("/usr/bin/date -u +%-H").stdout.trim().parse().unwrap();
    format!("Etc/GMT{:+}", hour - 12)
}

/// The arrival, files, rows and sums of each total.
pub(crate) fn totals(acme: &SftpPartner, options: &str) -> Value {
    let statement = acme.ok(&format!("waybill partner statement acme --json {options}")).json();
    let sums =
        |total: &Value| total["sums"].as_array().unwrap().iter().map(|sum| sum["sent"].clone()).collect::<Value>();
    let totals = statement["totals"].as_array().unwrap().iter();
    totals.map(|total| json!([total["arrival"], total["files"], total["rows"], sums(total)])).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn monthly_totals_stay_correct_through_replacements_resends_unknown_outcomes_and_purges() -> anyhow::Result<()> {
    let rules = "keep_files = '1h'\nkeep_rows = '1d'";
    let acme = with_payments(SftpPartner::with_clock(&[KEEPS]).await?, "once", rules);
    acme.edit("partners/acme/destinations.toml", "row_key =", "amount = 'amount'\ncurrency = 'currency'\nrow_key =");
    acme.edit(
        "partners/acme/destinations.toml",
        "id, amount",
        "id, amount, CASE id WHEN 2 THEN 'USD' ELSE 'EUR' END AS currency",
    );
    acme.edit("waybill.toml", "sweeper =", "retention.history = '1d'\nsweeper =");
    acme.edit("partners/acme/destinations.toml", "[[destination]]", "[[destination]]\ntime_zone = 'Asia/Tokyo'");
    acme.no_later_checks();
    // A new month has begun in Tokyo, and not yet in UTC.
    let until = "date_trunc('month', now(), 'UTC') + '2 months -4 hours' - now()";
    acme.database.pass(acme.ok(&format!("psql $DB -Atc \"SELECT {until}\"")).stdout.trim()).await?;
    let _host = acme.host().await?;
    let add = |id: u8, amount: u16| sql(&acme, &format!("INSERT INTO source.payments VALUES ({id}, {amount})"));
    let unknown = async |key: &str| {
        acme.server.once(When::Before, Action::Link, Fault::CutThen(Gate::default()));
        let job = acme.create(key);
        acme.becomes(&job, "OutcomeUnknown").await.map(|()| job)
    };

    acme.delivered("=a").await?;
    acme.ok("waybill job resend =a --name copy.csv --reason lost --wait");
    add(3, 1000);
    acme.becomes(&acme.retry(&acme.unsent("b").await?, ""), "Completed").await?;
    add(4, 200);
    acme.becomes(&acme.resend_anyway(&unknown("c").await?, "--cannot-upload surely"), "Completed").await?;
    add(5, 7);
    let open = unknown("d").await?;
    let (delivered, resent) = (json!(["delivered", 3, 4, ["1210", "10"]]), json!(["resent", 1, 2, ["10", "10"]]));
    let all = json!([delivered, resent, ["unknown", 1, 1, ["7"]]]);
    assert_eq!([totals(&acme, ""), totals(&acme, "--time-zone UTC")], [all.clone(), all]);
    assert_eq!(totals(&acme, "--month last"), json!([]));
    let month = acme.ok("waybill partner statement acme --json").json()["month"].clone();
    assert_eq!(totals(&acme, &format!("--month {month} --time-zone UTC")), json!([]));
    acme.run("waybill partner statement acme")
        .says(0, &["(Asia/Tokyo)", "1,210 EUR + 10 USD", "not over yet", "whether 1 delivery", "counted once"]);
    let csv = acme.ok("waybill partner statement acme --csv");
    csv.says(0, &[r#""'=a","Delivered","'=a.csv","",2,,,"rows","EUR",10,"#, r#""'=a.csv","",,,,"rows","USD",10,"#]);
    acme.run("waybill partner statement acme --month december").says(2, &["2026-12"]);

    acme.ok(&format!("waybill job settle {open} --outcome not-delivered {DECIDED}"));
    assert_eq!(totals(&acme, ""), json!([delivered, resent]));

    acme.database.pass("2 days").await?;
    acme.until("waybill purge --admin-url $DB; waybill job explain =a", "purged").await?;
    acme.until("waybill purge --admin-url $DB; waybill partner statement acme", "purged under keep_rows").await?;
    let after = totals(&acme, "");
    assert_eq!([&after[0][1], &after[0][2], &after[1][3]], [&json!(3), &json!(4), &json!([])]);
    Ok(())
}
