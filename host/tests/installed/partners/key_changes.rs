//! A new key pair from `partner add`, and the guide's recipes for changing keys while deliveries go on.

use std::os::unix::fs::PermissionsExt as _;

use waybill_tests::installation::{CSV, ROWS};
use waybill_tests::services::free_port;
use waybill_tests::{Database, Installation, Process, wait};

use crate::files::openpgp::gpg;

const DESTINATIONS: &str = "partners/acme/destinations.toml";

/// OpenSSH with this host key. It logs each key that it refuses.
async fn sshd(installation: &Installation, port: u16, host_key: &str) -> anyhow::Result<Process> {
    let server = installation.start(&format!(
        "mkdir -p /run/sshd || true; exec /usr/sbin/sshd -De -f /dev/null -p {port} -h $PWD/{host_key} -oListenAddress=127.0.0.1 \
         -oPidFile=none -oStrictModes=no -oLogLevel=VERBOSE -oSetEnv=HOME=$PWD -oAuthenticationMethods=publickey \
         -oAuthorizedKeysFile=$PWD/authorized -o \"Subsystem sftp internal-sftp -d $PWD/files\""
    ))?;
    server.logs("Server listening").await?;
    Ok(server)
}

/// Runs a script that changes the bundle, and waits until the host serves the change.
async fn change(installation: &Installation, host: &Process, script: &str) -> anyhow::Result<()> {
    let changes = || host.log().matches("the changed bundle is served").count();
    let before = changes();
    installation.ok(script);
    wait::until("the change", async || Ok((changes() > before).then_some(()))).await
}

#[tokio::test]
async fn each_key_is_changed_without_a_gap_and_a_refused_key_is_offered_once() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let (installation, port) = (Installation::on(&database)?, free_port()?);
    // Without kept sessions, each delivery shows whether a login works.
    installation.ok("mkdir files; for key in host new-host next; do ssh-keygen -q -t ed25519 -N '' -f $key; done
        printf 'plugins.every_seconds = 1\nworker.session_idle_seconds = 0' >waybill.toml");
    let server = sshd(&installation, port, "host").await?;
    let refusals = |server: &Process| server.log().matches("Failed publickey").count();
    let deliver = |key: &str| installation.ok(&format!("waybill job create --destination acme --key {key} --wait"));

    let to = format!("--to sftp://$(/usr/bin/id -un)@127.0.0.1:{port} --host-key \"$(cat host.pub)\"");
    let added = installation.ok(&format!("waybill partner add acme {to} --new-key --file-name '{{key}}' {ROWS}"));
    added.says(0, &[installation.read("partners/acme/login.key.pub")?.trim(), "waybill partner check acme"]);
    assert_eq!(installation.path("partners/acme/login.key").metadata()?.permissions().mode() & 0o777, 0o600);
    assert_eq!((refusals(&server), installation.read("partners/acme/.gitignore")?.as_str()), (0, "/login.key\n"));
    let host = installation.start("exec waybill serve --config waybill.toml")?;
    host.logs("the bundle is served").await?;
    installation.ok("cp partners/acme/login.key.pub authorized; waybill partner check acme");

    // Our login key.
    change(&installation, &host, &format!("sed -i '/^key_file/a next_key_file = \"../../next\"' {DESTINATIONS}"))
        .await?;
    deliver("old-key");
    assert_eq!(refusals(&server), 0, "the next key was offered although the current one works");
    installation.run("waybill partner check acme").says(0, &["does not accept it yet"]);
    installation.ok("cp next.pub authorized");
    deliver("new-key");
    deliver("new-key-again");
    assert_eq!(refusals(&server), 2, "the check and the host were each refused once");
    let fingerprint = installation.ok("ssh-keygen -lf next.pub").stdout.split(' ').nth(1).unwrap().to_owned();
    installation.run("waybill partner check acme").says(0, &["next login key: the server accepts it"]);
    installation.run("waybill partner show acme").says(0, &["Our next key", &fingerprint]);

    // Their host key, and both OpenPGP keys.
    gpg(
        &installation,
        "for name in their-old their-new our-old our-new; do key $name future-default default never; done
        gpg -a --export their-old their-new >their.asc; gpg -a --export-secret-keys our-old >our.asc",
    );
    let edits = format!(
        r#"sed -e '/^key_file/d; s/^next_key_file/signing_key_file = "..\/..\/our.asc"\nkey_file/' \
               -e "s|^host_keys = \[|&\"$(cat new-host.pub)\", |" {DESTINATIONS} >edited
           cp their.asc partners/acme/; mv edited {DESTINATIONS}
           sed -i "s/^\[options\]/[files]\nrecipients = 'their.asc'\n&/" partners/acme/partner.toml"#
    );
    change(&installation, &host, &edits).await?;
    host.logs("partner.toml.options.recipients added").await?;
    deliver("before");
    server.stop();
    let server = sshd(&installation, port, "new-host").await?;
    gpg(&installation, "gpg -a --export-secret-keys our-new >our.new; mv our.new our.asc");
    deliver("after");
    assert_eq!(refusals(&server), 0);
    for (file, signer) in [("before", "our-old"), ("after", "our-new")] {
        let opened = gpg(&installation, &format!("gpg -d files/{file}"));
        assert_eq!(
            opened.says(0, &["their-old", "their-new", &format!("Good signature from \"{signer}\"")]).stdout,
            CSV
        );
    }
    Ok(())
}
