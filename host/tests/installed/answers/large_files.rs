//! A balance recognizes the unchanged rows of a large file in bulk. That must hide no refusal and no change.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::sftp_server::{Action, Fault, Gate, When};

use super::{BY_FILE, answer, read_answers};
use crate::rows::{payments, sql};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_balance_of_large_files_finds_each_changed_refused_skipped_and_missing_row() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let destinations = "partners/acme/destinations.toml";
    acme.edit(destinations, "id, amount", "id, amount, CASE id % 2 WHEN 0 THEN 'EUR' ELSE 'USD' END AS currency");
    acme.edit(destinations, "row_key =", "amount = 'amount'\ncurrency = 'currency'\nrow_key =");
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", BY_FILE)?;
    let _host = acme.host().await?;
    // Each file has enough rows to be read in bulk.
    let add_up_to = |last: u32| {
        sql(
            &acme,
            &format!("INSERT INTO source.payments SELECT generate_series(max(id) + 1, {last}) FROM source.payments"),
        );
    };
    add_up_to(1500);
    acme.ok("waybill row skip acme --all --reason paid");
    for (key, last) in [("partly", 3000), ("accepted", 4500)] {
        add_up_to(last);
        acme.delivered(key).await?;
    }
    answer(&acme, "one", "file,row,result,reason\npartly.csv,2000,refused,closed\n").await?;
    add_up_to(6000);
    let upload = Gate::default();
    acme.server.once(When::Before, Action::Write, Fault::Wait(upload.clone()));
    acme.create("slow");
    upload.reached().await?;
    add_up_to(6001);
    sql(&acme, "UPDATE source.payments SET amount = 99 WHERE id = 4001");

    let balance = acme.run("waybill partner balance acme --json").json();
    let query = &balance["queries"][0];
    let tally = |one: &serde_json::Value| {
        ["standing", "currency", "rows", "sum"].map(|key| one[key].to_string()).join(" ").replace('"', "")
    };
    assert_eq!(
        query["tallies"].as_array().unwrap().iter().map(tally).collect::<Vec<_>>(),
        [
            "delivered EUR 1499 14990",
            "delivered USD 1500 15000",
            "on_its_way EUR 750 7500",
            "on_its_way USD 750 7500",
            "owed USD 1 10",
            "refused EUR 1 10",
            "written_off EUR 750 7500",
            "written_off USD 750 7500",
        ]
    );
    let changed = serde_json::json!([
        { "key": ["4001"], "sent": "10", "sent_currency": "USD", "now": "99", "currency": "USD" }
    ]);
    assert_eq!(query["changed_amounts"]["rows"], changed);

    // Only the rows of the accepted file are spared the lookup.
    let looked_up = acme.count(
        "unnest((SELECT (count_unchanged_rows(array_agg(key), array_agg(digest), '{}', '{}', '{}')).places \
         FROM row_entries))",
    );
    assert_eq!(looked_up, 4500);
    Ok(())
}
