//! An answer in a folder that several destinations read counts only for the delivery that it is about.

use waybill_tests::sftp_partner::{KEEPS, login};
use waybill_tests::{Operation, Reach, SftpPartner};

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

    let is_download =
        |operation: &Operation| matches!(operation, Operation::Open { path, .. } if path.starts_with("/out/"));
    assert_eq!(acme.server.log().iter().filter(|logged| is_download(&logged.operation)).count(), 2);

    // A third kind of document is nobody's here, whatever its number is.
    put(&acme, "c.997", &acknowledged("PO*1", "A*1*1*1"), 2).await?;
    let id = needing_person(&acme, "").remove(0);
    acme.run(&format!("waybill answer show {id}")).says(0, &["functional group PO"]);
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
    acme.edit(MANIFEST, "every_seconds = 1", "every_seconds = 1\nrefused = ['bounced']");
    let reread = "SELECT 'same', count(*) FROM answers JOIN destinations AS own ON own.id = destination_id \
                  WHERE own.manifest::text LIKE '%BOUNCED%' AND answers.rules -> 'digest' = own.rules #> '{answers,digest}' \
                  AND rereads IS NULL";
    acme.until(&format!("psql $DB -Atc \"{reread}\""), "same|2").await?;
    assert_eq!((needing_person(&acme, "").len(), acme.count("job_answers WHERE refused_rows = 1")), (0, 2));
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
