//! Partners with FTPS servers: their rows of `docs/reference/servers.md`, the contract terms that FTP cannot keep, and a
//! row's path from MariaDB to such a partner, with its answer.

use waybill_tests::sftp_partner::ANSWERS;
use waybill_tests::sftp_server::{Action, Behaviour, Fault, When};
use waybill_tests::{FtpsServer, MysqlServer, RealServers, SftpPartner, SftpServer};

use super::server_table::{delivered_row, partner_name};

#[tokio::test]
#[ignore = "make test-all"]
async fn files_are_delivered_to_ftps_servers_of_four_makers() -> anyhow::Result<()> {
    let servers = RealServers::start(&[]).await?;
    for (title, product, terms) in [
        ("vsftpd", "vsftpd", "--sole-writer mail"),
        ("vsftpd, implicit TLS", "vsftpd implicit", "--sole-writer mail"),
        ("ProFTPD with FTPS", "proftpd", "--sole-writer mail"),
        ("ProFTPD with FTPS, `AllowOverwrite off`", "proftpd refusing", ""),
        ("Pure-FTPd", "pure-ftpd", "--sole-writer mail"),
        ("pyftpdlib", "pyftpdlib", "--sole-writer mail"),
    ] {
        if !FtpsServer::can_start(product) {
            continue;
        }
        let (server, name) = (FtpsServer::start(product).await?, partner_name(title));
        let (own, scheme) = (server.path(""), if product.contains("implicit") { "ftps" } else { "ftp" });
        let (own, url) = (own.display(), format!("{scheme}://127.0.0.1:{}", server.port));
        // With TLS 1.3, curl has no ticket left for its second upload to ProFTPD.
        servers.ok(&format!(
            "PATH=$PROGRAMS; rm -r files; ln -s {own}/files files
             curl -sS --noproxy '*' --ssl-reqd --tls-max 1.2 --cacert {own}/authority.pem -u \"ftp:$(cat {own}/password)\" \
                  -T content {url}/{name}.control -T ask {url}/{name}-taken.dat && cmp content files/{name}.control"
        ));
        delivered_row(&servers, title, &format!("{} --ca-file {own}/authority.pem", server.login()), terms).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_person_confirms_the_certificate_and_a_partial_upload_that_the_server_confirmed_is_never_published()
-> anyhow::Result<()> {
    let (servers, storage) = (RealServers::start(&[]).await?, SftpServer::start(Behaviour::default()).await?);
    let server = FtpsServer::before(&storage).await?;
    let unconfirmed = servers.add("acme", &format!("{} --json", server.login())).says(4, &["CertificateNotConfirmed"]);
    let fingerprint = unconfirmed.json()["fingerprint"].as_str().unwrap().to_owned();
    assert_eq!(fingerprint.to_lowercase().replace(':', ""), format!("sha256{}", server.pin));
    assert!(storage.log().is_empty(), "it logged in");

    let login = format!("{} --pinned-certificate {fingerprint} --sole-writer mail", server.login());
    servers
        .add("acme", &format!("{login} --whole-at-close mail"))
        .says(4, &["CONTRADICTS  whole_at_close", "half a file"]);
    servers.deliver("acme", &login).await?;
    assert_eq!(storage.read("/acme.dat"), Some(std::fs::read(servers.path("content"))?));
    servers.run("waybill partner show acme").says(0, &["ftps://ftp@127.0.0.1", &fingerprint]);

    // The server confirms the upload, and has only a part of it.
    storage.hook(|event| {
        let is_size = event.when == When::Before && event.action == Action::Stat && event.path.contains(".part");
        is_size.then_some(Fault::ReportSize(7))
    });
    assert!(!servers.send("acme", "half").await?.1);
    assert_eq!(storage.times_written("/half.dat"), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_row_of_mariadb_reaches_vsftpd_once_and_a_refused_one_is_sent_again() -> anyhow::Result<()> {
    let (acme, server, shop) =
        tokio::try_join!(SftpPartner::new(&[]), FtpsServer::start("vsftpd"), MysqlServer::start())?;
    shop.sql("CREATE TABLE orders (id int, total decimal(6, 2)); INSERT INTO orders VALUES (1, 10), (2, 20.5)").await?;
    std::fs::create_dir(server.path("files/out"))?;
    acme.ok(&format!(
        "rm -r partners/acme; echo {} > url
         waybill partner add acme {} --pinned-certificate {} --sole-writer mail --file-name '{{key}}.csv' --no-input \
             --from-file url --sql 'SELECT id, total FROM orders ORDER BY id' --all-rows --row-key id",
        shop.url(),
        server.login(),
        server.pin
    ));
    let answers = "[answers]\nbuiltin = 'csv'\nname = 'out/*.csv'\nperiod_seconds = 600\nevery_seconds = 1\n\
        [answers.options]\ndelivery_column = 'file'\nrow_columns = 'row'\nresult_column = 'result'\n";
    let manifest = "partners/acme/partner.toml";
    std::fs::write(acme.path(manifest), format!("{}\n{answers}", acme.read(manifest)?))?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;

    std::fs::write(server.path("files/out/a.csv"), "file,row,result\na,1,accepted\na,2,rejected\n")?;
    acme.tells("a", "1 of 2 accepted").await?;
    acme.ok("waybill job retry a --reason corrected");
    shop.sql("INSERT INTO orders VALUES (3, 30)").await?;
    acme.delivered("b").await?;
    let read = |name: &str| std::fs::read_to_string(server.path(&format!("files/{name}.csv")));
    assert_eq!([read("a")?, read("b")?], ["id,total\r\n1,10.00\r\n2,20.50\r\n", "id,total\r\n2,20.50\r\n3,30.00\r\n"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_folder_of_answers_that_the_server_lists_only_in_part_is_reported() -> anyhow::Result<()> {
    const CUT: &str = "truncates directory listings";
    if !FtpsServer::can_start("pure-ftpd") {
        return Ok(());
    }
    let (acme, server) = tokio::try_join!(SftpPartner::new(&[]), FtpsServer::start("pure-ftpd short"))?;
    std::fs::create_dir(server.path("files/out"))?;
    (0..9).try_for_each(|number| std::fs::write(server.path(&format!("files/out/{number}.txt")), ""))?;
    let to = format!("{} --pinned-certificate {} --sole-writer mail", server.login(), server.pin);
    acme.add("acknowledging", &to, &[&ANSWERS.replace("{final}.ack", "out/{key}.ack")]);
    acme.add("answering", &to, &[]);
    let manifest = "partners/answering/partner.toml";
    let answers = "[answers]\nbuiltin = 'pain002'\nname = 'out/*.xml'\nperiod_seconds = 600\nevery_seconds = 1\n";
    std::fs::write(acme.path(manifest), format!("{}\n{answers}", acme.read(manifest)?))?;
    let _host = acme.serve(&["acknowledging", "answering"]).await?;
    acme.until("waybill doctor", CUT).await?;
    for partner in ["answering", "acknowledging"] {
        acme.run(&format!("waybill partner check {partner}")).says(4, &[CUT]);
    }
    Ok(())
}
