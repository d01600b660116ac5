//! Every record of an ordinary report is accounted for.

use waybill_tests::sftp_partner::KEEPS;

use super::{answer, read_answers};
use crate::rows::{add, ids, payments};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn inconsistent_or_incomplete_reports_are_applied_only_as_far_as_they_are_clear() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(
        &acme,
        "builtin = 'json'\nname = 'out/{key}.*'\nunnamed_rows = 'accepted'\naccepted = ['warning']",
        "records = 'all'\nrow_fields = 'id'\nresult_field = 'is'\nreason_fields = 'why'\nonly_if = 'is = error, warning, ok'\n\
         file_result_field = 'file'\ntotal_count = 'n'\nempty_if = 'file'",
    )?;
    let _host = acme.host().await?;
    let cases: [(_, &[&str], _); 5] = [
        ("warned", &[r#"[{"id":A,"is":"warning"},{"id":A,"is":"error"}], "file":"ok""#], "1 of 2 accepted"),
        ("partly", &[r#"[{"id":A,"is":"ok"},{"id":B,"is":"ok"}], "file":"ok""#, r#"[], "file":"partial""#], "conflict"),
        ("none", &[r#"[], "n":0, "file":"ok""#], "none accepted"),
        ("odd", &[r#"[{"is":"error","why":"bad header"},{"id":A,"is":"error"}], "file":"ok""#], "at least in part"),
        ("skipped", &[r#"[{"id":A,"is":"failed"},{"id":99,"is":"failed"}], "file":"ok""#], "answer: received"),
    ];
    let (mut wrong, mut id) = (Vec::new(), String::new());
    for ((key, reports, expected), first) in cases.into_iter().zip((1..).step_by(2)) {
        if first > 1 {
            add(&acme, first);
            add(&acme, first + 1);
        }
        acme.delivered(key).await?;
        for (number, report) in reports.iter().enumerate() {
            let report = report.replace('A', &first.to_string()).replace('B', &(first + 1).to_string());
            id = answer(&acme, &format!("{key}.{number}"), format!(r#"{{"all": {report}}}"#)).await?;
        }
        let said = acme.ok(&format!("waybill job answers {key}")).stdout;
        if !said.contains(expected) || said.contains("but also accepted") {
            wrong.push((key, said));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(acme.count("answers WHERE needs_person"), 2);
    acme.run(&format!("waybill answer show {id}"))
        .says(0, &["1 record that the reader skipped", "9  unclear (failed)"]);
    acme.ok("waybill job retry warned --reason corrected");
    acme.delivered("again").await?;
    assert_eq!(ids(&acme, "again"), [1]);
    Ok(())
}
