//! A host that requires signatures serves only what enough people have signed.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{SftpPartner, built_plugin};

/// Ada has two keys. Eve's key is not among the allowed signers.
pub(super) async fn requiring_signatures() -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.frequent_checks();
    acme.ok(
        "key() { ssh-keygen -q -N '' -t $2 -f $1; }; key ada ed25519; key laptop ecdsa; key bob rsa; key eve ed25519
             { echo ada@example.com $(cat ada.pub); echo ada@example.com $(cat laptop.pub)
               echo 'bob@example.com namespaces=\"git,waybill-bundle\"' $(cat bob.pub); } >allowed_signers
             echo \"signatures = { allowed_signers = 'allowed_signers' }\" >>waybill.toml",
    );
    Ok(acme)
}

pub(super) fn sign(acme: &SftpPartner, keys: &str) -> waybill_tests::CommandOutput {
    acme.ok(&format!("for key in {keys}; do waybill partner sign acme --key $key --yes; done"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_change_takes_effect_once_two_people_have_signed_it_and_an_older_copy_does_not_undo_it() -> anyhow::Result<()>
{
    let acme = requiring_signatures().await?;
    acme.run("waybill config check").says(4, &["is not signed", "2 people"]);
    acme.run("waybill partner sign acme --key ada").says(2, &["+ partner = \"acme\"", "--yes"]);
    sign(&acme, "ada laptop eve");
    let one_person = ["1 of 2 required signatures", "second signature of ada@example.com", "not among the allowed"];
    acme.run("waybill config check").says(4, &one_person);
    sign(&acme, "bob").says(0, &["enough signatures"]);
    let verified = acme.ok("cd partners/acme; for one in *.sig; do for name in ada bob; do
            ssh-keygen -Y verify -f ../../allowed_signers -I $name@example.com -n waybill-bundle -s $one <signed-files.txt || true
        done; done");
    assert_eq!(verified.stdout.matches("Good \"waybill-bundle\" signature").count(), 3, "{}", verified.stdout);

    let host = acme.host().await?;
    acme.delivered("first").await?;
    let both = "ada@example.com, bob@example.com";
    acme.run("waybill partner show acme").says(0, &["Signed by", both]);

    acme.ok("cp -a partners/acme earlier");
    acme.set_query("SELECT 3 AS id");
    acme.until("waybill status", "destinations.toml has changed since the bundle was signed").await?;
    for command in ["check", "preview"] {
        acme.run(&format!("waybill partner {command} acme")).says(4, &["has changed since"]);
    }
    acme.run("waybill config plan partners").says(4, &["SELECT 3 AS id", "has changed since"]);
    // The deployed copy has lost its signatures, so it must not make the same edit of another copy look unchanged.
    acme.ok("mkdir proposed; cp -a partners/acme proposed");
    acme.run("waybill partner sign proposed/acme --dry-run").says(0, &["whole bundle", "SELECT 3 AS id"]);
    acme.run("waybill partner sign acme --dry-run --in-force earlier").says(0, &["- sql =", "Ann"]).omits(&["host"]);
    sign(&acme, "ada").says(0, &["1 of 2"]);
    acme.until("waybill status", "1 of 2 required signatures, by ada@example.com").await?;
    acme.delivered("second").await?;
    acme.run("waybill job receipt second").says(0, &["2 rows", both]);

    // A new signer needs no restart.
    sign(&acme, "eve");
    acme.ok("echo eve@example.com $(cat eve.pub) >>allowed_signers");
    let others = "ada@example.com, eve@example.com";
    acme.until("waybill partner show acme", others).await?;
    acme.delivered("third").await?;
    acme.run("waybill job receipt third").says(0, &["1 row", others]);
    let receipt = acme.ok("waybill job receipt first --json").json();
    assert_eq!(receipt["settings_signed_by"], serde_json::json!(["ada@example.com", "bob@example.com"]));
    acme.run("waybill audit --action destination.register --csv").says(0, &[&format!("signed by {both}")]);
    acme.run("waybill audit --action destination.change --csv").says(0, &[&format!("signed by {others}")]);

    // An editor who updates the list but keeps its date must not be able to switch between the two versions.
    acme.ok("cp -a partners/acme/. proposed/acme; cd proposed/acme; old=$($PROGRAMS/sha256sum destinations.toml)
             echo \"# it's harmless\" >>destinations.toml; sed -i \"s/$old/$($PROGRAMS/sha256sum destinations.toml)/\" signed-files.txt");
    acme.ok("for key in ada eve; do waybill partner sign proposed/acme --key $key --yes; done")
        .says(0, &["+ # it's harmless"])
        .omits(&["SELECT"]);
    acme.ok("cp -a proposed/. partners");
    host.logs("is not newer").await?;

    acme.ok("rm -r partners/acme/signed-files.*; cp -a earlier/. partners/acme");
    host.stop();
    let host = acme.start("exec waybill serve")?;
    host.logs("is not newer").await?;
    let waiting = acme.create("fourth");
    acme.until("waybill partner show acme", "jobs wait").await?;
    assert_eq!(acme.publishes("fourth"), 0);
    acme.ok("rm partners/acme/signed-files.txt");
    sign(&acme, "ada bob");
    acme.becomes(&waiting, "Completed").await?;
    acme.run("waybill job receipt fourth").says(0, &["2 rows", both]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_host_refuses_a_change_to_any_file_that_it_reads_but_not_to_a_credential() -> anyhow::Result<()> {
    let acme = requiring_signatures().await?;
    let (destination, builder) = (built_plugin("sftp-destination"), built_plugin("template-builder"));
    acme.edit("partners/acme/partner.toml", "builtin = \"sftp\"", "file = 'destination.wasm'");
    acme.edit("partners/acme/partner.toml", "[options]", "[options]\nformat = 'text'");
    acme.edit("partners/acme/partner.toml", "[names]", "[names]\nfinal = '{key}.csv'");
    acme.edit("partners/acme/partner.toml", "builtin = \"csv\"", "file = '../components/template.wasm'");
    acme.ok(&format!(
        "PATH=$PATH:$PROGRAMS; gpg --batch --passphrase '' --quick-gen-key bank future-default default never
         gpg -a --export >partners/acme/bank.asc; gpgconf --kill all
         mkdir partners/components partners/acme/destinations; cp {} partners/components/template.wasm
         (cd partners/components; sha256sum template.wasm >SHA256SUMS)
         cd partners/acme; cp {} destination.wasm
         echo '{{% for row in rows %}}{{{{ row.id }}}}{{% endfor %}}' >file.j2; echo 2027-12-25 >holidays.txt
         printf \"\\n[files]\\ntemplate = 'file.j2'\\nrecipients = 'bank.asc'\\n\" >>partner.toml
         mv destinations.toml destinations/acme.toml
         printf \"[shared]\\ncalendar.file = 'holidays.txt'\\n\" >destinations.toml
         sed 's/^id = .*/id = \"00000000-0000-4000-8000-000000000002\"/; s/^name = .*/name = \"two\"/' destinations/acme.toml >destinations/two.toml",
        builder.display(),
        destination.display()
    ));
    sign(&acme, "ada bob");
    // This also compiles the components, which can take longer than a host is waited for.
    acme.ok("waybill config check");
    let host = acme.serve(&["acme"]).await?;
    acme.ok("cp -a partners signed");

    let pin = "(cd ../components; $PROGRAMS/sha256sum template.wasm >SHA256SUMS)";
    for (change, refusal) in [
        ("echo '# a comment' >>partner.toml", "partner.toml has changed"),
        ("echo '# a comment' >>destinations.toml", "destinations.toml has changed"),
        ("sed -i 's/Ann/Eve/' destinations/acme.toml", "destinations/acme.toml has changed"),
        ("echo more >>file.j2", "file.j2 has changed"),
        ("echo >>bank.asc", "bank.asc has changed"),
        ("echo 2027-12-26 >>holidays.txt", "holidays.txt has changed"),
        ("echo >>destination.wasm", "destination.wasm has changed"),
        (&format!("echo >>../components/template.wasm; {pin}"), "../components/template.wasm has changed"),
        ("echo '# nothing yet' >destinations/more.toml", "destinations/more.toml has been added"),
        ("rm destinations/acme.toml", "destinations/acme.toml has been removed"),
        ("sed -i 's/^created 2/created 1/' signed-files.txt", "is not a valid signature"),
        ("for one in *.sig; do echo damaged >$one; done", "is not an SSH signature"),
        ("rm signed-files.txt", "it is not signed"),
    ] {
        acme.ok(&format!("cd partners/acme; {change}"));
        host.logs(refusal).await?;
        acme.ok("rm -f partners/acme/destinations/more.toml; cp -a signed/. partners");
    }

    // Git may convert line ends, a ConfigMap mounts files as links, and keys are rotated without signatures.
    acme.ok("PATH=$PATH:$PROGRAMS; cd partners/acme; sed -i 's/$/\\r/' *.toml *.j2 *.asc *.txt *.sig destinations/*; echo new >next.key
             mkdir ..data; for one in *.*; do mv $one ..data; ln -s ..data/$one .; done
             echo '0  another.wasm' >>../components/SHA256SUMS");
    acme.run("waybill config check").says(0, &["no errors"]);

    acme.edit("partners/acme/destinations.toml", "[shared]", "[shared]\nknown_hosts_file = 'known_hosts'");
    acme.run("waybill partner sign acme --key ada --yes")
        .says(4, &["known_hosts_file", "out of the partners directory"]);
    acme.ok("mkdir partners/.out");
    acme.add("local", "--to partners/.out", &[]);
    acme.run("waybill partner sign local --dry-run").says(4, &["`path`", "out of the partners directory"]);
    acme.ok("mv allowed_signers partners; sed -i \"s|'allowed_signers'|'partners/allowed_signers'|\" waybill.toml");
    acme.run("waybill config check --no-bundles").says(4, &["is in the partners directory"]);
    Ok(())
}
