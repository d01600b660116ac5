//! Finished files.

use waybill_tests::object_store::{BUCKET, ObjectStore};
use waybill_tests::sftp_partner::{DECIDED, KEEPS};
use waybill_tests::{ApiHost, SftpPartner, wait};

const NINE_MB: &str = "/usr/bin/head -c 9000000 /dev/urandom >file";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_posted_by_curl_arrives_unchanged_and_a_cut_or_large_one_makes_no_job() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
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
    post("d", "-F file=@other").says(0, &["the file itself"]);
    post("f", "-d @other").says(0, &["drops line breaks"]);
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
    api_host.ok(&format!("waybill job correct {job} --from completed --to failed {DECIDED}"));
    api_host.run(&format!("waybill job replace {job} --reason lost --file-removed")).says(4, &["no longer kept"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_is_kept_in_a_bucket_for_as_long_as_a_replacement_may_need_it() -> anyhow::Result<()> {
    let (acme, store) = (SftpPartner::new(&[KEEPS]).await?, ObjectStore::start().await?);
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
    acme.becomes(&acme.replace(&job, ""), "Completed").await?;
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
    acme.run("waybill job create --destination acme --file text --wait").says(4, &["or leave the field empty"]);
    acme.run("waybill job create --destination plain").says(2, &["only finished files"]);
    acme.run("waybill job create --destination plain --key b --file bad --wait; /usr/bin/cmp bad out/b.txt")
        .says(0, &["3 rows"]);
    Ok(())
}
