//! The unsent lines of an order or invoice are sent together, or wait together.

use waybill_tests::SftpPartner;

use super::status::quiet;
use super::{DESTINATIONS, MANIFEST, ids, lines, sql, with_margin};

const RUN: &str = "waybill partner run acme --wait";

/// `id` is the order and `amount` its line. Every line has its order's time, and an order in `source.holds` is on hold.
async fn with_lines(rules: &str, members: &str) -> anyhow::Result<SftpPartner> {
    let acme = with_margin("once", "", rules).await?;
    sql(&acme, "CREATE TABLE source.holds (id integer)");
    acme.edit(DESTINATIONS, "AND amount > 0 ORDER BY id", "AND id NOT IN (TABLE source.holds) ORDER BY id, amount");
    acme.edit(DESTINATIONS, "row_key = ['id']", "row_key = ['id', 'amount']");
    acme.edit(MANIFEST, "[contract]", &format!("{members}\n[contract]"));
    Ok(quiet(acme))
}

async fn orders(rules: &str) -> anyhow::Result<SftpPartner> {
    with_lines(rules, "[[member]]\nquery = 'rows'\nname = 'order-{value}.csv'\npieces = { by = 'id' }").await
}

/// A set of two files: the invoices, and their lines, which also have a `note`.
async fn invoices(rules: &str) -> anyhow::Result<SftpPartner> {
    let members =
        "[[member]]\nquery = 'heads'\nname = '{key}-heads.csv'\n[[member]]\nquery = 'rows'\nname = '{key}-lines.csv'";
    let acme = with_lines(rules, members).await?;
    acme.ok(&format!("sed -i '/^name = \"/d' {MANIFEST}"));
    let settings = acme.read(DESTINATIONS)?;
    let query =
        &settings[settings.find("[destination.queries.rows]").unwrap()..settings.find("[destination.rules]").unwrap()];
    let heads = query.replace("queries.rows", "queries.heads").replace("SELECT id, amount", "SELECT DISTINCT id");
    let heads = heads.replace("id, amount", "id").replace("['id', 'amount']", "['id']");
    sql(&acme, "ALTER TABLE source.payments ADD note text");
    acme.edit(DESTINATIONS, "SELECT id, amount", "SELECT id, amount, note");
    acme.edit(DESTINATIONS, "[destination.rules]", &format!("{heads}[destination.rules]"));
    Ok(acme)
}

/// A balance sees the two lines of these new orders, which are then on hold until the lookback has passed.
async fn hold(acme: &SftpPartner, orders: &[u32]) -> anyhow::Result<()> {
    let numbers = format!("unnest(ARRAY{orders:?}) AS id");
    sql(acme, &format!("INSERT INTO source.payments SELECT id, line FROM {numbers}, generate_series(1, 2) AS line"));
    acme.ok("waybill partner balance acme");
    sql(acme, &format!("INSERT INTO source.holds SELECT id FROM {numbers}"));
    acme.ok(RUN);
    acme.database.pass("5 days").await?;
    acme.ok(RUN);
    Ok(())
}

fn add_third_line(acme: &SftpPartner, order: u32) {
    sql(acme, &format!("INSERT INTO source.payments SELECT id, 3, at FROM source.payments WHERE id = {order} LIMIT 1"));
}

fn has_arrived(acme: &SftpPartner, order: u32) -> bool {
    acme.server.read(&format!("/order-{order}.csv")).is_some()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_order_that_is_amended_while_on_hold_waits_whole_and_keeps_no_other_order_back() -> anyhow::Result<()> {
    // Without a daily balance, the build itself finds the rows.
    for daily_balance in ["", "balance = 'off'"] {
        let acme = orders(daily_balance).await?;
        let _host = acme.host().await?;
        acme.ok(RUN);
        hold(&acme, &[7, 8]).await?;
        add_third_line(&acme, 7);
        sql(&acme, "DELETE FROM source.holds");
        if daily_balance.is_empty() {
            acme.run("waybill partner balance acme").says(4, &[]);
        }
        acme.run("waybill partner preview acme").says(0, &["order-8"]).omits(&["order-7"]);
        acme.ok(RUN);
        assert_eq!([7, 8].map(|order| has_arrived(&acme, order)), [false, true]);
        acme.run("waybill partner balance acme --write-off --reason cash --dry-run").says(0, &["3 rows"]);

        acme.ok(&format!("waybill row resend acme 7 3 --reason released; {RUN}"))
            .says(0, &["2 other rows", "its piece"]);
        assert!(!has_arrived(&acme, 7));
        acme.ok(&format!("waybill partner balance acme --send --reason released; {RUN}"));
        assert_eq!(lines(&acme, "order-7"), ["7,1", "7,2", "7,3"]);
        acme.ok("waybill partner balance acme").says(0, &["0 owed"]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_withdrawn_rows_of_a_set_wait_only_if_any_query_has_missed_rows() -> anyhow::Result<()> {
    for daily_balance in ["", "balance = 'off'"] {
        let acme = invoices(daily_balance).await?;
        let _host = acme.host().await?;
        let search = if daily_balance.is_empty() { "waybill partner balance acme" } else { RUN };
        acme.ok(RUN);
        hold(&acme, &[7, 8]).await?;
        sql(&acme, "DELETE FROM source.holds WHERE id = 8");
        acme.ok(search);
        acme.delivered("a").await?;
        assert_eq!((ids(&acme, "a-heads"), ids(&acme, "a-lines")), (vec![8], vec![8, 8]));

        add_third_line(&acme, 7);
        sql(&acme, "DELETE FROM source.holds; INSERT INTO source.payments VALUES (9)");
        if daily_balance.is_empty() {
            acme.run(search).says(4, &[]);
        }
        acme.delivered("b").await?;
        assert_eq!((ids(&acme, "b-heads"), ids(&acme, "b-lines")), (vec![9], vec![9]));
        acme.ok("waybill partner balance acme --send --reason released");
        acme.delivered("c").await?;
        assert_eq!((ids(&acme, "c-heads"), ids(&acme, "c-lines")), (vec![7], vec![7, 7, 7]));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_corrected_line_of_a_refused_set_waits_for_the_retry_which_warns_of_old_dates() -> anyhow::Result<()> {
    let acme = waybill_tests::ApiHost::of(invoices("approval = true").await?, "").await?;
    let approver = acme.client("anna --role approver").environment();
    let preview = async |key: &str| {
        acme.until(&format!("waybill job explain {key} --json"), "--checksum").await?;
        anyhow::Ok(acme.ok(&format!("{approver} waybill job preview {key}")))
    };
    acme.create("a");
    preview("a").await?;
    acme.ok(&format!("{approver} waybill job give-up a --reason 'a note is missing'"))
        .says(0, &["is retried"])
        .omits(&["values change"]);
    acme.ok("waybill job retry a --reason corrected --dry-run").omits(&["original time"]);
    sql(&acme, "UPDATE source.payments SET note = 'corrected' WHERE id = 1; INSERT INTO source.payments VALUES (9)");
    acme.create("b");
    preview("b").await?.says(0, &["a note is missing", "belongs to them"]).omits(&["corrected"]);
    acme.ok("waybill row resend acme 1 --query heads --reason corrected --dry-run")
        .says(0, &["3 other rows", "sent apart"]);

    acme.database.pass("2 days").await?;
    acme.run("waybill job retry a --reason corrected --dry-run").says(0, &["original time", "--rows owed"]);
    acme.ok("waybill job retry a --reason corrected");
    preview("a").await?.says(0, &["corrected", "original time"]);
    Ok(())
}
