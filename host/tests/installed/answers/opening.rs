//! Answers that are ZIP archives made by Python, signed and encrypted by GnuPG.

use waybill_tests::sftp_partner::KEEPS;

use super::{answer, read_answers};
use crate::files::openpgp::gpg;
use crate::rows::payments;

const PACK: &str = r#"
import zipfile
def report(status):
    return ('<Document xmlns="urn:iso:std:iso:20022:tech:xsd:pain.002.001.03"><CstmrPmtStsRpt><OrgnlGrpInfAndSts>'
            f'<OrgnlMsgId>pay-1</OrgnlMsgId><GrpSts>{status}</GrpSts></OrgnlGrpInfAndSts></CstmrPmtStsRpt></Document>')
def statement(text):
    return f'<Document xmlns="urn:iso:std:iso:20022:tech:xsd:camt.053.001.02"><BkToCstmrStmt>{text}</BkToCstmrStmt></Document>'
for name, files in {
    'cut': [('b.xml', report('RJCT')[:-30])],
    'twins': [('a.xml', report('RJCT'))],
    'large': [(name, report('ACSC') + ' ' * 600_000) for name in 'bc'],
    'quoting': [('b.xml', statement('<Id>pay-1</Id>'))],
    'good': [('in/', ''), ('in/b.xml', report('RJCT')), ('__MACOSX/._a.xml', '?'), ('.DS_Store', '?'), ('c.xml', statement(''))],
}.items():
    with zipfile.ZipFile(name, 'w', zipfile.ZIP_DEFLATED) as archive:
        for file in [('a.xml', report('ACSC'))] + files:
            archive.writestr(*file)
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_reports_in_a_signed_and_encrypted_archive_are_applied_all_together_or_not_at_all() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(
        &acme,
        "builtin = 'pain002'\nname = 'out/*'\nsigned_by = 'bank.asc'\nunpack = 'zip'\nmost_mib = 1",
        "",
    )?;
    acme.edit(
        "partners/acme/destinations.toml",
        "[[destination]]",
        "[[destination]]\ndecryption_key_file = '../../our.key'",
    );
    std::fs::write(acme.path("pack.py"), PACK)?;
    gpg(
        &acme,
        "set -e; python3 pack.py; key bank ed25519 sign never; gpg -a --export >partners/acme/bank.asc
        key us future-default default never; gpg -a --export-secret-keys us >our.key
        for name in twins large quoting; do gpg -u bank -s $name; done
        gpg -e -r us <cut | gpg -u bank -sa >cut.gpg
        gpg --store <good | gpg -e -r us >unsigned.gpg
        gpg -u bank -s --compress-algo bzip2 <good | gpg -ea -r us >good.gpg",
    );
    let _host = acme.host().await?;
    acme.delivered("pay-1").await?;
    let sealed = |name: &str| std::fs::read(acme.path(&format!("{name}.gpg")));
    for name in ["cut", "twins", "large", "quoting"] {
        acme.server.put(&format!("/out/{name}"), sealed(name)?)?;
    }
    acme.run("waybill answer add acme --file unsigned.gpg --reason mail --wait").says(4, &["no OpenPGP signature"]);
    for why in ["\"b.xml\":", "same name", " 1 MiB", "\"b.xml\" mentions the delivery “pay-1”"] {
        acme.until("waybill answer list --needs-person", why).await?;
    }
    assert_eq!(acme.count("job_answers"), 0);

    let id = answer(&acme, "good", sealed("good")?).await?;
    acme.run(&format!("waybill answer show {id}")).says(0, &["All 2 parts", "signed by", "encrypted"]);
    acme.run("waybill job answers pay-1").says(0, &["answers conflict"]);
    Ok(())
}
