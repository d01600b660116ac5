//! An answer in a folder that several destinations read counts only for the delivery that it is about.

use waybill_tests::sftp_partner::{KEEPS, login};
use waybill_tests::{Operation, Process, Reach, SftpPartner};

use super::several::interchange;
use super::{BY_FILE, MANIFEST, read_answers};

/// Adds a destination on acme's account, with acme's readers and rules. `options` go to `partner add`.
fn add_neighbor(acme: &SftpPartner, name: &str, options: &str) -> anyhow::Result<()> {
    acme.add(name, &format!("{} {options}", login(&Reach::in_process(&acme.server, &acme.path(""))?)), &[KEEPS]);
    let (own, manifest) = (acme.read(MANIFEST)?, format!("partners/{name}/partner.toml"));
    let readers = own.split_once("[answers]").unwrap().1;
    Ok(std::fs::write(acme.path(&manifest), format!("{}\n[answers]{readers}", acme.read(&manifest)?))?)
}

/// Puts a file into the folder, and waits until so many destinations have read it.
async fn put(acme: &SftpPartner, name: &str, content: &str, copies: usize) -> anyhow::Result<()> {
    acme.server.put(&format!("/out/{name}"), content)?;
    let read = format!("psql $DB -Atc \"SELECT 'read', count(read_at) FROM answers WHERE name = 'out/{name}'\"");
    acme.until(&read, &format!("read|{copies}")).await.map(drop)
}

/// Edits a partner's manifest, and waits until the host has read the stored answers again.
async fn revise(acme: &SftpPartner, partner: &str, old: &str, new: &str) -> anyhow::Result<()> {
    let digest = format!("SELECT digests ->> 'manifest' FROM destinations WHERE name = '{partner}'");
    let before = acme.ok(&format!("psql $DB -Atc \"{digest}\"")).stdout;
    acme.edit(&format!("partners/{partner}/partner.toml"), old, new);
    let state = format!("SELECT 'changed', ({digest}) <> '{}', count(rereads) FROM answers", before.trim());
    acme.until(&format!("psql $DB -Atc \"{state}\""), "changed|t|0").await.map(drop)
}

async fn send(acme: &SftpPartner, destination: &str, key: &str) -> anyhow::Result<()> {
    acme.becomes(&acme.create_at(destination, key), "Completed").await
}

fn needing_person(acme: &SftpPartner, options: &str) -> Vec<String> {
    let listed = acme.ok(&format!("waybill answer list --needs-person --json {options}")).json();
    listed["items"].as_array().unwrap().iter().map(|one| one["answer"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn ship_notices_and_invoices_with_the_same_numbers_need_nobody() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    read_answers(&acme, "builtin = 'x12'\nname = 'out/*.997'\ntie_by = ['serial']", "")?;
    add_neighbor(&acme, "invoices", "")?;
    for (partner, group) in [("acme", "SH"), ("invoices", "IN")] {
        acme.rule(partner, "serial = { first = 1 }");
        let manifest = format!("partners/{partner}/partner.toml");
        acme.edit(&manifest, "builtin = \"csv\"", "builtin = 'template'");
        acme.edit(
            &manifest,
            "[options]",
            &format!("[options]\nformat = 'text'\ntemplate = 'GS*{group}*{{{{ rows | count }}}}~'"),
        );
    }
    let _host = acme.serve(&["acme", "invoices"]).await?;
    for (destination, key) in [("acme", "ship-1"), ("acme", "ship-2"), ("invoices", "bill-1"), ("invoices", "bill-2")] {
        send(&acme, destination, key).await?;
    }
    let acknowledged = |group: &str, result: &str| interchange("FA", "997", &format!("AK1*{group}~AK9*{result}~"));

    put(&acme, "a.997", &acknowledged("SH*1", "R*1*1*0"), 2).await?;
    acme.run("waybill job answers ship-1").says(0, &["refused"]);
    acme.run("waybill job answers bill-1").omits(&["a.997"]);
    put(&acme, "b.997", &(acknowledged("SH*2", "A*1*1*1") + &acknowledged("IN*0002", "R*1*1*0")), 2).await?;
    acme.run("waybill job answers ship-2").says(0, &["2 of 2 accepted"]).omits(&["refused"]);
    acme.run("waybill job answers bill-2").says(0, &["refused"]).omits(&["accepted (A)"]);
    assert_eq!(needing_person(&acme, ""), [""; 0]);

    // Only the invoices' destination is asked about an unknown invoice. A receipt for an envelope needs nobody.
    let with_receipt = acknowledged("IN*9", "A*1*1*1").replace("~GS*", "~TA1*000000001*260612*1200*A*000~GS*");
    put(&acme, "unknown.997", &with_receipt, 2).await?;
    assert_eq!((needing_person(&acme, "acme").len(), needing_person(&acme, "invoices").len()), (0, 1));

    let is_download =
        |operation: &Operation| matches!(operation, Operation::Open { path, .. } if path.starts_with("/out/"));
    assert_eq!(acme.server.log().iter().filter(|logged| is_download(&logged.operation)).count(), 3);

    // A third kind of document is nobody's here, whatever its number is.
    put(&acme, "c.997", &acknowledged("PO*1", "A*1*1*1"), 2).await?;
    let id = needing_person(&acme, "acme").remove(0);
    acme.run(&format!("waybill answer show {id}")).says(0, &["functional group PO"]);
    acme.run(&format!("waybill answer tie {id} --job ship-2 --reason try --dry-run")).says(0, &["functional group PO"]);
    acme.run("waybill job answers bill-1").omits(&["c.997"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn one_report_is_divided_by_its_rows_and_a_key_of_two_tables_waits_for_a_person() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", "row_columns = 'row'\nresult_column = 'result'")?;
    add_neighbor(&acme, "wages", "")?;
    acme.edit("partners/wages/destinations.toml", "(1, 'Ann')", "(3, 'Ann')");
    for partner in ["acme", "wages"] {
        acme.edit(
            &format!("partners/{partner}/destinations.toml"),
            "all_rows = true",
            "all_rows = true\nrow_key = ['id']\nsend = 'once'",
        );
    }
    let _host = acme.serve(&["acme", "wages"]).await?;
    send(&acme, "acme", "goods").await?;
    send(&acme, "wages", "june").await?;

    // A disabled destination still reads its copy, so that the other need not wait.
    acme.ok("waybill partner disable wages --reason maintenance");
    put(&acme, "own", "row,result\n1,ok\n3,rejected\n", 2).await?;
    acme.run("waybill row find 1").says(0, &["accepted it"]);
    acme.run("waybill job answers june").says(0, &["1 row refused"]);
    assert_eq!(needing_person(&acme, ""), [""; 0]);

    put(&acme, "both", "row,result\n2,rejected\n", 2).await?;
    assert_eq!(needing_person(&acme, "").len(), 2);
    assert_eq!(acme.count("job_answers WHERE refused_rows = 1"), 1);
    let id = needing_person(&acme, "wages").remove(0);
    acme.run(&format!("waybill answer show {id}")).says(0, &["another destination"]);
    acme.ok(&format!("waybill answer tie {id} --job goods --reason 'asked the bank'"));
    assert_eq!(acme.count("job_answers WHERE refused_rows = 1"), 2);
    assert_eq!(needing_person(&acme, ""), [""; 0]);

    // A changed reader reads the stored reports again, and must divide them in the same way.
    revise(&acme, "acme", "every_seconds = 1", "every_seconds = 1\nrefused = ['bounced']").await?;
    assert_eq!((needing_person(&acme, "").len(), acme.count("job_answers WHERE refused_rows = 1")), (0, 2));
    Ok(())
}

/// Acme has sent the rows 1, 2 and 5 as `goods`, and its neighbor the rows 2, 3 and 5 as `june`. Reports list only refusals.
async fn with_common_keys() -> anyhow::Result<(SftpPartner, Process)> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    read_answers(
        &acme,
        "builtin = 'csv'\nname = 'out/*'\nunnamed_rows = 'accepted'",
        "row_columns = 'row'\nresult_column = 'result'",
    )?;
    add_neighbor(&acme, "wages", "")?;
    for (partner, rows) in [("acme", "(1, 'Ann'), (5, 'Eve')"), ("wages", "(3, 'Ann'), (5, 'Eve')")] {
        let file = format!("partners/{partner}/destinations.toml");
        acme.edit(&file, "(1, 'Ann')", rows);
        acme.edit(&file, "all_rows = true", "all_rows = true\nrow_key = ['id']\nsend = 'once'");
    }
    let host = acme.serve(&["acme", "wages"]).await?;
    send(&acme, "acme", "goods").await?;
    send(&acme, "wages", "june").await.map(|()| (acme, host))
}

/// How many rows of a job are accepted, refused and pending.
fn figures(acme: &SftpPartner, key: &str) -> String {
    let figures = "concat_ws(' ', accepted_rows, refused_rows, pending_rows)";
    let query =
        format!("SELECT {figures} FROM job_answers JOIN export_jobs ON id = job_id WHERE delivery_key = '{key}'");
    acme.ok(&format!("psql $DB -Atc \"{query}\"")).stdout.trim().to_owned()
}

/// Matches the unmatched part of acme's or its neighbor's answer that refuses this row.
fn tie_row(acme: &SftpPartner, destination: &str, row: &str, job: &str) {
    let id = needing_person(acme, destination).remove(0);
    let query = format!(
        "SELECT part.number FROM answer_parts AS part JOIN answer_rows ON part_id = part.id \
         WHERE answer_id = '{id}' AND job_id IS NULL AND words = '{{{row}}}'"
    );
    acme.ok(&format!("waybill answer tie {id} --part $(psql $DB -Atc \"{query}\") --job {job} --reason asked"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_person_decides_each_row_that_fits_several_destinations_and_the_other_rows_count_at_once()
-> anyhow::Result<()> {
    let (acme, _host) = with_common_keys().await?;
    put(&acme, "all", "row,result\n1,rejected\n2,rejected\n5,rejected\n", 2).await?;
    assert_eq!([figures(&acme, "goods"), figures(&acme, "june")], ["0 1 2", ""]);
    tie_row(&acme, "acme", "2", "june");
    assert_eq!(figures(&acme, "goods"), "1 1 1");
    tie_row(&acme, "acme", "5", "goods");
    assert_eq!([figures(&acme, "goods"), figures(&acme, "june")], ["1 2 0", "2 1 0"]);
    assert_eq!(needing_person(&acme, ""), [""; 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_destination_whose_reader_fails_or_that_has_no_host_keeps_its_claim_to_a_row() -> anyhow::Result<()> {
    let (acme, host) = with_common_keys().await?;
    revise(&acme, "wages", "row_columns = 'row'", "row_columns = 'wrong'").await?;
    put(&acme, "broken", "row,result\n2,rejected\n", 2).await?;
    assert_eq!(figures(&acme, "goods"), "");

    host.stop();
    acme.ok("mv partners/wages removed");
    let _host = acme.serve(&["acme"]).await?;
    put(&acme, "absent", "row,result\n1,rejected\n5,rejected\n", 1).await?;
    assert_eq!(figures(&acme, "goods"), "1 1 1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_answer_that_is_added_by_hand_does_not_take_another_destinations_row() -> anyhow::Result<()> {
    let (acme, _host) = with_common_keys().await?;
    std::fs::write(acme.path("mail"), "row,result\n1,rejected\n5,rejected\n")?;
    acme.run("waybill answer add acme --file mail --reason mail --wait");
    assert_eq!(figures(&acme, "goods"), "1 1 1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_reader_that_is_added_later_takes_its_rows_and_contests_a_match() -> anyhow::Result<()> {
    let (acme, _host) = with_common_keys().await?;
    let (manifest, has_reader) = (
        "partners/wages/partner.toml",
        "psql $DB -Atc \"SELECT rules ? 'answers' FROM destinations WHERE name = 'wages'\"",
    );
    let whole = acme.read(manifest)?;
    std::fs::write(acme.path(manifest), whole.split_once("[answers]").unwrap().0)?;
    acme.until(has_reader, "f").await?;
    // A poll that is still running would read the first file with the removed reader.
    let polls = "SELECT 'polls', count(token) FROM answer_folders JOIN destinations ON id = destination_id";
    acme.until(&format!("psql $DB -Atc \"{polls} WHERE name = 'wages'\""), "polls|0").await?;
    put(&acme, "theirs", "row,result\n3,rejected\n", 1).await?;
    put(&acme, "both", "row,result\n2,rejected\n", 1).await?;
    assert_eq!(figures(&acme, "goods"), "2 1 0");

    std::fs::write(acme.path(manifest), whole)?;
    let open = "SELECT string_agg(name, ' ') || '.' FROM answers WHERE needs_person";
    acme.until(&format!("psql $DB -Atc \"SELECT 'open:', ({open})\""), "open:|out/both out/both.").await?;
    assert_eq!(figures(&acme, "june"), "2 1 0");
    acme.run("waybill job retry goods --reason again").says(4, &[]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_tenant_sees_no_file_that_is_wholly_anothers_and_none_of_their_jobs() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", BY_FILE)?;
    for tenant in ["alder", "birch"] {
        add_neighbor(&acme, tenant, &format!("--tenant {tenant}"))?;
        acme.rule(tenant, "serial = { first = 1 }");
    }
    acme.ok("rm -r partners/acme");
    let _host = acme.serve(&["alder", "birch"]).await?;
    for tenant in ["alder", "birch"] {
        acme.ok(&format!("waybill job create --destination {tenant} --tenant {tenant} --key pay-{tenant} --wait"));
    }

    put(&acme, "private", "file,row,result,reason\npay-alder,1,rejected,closed\n", 2).await?;
    acme.run("waybill answer list --tenant alder").says(0, &["out/private"]);
    acme.run("waybill answer list --tenant birch").omits(&["out/private"]);
    let hidden = acme.ok("psql $DB -Atc 'SELECT id FROM answers WHERE is_hidden'").stdout;
    acme.run(&format!("waybill answer download {} --tenant birch --output copy", hidden.trim()))
        .says(3, &["no answer"]);

    put(&acme, "first", "file,row,result,reason\n1,2,rejected,closed\n", 2).await?;
    let id = needing_person(&acme, "--tenant birch").remove(0);
    acme.run(&format!("waybill answer show {id} --tenant birch")).says(0, &["pay-birch"]).omits(&["pay-alder"]);
    acme.ok(&format!("waybill answer tie {id} --tenant birch --job pay-birch --reason ours"));
    assert_eq!(needing_person(&acme, "--tenant alder").len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_in_another_destinations_format_needs_nobody_unless_it_names_our_delivery() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", "delivery_column = 'file'\nresult_column = 'result'")?;
    add_neighbor(&acme, "wages", "")?;
    acme.edit("partners/wages/partner.toml", "delivery_column = 'file'", "delivery_column = 'payroll'");
    let _host = acme.serve(&["acme", "wages"]).await?;
    send(&acme, "acme", "goods").await?;
    send(&acme, "wages", "june").await?;

    put(&acme, "theirs", "payroll,result\njune,ok\n", 2).await?;
    acme.run("waybill job answers june").says(0, &["2 of 2 accepted"]);
    assert_eq!(needing_person(&acme, ""), [""; 0]);
    put(&acme, "mixed", "payroll,result,remark\njune,ok,goods has failed\n", 2).await?;
    assert_eq!(needing_person(&acme, "acme").len(), 1);
    Ok(())
}
