//! An object store in this process. It implements as much of S3 as a delivery needs, over HTTP on loopback or over TLS.
//!
//! It verifies each request's signature and each body's digest with its own code, and logs every request. It can honour or
//! ignore the condition of a conditional create, and injects the faults that a test asks for. A connection serves one
//! request.
//!
//! In its log and for its faults, the steps of a multipart upload have the methods `BEGIN`, `PART`, `JOIN` and `ABORT`.

mod s3;
mod signature;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

use crate::partner_server::private;

pub const BUCKET: &str = "deliveries";
pub const REGION: &str = "us-east-1";
/// The prefix in the bucket under which the destination's files are stored.
pub const PREFIX: &str = "in";
/// Both keys are distinctive, so that tests can search for leaks.
pub const ACCESS_KEY: &str = "canary-access-5f1e";
pub const SECRET_KEY: &str = "canary-secret-9b7c";

/// A fault that is injected into one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The request takes effect, and the connection ends without a response.
    CutAfter,
    /// The request is read completely but has no effect, and the connection ends without a response.
    CutBefore,
    /// The request has no effect, and the store claims that its content stopped arriving.
    Stalled,
    /// The request has no effect, and the store responds with 503 and asks for a wait of this many seconds.
    RetryAfter(u32),
    /// The request has no effect, and gets this status.
    Answer(u16),
    /// The request takes effect, and gets this status.
    AnswerAfter(u16),
    /// The request succeeds, and the partner removes the object at once.
    Collected,
}

/// How the store behaves.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "each is a habit of its own")]
pub struct Manners {
    /// It honours `If-None-Match: *`.
    pub keeps_condition: bool,
    /// It also honours that header when it completes a multipart upload.
    pub keeps_condition_of_parts: bool,
    pub may_list: bool,
    pub has_bucket: bool,
}

impl Default for Manners {
    fn default() -> Self {
        Self { keeps_condition: true, keeps_condition_of_parts: true, may_list: true, has_bucket: true }
    }
}

/// One logged request. The log is in the order in which requests ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Asked {
    pub headers: std::collections::BTreeMap<String, String>,
    pub method: String,
    /// Empty for the bucket itself.
    pub key: String,
    /// The request had `If-None-Match: *`.
    pub conditional: bool,
    /// `None` if no response was sent.
    pub status: Option<u16>,
}

/// The two keys, each in a file of its own.
#[derive(Debug)]
pub struct KeyFiles(TempDir);

/// A store with one bucket. It ends when it is dropped.
pub struct ObjectStore {
    port: u16,
    secure: bool,
    state: Arc<Mutex<State>>,
    keys: KeyFiles,
    serving: JoinHandle<()>,
}

#[derive(Default)]
struct State {
    manners: Manners,
    objects: BTreeMap<String, Object>,
    /// The parts of each unfinished upload, by its id.
    uploads: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
    /// The fault for the first request that has this method and a key with this ending.
    faults: Vec<(&'static str, String, Fault)>,
    log: Vec<Asked>,
    /// The number of writes, which serves as the store's clock.
    writes: u64,
}

#[derive(Clone)]
struct Object {
    content: Vec<u8>,
    written: u64,
}

impl KeyFiles {
    pub fn write() -> anyhow::Result<Self> {
        let keys = Self(tempfile::tempdir()?);
        private(&keys.access(), &format!("{ACCESS_KEY}\n"))?;
        private(&keys.secret(), &format!("{SECRET_KEY}\n"))?;
        Ok(keys)
    }

    pub fn access(&self) -> PathBuf {
        self.0.path().join("access_key")
    }

    pub fn secret(&self) -> PathBuf {
        self.0.path().join("secret_key")
    }

    /// The options of `partner add` that name them.
    pub fn options(&self) -> String {
        format!("--access-key-file '{}' --secret-key-file '{}'", self.access().display(), self.secret().display())
    }

    /// The lines of `destinations.toml` that name a store with them.
    pub fn place(&self, store: &str) -> String {
        let (access, secret) = (self.access(), self.secret());
        format!(
            "bucket = '{BUCKET}'\nstore = '{store}'\nprefix = '{PREFIX}'\naccess_key_file = '{}'\nsecret_key_file = '{}'",
            access.display(),
            secret.display()
        )
    }
}

impl ObjectStore {
    pub async fn start() -> anyhow::Result<Self> {
        Self::start_with(None).await
    }

    /// Over TLS, with this certificate.
    pub async fn start_secure(config: Arc<ServerConfig>) -> anyhow::Result<Self> {
        Self::start_with(Some(config.into())).await
    }

    async fn start_with(tls: Option<TlsAcceptor>) -> anyhow::Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let port = listener.local_addr()?.port();
        let (secure, keys) = (tls.is_some(), KeyFiles::write()?);
        let state = Arc::new(Mutex::new(State::default()));
        let shared = Arc::clone(&state);
        let serving = tokio::spawn(async move {
            while let Ok((line, _)) = listener.accept().await {
                let (state, tls) = (Arc::clone(&shared), tls.clone());
                tokio::spawn(async move {
                    let served = match tls {
                        None => s3::serve(line, &state).await,
                        Some(tls) => match tls.accept(line).await {
                            Ok(line) => s3::serve(line, &state).await,
                            Err(error) => Err(error.into()),
                        },
                    };
                    if let Err(error) = served {
                        tracing::debug!(%error, "a request to the object store ended early");
                    }
                });
            }
        });
        Ok(Self { port, secure, state, keys, serving })
    }

    /// The URL. With TLS it has a host name, to match the certificate.
    pub fn url(&self) -> String {
        let (scheme, host) = if self.secure { ("https", "localhost") } else { ("http", "127.0.0.1") };
        format!("{scheme}://{host}:{}", self.port)
    }

    pub fn key_files(&self) -> &KeyFiles {
        &self.keys
    }

    /// The lines of `destinations.toml` that name it.
    pub fn place(&self) -> String {
        self.keys.place(&self.url())
    }

    pub fn set_manners(&self, manners: Manners) {
        self.state().manners = manners;
    }

    /// Injects a fault into the first request that has this method and a key with this ending.
    pub fn once(&self, method: &'static str, key_ends: &str, fault: Fault) {
        self.state().faults.push((method, key_ends.to_owned(), fault));
    }

    /// The keys of all objects, in order.
    pub fn keys(&self) -> Vec<String> {
        self.state().objects.keys().cloned().collect()
    }

    pub fn content(&self, key: &str) -> Option<Vec<u8>> {
        self.state().objects.get(key).map(|object| object.content.clone())
    }

    /// Writes an object as a third party would.
    pub fn put(&self, key: &str, content: &[u8]) {
        self.state().write(key, content.to_vec());
    }

    /// The requests that had this method and a key with this ending.
    pub fn asked(&self, method: &str, key_ends: &str) -> Vec<Asked> {
        let fits = |one: &&Asked| one.method == method && one.key.ends_with(key_ends);
        self.log().iter().filter(fits).cloned().collect()
    }

    /// All requests.
    pub fn log(&self) -> Vec<Asked> {
        self.state().log.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        whole(&self.state)
    }
}

impl Drop for ObjectStore {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

/// Ignores poisoning, because no change under this lock can be left half done.
fn whole(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl State {
    fn write(&mut self, key: &str, content: Vec<u8>) {
        self.writes += 1;
        self.objects.insert(key.to_owned(), Object { content, written: self.writes });
    }

    fn fault(&mut self, method: &str, key: &str) -> Option<Fault> {
        let at = self.faults.iter().position(|(of, ends, _)| *of == method && key.ends_with(ends.as_str()))?;
        Some(self.faults.remove(at).2)
    }
}
