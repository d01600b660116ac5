//! Azurite or MinIO for one test, on loopback. Tests read and write its objects with curl, so that the checks do not depend
//! on Waybill's code.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::Context as _;
use tokio::process::{Child, Command};

use crate::object_store::{ACCESS_KEY, BUCKET, KeyFiles, PREFIX, REGION, SECRET_KEY};
use crate::partner_server::{bound_to_the_test, private};
use crate::services::{self, TestDirectory, free_port};
use crate::{extra_tool, wait};

/// The key of Azurite's account `acme`. The tokens below are signed with it.
const ACCOUNT_KEY: &str = "Y2FuYXJ5LWFjY291bnQta2V5LTNlOGE=";
/// For the whole account.
const CURLS_TOKEN: &str = "sv=2020-12-06&ss=b&srt=sco&sp=rwdlc&se=2099-01-01T00%3A00%3A00Z&sig=kPS6F8jMHPjQIlT7My0Qw6WEEei%2FAa1XG0yLCh2%2BTVE%3D";
/// Files with a credential for the container. `token` has only the permissions that the guide asks for.
const AZURE_CREDENTIALS: [(&str, &str); 4] = [
    ("key", ACCOUNT_KEY),
    (
        "token",
        "sv=2020-12-06&sr=c&sp=rwdl&se=2099-01-01T00%3A00%3A00Z&sig=E%2B6Y51RXtHjN04AF2fLQ0iV1%2FdndKMITFN6ySoR0Pd8%3D",
    ),
    (
        "expired",
        "sv=2020-12-06&sr=c&sp=rwdl&se=2020-01-01T00%3A00%3A00Z&sig=Ivwu2HT3fOeIDTyx0lPyswXva0Tc3lJJX2BfiB%2FUAEA%3D",
    ),
    (
        "read-only",
        "sv=2020-12-06&sr=c&sp=rl&se=2099-01-01T00%3A00%3A00Z&sig=%2FXrtZz1DSvzR%2FPsyFnSvkdqQytxDv4wuanp7kN7lY9w%3D",
    ),
];

/// A server with one bucket or container, empty at first. The order of the fields ensures that it stops before its files
/// are removed.
#[derive(Debug)]
pub struct RealStore {
    _server: Child,
    /// The value of `store`.
    pub url: String,
    /// MinIO's keys. Azurite has none of this kind.
    keys: Option<KeyFiles>,
    directory: TestDirectory,
}

impl RealStore {
    pub async fn azurite() -> anyhow::Result<Self> {
        let (installed, port) = (PathBuf::from(extra_tool("target/servers/node")), free_port()?);
        let mut command = bound_to_the_test(installed.join("node"));
        command.arg(installed.join("node_modules/azurite/dist/src/blob/main.js"));
        command.args(["--blobHost", "127.0.0.1", "--blobPort", &port.to_string()]);
        command.args(["--inMemoryPersistence", "--disableTelemetry", "--disableProductStyleUrl"]);
        command.env("AZURITE_ACCOUNTS", format!("acme:{ACCOUNT_KEY}"));
        let store = Self::start(command, format!("http://127.0.0.1:{port}/acme"), None).await?;
        for (name, secret) in AZURE_CREDENTIALS {
            private(&store.path(name), secret)?;
        }
        Ok(store)
    }

    /// It needs `tests/setup.sh stores`.
    pub async fn minio() -> anyhow::Result<Self> {
        let address = format!("127.0.0.1:{}", free_port()?);
        let mut command = bound_to_the_test(extra_tool("target/servers/minio/minio"));
        command.args(["server", "--address", &address, "--certs-dir", "certificates", "data"]);
        command.envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", SECRET_KEY)]);
        command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]);
        Self::start(command, format!("http://{address}"), Some(KeyFiles::write()?)).await
    }

    async fn start(mut command: Command, url: String, keys: Option<KeyFiles>) -> anyhow::Result<Self> {
        for directory in services::left_behind("store")? {
            services::remove(&directory)?;
        }
        let directory = TestDirectory::new("store")?;
        let log = fs::File::create(directory.path().join("log"))?;
        command.current_dir(directory.path()).process_group(0).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let server = command.spawn().context("running setpriv, which is in Debian's util-linux")?;
        let store = Self { _server: server, url, keys, directory };
        let made = wait::until("the store", async || Ok(store.curl("", "restype=container&", Some(b"")).ok())).await;
        made.with_context(|| format!("is it installed (tests/setup.sh)? {:?}", fs::read_to_string(store.path("log"))))?;
        Ok(store)
    }

    /// Azurite has the files `key`, `token`, `expired` and `read-only`.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The lines of `destinations.toml` that name it.
    pub fn place(&self) -> String {
        let (url, key) = (&self.url, self.path("key"));
        match &self.keys {
            Some(keys) => keys.place(url),
            None => format!(
                "container = '{BUCKET}'\naccount = 'acme'\nstore = '{url}'\nprefix = '{PREFIX}'\naccount_key_file = '{}'",
                key.display()
            ),
        }
    }

    /// The options of `partner add` that name it. Those for Azurite have no credential.
    pub fn options(&self) -> String {
        let url = &self.url;
        match &self.keys {
            Some(keys) => format!("--to s3://{BUCKET}/{PREFIX} --store {url} {}", keys.options()),
            None => format!("--to az://{BUCKET}/{PREFIX} --store {url} --account acme"),
        }
    }

    /// All names below the prefix, in order.
    pub fn names(&self) -> anyhow::Result<Vec<String>> {
        let listing = String::from_utf8(self.curl("", "restype=container&comp=list&", None)?)?;
        let start = format!("<{}>{PREFIX}/", if self.keys.is_some() { "Key" } else { "Name" });
        Ok(listing.split(&start).skip(1).filter_map(|rest| rest.split('<').next()).map(str::to_owned).collect())
    }

    pub fn read(&self, name: &str) -> anyhow::Result<Vec<u8>> {
        self.curl(&object_path(name), "", None)
    }

    /// Writes an object as a third party would.
    pub fn put(&self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        self.curl(&object_path(name), "", Some(content)).map(drop)
    }

    /// Sends a PUT if there is content, and otherwise a GET. It blocks the test meanwhile.
    fn curl(&self, path: &str, azure_query: &str, content: Option<&[u8]>) -> anyhow::Result<Vec<u8>> {
        let (mut curl, url) = (std::process::Command::new("curl"), format!("{}/{BUCKET}{path}", self.url));
        curl.args(["-fsS", "--noproxy", "*", "--max-time", "60"]);
        if self.keys.is_some() {
            curl.args(["--aws-sigv4", &format!("aws:amz:{REGION}:s3"), "-u", &format!("{ACCESS_KEY}:{SECRET_KEY}")]);
            curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", &url]);
        } else {
            curl.args(["-H", "x-ms-blob-type: BlockBlob", &format!("{url}?{azure_query}{CURLS_TOKEN}")]);
        }
        if content.is_some() {
            curl.args(["-X", "PUT", "-H", "content-type: application/octet-stream", "--data-binary", "@-"]);
        }
        let mut curl = curl.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        // Standard input is closed at the end of this statement, so that curl sees the end.
        curl.stdin.take().context("it has no input")?.write_all(content.unwrap_or_default())?;
        let done = curl.wait_with_output()?;
        anyhow::ensure!(done.status.success(), "{url}: {}", String::from_utf8_lossy(&done.stderr));
        Ok(done.stdout)
    }
}

fn object_path(name: &str) -> String {
    let spell = |byte: u8| match byte {
        b'-' | b'.' | b'/' | b'_' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    format!("/{PREFIX}/{name}").bytes().map(spell).collect()
}
