//! ZIP archives, checked with 7-Zip.

use waybill_tests::installation::CSV;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{CommandOutput, SftpPartner};

use super::openpgp::{gpg, seal};

const MANIFEST: &str = "partners/acme/partner.toml";
const DESTINATIONS: &str = "partners/acme/destinations.toml";
const PASSWORD: &str = "canary 7e41";

/// Runs 7-Zip, whose program has another name in newer versions of Debian.
#[track_caller]
pub fn seven_zip(acme: &SftpPartner, arguments: &str) -> CommandOutput {
    acme.run(&format!("PATH=$PATH:$PROGRAMS; LC_ALL=C.UTF-8 $(command -v 7zz || command -v 7z) {arguments} </dev/null"))
}

fn fetch(acme: &SftpPartner, name: &str) -> anyhow::Result<()> {
    Ok(std::fs::write(acme.path("got"), acme.server.read(name).unwrap())?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_archive_has_the_files_name_and_local_time_and_is_the_same_when_built_again() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.allow_uploads("acme");
    acme.edit(MANIFEST, "{key}.csv", "größe-{key}.csv.zip");
    acme.edit(MANIFEST, "[options]", "[options]\ncompress = 'zip'\nzip_entry = '../{name}'");
    acme.run("waybill plugin inspect partners/acme").says(4, &["partner.toml line", "\"zip_entry\" must be"]);
    acme.edit(MANIFEST, "zip_entry = '../{name}'", "");
    acme.edit(DESTINATIONS, "[[destination]]", "[[destination]]\ntime_zone = 'Asia/Kolkata'");
    let _host = acme.host().await?;
    acme.run("waybill partner preview acme").says(0, &[".csv.zip", "Jürg"]);

    let failed = acme.unsent("a").await?;
    acme.becomes(&acme.retry(&failed, ""), "Completed").await?;
    let digests = "SELECT DISTINCT sha256[1] FROM export_attempt_events, regexp_match(detail::text, '[0-9a-f]{64}') AS sha256 WHERE kind = 'DeliveryAuthorized'";
    assert_eq!(acme.count(&format!("({digests}) AS built")), 1);
    let minute = "to_char(min(created_at) AT TIME ZONE 'Asia/Kolkata', 'YYYY-MM-DD HH24:MI')";
    let created = acme.ok(&format!("psql $DB -Atc \"SELECT {minute} FROM export_jobs\"")).stdout;
    fetch(&acme, "/größe-a.csv.zip")?;
    let modified = format!("Modified = {}", created.trim());
    seven_zip(&acme, "l -slt got").says(0, &["Path = größe-a.csv\n", &modified, "UTF8", "Encrypted = -"]);
    assert_eq!(seven_zip(&acme, "x -so got").says(0, &[]).stdout, CSV);

    // A finished file is packed even if it is an archive itself.
    acme.ok("mv got file");
    acme.delivered("b --file file").await?;
    fetch(&acme, "/größe-b.csv.zip")?;
    seven_zip(&acme, "x -so got >inner; cmp inner file").says(0, &[]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn with_a_zip_password_nothing_is_sent_unencrypted_and_the_password_is_never_shown() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.allow_uploads("acme");
    acme.edit(MANIFEST, "{key}.csv", "{key}.zip");
    acme.edit(DESTINATIONS, "[[destination]]", "[[destination]]\nzip_password_file = '../../zip.pass'");
    acme.rule("acme", "keep_files = '1h'");
    acme.ok("umask 077; echo >zip.pass; /usr/bin/head -c 300000 /dev/urandom >file");
    let host = acme.serve(&["acme"]).await?;
    let job = acme.create("a");
    acme.tells(&job, "compress = \"zip\"").await?;
    acme.until("waybill doctor", "the ZIP password of acme").await?;
    host.stop();

    acme.edit(MANIFEST, "[options]", "[options]\ncompress = 'zip'\nzip_entry = '{name}.csv'");
    acme.edit("partners/acme/tests/first.toml", "K-1.csv", "K-1.zip");
    acme.ok("waybill plugin test partners/acme --fault plain");
    acme.run("waybill partner check acme").says(4, &["ZIP", "zip.pass", "it is empty"]);
    let host = acme.serve(&["acme"]).await?;
    acme.ok("waybill partner resume acme --anyway");
    acme.tells(&job, "it is empty").await?;
    assert_eq!(acme.server.read("/a.zip"), None);

    acme.run(&format!("echo '{PASSWORD}' >zip.pass; waybill partner check acme; waybill partner resume acme --anyway"))
        .says(0, &["AES-256"]);
    acme.becomes(&job, "Completed").await?;
    fetch(&acme, "/a.zip")?;
    seven_zip(&acme, "l -slt got").says(0, &["Path = a.csv\n", "Method = AES-256 Deflate"]);
    seven_zip(&acme, "t -pother got").says(2, &["Wrong password"]);
    assert_eq!(seven_zip(&acme, &format!("x -so -p'{PASSWORD}' got")).says(0, &[]).stdout, CSV);
    assert_eq!(acme.count("kept_files WHERE is_encrypted AND clear_upload_id IS NULL"), 1);
    let shown = acme.ok("waybill partner show acme --full; waybill audit; pg_dump $DB").says(0, &["ZIP password"]);
    assert!(!(shown.said + &host.log()).contains(PASSWORD));
    host.stop();

    seal(&acme);
    acme.edit(MANIFEST, "{key}.zip", "{key}.zip.pgp");
    let _host = acme.serve(&["acme"]).await?;
    acme.delivered("b --file file").await?;
    fetch(&acme, "/b.zip.pgp")?;
    gpg(&acme, "gpg --use-embedded-filename got").says(0, &["Good signature"]);
    seven_zip(&acme, &format!("x -p'{PASSWORD}' b.zip; cmp b.csv file")).says(0, &[]);
    Ok(())
}
