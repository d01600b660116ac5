//! Seeing, downloading and removing kept files, and finding an upload by its own name.

use std::os::unix::fs::PermissionsExt as _;

use waybill_tests::installation::CSV;
use waybill_tests::object_store::{BUCKET, ObjectStore};
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner, wait};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn reading_a_kept_file_needs_the_role_and_is_audited_until_the_file_is_removed() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.rule("acme", "keep_files = '30d'");
    acme.ok("mkdir out; waybill partner add plain --to out --format file --no-check");
    let api_host = ApiHost::of(acme, "").await?;
    let (operator, dora) = (api_host.client("otto --role operator"), api_host.client("dora --role downloader"));
    let as_dora = |command: &str| api_host.run(&format!("{} waybill job {command}", dora.environment()));
    api_host.run("waybill partner show acme --full").says(0, &["for 30 days", "no second person"]);
    let job = api_host.delivered("a").await?;

    let listed = operator.get("/v1/jobs/a/files").is(200, &["\"rows\":2", "\"name\":\"a.csv\""]);
    let sha256 = listed.at("/files/0/sha256");
    let kept = || api_host.ok("waybill job explain a --full --json").json()["details"]["kept_files"][0].clone();
    // The command prints times in another form than the API.
    let (mut shown, file) = (kept(), &listed.json["files"][0]);
    for time in ["built_at", "kept_until"] {
        assert_eq!(shown[time].as_str().unwrap()[..19].replace(' ', "T"), file[time].as_str().unwrap()[..19]);
        shown[time] = file[time].clone();
    }
    assert_eq!(&shown, file);
    assert_eq!(operator.get("/v1/jobs/a").at("/kept_files/0/name"), "a.csv");
    operator.get("/v1/jobs/a/download").is(403, &["downloader"]);
    api_host
        .run(&format!("{} waybill partner preview acme --output whole", operator.environment()))
        .says(4, &["downloader"]);
    // The page refreshes itself, so it has no content and is not in the audit.
    assert!(!dora.get("/jobs/a").is(200, &["Kept file", &sha256]).text.contains("Jürg"));
    assert_eq!(api_host.count("audit WHERE actor = 'dora'"), 0);

    as_dora("preview a --lines 2").says(0, &["  id,name\n  1,Ann\n  …"]);
    as_dora("download a --output saved").says(0, &[&sha256]);
    as_dora("download a --output saved").says(2, &["overwritten"]);
    as_dora("download a --file b.csv --output other").says(3, &["a.csv"]);
    api_host.ok("waybill job download a --output direct/");
    for path in ["saved", "direct/a.csv"] {
        assert_eq!(api_host.read(path)?.into_bytes(), api_host.server.read("/a.csv").unwrap());
        assert_eq!(api_host.path(path).metadata()?.permissions().mode() & 0o777, 0o600);
    }
    api_host.run("waybill audit --target a").says(
        0,
        &[
            "job.download a: Forbidden\n    by otto",
            &format!("job.preview {job}: Done\n    by dora"),
            &format!("job.download {job}: Done\n    by dora"),
            &format!("job.download {job}: Done\n    by rosa"),
        ],
    );
    api_host.ok("waybill job resend a --reason lost --name 'Grüße; x=1.csv' --wait");
    let reply = dora.get("/v1/jobs/a%2Fresend-1/download").is(200, &[CSV]);
    assert_eq!(
        ["content-disposition", "x-content-type-options", "cache-control"].map(|name| reply.header(name)),
        [
            "attachment; filename=\"Gr__e__x_1.csv\"; filename*=UTF-8''Gr%C3%BC%C3%9Fe_%20x%3D1.csv",
            "nosniff",
            "no-store"
        ]
    );

    api_host.create("later --not-before 2999-01-01T00:00Z");
    as_dora("preview later").says(4, &["NotBuiltYet"]);
    api_host.ok("echo text >text; waybill job create --destination plain --key b --file text --wait");
    as_dora("download b --output none").says(4, &["keep_files"]);
    api_host.unsent("owed").await?;
    api_host.run("waybill job remove-file owed --reason early").says(4, &["StillNeeded"]);
    api_host.until("waybill job remove-file a --reason 'erasure request'", "Removed:").await?;
    as_dora("download a/resend-1 --output none").refuses(4, "Removed");
    assert!(kept()["sha256"] == sha256 && kept()["removed_at"].is_string(), "{}", kept());
    assert_eq!(api_host.ok("echo none* .waybill-*").stdout, "none* .waybill-*\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn uploads_are_found_by_name_previewed_in_any_form_and_downloaded_whole_from_a_bucket() -> anyhow::Result<()> {
    let (acme, store) = (SftpPartner::new(&[KEEPS]).await?, ObjectStore::start().await?);
    acme.allow_uploads("acme");
    let (access, secret) = (store.key_files().access(), store.key_files().secret());
    let keys = format!("access_key_file = '{}', secret_key_file = '{}'", access.display(), secret.display());
    acme.rule("acme", "keep_files = '1d'");
    let api_host = ApiHost::of(
        acme,
        &format!("[uploads]\nbucket = '{BUCKET}'\nstore = '{}'\n{}", store.url(), keys.replace(", ", "\n")),
    )
    .await?;
    let remote = api_host.admin.environment();
    let send = |key: &str, file: &str| {
        api_host.ok(&format!(
            "{remote} waybill job create --destination acme --key {key} --idempotency-key {key} --file {file} --wait"
        ))
    };

    // It fills exactly two chunks.
    api_host.ok("mkdir in; /usr/bin/head -c 8388608 /dev/urandom >in/Invoice-77.edi");
    send("large", "in/Invoice-77.edi");
    api_host.ok(&format!("{remote} waybill job download large --output copy; /usr/bin/cmp copy in/Invoice-77.edi"));
    api_host.run("waybill job preview large").says(0, &["binary"]);
    assert_eq!(api_host.admin.get("/v1/jobs/large").at("/uploaded_as"), "Invoice-77.edi");
    api_host.run("waybill job explain large").says(0, &["Invoice-77.edi"]);
    api_host.admin.get("/jobs/large").is(200, &["Invoice-77.edi"]);
    for text in ["invoice-77.EDI", "voice-7"] {
        api_host.run(&format!("waybill job list --search {text}")).says(0, &["large"]);
    }

    let second = store.keys().into_iter().find(|key| key.ends_with("000001")).unwrap();
    store.put(&second, &vec![0; 4 << 20]);
    for way in [remote.as_str(), ""] {
        api_host.run(&format!("{way} waybill job download large --output damaged")).says(1, &["nothing was saved"]);
    }
    assert_eq!(api_host.ok("echo damaged* .waybill-*").stdout, "damaged* .waybill-*\n");

    for (key, content, shown) in [
        (
            "gzip",
            r"printf 'J\xfcrg\x1b\n%080d' 0 | /usr/bin/gzip",
            &["J\u{fffd}rg␛", "gzip", "Choose another encoding"][..],
        ),
        ("wide", r"printf '\xff\xfeJ\0\xfc\0r\0g\0\n\0'", &["Jürg", "UTF-16LE"]),
    ] {
        api_host.ok(&format!("{content} >{key}"));
        send(key, key);
        api_host.run(&format!("waybill job preview {key}")).says(0, shown);
    }
    api_host.run("waybill job preview gzip --encoding windows-1251").says(0, &["Jьrg"]);
    // Another name does not make a repeated request a different one.
    api_host.ok("mv wide renamed");
    send("wide", "renamed");

    for key in ["large", "gzip", "wide"] {
        api_host.until(&format!("waybill job remove-file {key} --reason done"), "Removed:").await?;
    }
    wait::until("the erasure", async || Ok(store.keys().is_empty().then_some(()))).await
}
