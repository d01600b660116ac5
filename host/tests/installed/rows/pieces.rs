//! A warehouse gets one file for each order.

use std::collections::BTreeSet;

use waybill_tests::api_host::{documents, receiver};
use waybill_tests::sftp_partner::{DECIDED, KEEPS};
use waybill_tests::sftp_server::{Action, Fault, Gate, When};
use waybill_tests::{ApiHost, SftpPartner, wait};

use super::{DESTINATIONS, MANIFEST, add, dump_while_stopped, lines, payments, sql, state};
use crate::attention::messages::mail_server;
use crate::kept_files::set_faults::delivery_state;
use crate::kept_files::statements::zone_at_noon;

const BY_ORDER: &str = "name = 'order-{value}.csv'\npieces = { by = 'id' }";
const RUN: &str = "waybill job create --destination acme --wait --timeout 2min --key";

/// `id` is the order, and `amount` its line. There are three orders, of which the second has two lines.
pub(super) async fn warehouse() -> anyhow::Result<SftpPartner> {
    let acme = payments(&[KEEPS], "once", "").await?;
    sql(&acme, "INSERT INTO source.payments VALUES (2, 20), (3, 10)");
    acme.edit(DESTINATIONS, "ORDER BY id", "ORDER BY id, amount");
    acme.edit(DESTINATIONS, "row_key = ['id']", "row_key = ['id', 'amount']\namount = 'amount'");
    acme.edit(MANIFEST, "[contract]", &format!("[[member]]\nquery = 'rows'\n{BY_ORDER}\n[contract]"));
    Ok(acme)
}

/// How often the file of each of these orders has appeared.
pub(super) fn arrivals<const N: usize>(acme: &SftpPartner, orders: [u32; N]) -> [usize; N] {
    orders.map(|order| acme.server.appearances(&format!("/order-{order}.csv")).len())
}

fn number_pieces(acme: &SftpPartner) {
    acme.edit(DESTINATIONS, "[destination.rules]", "[destination.rules]\nserial = { first = 701 }");
    let numbered =
        "builder = { builtin = 'fixed-width' }\noptions = { columns = 'id=13', trailer = 'IEA*{serial:9}=13' }";
    acme.edit(MANIFEST, BY_ORDER, &format!("{BY_ORDER}\n{numbered}"));
}

fn only_problem(acme: &SftpPartner, run: &str) -> String {
    acme.listed(run)["pieces"]["problems"][0]["delivery_key"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_pieces_of_a_run_share_their_login() -> anyhow::Result<()> {
    let acme = warehouse().await?;
    sql(&acme, "INSERT INTO source.payments SELECT generate_series(4, 12)");
    let _host = acme.host().await?;
    let before = acme.server.log().len();
    acme.ok(&format!("{RUN} mon"));
    assert_eq!(arrivals(&acme, [1, 2, 12]), [1; 3]);
    let logins: BTreeSet<_> = acme.server.log().iter().skip(before).map(|logged| logged.connection).collect();
    // A busy machine can leave the session idle for too long.
    assert!(logins.len() <= 6, "{} logins for 12 pieces", logins.len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_journal_entry_of_a_piece_does_not_read_the_other_pieces() -> anyhow::Result<()> {
    const PIECES: usize = 60;
    let acme = warehouse().await?;
    sql(&acme, &format!("INSERT INTO source.payments SELECT generate_series(4, {PIECES})"));
    let host = acme.host().await?;
    acme.ok(&format!("{RUN} mon"));
    host.stop();
    let piece = acme.ok("waybill job explain mon-p1 --json").json()["job"].as_str().unwrap().to_owned();
    // A worker has these settings, and soon keeps a generic plan.
    let statements = format!(
        "SET enable_seqscan = off; SET plan_cache_mode = force_generic_plan; \
         SELECT length(journal_entry('{piece}', '{{}}')); \
         SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = 'export_jobs'"
    );
    let fetched: usize = acme.ok(&format!("psql $DB -Atc \"{statements}\"")).stdout.lines().last().unwrap().parse()?;
    assert!((1..PIECES / 2).contains(&fetched), "{fetched} rows of export_jobs were fetched");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_order_gets_its_file_and_the_run_is_one_line_that_is_green_only_when_all_have_arrived()
-> anyhow::Result<()> {
    let acme = warehouse().await?;
    acme.ok("sed -i '1i revision = 1' partners/acme/partner.toml");
    acme.no_later_checks();
    let _host = acme.host().await?;
    acme.server.once(When::Before, Action::Link, Fault::CutThen(Gate::default()));
    acme.create("mon");
    acme.tells("mon", "2 of 3 delivered, 1 with an unknown").await?;
    acme.ok("waybill job list").says(0, &["2 of 3 delivered"]).omits(&["mon-p"]);
    let missing = only_problem(&acme, "mon");
    acme.ok(&format!("waybill job settle {missing} --outcome not-delivered {DECIDED}"));
    assert_eq!(acme.listed("mon")["file_state"], "failed");

    // The failed piece keeps its rows.
    add(&acme, 4);
    acme.run(&format!("{RUN} tue")).says(0, &["1 of 1 delivered"]);
    acme.ok("waybill job retry mon --reason again --cannot-upload surely");
    acme.becomes("mon", "Completed").await?;
    assert_eq!((arrivals(&acme, [1, 2, 3, 4]), lines(&acme, "order-2")), ([1; 4], vec!["2,10".into(), "2,20".into()]));
    assert!(
        acme.run(&format!("waybill status --time-zone {}", zone_at_noon(&acme)))
            .said
            .contains("mon (3 of 3 delivered)")
    );
    acme.ok("waybill job list --search 'order-2.csv revision:1'").says(0, &["mon-p2"]).omits(&["mon-p1"]);
    acme.explain("mon-p2").says(0, &["Total: 30"]);

    // A statement's limit counts the four pieces, and not their two runs as well.
    let fitting = |limit: u8| {
        acme.count(&format!("destinations WHERE statement_of(id, '-infinity', 'infinity', {limit}, false) IS NOT NULL"))
    };
    assert_eq!([3, 4].map(fitting), [0, 1]);

    // A late line must not look like the whole order, although the partner has taken the first file.
    acme.server.collect("/order-2.csv");
    sql(&acme, "INSERT INTO source.payments VALUES (2, 30), (5, 10)");
    acme.run(&format!("{RUN} wed")).says(4, &["1 of 2 delivered, 1 failed"]);
    acme.run("waybill job explain wed-p1").says(0, &["{key}", "job give-up wed-p1"]);
    acme.ok("waybill job give-up wed --rows written-off --reason phoned");
    acme.becomes("wed", "Rejected").await?;
    acme.run(&format!("{RUN} thu"));
    assert_eq!(["wed", "thu"].map(|run| state(&acme, run)), ["dismissed", "nothing_to_send"]);
    assert_eq!(arrivals(&acme, [2, 5]), [1, 1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restore_and_a_cancellation_in_the_middle_of_a_run_lose_no_order_and_repeat_none() -> anyhow::Result<()> {
    let acme = warehouse().await?;
    // The rate limit allows two starts, and the build counts as one, so only one piece can be sent.
    acme.edit(DESTINATIONS, "[destination.rules]", "[destination.rules]\nrate = { jobs = 2, seconds = 3600 }");
    number_pieces(&acme);
    let host = dump_while_stopped(&acme, acme.host().await?).await?;
    acme.create("mon");
    acme.tells("mon", "1 of 3 delivered").await?;
    host.stop();

    acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql; waybill database restored --reason backup");
    let host = acme.serve(&["acme"]).await?;
    let plan = acme.run("waybill database recover").says(4, &[]);
    acme.ok(plan.stdout.rsplit("this plan: ").next().unwrap());
    acme.tells("mon", "1 of 3 delivered, 2 in progress").await?;
    acme.ok("waybill job explain mon-p5");

    acme.run("waybill job cancel mon").says(4, &["TooLate", "1 of 3 delivered, 2 given up"]);
    acme.becomes("mon", "Rejected").await?;
    assert_eq!(state(&acme, "mon"), "rows_to_follow");
    assert_eq!(delivery_state(&acme, "mon"), "partial");
    let _host = super::edited(&acme, host, "jobs = 2", "jobs = 99").await?;
    acme.run(&format!("{RUN} tue")).says(0, &["2 of 2 delivered"]);
    assert_eq!((arrivals(&acme, [1, 2, 3]), state(&acme, "mon").as_str()), ([1; 3], "dismissed"));
    let numbers = BTreeSet::from([1, 2, 3].map(|order| lines(&acme, &format!("order-{order}")).pop().unwrap()));
    assert_eq!(numbers.iter().filter(|line| line.starts_with("IEA*0")).count(), 3, "{numbers:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_retried_piece_keeps_its_serial_number_and_losing_a_give_up_with_owed_rows_disables_no_destination()
-> anyhow::Result<()> {
    let acme = warehouse().await?;
    number_pieces(&acme);
    let host = dump_while_stopped(&acme, acme.host().await?).await?;
    acme.server.once(When::Before, Action::Write, Fault::Cut);
    acme.run(&format!("{RUN} mon")).says(4, &["2 of 3 delivered, 1 failed"]);
    acme.ok("waybill job retry mon --reason again");
    acme.becomes("mon", "Completed").await?;
    for order in 1..=3 {
        assert_eq!(lines(&acme, &format!("order-{order}")).pop().unwrap(), format!("IEA*00000070{order}"));
    }

    for (order, run, rows) in [(4, "tue", "written-off"), (5, "wed", "owed")] {
        add(&acme, order);
        acme.server.once(When::Before, Action::Write, Fault::Cut);
        acme.run(&format!("{RUN} {run}")).says(4, &["0 of 1 delivered, 1 failed"]);
        acme.ok(&format!("waybill job give-up {run}-p1 --rows {rows} --reason {run}"));
    }
    let copied =
        "SELECT 'copied', max(audit_copied_to) >= max(audit.id) FROM journals, audit WHERE action = 'job.give_up'";
    acme.until(&format!("psql $DB -Atc \"{copied}\""), "copied|t").await?;
    host.stop();

    acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql; waybill database restored --reason backup");
    let _host = acme.serve(&["acme"]).await?;
    let plan = acme.run("waybill database recover").says(4, &[" 701", " 702", " 703"]);
    assert!(!plan.said.contains("wed-p1") && !plan.said.contains("disabled"), "{}", plan.said);
    acme.ok(plan.stdout.rsplit("this plan: ").next().unwrap());
    acme.run(&format!("{RUN} thu"));
    assert_eq!(arrivals(&acme, [1, 2, 3, 4, 5]), [1, 1, 1, 0, 1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn values_and_rules_that_pieces_cannot_have_are_refused_with_the_cause() -> anyhow::Result<()> {
    let acme = warehouse().await?;
    let plan_with = |file, old: &str, new: &str| {
        acme.edit(file, old, new);
        let said = acme.run("waybill config plan partners").said;
        acme.edit(file, new, old);
        said
    };
    for (file, old, new, says) in [
        (DESTINATIONS, "BY id, amount", "BY amount, id", "ORDER BY with id"),
        (DESTINATIONS, "SELECT id,", "SELECT '../' || id AS id,", "cannot name a file"),
        (DESTINATIONS, "SELECT id,", "SELECT translate(id::text, '12', 'aA') AS id,", "upper()"),
        (DESTINATIONS, "send = 'once'", "send = 'all'", "`send = \"once\"`"),
        (DESTINATIONS, "send = 'once'", "send = 'once'\nmax_rows = 2", "`max_rows` could leave"),
        (DESTINATIONS, "[destination.rules]", "[destination.rules]\nin_order = true", "remove `in_order`"),
        (DESTINATIONS, "[destination.rules]", "[destination.rules]\nserial = { first = 1, last = 9 }", "remove `last`"),
        (MANIFEST, "by = 'id'", "by = 'order'", "only id, amount"),
        (MANIFEST, BY_ORDER, "name = 'order-{key}.csv'\npieces = { rows = 1, bytes = 999 }", "-p4.csv"),
        (MANIFEST, BY_ORDER, "name = 'order-{key}-{part}.csv'\nsplit = { rows = 3, bytes = 18 }", "-4.csv"),
    ] {
        let said = plan_with(file, old, new);
        assert!(said.contains(says), "{new}: {said}");
    }

    let case = "key = 'K'\ncreated_at = 2026-03-02T08:15:00Z\nrows = { rows = 'rows/first.jsonl' }\nmember = [{ name = 'order-7.csv' }, { name = 'order-8.csv' }]";
    std::fs::write(acme.path("partners/acme/tests/first.toml"), case)?;
    let test_with = |rows: &str| {
        let rows = format!("[{{\"name\": \"id\", \"of\": \"integer\"}}]\n{rows}");
        std::fs::write(acme.path("partners/acme/tests/rows/first.jsonl"), rows).unwrap();
        acme.run("waybill plugin test partners/acme --fault plain")
    };
    test_with("[7]\n[7]\n[8]\n").says(0, &["members"]);
    let said = test_with("[7]\n[null]\n").said;
    assert!(said.contains("FAILED") && said.contains("null"), "{said}");
    Ok(())
}

#[track_caller]
fn has_no_content(text: &str) {
    let has_content = |line: &&str| ["CANARY", "canary", "321.99", "765.43"].iter().any(|word| line.contains(word));
    assert_eq!(text.lines().filter(has_content).collect::<Vec<_>>(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_downloaders_see_the_values_and_amounts_of_pieces_and_their_names_stay_taken_after_a_purge()
-> anyhow::Result<()> {
    let acme = warehouse().await?;
    acme.edit(DESTINATIONS, "SELECT id, amount FROM source.payments", "SELECT id, amount FROM source.pay");
    sql(&acme, "CREATE TABLE source.pay (id, amount) AS VALUES ('CANARYA', 4321.99), ('CANARYB', 8765.43)");
    acme.edit(DESTINATIONS, "[destination.rules]", "[destination.rules]\nkeep_rows = '1s'\nkeep_files = '1h'");
    acme.edit(
        "waybill.toml",
        "sweeper =",
        "retention = { history = '1s', events = '1s', idempotency_keys = '1s' }\nsweeper =",
    );
    has_no_content(&acme.run("waybill config plan partners").says(0, &["order-{value}.csv (1 row"]).said);
    acme.ok("echo whsec_YSBzZWNyZXQgb2YgdGhlIHRlc3RzLCBsb25nIGVub3VnaA== >secret");
    let ((mail, channel), (hook, url)) = (mail_server(&acme).await?, receiver(&acme).await?);
    let channels =
        format!("{channel}[[webhook]]\nname = 'shop'\nurl = '{url}'\nsecret_file = 'secret'\nmask_pieces = true");
    let acme = ApiHost::of(acme, &channels).await?;
    acme.server.once(When::Before, Action::Write, Fault::Cut);
    acme.run(&format!("{RUN} mon")).says(4, &["1 of 2 delivered, 1 failed"]);
    let failed = only_problem(&acme, "mon");
    let (sent, name, amount) = match failed.as_str() {
        "mon-p1" => ("mon-p2", "order-CANARYB", "8765.43"),
        _ => ("mon-p1", "order-CANARYA", "4321.99"),
    };
    acme.ok(&format!("waybill job resend {sent} --name {name}-copy.csv --reason lost --wait"));
    for process in [&mail, &hook] {
        process.logs("order-***.csv").await?;
    }

    // Every GET route is requested for the run and for each piece.
    let clerk = acme.client("clerk --role operator --role replacer --all-tenants");
    let document = clerk.get("/v1/openapi.json").json;
    let routes = document["paths"].as_object().unwrap().iter().filter(|(_, route)| route["get"].is_object());
    let paths = routes.flat_map(|(path, _)| ["mon", "mon-p1", "mon-p2"].map(|job| path.replace("{job}", job)));
    let paths: BTreeSet<_> = paths.map(|path| path.replace("{destination}", "acme")).collect();
    // The statement has the total of the run, of which only one piece has arrived so far.
    for path in
        paths.iter().filter(|path| !path.contains('{') && !path.ends_with("/statement") && *path != "/v1/events")
    {
        let reply = clerk.get(path);
        assert!(reply.status < 500, "{path}: {reply:?}");
        has_no_content(&format!("{path}: {}", reply.text));
    }
    let as_clerk = |command: &str| acme.run(&format!("{} waybill {command}", clerk.environment()));
    has_no_content(
        &as_clerk(&format!("job explain {sent}/resend-1 --full; waybill job explain {sent} --full"))
            .says(0, &["order-***-copy.csv", "Total: ***"])
            .said,
    );
    has_no_content(&as_clerk("job give-up mon --rows owed --reason phoned --dry-run").says(0, &["1 row"]).said);
    acme.run("waybill audit --action resend").says(0, &[if sent == "mon-p2" { "8,765.43" } else { "4,321.99" }]);
    as_clerk("job list --search ANAR").omits(&["mon-p1"]);
    acme.client("dora --role downloader").get(&format!("/v1/jobs/{sent}/receipt")).is(200, &[name, amount]);

    acme.ok("waybill job give-up mon --rows written-off --reason phoned");
    sql(&acme, "INSERT INTO source.pay VALUES ('CANARYC', 1321.99), ('CANARYD', 1765.43)");
    let stream = acme.start(&format!(
        "exec curl -sN {}/v1/events -H 'Accept: text/event-stream' -H 'Authorization: Bearer {}'",
        clerk.url, clerk.token
    ))?;
    stream.logs("stream.position").await?;
    acme.ok(&format!("{RUN} tue"));
    as_clerk("partner statement acme --csv").says(0, &["3087.42", "1 of its 2 pieces"]).omits(&["CANARY", "1765.43"]);
    acme.run("waybill partner statement acme").says(0, &["tue", "3,087.42"]).omits(&["CANARY"]);
    acme.run("waybill partner statement acme --csv").says(0, &["order-CANARYD.csv", "1765.43"]);
    stream.logs("order-***.csv").await?;
    mail.logs("no longer needs attention").await?;
    for process in [&mail, &hook, &stream] {
        has_no_content(&process.log());
    }

    acme.ok(&format!("for job in {sent} tue-p1 tue-p2; do waybill job remove-file $job --reason erasure; done"));
    // The file of the piece that was given up was never sent, so the host may already have removed it.
    acme.until(&format!("waybill job remove-file {failed} --reason erasure"), "NotKept").await?;
    // Events may be kept for longer than the history.
    let values = "psql $DB -Atc \"SELECT 'left', count(piece_value) FROM deliveries\"";
    acme.until(&format!("WAYBILL_RETENTION_EVENTS=1h waybill purge --admin-url $DB; {values}"), "left|0").await?;
    let events = acme.run("pg_dump --data-only --table events --table incidents $DB").says(0, &["incident.opened"]);
    has_no_content(&events.stdout);
    let left = "SELECT 'left', (SELECT count(piece_value) FROM deliveries) + (SELECT count(*) FROM row_amounts) \
                + (SELECT count(*) FROM events WHERE detail::text LIKE '%order-%')";
    acme.until(&format!("waybill purge --admin-url $DB; psql $DB -Atc \"{left}\""), "left|0").await?;
    has_no_content(&acme.ok("pg_dump --data-only --exclude-schema source $DB").stdout);
    acme.server.collect("/order-CANARYC.csv");
    // This is a new key, but many servers would take its file for the earlier one.
    sql(&acme, "INSERT INTO source.pay VALUES ('CANARYc', 1)");
    acme.run(&format!("{RUN} wed")).says(4, &["0 of 1 delivered, 1 failed"]);
    assert_eq!(["/order-CANARYC.csv", "/order-CANARYc.csv"].map(|name| acme.server.appearances(name).len()), [1, 0]);
    acme.host.logs("order-***.csv").await?;
    has_no_content(&acme.host.log());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_webhook_learns_which_order_was_delivered_unless_it_is_set_to_mask_pieces() -> anyhow::Result<()> {
    let acme = warehouse().await?;
    acme.ok("echo whsec_YSBzZWNyZXQgb2YgdGhlIHRlc3RzLCBsb25nIGVub3VnaA== >secret");
    let ((shop, shop_url), (tickets, tickets_url)) = (receiver(&acme).await?, receiver(&acme).await?);
    let webhook = |name, url| format!("[[webhook]]\nname = '{name}'\nurl = '{url}'\nsecret_file = 'secret'\n");
    let webhooks = format!("{}{}mask_pieces = true", webhook("shop", shop_url), webhook("tickets", tickets_url));
    let acme = ApiHost::of(acme, &webhooks).await?;
    acme.ok(&format!("{RUN} mon"));
    // A late line of order 2 becomes a piece that is never sent, because its name is taken.
    sql(&acme, "INSERT INTO source.payments VALUES (2, 30)");
    acme.run(&format!("{RUN} tue")).says(4, &["0 of 1 delivered, 1 failed"]);
    for (receiver, expected) in
        [(&shop, ["order-1.csv", "order-2.csv", "order-2.csv", "order-3.csv"]), (&tickets, ["order-***.csv"; 4])]
    {
        let mut files = wait::until("an event for each piece", async || {
            let of_pieces = documents(receiver).into_iter().filter(|event| event["data"]["piece_of"].is_string());
            let files: Vec<_> = of_pieces.map(|event| event["data"]["file"].as_str().unwrap().to_owned()).collect();
            Ok((files.len() == 4).then_some(files))
        })
        .await?;
        files.sort();
        assert_eq!(files, expected);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_run_has_the_worst_state_of_its_pieces() -> anyhow::Result<()> {
    let acme = warehouse().await?;
    let _host = acme.host().await?;
    acme.run(&format!("{RUN} mon")).says(0, &["3 of 3 delivered"]);
    acme.ok("waybill answer add --job mon-p2 --result partly-accepted --reason phoned");
    assert_eq!(acme.listed("mon")["file_state"], "rows_refused");
    acme.ok(&format!("waybill job settle mon-p1 --outcome not-delivered --anyway {DECIDED}"));
    assert_eq!(acme.listed("mon")["file_state"], "failed");
    Ok(())
}
