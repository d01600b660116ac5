//! Buckets with rules of their own, temporary credentials, and a real store. Every provider of a role is a mock on loopback.

use waybill_tests::object_store::{Fault, ObjectStore};
use waybill_tests::services::free_port;
use waybill_tests::{RealServers, extra_tool};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn headers_session_tokens_and_roles_reach_the_store() -> anyhow::Result<()> {
    let (store, plain, secure) = (ObjectStore::start().await?, free_port()?, free_port()?);
    let mut servers = RealServers::start(&[
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", format!("http://127.0.0.1:{plain}")),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("http://127.0.0.1:{plain}/role")),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "token".to_owned()),
        ("AWS_ENDPOINT_URL_STS", format!("https://127.0.0.1:{secure}")),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "token".to_owned()),
        ("AWS_ROLE_ARN", "role".to_owned()),
        ("SSL_CERT_FILE", "sts.pem".to_owned()),
    ])
    .await?;
    servers.ok(&format!(
        "PATH=$PROGRAMS; umask 077; cp {} access; cp {} secret; printf ours >token
        openssl req -x509 -newkey ed25519 -nodes -keyout sts.key -out sts.pem -subj /CN=sts \
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
        store.key_files().access().display(),
        store.key_files().secret().display()
    ));
    let to = format!("--to s3://deliveries/in --store {}", store.url());
    servers.add("no", &format!("{to} --role container")).says(5, &["role's credentials"]);
    servers.listen_at(plain, "exec PYTHON role_provider.py PORT access secret").await?;
    servers.listen_at(secure, "exec PYTHON role_provider.py PORT access secret sts.pem sts.key").await?;
    let sent = |name: &str, header: &str| {
        store.asked("PUT", &format!("{name}.dat"))[0].headers[&format!("x-amz-{header}")].clone()
    };
    for (name, role) in [("a", "instance"), ("b", "container"), ("c", "web_identity")] {
        servers.deliver(name, &format!("{to} --role {role}")).await?;
        assert_eq!(sent(name, "security-token"), "of-the-role");
    }

    let keys = format!("{to} --access-key-file access --secret-key-file secret --session-token-file token");
    store.once("GET", "", Fault::Answer(429));
    servers.add("no", &keys).says(5, &["429"]);
    servers.deliver("d", &format!("{keys} --checksum --acl bucket-owner-full-control --kms-key theirs")).await?;
    let digest = servers.ok("PATH=$PROGRAMS; openssl sha256 -binary content | base64").stdout;
    assert_eq!(
        ["security-token", "acl", "server-side-encryption", "server-side-encryption-aws-kms-key-id", "checksum-sha256"]
            .map(|header| sent("d", header)),
        ["ours", "bucket-owner-full-control", "aws:kms", "theirs", digest.trim()]
    );
    Ok(())
}

#[tokio::test]
#[ignore = "make test-all"]
async fn seaweedfs_gets_its_file() -> anyhow::Result<()> {
    let mut servers =
        RealServers::start(&[("AWS_ACCESS_KEY_ID", "ours".to_owned()), ("AWS_SECRET_ACCESS_KEY", "secret".to_owned())])
            .await?;
    let (weed, filer) = (extra_tool("target/servers/seaweedfs/weed"), free_port()?);
    let mut command = format!(
        "exec {weed} server -dir files -ip 127.0.0.1 -master.peers none -master.telemetry=false -volume.max 100 \
                               -volume.minFreeSpace 0 -s3 -s3.port PORT -s3.port.iceberg 0 -filer.port {filer}"
    );
    for part in
        ["master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port.grpc", "s3.port.grpc"]
    {
        command += &format!(" -{part} {}", free_port()?);
    }
    let (port, bucket) = (servers.listen(&command).await?, format!("http://127.0.0.1:{filer}/buckets/deliveries"));
    servers.ok(&format!("curl -fsS -F file=@password {bucket}/in/first"));
    servers.deliver("weed", &format!("--to s3://deliveries/in --store http://127.0.0.1:{port} --checksum")).await?;
    servers.ok(&format!("curl -fsS {bucket}/in/weed.dat | /usr/bin/cmp content"));
    super::stores::enlarge_content(&servers);
    servers.deliver("parts", &format!("--to s3://deliveries/in --store http://127.0.0.1:{port} --part-mib 5")).await?;
    servers.ok(&format!("curl -fsS {bucket}/in/parts.dat | /usr/bin/cmp content"));
    Ok(())
}
