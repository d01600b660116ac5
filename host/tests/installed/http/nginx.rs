//! The example for nginx, with the real nginx in front of a host whose `[http]` settings come from variables.

use waybill_tests::certificates::Identity;
use waybill_tests::services::free_port;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{SftpPartner, extra_tool, repository};

/// What Debian's own configuration has around the example. Everything stays in the test's directory.
const AROUND: &str = "
daemon off; master_process off; pid nginx.pid;
events {}
http {
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path other; uwsgi_temp_path other; scgi_temp_path other;
    access_log off;
    include waybill.conf;
}";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_large_file_its_events_and_the_clients_address_pass_through_the_example_for_nginx() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.allow_uploads("acme");
    let (inner, outer) = (format!("127.0.0.1:{}", free_port()?), format!("127.0.0.1:{}", free_port()?));
    let identity = Identity::self_signed(&["127.0.0.1"])?;
    std::fs::write(acme.path("waybill.crt"), identity.pem())?;
    std::fs::write(acme.path("waybill.key"), identity.key_pem())?;
    std::fs::write(acme.path("nginx.conf"), AROUND)?;
    std::fs::copy(repository().join("deploy/nginx.conf"), acme.path("waybill.conf"))?;
    acme.edit("waybill.conf", "127.0.0.1:8470", &inner);
    acme.edit("waybill.conf", "listen 443", &format!("listen {outer}"));
    acme.edit("waybill.conf", "/etc/nginx/", "");
    acme.edit("waybill.conf", "/var/log/nginx/", "");

    acme.run("WAYBILL_HTTP_LISTEN=8470 waybill serve").says(1, &["WAYBILL_HTTP_LISTEN"]);
    let variables =
        format!("WAYBILL_HTTP_LISTEN={inner} WAYBILL_HTTP_TRUSTED_PROXIES=127.0.0.1 WAYBILL_HTTP_READONLY=true");
    let host = acme.start(&format!("{variables} exec waybill serve"))?;
    for line in ["waybill config-reference", "the bundle is served", "listening on"] {
        host.logs(line).await?;
    }
    let program = extra_tool("target/servers/nginx/usr/sbin/nginx");
    let _nginx = acme.start(&format!("exec {program} -p $PWD -c nginx.conf -e stderr"))?;
    let curl = "curl -sS --cacert waybill.crt --interface 127.0.0.7";
    acme.until(&format!("{curl} https://{outer}/readyz"), "ok\n").await?;
    acme.run(&format!("{curl} --fail https://{outer}/metrics")).says(22, &["401"]);

    let token = acme.ok("waybill token create shop --role creator --all-tenants").stdout;
    let curl = format!("{curl} --fail --oauth2-bearer {}", token.trim());
    let events =
        acme.start(&format!("exec {curl} -N -H 'Accept: text/event-stream' 'https://{outer}/v1/events?cursor=start'"))?;
    acme.ok(&format!(
        "/usr/bin/head -c 3000000 /dev/urandom >file
         {curl} -X POST -T file -H 'Idempotency-Key: 1' -H 'X-Forwarded-For: 192.0.2.1' \
             'https://{outer}/v1/files?destination=acme&delivery_key=large'"
    ));
    events.logs("job.ended").await?;
    assert!(acme.server.read("/large.csv") == Some(std::fs::read(acme.path("file"))?));
    acme.ok("waybill audit --by shop --json").says(0, &["127.0.0.7"]).omits(&["192.0.2.1"]);
    let log = acme.read("waybill.log")?;
    assert!(log.contains("\"POST /v1/files\" 201") && !log.contains("delivery_key"), "{log}");
    Ok(())
}
