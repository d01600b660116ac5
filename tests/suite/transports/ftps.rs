//! FTPS, with the servers of four makers, and with faults behind one of them.

use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use waybill_remote::{ConnectError, Refusal, RemoteError, Session, SessionLimits};
use waybill_rules::job::facts::Found;
use waybill_tests::sftp_server::{Action, Behaviour, Fault, When};
use waybill_tests::{FtpsServer, SftpServer, ssh};

use super::behaviours::{account, keeps_every_promise};
use super::place::FilesOnDisk;

async fn open(lines: &str) -> Result<Session, ConnectError> {
    Session::open(&account(lines).unwrap(), &SessionLimits::default()).await
}

#[tokio::test]
async fn each_ftps_server_keeps_every_promise_and_takes_a_dozen_uploads_from_two_logins() -> anyhow::Result<()> {
    let servers = ["vsftpd", "proftpd implicit", "proftpd tls13", "pure-ftpd", "pyftpdlib"];
    let tried = servers.into_iter().filter(|name| FtpsServer::can_start(name)).map(async |name| {
        let server = FtpsServer::start(name).await?;
        keeps_every_promise(&FilesOnDisk { lines: server.lines(), directory: server.path("files") }).await?;
        let logins = [open(&server.lines()).await?, open(&server.lines()).await?];
        for number in 0..24 {
            let file = format!("{number}.csv");
            logins[number % 2].create(&file, file.clone().into()).await?;
            assert_eq!(std::fs::read_to_string(server.path("files").join(&file))?, file, "{name}");
        }
        let taken = logins[0].create("1.csv", b"other".to_vec()).await.expect_err("the name is taken");
        assert_eq!((taken.error.refusal(), taken.may_exist), (Some(Refusal::Exists), false), "{name}");
        anyhow::Ok(())
    });
    for (result, place) in futures::future::join_all(tried).await.into_iter().zip(1..) {
        result.map_err(|error| error.context(format!("server {place} of {servers:?}")))?;
    }
    Ok(())
}

#[tokio::test]
async fn a_closed_folder_is_not_taken_for_an_empty_one() -> anyhow::Result<()> {
    // Both give one reply for a missing file and a closed folder. vsftpd has the test's own rights, so it serves unless that is root.
    let name = if FtpsServer::can_start("pure-ftpd") { "pure-ftpd" } else { "vsftpd" };
    let server = FtpsServer::start(name).await?;
    let (session, closed) = (open(&server.lines()).await?, server.path("files").join("closed"));
    std::fs::create_dir(&closed)?;
    std::fs::write(closed.join("k.csv"), "row")?;
    std::fs::set_permissions(&closed, std::fs::Permissions::from_mode(0o000))?;
    let (found, removed) = (session.stat("closed/k.csv").await, session.remove("closed/k.csv").await);
    std::fs::set_permissions(&closed, std::fs::Permissions::from_mode(0o755))?;
    assert!(matches!(found, Ok(Found::NotVisible { .. })), "{found:?}");
    assert!(removed.as_ref().is_err_and(|error| error.is_refusal() && !error.says_absent()), "{removed:?}");
    assert!(matches!(session.stat("closed").await?, Found::Present(folder) if folder.kind == "directory"));
    Ok(())
}

#[tokio::test]
async fn the_start_of_a_large_file_is_read_even_if_the_server_then_disconnects() -> anyhow::Result<()> {
    let server = FtpsServer::start("pyftpdlib disconnecting").await?;
    // The file is larger than the socket buffers, so the server is still sending when the read has enough.
    std::fs::write(server.path("files/large.csv"), "row\n".repeat(8 << 20))?;
    let session = open(&server.lines()).await?;
    assert_eq!(session.read("large.csv", 0, 4).await?, b"row\n");
    session.create("next.csv", b"rows".to_vec()).await?;
    assert_eq!(std::fs::read_to_string(server.path("files/next.csv"))?, "rows");
    Ok(())
}

#[tokio::test]
async fn a_login_that_fails_says_what_to_fix() -> anyhow::Result<()> {
    let server = FtpsServer::start("pyftpdlib").await?;
    let lines = server.lines();
    let (unpinned, _) = lines.rsplit_once('\n').unwrap();
    let vouched = format!("{unpinned}\nca_file = '{}'", server.path("authority.pem").display());
    open(&vouched).await?;
    let shown = waybill_remote::ftps::certificate_pin(&server.pin).unwrap();
    for (lines, words) in [
        (unpinned.to_owned(), &["this machine trusts", &shown][..]),
        (lines.replace(&server.pin, &"0".repeat(64)), &["is not pinned", &shown]),
        (vouched.replace("'127.0.0.1'", "'localhost'"), &["not for localhost", "`ftps_host`"]),
        (lines.replace("tls = false", "tls = true"), &["remove `implicit_tls`"]),
        (lines.replace("'.'", "'missing'"), &["\"/missing\" cannot be entered"]),
        (lines.replace("'ftp'", "'other'"), &["rejects the login", "530"]),
    ] {
        let error = open(&lines).await.expect_err(&lines);
        let said = error.to_string();
        assert!(error.needs_attention() && words.iter().all(|part| said.contains(part)), "{said}");
        assert!(!said.contains(ssh::PASSWORD), "{said}");
    }
    Ok(())
}

#[tokio::test]
async fn a_server_without_tls_is_sent_neither_user_nor_password() -> anyhow::Result<()> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let password = tempfile::NamedTempFile::new()?;
    std::fs::write(&password, "secret")?;
    let lines = format!(
        "ftps_host = '127.0.0.1'\nport = {}\nuser = 'us'\ndirectory = '.'\npassword_file = '{}'",
        listener.local_addr()?.port(),
        password.path().display()
    );
    let serve = async {
        let (mut stream, mut heard) = (BufReader::new(listener.accept().await?.0), String::new());
        stream.write_all(b"220 Ready\r\n").await?;
        while stream.read_line(&mut heard).await? > 0 {
            stream.write_all(b"502 Not implemented\r\n").await?;
        }
        anyhow::Ok(heard)
    };
    let (heard, opened) = tokio::join!(serve, open(&lines));
    let error = opened.expect_err("it has no TLS");
    assert!(error.needs_attention() && error.to_string().contains("plain FTP is never used"), "{error}");
    assert_eq!(heard?, "AUTH TLS\r\n");
    Ok(())
}

#[tokio::test]
async fn fen_09_a_failure_has_its_true_class_and_a_rename_is_sent_once() -> anyhow::Result<()> {
    let storage = SftpServer::start(Behaviour::default()).await?;
    let server = FtpsServer::before(&storage).await?;
    let limits = SessionLimits { request: Duration::from_secs(3), ..SessionLimits::default() };
    for (name, when, action, fault, class, renames) in [
        ("a", When::Before, Action::Stat, Fault::Cut, "nothing was sent", 0),
        ("b", When::Before, Action::PosixRename, Fault::refuse(3, "no"), "refused", 0),
        ("c", When::After, Action::PosixRename, Fault::Cut, "not known whether", 1),
        ("d", When::After, Action::PosixRename, Fault::Hang, "no answer to RNTO within 3 s", 1),
    ] {
        let session = Session::open(&account(&server.lines())?, &limits).await?;
        storage.put("/part", "rows")?;
        storage.once(when, action, fault);
        let error = session.rename("part", name).await.expect_err(name);
        assert!(error.to_string().contains(class), "{name}: {error}");
        assert_eq!((session.is_usable(), storage.times_written(&format!("/{name}"))), (error.is_refusal(), renames));
    }
    let session = open(&server.lines()).await?;
    storage.once(When::Before, Action::Write, Fault::refuse(4, "No space left on device"));
    let full = session.create("full", b"rows".to_vec()).await.expect_err("the disk is full");
    assert!(full.may_exist && full.error.refusal() == Some(Refusal::DiskFull), "{full:?}");
    session.remove("full").await?;
    assert!(matches!(session.stat("a\r\nDELE b").await, Err(RemoteError::Invalid { .. })));

    storage.make_directory("/busy")?;
    storage.put("/busy/there", "rows")?;
    let busy = session.observe("busy/there", 0).await.found;
    assert!(matches!(&busy, Found::Unknown { why } if why.contains("450")), "{busy:?}");
    storage.put("/part", "rows")?;
    let expired = session.rename("part", "e.expired").await.expect_err("the login has ended");
    assert!(expired.is_refusal() && !session.is_usable(), "{expired}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_truncated_listing_is_an_error_and_pasv_follows_any_failure_of_epsv() -> anyhow::Result<()> {
    for name in ["pure-ftpd short", "pyftpdlib no-EPSV", "pyftpdlib closed-EPSV"]
        .into_iter()
        .filter(|name| FtpsServer::can_start(name))
    {
        let server = FtpsServer::start(name).await?;
        for number in 0..9 {
            std::fs::write(server.path(&format!("files/{number}.xml")), "")?;
        }
        let listed = open(&server.lines()).await?.list("", "", 100, |_| true).await;
        if name.ends_with("short") {
            assert!(listed.unwrap_err().to_string().contains("truncates"));
        } else {
            assert_eq!(listed?.len(), 9);
        }
    }
    Ok(())
}
