//! NATS as a hosted service has it: TLS, a credentials file, and an account with limits.

use waybill_tests::certificates::Authority;
use waybill_tests::services::free_port;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{SftpPartner, extra_tool};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn three_destinations_share_the_one_consumer_of_an_account_with_tls_and_credentials() -> anyhow::Result<()> {
    let (acme, port, authority) = (SftpPartner::new(&[KEEPS]).await?, free_port()?, Authority::new("ours")?);
    for name in ["birch", "cedar"] {
        acme.ok(&format!("mkdir {name}"));
        acme.add(name, &format!("--to {name}"), &[KEEPS]);
    }
    std::fs::write(acme.path("ca.pem"), authority.pem())?;
    for name in ["server", "client"] {
        let identity = authority.signed(&["127.0.0.1"])?;
        std::fs::write(acme.path(&format!("{name}.pem")), identity.pem())?;
        std::fs::write(acme.path(&format!("{name}.key")), identity.key_pem())?;
    }
    let tools = extra_tool("target/tools/node");
    let nats = acme.start(&format!(
        "{tools}/node {tools}/nats_account.js
         exec /usr/sbin/nats-server -c accounts.conf -js -sd nats -a 127.0.0.1 -p {port} \
           --tlsverify --tlscert server.pem --tlskey server.key --tlscacert ca.pem"
    ))?;
    nats.logs("Server is ready").await?;
    let broker = format!(
        "broker = {{ nats_url = 'tls://127.0.0.1:{port}', credentials_file = 'login', ca_file = 'ca.pem', \
         certificate_file = 'client.pem', key_file = 'client.key' }}\nplugins ="
    );
    acme.edit("waybill.toml", "plugins =", &broker);
    acme.run("cp ca.pem login; waybill serve").says(1, &["[broker] credentials_file login", "nsc generate creds"]);

    // The file is read again for each connection.
    acme.ok("cp stranger.creds login");
    let host = acme.start("exec waybill serve")?;
    host.logs("authorization violation").await?;
    acme.ok("cp user.creds next; mv next login");
    host.logs("set [broker] max_bytes").await?;
    host.stop();

    acme.edit("waybill.toml", "broker = {", "broker = { max_bytes = 1048576,");
    let destinations = ["acme", "birch", "cedar"];
    let _host = acme.serve(&destinations).await?;
    for round in 1..=2 {
        for destination in destinations {
            acme.create_at(destination, &format!("{destination}{round}"));
        }
        acme.completes(3 * round).await?;
    }
    assert_eq!([acme.publishes("acme1"), acme.publishes("acme2")], [1, 1]);
    for directory in ["birch", "cedar"] {
        assert_eq!(
            acme.ok(&format!("cd {directory}; echo *.csv")).stdout,
            format!("{directory}1.csv {directory}2.csv\n")
        );
    }
    Ok(())
}
