//! The text into which a reader converts an answer. The tests that build such a reader call these functions.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, BundleDirectory, SftpPartner};

use super::{answer, read_answers, revise};
use crate::files::openpgp::gpg;
use crate::rows::{payments, sql};

/// A partner with the rows 1 and 2, whose answers are read by the reader plugin of this bundle.
pub(crate) async fn with_reader_of(bundle: &BundleDirectory) -> anyhow::Result<SftpPartner> {
    let acme = payments(&[KEEPS], "once", "").await?;
    std::fs::write(acme.path("partners/acme/answers.wasm"), bundle.read("answers.wasm")?)?;
    let manifest = String::from_utf8(bundle.read("partner.toml")?)?;
    let pin = manifest.lines().find(|line| line.starts_with("sha256")).unwrap();
    read_answers(&acme, &format!("file = 'answers.wasm'\n{pin}\nname = 'out/*'"), "")?;
    Ok(acme)
}

/// Checks that the converted text has the same access rules and retention as the answer itself. The bundle must have the
/// reader from the plugin template, extended to convert an answer to upper case.
pub(crate) async fn is_kept_like_the_answer(bundle: &BundleDirectory) -> anyhow::Result<()> {
    let acme = with_reader_of(bundle).await?;
    let with_key = "[[destination]]\ndecryption_key_file = '../../our.key'";
    acme.edit("partners/acme/destinations.toml", "[[destination]]", with_key);
    gpg(
        &acme,
        "set -e; key us future-default default never; gpg -a --export-secret-keys us >our.key; echo secret | gpg -e -r us >sealed",
    );
    let acme = ApiHost::of(acme, "").await?;
    acme.delivered("pay").await?;
    let sealed = answer(&acme, "sealed", std::fs::read(acme.path("sealed"))?).await?;
    acme.run(&format!("waybill answer download {sealed} --text -o secret")).refuses(4, "NotKept");
    let odd = answer(&acme, "odd", "<b>sorry\n").await?;
    acme.admin.get(&format!("/answers/{odd}")).is(200, &["Converted text", "&lt;B&gt;SORRY"]);

    let id = answer(&acme, "good", "pay|1|ok|thanks\npay|2|ok|\nEND\n").await?;
    let (show, route) = (format!("waybill answer show {id}"), format!("/v1/answers/{id}/download?text=true"));
    let viewer = acme.client("guest --role reader");
    viewer.get(&route).is(403, &["downloader"]);
    acme.run(&format!("{} {show}", viewer.environment())).says(0, &["text is not shown"]).omits(&["THANKS"]);
    acme.run(&format!("{} {show}", acme.admin.environment())).says(0, &["PAY|1|OK|THANKS"]);

    let first = acme.ok(&format!("psql $DB -Atc \"SELECT text_upload_id FROM answers WHERE id = '{id}'\"")).stdout;
    revise(&acme, "period_seconds", "refused = ['bounced']\nperiod_seconds").await?;
    let sweep = "UPDATE uploads SET review_at = now(); SELECT FROM retire_uploads('1 day', false)";
    sql(&acme, sweep);
    assert_eq!(acme.count(&format!("uploads WHERE id = '{}' AND removed_at IS NULL", first.trim())), 0);
    acme.run(&show).says(0, &["THANKS"]);
    sql(&acme, &format!("UPDATE answers SET listed_at = now() - interval '1 year' WHERE id = '{id}'; {sweep}"));
    acme.run(&show).says(0, &["not kept"]).omits(&["THANKS"]);
    acme.admin.get(&route).refuses(409, "Removed");
    Ok(())
}
