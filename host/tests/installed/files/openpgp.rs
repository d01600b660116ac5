//! Encrypted and signed files, checked with GnuPG.

use waybill_tests::installation::CSV;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{CommandOutput, Installation, SftpPartner};

/// Runs a script in which `gpg` keeps its keys in the installation. There, `key NAME ALGORITHM USE END` creates a key that is
/// dated 2020, and sets `$key` to it.
#[track_caller]
pub fn gpg(installation: &Installation, script: &str) -> CommandOutput {
    installation.ok(&format!(
        r#"PATH=$PATH:$PROGRAMS; umask 077; trap 'gpgconf --kill all' EXIT
        mkdir -p .gnupg; echo s2k-count 65536 >.gnupg/gpg-agent.conf
        gpg() {{ command gpg --batch --pinentry-mode loopback --passphrase "${{phrase:-}}" "$@"; }}
        then_() {{ gpg --faked-system-time '20200101T000000!' "$@"; }}
        key() {{ key=$(then_ --status-fd 1 --quick-gen-key "$@" | awk '/KEY_CREATED/ {{ print $4 }}'); }}
        {script}"#
    ))
}

/// Acme's files are encrypted to two keys, and signed with one that has a passphrase.
pub fn seal(acme: &SftpPartner) {
    gpg(
        acme,
        "key bank future-default default never; key archive rsa2048 encr never; gpg -a --export >partners/acme/bank.asc
        phrase=secret; key alder ed25519 cert never; then_ --quick-add-key $key rsa2048 sign never
        gpg -a --export-secret-keys alder >our.key; echo secret >phrase",
    );
    acme.edit("partners/acme/partner.toml", "[options]", "[files]\nrecipients = 'bank.asc'\n[options]");
    acme.edit(
        "partners/acme/destinations.toml",
        "[[destination]]",
        "[[destination]]\nsigning_key_file = '../../our.key'\nsigning_passphrase_file = '../../phrase'",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn built_and_finished_files_are_compressed_signed_and_encrypted() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.allow_uploads("acme");
    seal(&acme);
    acme.edit("partners/acme/partner.toml", "[options]", "[options]\ncompress = 'gzip'\narmor = 'yes'");
    acme.rule("acme", "keep_files = '1d'");
    acme.ok("waybill plugin test partners/acme --fault plain; echo wrong >phrase; echo finished >file");
    let _host = acme.serve(&["acme"]).await?;
    acme.run("waybill partner check acme").says(4, &["signing_passphrase_file"]);
    acme.tells(&acme.create("a"), "cannot sign").await?;
    acme.run("echo secret >phrase; waybill partner check acme; waybill partner resume acme --anyway")
        .says(0, &["signed by"]);
    acme.create("b --file file");
    acme.completes(2).await?;
    acme.until("waybill doctor", "signs_finished_files\n  acme of ").await?;
    for (name, content) in [("/a.csv", CSV), ("/b.csv", "finished\n")] {
        std::fs::write(acme.path("got"), acme.server.read(name).unwrap())?;
        let opened = gpg(&acme, "grep -q 'BEGIN PGP MESSAGE' got; gpg -d got | gunzip");
        assert_eq!(opened.says(0, &["Good signature from \"alder\"", "\"bank\"", "\"archive\""]).stdout, content);
    }

    // What is kept is the encrypted file, and its clear text only on request.
    acme.ok("waybill job download b --output kept; /usr/bin/cmp kept got");
    acme.run("waybill job preview a").says(0, &["keep_clear_text = true"]);
    acme.run("waybill job download a --clear-text --output clear").says(4, &["NoClearText"]);
    acme.edit("partners/acme/destinations.toml", "keep_files = '1d'", "keep_files = '1d'\nkeep_clear_text = true");
    acme.until("waybill partner show acme --full", "stored alongside").await?;
    acme.delivered("c").await?;
    acme.run("waybill job preview c").says(0, &["2,Jürg", "unencrypted"]);
    assert_eq!(acme.ok("waybill job download c --clear-text --output clear >&2; cat clear").stdout, CSV);

    // The rows for an approver are clear text too.
    acme.edit("partners/acme/destinations.toml", "keep_clear_text = true", "approval = true");
    acme.until("waybill partner show acme --full", "not stored for encrypted").await?;
    acme.create("d");
    acme.until("waybill job preview d", "Total: 2 rows").await?.omits(&["Jürg"]);
    assert_eq!(acme.count("kept_files WHERE rows_upload_id IS NOT NULL"), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn keys_are_accepted_or_refused_as_gnupg_does() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.edit("partners/acme/partner.toml", "[options]", "[files]\nrecipients = 'bank.asc'\n[options]");
    gpg(&acme, "key revoker ed25519 cert never");
    let revoker = r"printf 'addrevoker\nrevoker\ny\nsave\n' | gpg --faked-system-time 20200102T000000 --command-fd 0 --edit-key $key";
    for (make, code, words) in [
        (format!("key one rsa2048 encr never; {revoker}"), 0, "encrypted to"),
        (format!("key two rsa2048 encr 20200229T120000; {revoker}"), 4, "expired on 2020-02-29"),
        ("key three ed25519 sign never".to_owned(), 4, "used for encryption"),
        (
            "key four ed25519 cert never; then_ --quick-add-key $key cv25519 encr 20201231T120000".to_owned(),
            4,
            "which expired on 2020-12-31",
        ),
        (
            "key five future-default default never; sed s/^:-/-/ .gnupg/openpgp-revocs.d/$key.rev | gpg --import"
                .to_owned(),
            4,
            "was revoked",
        ),
        ("key six ed25519 cert never; then_ --quick-add-key $key brainpoolP512r1 encr never".to_owned(), 4, "ElGamal"),
    ] {
        gpg(&acme, &format!("{make}; gpg -a --export $key >partners/acme/bank.asc"));
        acme.run("waybill partner check acme").says(code, &[words]);
    }
    gpg(&acme, "gpg -a --export-secret-keys three >partners/acme/bank.asc");
    acme.run("waybill plugin inspect partners/acme").says(4, &["bank.asc", "private key"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_builder_that_declares_nothing_runs_with_a_warning_and_sends_no_clear_text() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    seal(&acme);
    std::fs::copy(
        waybill_tests::repository().join("target/plugins/misbehaving-builder.wasm"),
        acme.path("partners/acme/builder.wasm"),
    )?;
    acme.edit("partners/acme/partner.toml", "builtin = \"csv\"", "");
    acme.edit("partners/acme/partner.toml", "[options]", "[options]\nits_own = 'x'\nquery = 'rows'");
    let host = acme.host().await?;
    host.logs("builder.wasm does not declare its settings").await?;
    acme.delivered("a").await?;
    std::fs::write(acme.path("got"), acme.server.read("/a.csv").unwrap())?;
    gpg(&acme, "gpg -d got").says(0, &["encrypted with", "Jürg"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_message_has_its_files_name_and_date_and_can_have_a_compression_packet() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.allow_uploads("acme");
    seal(&acme);
    acme.edit("partners/acme/partner.toml", "{key}.csv", "{key}.csv.pgp");
    // A packet is written in pieces of 64 KiB. With its name and date, this file fills exactly two.
    acme.ok("/usr/bin/head -c 131061 /dev/urandom >file");
    let setting = "partners/acme/destinations.toml";
    let plain = acme.read(setting)?;
    for (key, compression, packet) in [("a", "none", None), ("b", "zip", Some("algo=1")), ("c", "zlib", Some("algo=2"))]
    {
        let table = format!("{plain}\n[destination.settings]\nopenpgp_compression = '{compression}'\n");
        std::fs::write(acme.path(setting), if packet.is_some() { &table } else { &plain })?;
        let host = acme.serve(&["acme"]).await?;
        acme.delivered(&format!("{key} --file file")).await?;
        host.stop();
        std::fs::write(acme.path("got"), acme.server.read(&format!("/{key}.csv.pgp")).unwrap())?;
        let script = format!("gpg --use-embedded-filename got; cmp file {key}.csv; gpg --list-packets got");
        let packets = gpg(&acme, &script).says(0, &["Good signature from \"alder\""]).stdout;
        assert!(!packets.contains("created 0,"), "{packets}");
        assert_eq!(packets.lines().find_map(|line| line.strip_prefix(":compressed packet: ")), packet);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn after_a_key_rotation_the_usable_key_is_used_and_the_expired_one_is_reported() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.edit("partners/acme/partner.toml", "[options]", "[files]\nrecipients = 'bank.asc'\n[options]");
    acme.edit(
        "partners/acme/destinations.toml",
        "[[destination]]",
        "[[destination]]\nsigning_key_file = '../../our.key'",
    );
    gpg(
        &acme,
        "key bank future-default default 20201231T120000; gpg -a --export $key >ended.asc; gpg -a --export-secret-keys $key >ended.key
        gpg --yes --quick-gen-key bank future-default default never; gpg -a --export bank >partners/acme/bank.asc
        key second ed25519 sign never; gpg -a --export-secret-keys $key >second.key
        key third ed25519 sign never; gpg -a --export-secret-keys $key >third.key
        key archive future-default default never; gpg -a --export $key >archive.asc
        cat second.key third.key >our.key",
    );
    acme.run("waybill partner check acme").says(0, &["takes the place of", "2 keys"]);
    acme.ok("cat ended.key third.key >our.key");
    let host = acme.serve(&["acme"]).await?;
    acme.delivered("a").await?;
    std::fs::write(acme.path("got"), acme.server.read("/a.csv").unwrap())?;
    gpg(&acme, "gpg -d got").says(0, &["Good signature from \"third\"", "Jürg"]);
    host.stop();

    // A key of another owner cannot replace the expired one, because the bank could not read files encrypted to it.
    acme.ok("cat ended.asc archive.asc >partners/acme/bank.asc");
    acme.run("waybill partner check acme").says(4, &["expired on 2020-12-31", "2 keys"]);
    let host = acme.serve(&["acme"]).await?;
    acme.until("waybill doctor", "acme expired at 2020-12-31").await?;
    host.stop();

    acme.ok("echo no key >our.key; cp archive.asc partners/acme/bank.asc");
    let _host = acme.serve(&["acme"]).await?;
    let doctor = acme.until("waybill doctor", "cannot be used: the signing").await?;
    assert!(!doctor.said.contains("expires at"), "{}", doctor.said);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_empty_export_waits_even_if_it_is_compressed_or_encrypted() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.allow_uploads("acme");
    seal(&acme);
    acme.edit("partners/acme/partner.toml", "[options]", "[options]\ncompress = 'gzip'\nheader = 'no'");
    acme.set_query("SELECT 1 AS id WHERE false");
    acme.ok("/usr/bin/gzip </dev/null >nothing.gz");
    let _host = acme.serve(&["acme"]).await?;
    for key in ["built", "finished --file nothing.gz"] {
        acme.tells(&acme.create(key), "The export is empty").await?;
    }
    assert_eq!((acme.publishes("built"), acme.publishes("finished")), (0, 0));
    Ok(())
}
