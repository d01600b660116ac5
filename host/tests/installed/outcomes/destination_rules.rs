//! A destination's rules apply however a job was created, but a repeated request is not checked against them again.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_uploaded_file_is_checked_again_at_the_claim_and_a_repeated_request_gets_its_first_response()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.ok("mkdir bank small; echo payments >file; echo other >other; /usr/bin/head -c 1048577 /dev/zero >large");
    for name in ["bank", "small"] {
        acme.add(name, &format!("--to {name}"), &[]);
    }
    acme.rule("bank", "files = false");
    let host = acme.serve(&["acme", "bank", "small"]).await?;
    acme.ok("waybill partner check acme");

    let later = acme.create("later --file file --not-before 2999-01-01T00:00Z");
    acme.run(&format!("waybill job edit {later} --version 1 --destination bank --no-not-before"))
        .says(4, &["FilesRefused", "files = false"]);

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
    acme.rule("acme", "files = false");
    acme.edit("partners/small/partner.toml", "[options]", "[limits]\noutput_mib = 1\n[options]");
    acme.edit("partners/small/destinations.toml", "name = \"small\"", "name = \"renamed\"");
    let _host = acme.serve(&["acme", "bank", "small"]).await?;

    assert_eq!(requests.map(|request| create(request).says(0, &[]).json()), first);
    create(&requests[0].replace("--file file", "--file other")).says(4, &["OtherContent"]);
    create("--destination acme --file file --idempotency-key 4").says(4, &["FilesRefused"]);

    acme.ok(&format!("waybill job edit {later} --version 1 --no-not-before"));
    acme.ok("waybill partner check renamed; waybill partner resume renamed --reason now");
    for (job, why) in [
        (later.as_str(), "files = false"),
        (&acme.retry(&unsent, ""), "files = false"),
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
