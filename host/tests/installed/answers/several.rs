//! Several readers for one partner, and silence that is agreed to mean acceptance.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

use super::{BY_FILE, MANIFEST, answer, read_answers};
use crate::rows::{add, ids, payments};

const HEADER: &str = "file,row,result,reason\n";

pub(super) fn interchange(group: &str, set: &str, body: &str) -> String {
    let segments = body.matches('~').count() + 2;
    format!(
        "ISA*00*          *00*          *ZZ*THEY           *ZZ*WE             *260612*1200*^*00501*000000001*0*P*:~\
         GS*{group}*THEY*WE*20260612*1200*1*X*005010~ST*{set}*0001~{body}SE*{segments}*0001~GE*1*1~IEA*1*000000001~"
    )
}

fn acknowledgment(serial: u32) -> String {
    interchange("FA", "999", &format!("AK1*IN*{serial}~AK9*A*1*1*1~"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_added_reader_gets_the_files_that_the_first_could_not_read_and_has_its_own_due_time() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "serial = { first = 1 }").await?;
    read_answers(&acme, "builtin = 'x12'\nname = 'out/*'", "")?;
    let _host = acme.host().await?;
    acme.delivered("pay").await?;
    add(&acme, 3);
    acme.delivered("old").await?;
    acme.server.put("/out/1", acknowledgment(1))?;
    acme.server.put("/out/2", interchange("AG", "824", "BGN*11*A*20260612~OTI*TE*IV*1~"))?;
    answer(&acme, "3", interchange("AG", "824", "BGN*11*B*20260612~OTI*TR*IV*2~TED*848*No order~")).await?;
    acme.run("waybill answer list").says(0, &["another kind", "cannot be read"]);
    acme.run("waybill job answers pay").says(0, &["2 of 2 accepted"]);

    let second = "[[answers]]\nbuiltin = 'x12'\nname = 'out/*'\nperiod_seconds = 1\noptions.advice = 'rows'\n";
    let manifest = acme.read(MANIFEST)?.replace("[answers]", "[[answers]]");
    acme.ok("cp -a partners new");
    std::fs::write(acme.path("new/acme/partner.toml"), manifest + second)?;
    acme.run("waybill config plan new").says(0, &["answers[2].period_seconds", "unreadable would be read"]);
    acme.ok(&format!("mv new/acme/partner.toml {MANIFEST}"));
    acme.tells("pay", "1 of 2 accepted, with 1 notice").await?;
    acme.run("waybill row find 2").says(0, &["refused it (TR)", "No order"]);

    add(&acme, 4);
    acme.delivered("new").await?;
    answer(&acme, "4", acknowledgment(3)).await?;
    acme.run("waybill job explain new").says(0, &["1 of 1 accepted", "Another answer", "was due"]);
    acme.run("waybill doctor").says(4, &["answer_overdue", "acme: new (job"]).omits(&["acme: old"]);
    answer(&acme, "5", interchange("AG", "824", "BGN*11*C*20260612~OTI*TA*IV*4~")).await?;
    acme.run("waybill doctor").omits(&["answer_overdue"]);

    // A reader whose pattern is corrected keeps the answers that it has had.
    acme.edit(MANIFEST, "'out/*'\nperiod_seconds = 1", "'out/5*'\nperiod_seconds = 1");
    acme.until("waybill partner show acme", "out/5*").await?;
    acme.run("waybill doctor").omits(&["answer_overdue"]);
    Ok(())
}

fn silence_of(acme: &SftpPartner, key: &str) -> serde_json::Value {
    acme.ok(&format!("waybill job answers {key} --json")).json()["standing"]["silence"]["state"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn silence_counts_as_acceptance_only_if_a_refusal_would_have_been_seen() -> anyhow::Result<()> {
    let acme = payments(&[], "once", "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'\nsilence = 'accepted'", BY_FILE)?;
    let second = "[[answers]]\nbuiltin = 'pain002'\nname = 'late/*'\nperiod_seconds = 1\nsilence = 'accepted'\n";
    let manifest = acme.read(MANIFEST)?.replace("[answers]\nperiod_seconds = 600", "[[answers]]\nperiod_seconds = 1");
    std::fs::write(acme.path(MANIFEST), manifest + second)?;
    let _host = acme.serve(&["acme"]).await?;
    acme.delivered("pay").await?;
    add(&acme, 3);
    acme.collects("taken.csv");
    acme.becomes(&acme.create("taken"), "OutcomeUnknown").await?;

    // One reader's folder is missing. The other folder is still read, and an empty answer in it needs no attention.
    answer(&acme, "empty", HEADER).await?;
    acme.until("waybill doctor", "cannot be listed").await?.omits(&["answer_overdue", "answer_needs_person"]);
    acme.server.put("/out/untied", format!("{HEADER}other,1,rejected,\n"))?;
    let unreadable = answer(&acme, "wrong", format!("{HEADER}pay,1,bounced,\n")).await?;
    acme.server.make_directory("/late")?;
    acme.ok("waybill answer fetch acme --wait");
    assert_eq!(silence_of(&acme, "pay"), "unconfirmed");
    acme.ok(&format!(
        "waybill answer dismiss {unreadable} --reason 'a test of theirs'; waybill answer fetch acme --wait"
    ));
    acme.run("waybill job explain pay").says(0, &["no refusal seen so far", "once all answers"]);
    acme.ok(&format!("waybill answer dismiss {unreadable} --and-earlier --reason 'not ours'"));

    acme.until("waybill job explain pay", "accepted by silence").await?.omits(&["by the partner", "Next:"]);
    acme.run("waybill row find 1").says(0, &["No refusal"]).omits(&["partner accepted"]);
    acme.run("waybill job explain taken").says(0, &["We do not know"]).omits(&["silence"]);
    assert!(silence_of(&acme, "taken").is_null());

    answer(&acme, "return", format!("{HEADER}pay,2,rejected,closed\n")).await?;
    acme.run("waybill job explain pay").says(0, &["1 of 2 refused, and the rest accepted by silence"]);
    acme.ok("waybill job retry pay --reason fixed");
    acme.delivered("again").await?;
    assert_eq!(ids(&acme, "again"), [2]);

    let longer = acme.read(MANIFEST)?.replace("period_seconds = 1\n", "period_seconds = 9000\n");
    std::fs::write(acme.path(MANIFEST), longer)?;
    acme.tells("pay", "1 of 2 refused so far").await?;
    Ok(())
}
