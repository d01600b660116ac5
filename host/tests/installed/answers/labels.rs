//! Answers that identify a row by its line, its position or a label from the builder. A refusal must never be applied to the
//! wrong row.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

use super::{BY_FILE, MANIFEST, answer, read_answers, revise};
use crate::rows::{payments, sql};

const DESTINATIONS: &str = "partners/acme/destinations.toml";
const READER: &str = "builtin = 'csv'\nname = 'out/*'";

/// A partner with the rows 1 to 8, and these options of its builder.
async fn partner(options: &str) -> anyhow::Result<SftpPartner> {
    let acme = payments(&[KEEPS], "once", "").await?;
    sql(&acme, "INSERT INTO source.payments SELECT generate_series(3, 8)");
    acme.edit(MANIFEST, "[options]", &format!("[options]\n{options}"));
    Ok(acme)
}

fn refused(acme: &SftpPartner) -> Vec<u32> {
    (1..=8).filter(|id| acme.run(&format!("waybill row find {id}")).stdout.contains("refused it")).collect()
}

/// The omitted rows are one that was skipped and one that is invalid. The line break is inside a value of row 7.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn line_numbers_match_rows_in_a_split_file_despite_omitted_rows_but_not_after_a_line_break() -> anyhow::Result<()>
{
    let acme = partner("row_numbers = 'line'\nencoding = 'iso-8859-1'").await?;
    acme.edit(DESTINATIONS, "id, amount", "id, chr(CASE id WHEN 3 THEN 26085 WHEN 7 THEN 10 ELSE 97 END) AS name");
    acme.edit(DESTINATIONS, "row_key =", "bad_rows = 'hold'\nrow_key =");
    let member = "[[member]]\nname = '{key}-{part}.csv'\nquery = 'rows'\nsplit = { rows = 3 }";
    read_answers(&acme, READER, &format!("{BY_FILE}\nline_column = 'line'\n{member}"))?;
    let _host = acme.host().await?;
    acme.ok("echo 1 >keys; waybill row skip acme --keys keys --reason paid");
    // The parts have the rows 2, 4 and 5, and 6, 7 and 8.
    acme.delivered("a").await?;
    let lines = "file,row,line,result,reason\na-1.csv,2,2,ok,\na-1.csv,,3,refused,torn\na-2.csv,,4,refused,torn\n";
    let id = answer(&acme, "one", lines).await?;
    acme.run(&format!("waybill answer show {id}")).says(0, &["none of the rows"]);
    let id = answer(&acme, "two", "file,row,line,result,reason\nunknown,,2,refused,torn\n").await?;
    assert_eq!(refused(&acme), [4]);
    acme.ok(&format!("waybill answer tie {id} --job a --reason asked"));
    assert_eq!(refused(&acme), [4, 6]);
    acme.run("waybill job answers a").says(0, &["line 2 (key 6)", "line 3 (key 4)"]);
    acme.run("waybill partner balance acme").says(4, &["2 refused"]);
    revise(&acme, "row_numbers = 'line'", "row_numbers = 'row'").await?;
    acme.run("waybill job retry a --reason corrected").says(4, &["NothingToRelease", "row_numbers"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn positions_match_rows_of_a_piece_only_if_the_answer_has_as_many_results_as_the_piece_has_rows()
-> anyhow::Result<()> {
    let acme = partner("row_numbers = 'position'").await?;
    let member = "[[member]]\nname = '{key}.csv'\nquery = 'rows'\npieces = { rows = 5 }";
    read_answers(
        &acme,
        READER,
        &format!("delivery_column = 'file'\nresult_column = 'result'\nby_position = 'yes'\n{member}"),
    )?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    for piece in ["a-p1", "a-p2"] {
        answer(&acme, piece, format!("file,result\n{piece},ok\n{piece},refused\n{piece},ok\n")).await?;
    }
    assert_eq!((refused(&acme), acme.count("answers WHERE needs_person")), (vec![7], 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_label_matches_all_rows_that_a_template_gave_it_unless_two_files_use_that_label() -> anyhow::Result<()> {
    let template = "{% for row in rows | sort(attribute='id', reverse=true) %}{{ row.id }}\
                    {{ label(row, word='set' ~ loop.index0 // 3) }}{% endfor %}";
    let acme = partner(&format!("format = 'json'\ntemplate = \"{template}\"")).await?;
    acme.edit(MANIFEST, "builtin = \"csv\"", "builtin = 'template'");
    read_answers(&acme, &format!("{READER}\nrows_by = 'label'"), "row_columns = 'set'\nresult_column = 'result'")?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    assert_eq!(acme.server.read("/a.csv").unwrap(), b"87654321");
    crate::rows::add(&acme, 9);
    acme.delivered("b").await?;
    let id = answer(&acme, "one", "set,result\nset0,refused\nset1,refused\nset1,refused\nset2,ok\n").await?;
    acme.run(&format!("waybill answer show {id}")).says(0, &["several jobs", "by the labels"]);
    acme.run("waybill job answers a").says(0, &["2 of 8 accepted"]);
    assert_eq!(refused(&acme), [3, 4, 5]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_row_is_retried_by_its_label_if_other_rows_of_its_file_have_none() -> anyhow::Result<()> {
    // The second four labels go to the first four rows again, as they do if a builder counts within each batch.
    let template = "{% set all = rows | list %}{% for row in all %}{{ row.id }}\
                    {{ label(all[loop.index0 % 4], word='T' ~ row.id) }}{% endfor %}";
    let acme = partner(&format!("format = 'json'\ntemplate = \"{template}\"")).await?;
    acme.edit(MANIFEST, "builtin = \"csv\"", "builtin = 'template'");
    let terms = format!("{READER}\nrows_by = 'label'\nunnamed_rows = 'accepted'");
    read_answers(&acme, &terms, "row_columns = 'trace'\nresult_column = 'result'")?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    answer(&acme, "one", "trace,result\nT7,refused\n").await?;
    acme.run("waybill job explain a")
        .says(0, &["wrong rows, because only some rows", "by their keys"])
        .omits(&["job retry", "row_numbers"]);
    acme.run("waybill job retry a --reason corrected").refuses(4, "NothingToRelease").says(4, &["Only some rows"]);
    acme.run("waybill job give-up a --rows owed --reason corrected").says(4, &["RowsRefused"]);
    acme.ok("waybill row resend acme 7 --reason 'found in the file'");
    acme.delivered("b").await?;
    acme.ok("waybill job give-up a --rows written-off --reason 'resent by key'");
    assert_eq!(acme.server.read("/b.csv").unwrap(), b"7");
    Ok(())
}
