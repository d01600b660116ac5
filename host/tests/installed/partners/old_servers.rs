//! Servers that other clients reach: they work, or the message names what Waybill lacks.

use waybill_tests::{FtpsServer, RealServers};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn old_tls_is_named_exactly_and_a_pinned_certificate_counts_by_its_key() -> anyhow::Result<()> {
    let mut servers = RealServers::start(&[]).await?;
    servers.ok("PATH=$PROGRAMS; new='openssl req -nodes -subj /CN=127.0.0.1 -newkey'
        $new rsa:2048 -x509 -keyout ca.key -out ca.pem; $new rsa:1024 -x509 -keyout short.key -out short.pem
        $new rsa:2048 -keyout old.key -out request; openssl x509 -req -in request -signkey old.key -out old.pem
        echo subjectAltName=IP:127.0.0.1 >names; openssl x509 -req -in request -CA ca.pem -CAkey ca.key -sha1 -extfile names -out sha1.pem
        cat old.key old.pem >server.pem");
    let pinned = |port: u16, certificate: &str| {
        format!(
            "--to ftps://ftp@127.0.0.1:{port} --password-file password --sole-writer mail --pinned-certificate \
             $(/usr/bin/openssl x509 -noout -fingerprint -sha256 -in {certificate}.pem | sed s/.*=//)"
        )
    };
    let port = servers.listen("exec PYTHON ftps_partner.py PORT pyftpdlib").await?;
    servers.arrives("version-1", &pinned(port, "old")).await?;

    for (certificate, options, words) in [
        ("ca", "-tls1_2 -cipher ECDHE-RSA-AES128-SHA256", "CBC"),
        ("ca", "-tls1_2 -cipher AES128-GCM-SHA256", "ECDHE-RSA-AES128-GCM-SHA256"),
        ("ca", "-tls1_2 -Verify 1", "client certificate"),
        ("short", "-cipher DEFAULT@SECLEVEL=0", "fewer than 2,048 bits"),
    ] {
        let keys = format!("-cert {certificate}.pem -key {certificate}.key");
        let port = servers
            .listen(&format!("exec /usr/bin/openssl s_server -www -accept 127.0.0.1:PORT {keys} {options}"))
            .await?;
        servers.add("no", &(pinned(port, certificate) + " --implicit-tls")).says(4, &[words, "over SFTP"]);
    }
    for (keys, words) in [("-cert ca.pem -key ca.key", "common name"), ("-cert sha1.pem -key old.key", "SHA-1")] {
        let serve =
            format!("exec /usr/bin/openssl s_server -www -accept 127.0.0.1:PORT -cipher DEFAULT@SECLEVEL=0 {keys}");
        let port = servers.listen(&serve).await?;
        servers
            .add("no", &format!("--to https://127.0.0.1:{port}/in --delivered 201 --ca-file ca.pem"))
            .says(4, &[words, "stunnel"]);
    }

    let blind = FtpsServer::start("pyftpdlib no-SIZE no-MLST").await?;
    servers
        .add("no", &format!("{} --pinned-certificate {} --sole-writer mail", blind.login(), blind.pin))
        .says(4, &["CONTRADICTS  looking", "size"]);
    Ok(())
}
