//! Finished files.

use waybill_tests::certificates::Authority;
use waybill_tests::object_store::{ACCESS_KEY, BUCKET, Fault, Manners, ObjectStore, SECRET_KEY};
use waybill_tests::sftp_partner::{DECIDED, KEEPS};
use waybill_tests::{ApiHost, SftpPartner, wait};

const NINE_MB: &str = "/usr/bin/head -c 9000000 /dev/urandom >file";
const NINE_MB_OF_ROWS: &str = "SELECT repeat(md5(n::text), 1000) AS text FROM generate_series(1, 280) AS n";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_posted_by_curl_arrives_unchanged_and_a_cut_or_large_one_makes_no_job() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.allow_uploads("acme");
    waybill_tests::cap_resources()?;
    acme.edit("partners/acme/partner.toml", "[options]", "[limits]\noutput_mib = 10\n[options]");
    let api_host = ApiHost::of(acme, "[uploads]\nkeep = '0s'").await?;
    let post = |key: &str, options: &str| {
        let url = format!("$WAYBILL_SERVER/v1/files?destination=acme&delivery_key={key}");
        api_host.run(&format!(
            "{} curl -sS -X POST --oauth2-bearer $WAYBILL_TOKEN -H 'Idempotency-Key: {key}' {options} \"{url}\"",
            api_host.admin.environment()
        ))
    };
    api_host.ok(&format!("{NINE_MB}; /usr/bin/head -c 10485761 /dev/zero >large; echo other >other"));
    let job = post("a", "-T file").json()["job"].as_str().unwrap().to_owned();
    post("a", "-T file").says(0, &[&job]);
    post("a", "-T other").says(0, &["OtherContent"]);
    post("b", "-T large -w 'sent %{size_upload}'").says(0, &["413", "10 MiB", "sent 0"]);
    post("c", "-T file --limit-rate 3M --max-time 2").says(28, &[]);
    post("d", "-F file=@other").says(0, &["Invalid", "-T FILE"]);
    post("f", "-d @other").says(0, &["Invalid", "-T FILE"]);
    post("e&sha256=00", "-T other").says(0, &["Incomplete"]);
    let create =
        format!("{} waybill job create --destination acme --key f --wait --file", api_host.admin.environment());
    api_host.run(&format!("{create} large")).says(2, &["10 MiB"]);
    api_host.ok(&format!("{create} file"));
    api_host.completes(2).await?;
    for name in ["/a.csv", "/f.csv"] {
        assert!(api_host.server.read(name).unwrap() == std::fs::read(api_host.path("file"))?);
    }
    wait::until("the removal", async || Ok((api_host.count("upload_chunks") == 0).then_some(()))).await?;
    assert_eq!(api_host.count("export_jobs"), 2);
    api_host.ok(&format!("waybill job settle {job} --outcome not-delivered --anyway {DECIDED}"));
    api_host
        .run(&format!("waybill job retry {job} --reason lost --file-removed"))
        .refuses(4, "NotReplaceable")
        .says(4, &["no longer stored"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_job_waits_for_the_bucket_of_its_kept_file_which_has_a_destinations_options() -> anyhow::Result<()> {
    let authority = Authority::new("our authority")?;
    let store = ObjectStore::start_secure(authority.signed(&["localhost"])?.serving()?).await?;
    let acme = SftpPartner::new(&[KEEPS]).await?;
    std::fs::write(acme.path("ca.pem"), authority.pem())?;
    let keys = "access_key_env = 'STORE_ACCESS', secret_key_env = 'STORE_SECRET', session_token_env = 'STORE_TOKEN'";
    let options = format!("store = '{}', {keys}, ca_file = 'ca.pem', kms_key = 'ours'", store.url());
    acme.edit("waybill.toml", "plugins =", &format!("uploads = {{ {options} }}\nplugins ="));
    acme.run("waybill job list").says(1, &["[uploads]", "`bucket` is missing"]);
    acme.edit("waybill.toml", "uploads = {", &format!("uploads = {{ bucket = '{BUCKET}', role = 'instance',"));
    acme.run("waybill job list").says(1, &["[uploads] keep either `role` or"]);
    acme.edit("waybill.toml", " role = 'instance',", "");
    acme.edit("waybill.toml", "worker = {", "worker = { max_attempts = 1,");
    acme.rule("acme", "keep_files = '1h'");
    acme.set_query(NINE_MB_OF_ROWS);
    store.set_manners(Manners { has_bucket: false, ..Manners::default() });
    let secrets = format!("STORE_ACCESS={ACCESS_KEY} STORE_SECRET={SECRET_KEY} STORE_TOKEN=temporary");
    let host = acme.start(&format!("{secrets} exec waybill serve"))?;
    host.logs("the bundle is served").await?;

    let job = acme.create("a");
    acme.tells(&job, "file storage failed").await?;
    let claims = "export_attempt_events WHERE kind = 'Claimed'";
    wait::until("a second attempt", async || Ok((acme.count(claims) > 1).then_some(()))).await?;
    assert_eq!(acme.publishes("a"), 0);
    // The bucket is back, and then fails once more in the middle of the file.
    store.once("PUT", "000001", Fault::Answer(503));
    store.set_manners(Manners::default());
    acme.becomes(&job, "Completed").await?;

    let upload = acme.ok("psql $DB -Atc 'SELECT upload_id FROM kept_files'").stdout;
    let chunk = |number| store.content(&format!("uploads/{}/00000{number}", upload.trim())).unwrap();
    assert!([0, 1, 2].map(chunk).concat() == acme.server.read("/a.csv").unwrap());
    assert_eq!(acme.count("upload_chunks"), 0);
    let headers = store.asked("PUT", "000002").pop().unwrap().headers;
    assert_eq!(headers["x-amz-security-token"], "temporary");
    assert_eq!(headers["x-amz-server-side-encryption-aws-kms-key-id"], "ours");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_whose_chunk_the_database_has_lost_does_not_count_as_kept() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.rule("acme", "keep_files = '1h'");
    acme.set_query(NINE_MB_OF_ROWS);
    // Like a crash of the database, this loses a chunk whose commit was confirmed.
    let lose = "CREATE FUNCTION lose() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
                    AS $$ BEGIN DELETE FROM upload_chunks WHERE number = 1; RETURN NULL; END $$;
                CREATE TRIGGER lose AFTER INSERT ON upload_chunks FOR EACH ROW EXECUTE FUNCTION lose()";
    acme.ok(&format!("psql $DB -c '{lose}'"));
    let _host = acme.host().await?;
    let job = acme.create("a");
    acme.tells(&job, "database lost").await?;
    assert_eq!((acme.publishes("a"), acme.count("kept_files")), (0, 0));
    acme.ok("psql $DB -c 'DROP FUNCTION lose CASCADE'");
    acme.becomes(&job, "Completed").await?;
    acme.ok("waybill job download a --output kept.csv");
    assert!(Some(acme.read("kept.csv")?.into_bytes()) == acme.server.read("/a.csv"));
    assert_eq!(acme.count("upload_chunks WHERE NOT is_compressed OR length(content) > 100000"), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_is_kept_in_a_bucket_for_as_long_as_a_replacement_may_need_it() -> anyhow::Result<()> {
    let (acme, store) = (SftpPartner::new(&[KEEPS]).await?, ObjectStore::start().await?);
    acme.allow_uploads("acme");
    let (access, secret) = (store.key_files().access(), store.key_files().secret());
    let keys = format!("access_key_file = '{}', secret_key_file = '{}'", access.display(), secret.display());
    acme.edit(
        "waybill.toml",
        "plugins =",
        &format!("uploads = {{ keep = '0s', bucket = '{BUCKET}', store = '{}', {keys} }}\nplugins =", store.url()),
    );
    let _host = acme.host().await?;
    acme.ok(NINE_MB);
    let job = acme.unsent("a --file file").await?;
    acme.ok("mv file gone; /usr/bin/sleep 3");
    assert_eq!((store.keys().len(), acme.count("upload_chunks")), (3, 0));
    acme.becomes(&acme.retry(&job, ""), "Completed").await?;
    assert!(acme.server.read("/a.csv").unwrap() == std::fs::read(acme.path("gone"))?);
    wait::until("the removal", async || Ok(store.keys().is_empty().then_some(()))).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_can_be_the_builders_input_without_its_empty_rows() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.edit("partners/acme/partner.toml", "\"csv\"", "'json-lines'");
    acme.edit("partners/acme/partner.toml", "[options]", "[options]\nupload = 'input'");
    acme.ok(
        r"printf '\xef\xbb\xbfid:integer;name\r\n;\r\n7;Ann\r\n ; \r\n;;;\r\n' >good; printf 'id:integer\nx\n' >text
        printf 'id\n1\n\xe9\n' >bad; mkdir out
        waybill partner add plain --to out --format file --option upload=input --file-name '{key}.txt'",
    );
    let _host = acme.serve(&["acme", "plain"]).await?;
    acme.delivered("a --file good").await?;
    assert_eq!(acme.server.read("/a.csv").unwrap(), b"{\"id\":7,\"name\":\"Ann\"}\n");
    acme.run("waybill job create --destination acme --file bad --wait").says(4, &["Record 3", "not UTF-8"]);
    acme.run("waybill job create --destination acme --file text --wait")
        .says(4, &["Record 2", "column \"id\"", "field empty"]);
    acme.run("waybill job create --destination plain").says(2, &["--file", "/v1/files"]);
    acme.run("waybill job create --destination plain --key b --file bad --wait; /usr/bin/cmp bad out/b.txt")
        .says(0, &["3 rows"]);
    Ok(())
}
