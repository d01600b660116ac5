//! An FTPS server for one test: a real third-party server on loopback, which serves the test's own directory.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context as _, bail};
use sha2::Digest as _;
use tokio::process::Child;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use waybill_rules::job::facts::Sha256;

use crate::certificates::Authority;
use crate::partner_server::{private, python};
use crate::services::{self, TestDirectory, free_port};
use crate::{SftpServer, ssh, wait};

/// Between choosing a free port and binding it, another process may take it.
const PORTS_TO_TRY: u32 = 8;

/// A server whose user is `ftp`. The order of the fields ensures that it stops before its directory is removed.
#[derive(Debug)]
pub struct FtpsServer {
    _server: Child,
    pub port: u16,
    /// The fingerprint of its certificate.
    pub pin: String,
    is_implicit: bool,
    directory: TestDirectory,
}

impl FtpsServer {
    /// `server` is a product of `tests/servers/ftps_partner.py` with its options, such as `vsftpd implicit`.
    pub async fn start(server: &str) -> anyhow::Result<Self> {
        Self::run("ftps_partner.py", server).await
    }

    /// A server that keeps its files on `storage`, whose faults and log then apply.
    pub async fn before(storage: &SftpServer) -> anyhow::Result<Self> {
        Self::run("ftps_gateway.py", &format!("{} {}", storage.port(), ssh::USER)).await
    }

    /// False for Pure-FTPd, unless the test runs as root.
    pub fn can_start(server: &str) -> bool {
        let can_start = !server.starts_with("pure-ftpd") || rustix::process::geteuid().is_root();
        if !can_start {
            crate::leave_out("Pure-FTPd needs root");
        }
        can_start
    }

    async fn run(script: &str, arguments: &str) -> anyhow::Result<Self> {
        for directory in services::left_behind("ftps")? {
            services::remove(&directory)?;
        }
        let directory = TestDirectory::new("ftps")?;
        let (own, authority) = (directory.path(), Authority::new("the partner's authority")?);
        let identity = authority.signed(&["127.0.0.1"])?;
        fs::create_dir(own.join("files"))?;
        private(&own.join("password"), ssh::PASSWORD)?;
        private(&own.join("server.pem"), &(identity.key_pem() + &identity.pem()))?;
        private(&own.join("authority.pem"), &authority.pem())?;
        let certificate = CertificateDer::from_pem_slice(identity.pem().as_bytes())?;
        let pin = Sha256(sha2::Sha256::digest(&certificate).into()).to_string();
        for _ in 0..PORTS_TO_TRY {
            let (port, log) = (free_port()?, fs::File::create(own.join("log"))?);
            let mut command = python(script);
            command.arg(port.to_string()).args(arguments.split(' ')).current_dir(own).process_group(0);
            command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
            let mut server = command.spawn().context("running setpriv, which is in Debian's util-linux")?;
            let listens = wait::until("the FTPS server", async || {
                let has_ended = server.try_wait()?.is_some();
                Ok((has_ended || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()).then_some(!has_ended))
            });
            if listens.await? {
                return Ok(Self { _server: server, port, pin, is_implicit: arguments.contains("implicit"), directory });
            }
        }
        bail!("{arguments} does not start: {}; is it installed (tests/setup.sh)?", fs::read_to_string(own.join("log"))?)
    }

    /// One of `files`, `password` and `authority.pem`.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The lines of `destinations.toml` that name it. The last one pins its certificate.
    pub fn lines(&self) -> String {
        let (Self { port, pin, is_implicit, .. }, password) = (self, self.path("password"));
        format!(
            "ftps_host = '127.0.0.1'\nport = {port}\nimplicit_tls = {is_implicit}\nuser = 'ftp'\ndirectory = '.'\n\
             password_file = '{}'\npinned_certificates = ['{pin}']",
            password.display()
        )
    }

    /// The options of `partner add` that name it, without a way to trust its certificate.
    pub fn login(&self) -> String {
        let implicit = if self.is_implicit { " --implicit-tls" } else { "" };
        format!(
            "--to ftps://ftp@127.0.0.1:{}{implicit} --password-file '{}'",
            self.port,
            self.path("password").display()
        )
    }
}
