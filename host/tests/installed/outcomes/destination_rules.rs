//! A destination's rules apply however a job was created, but a repeated request is not checked against them again.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_uploaded_file_is_checked_again_at_the_claim_and_a_repeated_request_gets_its_first_response()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.allow_uploads("acme");
    acme.ok("mkdir bank small; echo payments >file; echo other >other; /usr/bin/head -c 1048577 /dev/zero >large");
    for name in ["bank", "small"] {
        acme.add(name, &format!("--to {name}"), &[]);
    }
    acme.allow_uploads("small");
    let host = acme.serve(&["acme", "bank", "small"]).await?;
    acme.ok("waybill partner check acme");

    let later = acme.create("later --file file --not-before 2999-01-01T00:00Z");
    acme.run(&format!("waybill job edit {later} --version 1 --destination bank --no-not-before"))
        .says(4, &["FilesRefused", "`files`"]);

    // These requests are accepted, and then the rules change.
    let unsent = acme.unsent("unsent --file file").await?;
    acme.ok("waybill partner disable small --reason later");
    let create = |options: &str| acme.run(&format!("waybill job create {options} --json"));
    let requests = [
        "--destination acme --key once --file file --idempotency-key 1 --not-before 2999-01-01T00:00Z",
        "--destination small --key large --file large --idempotency-key 2",
        "--destination small --key lower --deadline 2999-01-01T00:00Z --idempotency-key 3",
    ];
    let first = requests.map(|request| create(request).says(0, &[]).json());
    host.stop();
    acme.edit("partners/acme/destinations.toml", "files = true", "files = false");
    acme.edit("partners/small/partner.toml", "[options]", "[limits]\noutput_mib = 1\n[options]");
    acme.edit("partners/small/destinations.toml", "name = \"small\"", "name = \"renamed\"");
    let _host = acme.serve(&["acme", "bank", "small"]).await?;

    assert_eq!(requests.map(|request| create(request).says(0, &[]).json()), first);
    create(&requests[0].replace("--file file", "--file other")).says(4, &["OtherContent"]);
    create("--destination acme --file file --idempotency-key 4").says(4, &["FilesRefused"]);

    acme.ok(&format!("waybill job edit {later} --version 1 --no-not-before"));
    acme.ok("waybill partner check renamed; waybill partner resume renamed --reason now");
    for (job, why) in [
        (later.as_str(), "does not accept those"),
        (&acme.retry(&unsent, ""), "does not accept those"),
        (first[1]["job"].as_str().unwrap(), "1 MiB (`output_mib`"),
    ] {
        acme.becomes(job, "Rejected").await?;
        acme.explain(job).says(0, &[why]);
    }
    acme.becomes(first[2]["job"].as_str().unwrap(), "Completed").await?;
    assert_eq!(["later", "unsent"].map(|key| acme.publishes(key)), [0, 0]);
    assert_eq!(acme.ok("echo bank/* small/*").stdout.trim(), "bank/* small/lower.csv");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_destination_with_a_query_takes_no_new_upload_by_default_but_sends_a_stored_one() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.allow_uploads("acme");
    let host = acme.host().await?;
    acme.ok("echo payments >file");
    let stored = acme.create("stored --file file --not-before 2999-01-01T00:00Z");
    host.stop();

    acme.edit("partners/acme/destinations.toml", "files = true", "");
    let _host = acme.host().await?;
    acme.run("waybill job create --destination acme --file file").says(4, &["FilesRefused", "`files = true`"]);
    acme.ok(&format!("waybill job edit {stored} --version 1 --no-not-before"));
    acme.becomes(&stored, "Completed").await?;
    assert_eq!(acme.server.read("/stored.csv").unwrap(), b"payments\n");
    Ok(())
}
