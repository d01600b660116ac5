//! A row is sent once, whatever happens to the first file that had it.

use waybill_tests::sftp_partner::{DECIDED, KEEPS, REUSED, login};
use waybill_tests::sftp_server::{Action, Fault, Gate, When};
use waybill_tests::{Reach, SftpPartner};

use super::{DESTINATIONS, MANIFEST, add, ids, lines, next_file, payments, sql};

const NONE: [u32; 0] = [];

/// Creates a job whose publish is cut off, and never takes effect.
async fn unknown(acme: &SftpPartner, key: &str) -> anyhow::Result<String> {
    acme.server.once(When::Before, Action::Link, Fault::CutThen(Gate::default()));
    let job = acme.create(key);
    acme.becomes(&job, "OutcomeUnknown").await.map(|()| job)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn row_01_rows_of_a_failed_file_are_sent_in_the_next_file_or_in_its_kept_copy_but_never_in_both()
-> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "keep_files = '1h'").await?;
    let _host = acme.host().await?;
    assert_eq!(next_file(&acme, "a").await?, [1, 2]);
    sql(&acme, "UPDATE source.payments SET amount = 11");
    assert_eq!(next_file(&acme, "b").await?, NONE);

    add(&acme, 3);
    let failed = acme.unsent("c").await?;
    add(&acme, 4);
    acme.becomes(&acme.retry(&failed, ""), "Completed").await?;
    assert_eq!(ids(&acme, "c"), [3]);

    let failed = acme.unsent("d").await?;
    assert_eq!(next_file(&acme, "e").await?, [4]);
    add(&acme, 5);
    acme.becomes(&acme.retry(&failed, ""), "Completed").await?;
    assert_eq!(ids(&acme, "d"), [5]);

    // The partner never got the first file after all.
    acme.server.collect("/a.csv");
    acme.ok(&format!("waybill job settle a --outcome not-delivered --anyway {DECIDED}"));
    assert_eq!(next_file(&acme, "f").await?, [1, 2]);
    acme.run("waybill job create --destination acme --file waybill.toml").says(4, &[]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn row_01_an_unknown_outcome_blocks_its_rows_and_their_newer_versions_until_it_is_settled() -> anyhow::Result<()>
{
    let acme = payments(&[KEEPS], "changes", "").await?;
    acme.edit(DESTINATIONS, "ORDER BY id", "WHERE at >= :delivered_until::timestamptz ORDER BY id");
    acme.no_later_checks();
    let _host = acme.host().await?;
    let first = unknown(&acme, "a").await?;
    sql(&acme, "UPDATE source.payments SET amount = 11, at = now() WHERE id = 1");
    add(&acme, 3);
    assert_eq!(next_file(&acme, "b").await?, [3]);
    let replacement = acme.resend_anyway(&first, "--cannot-upload surely");
    acme.becomes(&replacement, "Failed/BuildFailed").await?;
    acme.explain(&replacement).says(0, &["1 of those 2"]);

    acme.ok(&format!("waybill job settle {first} --outcome not-delivered {DECIDED}"));
    acme.delivered("c").await?;
    assert_eq!(lines(&acme, "c"), ["1,11", "2,10"]);

    // A replacement has the rows of the file that may have arrived, and no new ones.
    sql(&acme, "UPDATE source.payments SET amount = 12, at = now() WHERE id = 2");
    let second = unknown(&acme, "d").await?;
    add(&acme, 4);
    acme.becomes(&acme.resend_anyway(&second, "--cannot-upload surely"), "Completed").await?;
    assert_eq!((lines(&acme, "d"), next_file(&acme, "e").await?), (vec!["2,12".to_owned()], vec![4]));

    // Everything is delivered, so the watermark has advanced, and the query does not select the row that is an hour old.
    sql(&acme, "INSERT INTO source.payments VALUES (5, 10, now() - interval '1 hour'), (6, 10, now())");
    assert_eq!(next_file(&acme, "f").await?, [6]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_waiting_file_reserves_its_rows_until_it_is_canceled_or_they_turn_out_to_have_arrived() -> anyhow::Result<()>
{
    let acme = payments(&[KEEPS, "min_rows = 3"], "once", "keep_files = '1h'").await?;
    acme.no_later_checks();
    let _host = acme.host().await?;
    let small = acme.create("a");
    acme.tells(&small, "job approve").await?;
    sql(&acme, "INSERT INTO source.payments VALUES (3), (4), (5)");
    assert_eq!(next_file(&acme, "b").await?, [3, 4, 5]);
    acme.ok(&format!("waybill job cancel {small}"));
    add(&acme, 6);
    assert_eq!(next_file(&acme, "c").await?, [1, 2, 6]);

    add(&acme, 7);
    sql(&acme, "INSERT INTO source.payments VALUES (8), (9)");
    let misjudged = unknown(&acme, "d").await?;
    acme.ok(&format!("waybill job settle {misjudged} --outcome not-delivered {DECIDED}"));
    sql(&acme, "DELETE FROM source.payments WHERE id > 7");
    add(&acme, 10);
    let waiting = acme.create("e");
    acme.tells(&waiting, "job approve").await?;
    acme.ok(&format!(
        "waybill job settle d --outcome delivered --anyway {DECIDED}; waybill job approve e --reason fine"
    ));
    acme.becomes(&waiting, "Rejected").await?;
    sql(&acme, "INSERT INTO source.payments VALUES (8), (11), (12)");
    assert_eq!((acme.publishes("e"), next_file(&acme, "f").await?), (0, vec![10, 11, 12]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn row_02_an_older_version_is_not_sent_again_and_a_bad_key_fails_the_build() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "changes", "keep_files = '1h'").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    sql(&acme, "UPDATE source.payments SET amount = 11 WHERE id = 2");
    assert_eq!(next_file(&acme, "b").await?, [2]);
    acme.run("waybill job resend a --name again.csv --reason lost").refuses(4, "Outdated");
    acme.run("waybill job resend a --name again.csv --dry-run").refuses(4, "Outdated");
    acme.ok("waybill job explain a --full").omits(&["resend an identical copy"]);
    acme.ok("waybill job resend b --name again.csv --reason lost --wait");

    // Both rows with the duplicate key would be filtered out as already sent, but the build must still fail. The rows before
    // the null key take several statements to record.
    sql(&acme, "INSERT INTO source.payments SELECT generate_series(3, 40000) UNION ALL SELECT 1");
    let twice = acme.create("twice");
    acme.becomes(&twice, "Failed/BuildFailed").await?;
    acme.explain(&twice).says(0, &["rows 1 and 2", "(id)", "row_key"]);
    sql(
        &acme,
        "UPDATE source.payments SET id = NULL WHERE ctid = (SELECT max(ctid) FROM source.payments WHERE id = 1)",
    );
    let missing = acme.create("missing");
    acme.becomes(&missing, "Failed/BuildFailed").await?;
    acme.explain(&missing).says(0, &["row 40001", "null"]);
    sql(&acme, "DELETE FROM source.payments WHERE id IS NULL");
    assert_eq!(next_file(&acme, "c").await?, (3..=40000).collect::<Vec<_>>());
    Ok(())
}

/// The ledger has fast paths for a query result that is nearly all new, and for one that is nearly all already sent.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn single_rows_are_told_apart_among_thousands() -> anyhow::Result<()> {
    for (send, due) in [("once", vec![0, 700]), ("changes", vec![0, 700, 2000])] {
        let acme = payments(&[KEEPS], send, "").await?;
        let _host = acme.host().await?;
        acme.delivered("a").await?;
        sql(&acme, "INSERT INTO source.payments SELECT generate_series(3, 3000)");
        assert_eq!(next_file(&acme, "b").await?, (3..=3000).collect::<Vec<_>>());
        sql(&acme, "INSERT INTO source.payments VALUES (0); UPDATE source.payments SET amount = 11 WHERE id = 2000");
        acme.ok("waybill row resend acme 700 --reason bounced");
        assert_eq!(next_file(&acme, "c").await?, due);
        sql(&acme, "DELETE FROM source.payments; INSERT INTO source.payments SELECT generate_series(3001, 6000)");
        acme.run("waybill row skip acme --reason moved").says(0, &["Skipped:", " 3,000 rows"]);
        assert_eq!(next_file(&acme, "d").await?, NONE);
    }
    Ok(())
}

/// Rows that were sent in many small files are looked up by their keys, and not read file by file.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn single_rows_are_told_apart_among_those_of_many_files() -> anyhow::Result<()> {
    for (send, due) in [("once", vec![0, 700]), ("changes", vec![0, 700, 1500])] {
        let acme = payments(&[KEEPS], send, "").await?;
        let _host = acme.host().await?;
        for first in [3, 503, 1003, 1503] {
            sql(&acme, &format!("INSERT INTO source.payments SELECT generate_series({first}, {first} + 499)"));
            acme.delivered(&format!("from-{first}")).await?;
        }
        sql(&acme, "INSERT INTO source.payments VALUES (0); UPDATE source.payments SET amount = 11 WHERE id = 1500");
        acme.ok("waybill row resend acme 700 --reason bounced");
        assert_eq!(next_file(&acme, "last").await?, due);
    }
    Ok(())
}

/// A skip of a key that the query does not return records no values, and that must not hide other rows.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_new_row_is_found_among_thousands_of_which_one_has_unknown_values() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "changes", "").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    sql(&acme, "INSERT INTO source.payments SELECT generate_series(3, 3000)");
    std::fs::write(acme.path("keys"), (3..=3001).map(|id| id.to_string() + "\n").collect::<String>())?;
    acme.ok("waybill row skip acme --keys keys --anyway --reason moved");
    sql(&acme, "INSERT INTO source.payments VALUES (0)");
    assert_eq!(next_file(&acme, "b").await?, [0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn giving_up_a_set_makes_the_rows_of_its_unsent_parts_owed_again() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    acme.ok(&format!("sed -i '/^name = /d' {MANIFEST}"));
    let member = "[[member]]\nname = '{key}-{part}.csv'\nquery = 'rows'\nsplit = { rows = 2 }\n[options]";
    acme.edit(MANIFEST, "[options]", member);
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    sql(&acme, "INSERT INTO source.payments VALUES (0), (3), (4), (5), (6)");
    acme.server.put("/b-2.csv", "a stranger's file")?;
    acme.create("b");
    acme.tells("b", "--file-removed").await?.says(0, &["1 of 3 files"]);
    add(&acme, 7);
    acme.delivered("c").await?;
    assert_eq!([ids(&acme, "b-1"), ids(&acme, "c-1")], [vec![0, 3], vec![7]]);

    acme.run("waybill job give-up b --rows owed --reason blocked").says(0, &["b-1.csv", "--rows all-owed"]);
    acme.delivered("d").await?;
    assert_eq!([ids(&acme, "d-1"), ids(&acme, "d-2")], [vec![4, 5], vec![6]]);
    acme.run("waybill row resend --job b --reason discarded").says(0, &["Marked 2 rows"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_template_counts_only_the_rows_being_sent_and_a_host_without_the_row_key_sends_nothing() -> anyhow::Result<()>
{
    let acme = payments(&[KEEPS], "once", "").await?;
    acme.ok(&format!("sed -i 's/^builtin = \"csv\"/builtin = \"template\"/' {MANIFEST}"));
    let template = "{{ rows|length }} {{ rows|sum('amount') }}\\n{% for row in rows %}{{ row.id }}\\n{% endfor %}";
    acme.edit(MANIFEST, "[options]", &format!("[options]\nformat = 'text'\ntemplate = \"{template}\""));
    let total = "\n[destination.queries.total]\nsql = 'SELECT count(*) FROM source.payments'\nall_rows = true\nurl_env = 'DB'\n";
    let plain = acme.read(DESTINATIONS).unwrap();
    std::fs::write(acme.path(DESTINATIONS), format!("{plain}{total}"))?;
    assert!(acme.run("waybill plugin inspect partners/acme").said.contains("counts_withheld_rows = false"));
    std::fs::write(acme.path(DESTINATIONS), plain)?;
    acme.add("feed", &login(&Reach::in_process(&acme.server, &acme.path(""))?), &[KEEPS, REUSED]);
    acme.edit("partners/feed/destinations.toml", "all_rows = true", "all_rows = true\nrow_key = ['id']\nsend = 'once'");
    assert!(
        acme.run("waybill plugin inspect partners/feed; rm -r partners/feed").said.contains("remove `overwrites_last`")
    );

    acme.ok("cp -r partners old; sed -i '/^row_key/d; /^send/d' old/acme/destinations.toml");
    let current = acme.host().await?;
    let outdated = acme.start("WAYBILL_PARTNERS=old exec waybill serve")?;
    outdated.logs("differs from the active one").await?;
    assert_eq!(next_file(&acme, "a").await?, [1, 2]);
    for id in 3..7 {
        add(&acme, id);
        acme.delivered(&format!("k{id}")).await?;
        let file = String::from_utf8(acme.server.read(&format!("/k{id}.csv")).unwrap())?;
        assert_eq!(file.lines().collect::<Vec<_>>(), ["1 10", &id.to_string()]);
    }
    current.stop();
    outdated.stop();
    let alone = acme.start("WAYBILL_PARTNERS=old exec waybill serve")?;
    alone.logs("differs from the active one").await?;
    Ok(())
}
