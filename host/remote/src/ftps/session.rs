//! The single requests of an FTPS session. Each has the control connection to itself, and each of its steps has a time
//! limit.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::mpsc::Sender;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;
use waybill_rules::job::facts::{Entry, Found, Sha256};
use waybill_spool::FileHasher;

use super::account::FtpsAccount;
use super::client::{Client, DONE, Timer, before_the_change};
use super::login::log_in;
use super::lookup::is_sendable;
use crate::error::{ConnectError, CreateError, Refusal, RemoteError};
use crate::transport::capabilities::{Capabilities, Support};
use crate::transport::connection_state::ConnectionState;
use crate::transport::limits::SessionLimits;
use crate::transport::new_file::NewFile;
use crate::transport::open_session::{OpenSession, found};
use crate::transport::readable::on_the_wire;
use crate::transport::requests::{NameFilter, Transport};

/// A read that has all its bytes goes on for this many more, because letting a transfer finish is gentler than aborting
/// it.
const READ_BEYOND: usize = 256 * 1024;

/// A session at one destination's directory on an FTPS server.
pub(super) type Session = OpenSession<Arc<Mutex<Client>>>;

impl Session {
    pub(super) async fn open(account: &FtpsAccount, limits: &SessionLimits) -> Result<Self, ConnectError> {
        let connection = log_in(account, limits).await?;
        let (facts, state) = (connection.facts.clone(), Arc::<ConnectionState>::default());
        let timer = Timer { limits: *limits, state: Arc::clone(&state) };
        let client = Arc::new(Mutex::new(Client { account: account.clone(), connection, timer, lacks_epsv: false }));
        tokio::spawn(keep_alive(Arc::clone(&client), Arc::clone(&state), limits.keepalive));
        Ok(Self::new(client, state, facts, *limits))
    }

    /// Runs a request to its end, once the requests before it have ended.
    async fn in_turn<T, F>(
        &self,
        request: impl FnOnce(OwnedMutexGuard<Client>) -> F + Send + 'static,
    ) -> Result<T, RemoteError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, RemoteError>> + Send + 'static,
    {
        self.run("a request", Duration::MAX, |inner| async move {
            let result = request(Arc::clone(&inner.transport).lock_owned().await).await;
            // The session counts as busy while this exists.
            drop(inner);
            result
        })
        .await
    }
}

/// Keeps an idle login alive, and says goodbye when the session ends.
async fn keep_alive(client: Arc<Mutex<Client>>, state: Arc<ConnectionState>, every: Duration) {
    while state.down().run_until_cancelled(tokio::time::sleep(every)).await.is_some() {
        if let Ok(mut idle) = client.try_lock()
            && let Err(error) = idle.ask("NOOP", "", &[200]).await
        {
            tracing::debug!(%error, "an idle FTPS server did not confirm NOOP");
        }
    }
    client.lock().await.quit().await;
}

#[async_trait]
impl Transport for Session {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            hard_links: Support::Lacking("FTP has no hard links"),
            posix_renames: Support::Lacking("FTP has only one kind of rename"),
            reliable_create: false,
            ..Capabilities::FOLDERS
        }
    }

    async fn ping(&self) -> Result<(), RemoteError> {
        self.in_turn(|mut client| async move {
            let configured = client.connection.configured_directory.clone();
            client.ask("CWD", &configured, DONE).await?;
            if client.ask("PWD", "", &[257]).await?.directory() == Some(client.path("")) {
                return Ok(());
            }
            Err(RemoteError::Refused { code: None, text: "the directory leads to another folder now".to_owned() })
        })
        .await
    }

    async fn stat(&self, name: &str) -> Result<Found, RemoteError> {
        let name = checked(name)?;
        found(self.in_turn(|mut client| async move { client.describe(&name).await }).await)
    }

    async fn list(
        &self,
        directory: &str,
        prefix: &str,
        most: usize,
        wanted: NameFilter,
    ) -> Result<Vec<Entry>, RemoteError> {
        let folder = match directory.trim_end_matches('/') {
            "" | "." => String::new(),
            folder => checked(folder)?,
        };
        let prefix = prefix.to_owned();
        let wanted = move |own: &str, name: &str| own.starts_with(&prefix) && wanted(name);
        self.in_turn(move |mut client| async move { client.list(&folder, most, wanted).await }).await
    }

    fn asks_about_each_listed_file(&self) -> bool {
        self.inner.transport.try_lock().is_ok_and(|client| !client.offers("MLST"))
    }

    async fn create(&self, name: &str, file: NewFile) -> Result<(), CreateError> {
        let not_created = |error| CreateError { may_exist: false, error };
        let name = checked(name).map_err(not_created)?;
        let created = self.in_turn(move |mut client| async move {
            let path = client.path(&name);
            Ok(match client.size(&name).await {
                Ok(_) => Err(not_created(RemoteError::refused(Refusal::Exists, "it shows a file of this name"))),
                Err(error) if error.is_refusal() => client.upload(&path, &file).await,
                Err(error) => Err(not_created(before_the_change(error))),
            })
        });
        created.await.map_err(CreateError::of_create_request)?
    }

    async fn read(&self, name: &str, offset: u64, most: u32) -> Result<Vec<u8>, RemoteError> {
        let (name, most) = (checked(name)?, most as usize);
        self.in_turn(move |mut client| async move {
            // Servers refuse an offset past the end.
            if offset > 0 && client.describe(&name).await?.bytes.is_some_and(|bytes| bytes <= offset) {
                return Ok(Vec::new());
            }
            let (path, mut content) = (client.path(&name), Vec::new());
            let read = client.download(&path, offset, |block| {
                content.extend_from_slice(block);
                ready(Ok(content.len() < most.saturating_add(READ_BEYOND)))
            });
            if let Err(error) = read.await {
                return Err(client.explain(&name, error).await);
            }
            content.truncate(most);
            Ok(content)
        })
        .await
    }

    async fn download(&self, name: &str, _expected_bytes: u64, blocks: Sender<Vec<u8>>) -> Result<(), RemoteError> {
        let name = checked(name)?;
        self.in_turn(move |mut client| async move {
            let path = client.path(&name);
            let read = client.download(&path, 0, |block| {
                let (blocks, block) = (blocks.clone(), block.to_vec());
                async move { Ok(blocks.send(block).await.is_ok()) }
            });
            match read.await {
                Ok(()) => Ok(()),
                Err(error) => Err(client.explain(&name, error).await),
            }
        })
        .await
    }

    async fn read_digest(&self, name: &str, most: u64) -> Result<(Sha256, u64), RemoteError> {
        let (name, limits) = (checked(name)?, self.inner.limits);
        self.in_turn(move |mut client| async move {
            let (path, began, mut hash, mut bytes) = (client.path(&name), Instant::now(), FileHasher::default(), 0);
            let read = client.download(&path, 0, |block| {
                bytes += block.len() as u64;
                if bytes > most {
                    return ready(Err(RemoteError::longer_than(most)));
                }
                hash.update(block);
                ready(limits.check_read_back_time(began, bytes).map(|()| true))
            });
            match read.await {
                Ok(()) => Ok((hash.finish(), bytes)),
                Err(error) => Err(client.explain(&name, error).await),
            }
        })
        .await
    }

    async fn remove(&self, name: &str) -> Result<(), RemoteError> {
        let name = checked(name)?;
        self.in_turn(|mut client| async move {
            let path = client.path(&name);
            match client.ask("DELE", &path, DONE).await {
                Ok(_) => Ok(()),
                Err(error) => Err(client.explain(&name, error).await),
            }
        })
        .await
    }

    async fn make_directory(&self, name: &str) -> Result<(), RemoteError> {
        let name = checked(name)?;
        self.in_turn(|mut client| async move {
            let path = client.path(&name);
            client.ask("MKD", &path, &[250, 257]).await.map(drop)
        })
        .await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        let (from, to) = (checked(from)?, checked(to)?);
        self.in_turn(|mut client| async move {
            let (source, target) = (client.path(&from), client.path(&to));
            // RNFR only names the file. RNTO is the one command that cannot be taken back.
            if let Err(error) = client.ask("RNFR", &source, &[350]).await {
                return Err(client.explain(&from, before_the_change(error)).await);
            }
            client.ask("RNTO", &target, DONE).await.map(drop)
        })
        .await
    }
}

fn checked(name: &str) -> Result<String, RemoteError> {
    let sent = on_the_wire(name);
    let sent = String::from_utf8_lossy(&sent);
    waybill_rules::job::names::check_name(&sent).map_err(|error| RemoteError::Invalid { why: error.to_string() })?;
    if !is_sendable(&sent) {
        return Err(RemoteError::Invalid { why: format!("FTP cannot send {name:?}, because it ends with a space") });
    }
    Ok(name.to_owned())
}
