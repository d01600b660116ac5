//! A corrected reader reads the kept answers again, and a person sees each difference before a row is sent again.

use waybill_tests::sftp_partner::KEEPS;

use super::{BY_FILE, answer, read_answers, revise};
use crate::rows::{add, ids, payments, state};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn reading_an_answer_again_undoes_a_wrong_refusal_and_keeps_manual_decisions() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'\naccepted = ['N']\nrefused = ['Y']", BY_FILE)?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    add(&acme, 3);
    add(&acme, 4);
    add(&acme, 5);
    acme.delivered("b").await?;
    let id = answer(&acme, "1", "file,row,result,reason\na,1,Y,\na,2,N,\nother,3,rejected,\nother,4,N,\n").await?;
    acme.ok(&format!("waybill answer tie {id} --job b --reason asked"));
    acme.ok("waybill job retry a --reason corrected; waybill job give-up b --rows written-off --reason 'paid by hand'");

    revise(&acme, "period_seconds = 600", "period_seconds = 900").await?;
    assert_eq!(acme.count("answers WHERE needs_person"), 0);
    acme.until("waybill status; echo ended with $?", "ended with 0").await?;

    revise(&acme, "['N']\nrefused = ['Y']", "['Y']\nrefused = ['N']").await?;
    acme.run(&format!("waybill answer show {id}"))
        .says(0, &["1 of a  was refused, and is now accepted", "2 of a  was accepted, and is now refused", "4 of b"])
        .omits(&["3 of b"]);
    acme.run("waybill job retry a --reason corrected").refuses(4, "NothingToRelease").says(4, &["read differently"]);
    acme.run("waybill job explain a").says(0, &[&format!("in the answer {id}")]);
    acme.ok(&format!("waybill answer dismiss {id} --reason compared"));
    acme.ok("waybill job retry a --reason corrected; waybill job retry b --reason corrected");
    acme.delivered("again").await?;
    assert_eq!(ids(&acme, "again"), [2, 4]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_that_was_misread_as_refused_is_not_sent_again() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/{key}.result'\nrefused = ['ok']", "result_column = 'result'")?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    let id = answer(&acme, "a.result", "result\nok\n").await?;
    acme.until("waybill status", "Refused: ").await?;
    acme.ok("waybill job retry a --reason corrected");
    revise(&acme, "refused = ['ok']", "").await?;
    acme.ok(&format!("waybill answer dismiss {id} --reason compared"));
    acme.until("waybill status; echo ended with $?", "ended with 0").await?;
    acme.run("waybill job explain a").says(0, &["2 of 2 accepted"]).omits(&["refused", "job retry"]);
    acme.run("waybill job retry a --reason again").says(4, &["AlreadyDelivered"]);
    add(&acme, 3);
    acme.delivered("b").await?;
    assert_eq!((ids(&acme, "b"), state(&acme, "a").as_str()), (vec![3], "delivered"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_row_written_off_after_its_answer_was_read_again_is_not_retried_with_a_later_refusal() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'\nrefused = ['N']", BY_FILE)?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    answer(&acme, "1", "file,row,result,reason\na,1,N,\n").await?;
    acme.until("waybill status", "refused 1 row").await?;
    revise(&acme, "refused = ['N']", "refused = ['N', 'X']").await?;
    acme.ok("waybill job give-up a --rows written-off --reason 'paid by hand'");

    answer(&acme, "2", "file,row,result,reason\na,2,N,\n").await?;
    acme.ok("waybill job retry a --reason corrected");
    acme.delivered("again").await?;
    assert_eq!(ids(&acme, "again"), [2]);
    Ok(())
}
