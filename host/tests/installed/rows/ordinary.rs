//! Everyday changes to the source's rows need no attention, and no row is lost or sent twice.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

use super::status::{GREEN, quiet};
use super::{DESTINATIONS, add, edited, ids, next_file, payments, sql, state, with_margin};
use crate::answers::{BY_FILE, answer, read_answers};

/// The query of [`with_margin`] leaves out a payment whose amount is 0.
fn set_amount(acme: &SftpPartner, id: u32, amount: u32) {
    sql(acme, &format!("UPDATE source.payments SET amount = {amount} WHERE id = {id}"));
}

/// Moves the watermark past the lookback of every row so far.
async fn pass_lookback(acme: &SftpPartner, time: &str) -> anyhow::Result<()> {
    acme.database.pass(time).await?;
    assert_eq!(next_file(acme, &time.replace(' ', "-")).await?, [0; 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn row_03_a_new_row_that_is_withdrawn_needs_no_attention_and_is_sent_when_the_query_returns_it_again()
-> anyhow::Result<()> {
    for daily_balance in ["balance = '30d'", "balance = 'off'"] {
        let acme = quiet(with_margin("once", "", &format!("{daily_balance}\nkeep_rows = '20d'")).await?);
        let _host = acme.host().await?;
        acme.delivered("a").await?;
        sql(&acme, "UPDATE source.payments SET at = now()");
        add(&acme, 3);
        acme.run("waybill partner balance acme").says(0, &["1 owed"]);
        set_amount(&acme, 3, 0);
        assert_eq!(next_file(&acme, "b").await?, [0; 0]);
        acme.run("waybill partner balance acme").says(0, &["0 owed", "1 row left the query"]);
        acme.until("waybill status", GREEN).await?;

        pass_lookback(&acme, "5 days").await?;
        pass_lookback(&acme, "50 days").await?;
        acme.run("waybill purge --admin-url $DB").says(0, &["history of 2 rows"]);
        set_amount(&acme, 3, 10);
        if !daily_balance.contains("off") {
            acme.run("waybill partner balance acme").says(0, &["1 row is owed"]).omits(&["left the query"]);
        }
        acme.run("waybill partner preview acme").says(0, &["1 row,", "3,10"]);
        assert_eq!(next_file(&acme, "c").await?, [3]);
        assert_eq!(next_file(&acme, "d").await?, [0; 0]);
        acme.ok("waybill partner balance acme");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_row_withdrawn_after_a_build_selected_it_needs_a_decision_and_can_be_sent_if_it_comes_back()
-> anyhow::Result<()> {
    let acme = quiet(with_margin("once", "amount = 'amount'\nmax_rows = 2", "balance = '30d'").await?);
    let _host = acme.host().await?;
    acme.unsent("a").await?;
    set_amount(&acme, 2, 0);
    assert_eq!(next_file(&acme, "b").await?, [1]);
    acme.run("waybill job give-up a --rows owed --reason 'on hold'").says(0, &["no further reminder"]);
    acme.run("waybill job give-up a --rows written-off --reason cash").says(4, &["row skip"]);
    acme.run("waybill job explain a").says(0, &["1 row left the query"]).omits(&["or written off"]);
    acme.until("waybill status", GREEN).await?;

    // A balance finds row 5 first, and a build then has no room for it.
    sql(&acme, "INSERT INTO source.payments VALUES (3), (4), (5)");
    acme.ok("waybill partner balance acme");
    assert_eq!(next_file(&acme, "c").await?, [3, 4]);
    set_amount(&acme, 5, 0);
    acme.delivered("d").await?;
    acme.run("waybill status").says(4, &["Rows owed"]);
    acme.run("waybill partner balance acme --send --reason 'on hold'").says(0, &["come back: 1 row (total 10)"]);
    acme.until("waybill status", GREEN).await?;

    pass_lookback(&acme, "7 days").await?;
    sql(&acme, "UPDATE source.payments SET amount = 10");
    acme.ok("waybill partner balance acme");
    assert_eq!(next_file(&acme, "e").await?, [2, 5]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_late_row_needs_a_person_only_while_the_query_returns_it() -> anyhow::Result<()> {
    let acme = with_margin("once", "", "").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    sql(&acme, "INSERT INTO source.payments VALUES (3, 0, now() - interval '10 days')");
    for (amount, back, code) in [(7, "30d", 4), (7, "1d", 4), (0, "1d", 0), (7, "1d", 4)] {
        set_amount(&acme, 3, amount);
        acme.run(&format!("waybill partner balance acme --back {back}")).says(code, &[]);
    }
    assert_eq!(next_file(&acme, "b").await?, [0; 0]);
    acme.ok("waybill partner balance acme --send --reason late");
    assert_eq!(next_file(&acme, "c").await?, [3]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_balance_does_not_offer_to_send_rows_that_were_purged_soon_after_keep_rows_was_set() -> anyhow::Result<()> {
    let acme = with_margin("once", "", "balance = '90d'").await?;
    acme.edit(DESTINATIONS, "'1 day'", "'30 days'");
    let host = acme.host().await?;
    acme.delivered("a").await?;
    pass_lookback(&acme, "45 days").await?;
    let _host = edited(&acme, host, "balance =", "keep_rows = '40d'\nbalance =").await?;
    acme.delivered("b").await?;
    acme.run("waybill purge --admin-url $DB").says(0, &["history of 2 rows"]);
    acme.run("waybill partner balance acme").says(4, &["possibly already sent"]);
    acme.run("waybill partner balance acme --send --reason late").says(0, &["NothingToDecide"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn adding_a_currency_is_not_a_changed_amount_and_a_purge_does_not_clear_a_changed_amount() -> anyhow::Result<()> {
    let acme = with_margin("once", "amount = 'amount'", "balance = '90d'\nkeep_rows = '40d'").await?;
    acme.edit(DESTINATIONS, "AND amount > 0", "OR true");
    acme.edit(DESTINATIONS, "id, amount", "id, amount, at");
    let host = acme.host().await?;
    acme.delivered("a").await?;
    let _host = edited(&acme, host, "row_key =", "currency = 'EUR'\nrow_key =").await?;
    sql(&acme, "UPDATE source.payments SET at = now()");
    let needs_person = || acme.ok("waybill partner balance acme --json").json()["has_keys_in_doubt"] == true;
    assert!(!needs_person());
    set_amount(&acme, 1, 99);
    assert!(needs_person());
    pass_lookback(&acme, "45 days").await?;
    acme.run("waybill purge --admin-url $DB").says(0, &["2 older keys"]);
    assert!(needs_person());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_decision_after_a_balance_has_a_plan_and_is_refused_once_that_has_changed() -> anyhow::Result<()> {
    let acme = with_margin("once", "amount = 'amount'\ncurrency = 'EUR'", "").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    let codes = [(3, "7"), (4, "14")].map(|(id, total)| {
        sql(&acme, &format!("INSERT INTO source.payments VALUES ({id}, 7, now() - interval '10 days')"));
        acme.run("waybill partner balance acme").says(4, &[]);
        let plan = acme.ok("waybill partner balance acme --write-off --dry-run --json").json();
        assert_eq!(plan["sums"][0]["amount"], total);
        plan["plan_code"].clone()
    });
    let [outdated, current] =
        codes.map(|code| format!("waybill partner balance acme --write-off --reason paid --confirm {code}"));
    acme.run(&outdated).says(4, &["PlanChanged"]);
    acme.run(&current).says(0, &["WrittenOff", "2 rows (total 14 EUR)"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn prb_02_a_sent_row_needs_a_person_only_for_a_new_amount_or_a_reused_key() -> anyhow::Result<()> {
    let acme = quiet(with_margin("once", "amount = 'amount'", "balance = '30d'").await?);
    sql(&acme, "ALTER TABLE source.payments ADD status text");
    acme.edit(DESTINATIONS, "id, amount", "id, amount, status, at");
    let host = acme.host().await?;
    acme.delivered("a").await?;
    sql(&acme, "UPDATE source.payments SET status = 'shipped'");
    acme.run("waybill partner balance acme").says(0, &["different values for 2 rows"]).omits(&["waybill doctor"]);
    acme.until("waybill status", GREEN).await?;

    let needs_person = |finding: &str| {
        let balance = acme.run("waybill partner balance acme").says(0, &[finding]).stdout;
        acme.run("waybill status").says(4, &["Not balanced: acme, changed rows"]);
        balance.split('`').find(|part| part.starts_with("waybill doctor snooze")).unwrap().replace("WORDS", "settled")
    };
    set_amount(&acme, 1, 99);
    acme.ok(&needs_person("now has 99"));
    let _host = edited(&acme, host, "row_key =", "created = 'at'\nrow_key =").await?;
    acme.ok("waybill partner balance acme --back 1d; waybill partner balance acme");
    acme.until("waybill status", GREEN).await?;

    set_amount(&acme, 2, 77);
    needs_person("now has 77");
    set_amount(&acme, 2, 10);
    acme.ok("waybill partner balance acme");
    acme.until("waybill status", GREEN).await?;

    add(&acme, 3);
    acme.delivered("b").await?;
    sql(&acme, "DELETE FROM source.payments WHERE id = 3");
    add(&acme, 3);
    needs_person("key 3 has a later creation time");
    acme.ok("waybill row resend acme 3 --reason 'a new payment'");
    assert_eq!(next_file(&acme, "c").await?, [3]);
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn row_01_a_purge_keeps_each_key_that_the_query_still_returns() -> anyhow::Result<()> {
    for send in ["once", "changes"] {
        let acme = with_margin(send, "", "keep_rows = '90d'").await?;
        acme.edit(DESTINATIONS, "AND amount > 0", "OR at IS NULL");
        sql(&acme, "INSERT INTO source.payments VALUES (3, 10, NULL)");
        let _host = acme.host().await?;
        assert_eq!(next_file(&acme, "a").await?, [1, 2, 3]);
        // At first, only a build that read all three rows has shown what the query returns.
        for (key, removed, kept) in [("b", 0, 3), ("c", 2, 1), ("d", 0, 1)] {
            acme.database.pass("100 days").await?;
            let purged = acme.ok("waybill purge --admin-url $DB --json").json();
            assert_eq!(next_file(&acme, key).await?, [0; 0]);
            assert_eq!([&purged["rows"], &purged["kept_keys"]], [removed, kept]);
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_answer_with_only_a_header_counts_as_acceptance_only_for_an_empty_file() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(
        &acme,
        "builtin = 'csv'\nname = 'out/{final.stem}.txt'",
        "row_columns = 'id'\nresult_column = 'result'",
    )?;
    let _host = acme.host().await?;
    for (key, result) in [("full", "received"), ("empty", "accepted")] {
        acme.delivered(key).await?;
        answer(&acme, &format!("{key}.txt"), "id,result\n").await?;
        assert_eq!(acme.ok(&format!("waybill job explain {key} --json")).json()["standing"]["result"], result);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_refused_file_closes_once_each_of_its_rows_has_arrived_in_a_newer_version() -> anyhow::Result<()> {
    let acme = quiet(payments(&[KEEPS], "changes", "").await?);
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", BY_FILE)?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    answer(&acme, "both", "file,row,result,reason\na.csv,1,refused,\na.csv,2,refused,\n").await?;
    acme.until("waybill status", "Refused: ").await?;
    for (id, key, expected) in [(1, "b", "contradicted"), (2, "c", "rows_settled")] {
        set_amount(&acme, id, 11);
        acme.delivered(key).await?;
        assert_eq!((ids(&acme, key), state(&acme, "a").as_str()), (vec![id], expected));
    }
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_run_with_nothing_to_send_succeeds() -> anyhow::Result<()> {
    let acme = super::pieces::warehouse().await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    acme.ok("waybill partner run acme --key b --wait");
    assert_eq!(state(&acme, "b"), "nothing_to_send");
    Ok(())
}
