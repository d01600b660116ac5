//! An SFTP server inside this process, on loopback, with configurable behaviour, injected faults and a log of every
//! request. Only rehearsals and tests use it.
//!
//! It is built on russh and russh-sftp and keeps its files in memory. A channel serves one request at a time, so a held
//! request blocks those behind it. [`Wire`] rewrites replies that russh-sftp cannot express: codes above 8, bare
//! statuses, and binary handles and names. [`ssh`] accepts every key and one password.
//!
//! A real server may behave differently. [`Behaviour`] has a switch for each difference that was seen.
//!
//! [`http`] has the server for a simulated API.

mod answers;
mod behaviour;
mod error;
mod files;
mod handler;
mod hooks;
pub mod http;
mod naming;
pub mod operations;
pub mod packets;
pub mod ssh;
mod wire;

use std::sync::{Arc, Mutex};

pub use behaviour::{Behaviour, HardLink, Listing, RenameOver, RenameSteps};
pub use error::SimulatedError;
use files::{Files, locked};
pub use files::{No, resolve};
pub use hooks::{Action, Event, Fault, Gate, When};
use operations::{Answer, Done, Operation};
use sha2::Digest as _;
use ssh::{Opened, SshServer};
use tokio::sync::watch;
use waybill_rules::job::facts::Sha256;
pub use wire::Wire;

/// One request in the server's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Logged {
    pub connection: u64,
    pub operation: Operation,
    /// Whether the request was performed, regardless of the reply.
    pub took_effect: bool,
    /// `None` if no reply was sent.
    pub answer: Option<Answer>,
}

/// A complete file that a request made appear under a name, with its size and digest at that moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Appearance {
    pub path: String,
    pub bytes: u64,
    pub sha256: Sha256,
}

/// What the channels of one server share.
#[derive(Clone)]
struct Shared {
    behaviour: Arc<Mutex<Behaviour>>,
    files: Arc<Mutex<Files>>,
    hooks: hooks::Hooks,
    log: Arc<Mutex<Vec<Logged>>>,
    appeared: Arc<Mutex<Vec<Appearance>>>,
    /// Counts the replies.
    answers: Arc<watch::Sender<u64>>,
}

pub struct SftpServer {
    ssh: SshServer,
    shared: Shared,
}

impl SftpServer {
    pub async fn start(behaviour: Behaviour) -> Result<Self, SimulatedError> {
        Self::start_with(behaviour, Wire::default()).await
    }

    /// Starts a server whose replies are rewritten by `wire`.
    pub async fn start_with(behaviour: Behaviour, wire: Wire) -> Result<Self, SimulatedError> {
        let banner = behaviour.extensions.contains_key("lsetstat@openssh.com").then_some("SSH-2.0-OpenSSH_9.2");
        let shared = Shared {
            behaviour: Arc::new(Mutex::new(behaviour)),
            files: Arc::default(),
            hooks: hooks::Hooks::default(),
            log: Arc::default(),
            appeared: Arc::default(),
            answers: Arc::new(watch::Sender::new(0)),
        };
        let ssh = SshServer::start_as(banner, {
            let shared = shared.clone();
            move |Opened { stream, line }| {
                let handler = handler::Handler::new(shared.clone(), line);
                let wire = wire.clone();
                tokio::spawn(async move {
                    // russh-sftp spawns the loop that serves the channel; it ends with the stream.
                    if wire.changes_nothing() {
                        russh_sftp::server::run(stream, handler).await;
                    } else {
                        russh_sftp::server::run(wire.between(stream), handler).await;
                    }
                });
            }
        })
        .await?;
        Ok(Self { ssh, shared })
    }

    pub fn port(&self) -> u16 {
        self.ssh.port()
    }

    pub fn host_key(&self) -> &str {
        self.ssh.host_key()
    }

    /// Adds a hook, which is called at every point of every operation.
    pub fn hook(&self, hook: impl FnMut(&Event<'_>) -> Option<Fault> + Send + 'static) {
        self.shared.hooks.add(Box::new(hook));
    }

    /// Injects a fault the next time that an operation of this kind reaches this point.
    pub fn once(&self, when: When, action: Action, fault: Fault) {
        let mut fault = Some(fault);
        self.hook(move |event| if event.when == when && event.action == action { fault.take() } else { None });
    }

    /// Injects a fault every time that an operation of this kind reaches this point.
    pub fn always(&self, when: When, action: Action, fault: Fault) {
        self.hook(move |event| (event.when == when && event.action == action).then(|| fault.clone()));
    }

    /// Holds the next operation of this kind at this point until the gate is opened.
    pub fn hold(&self, when: When, action: Action) -> Gate {
        let gate = Gate::default();
        self.once(when, action, Fault::Wait(gate.clone()));
        gate
    }

    pub fn clear_hooks(&self) {
        self.shared.hooks.clear();
    }

    /// Changes the behaviour. Only new sessions learn of changed extensions.
    pub fn set_behaviour(&self, behaviour: Behaviour) {
        *locked(&self.shared.behaviour) = behaviour;
    }

    /// All requests so far, in the order of arrival.
    pub fn log(&self) -> Vec<Logged> {
        locked(&self.shared.log).clone()
    }

    /// Clears the log and the appearances.
    pub fn forget(&self) {
        locked(&self.shared.log).clear();
        locked(&self.shared.appeared).clear();
    }

    /// Waits until every request has been handled, even if its connection is gone.
    pub async fn all_answered(&self) -> Result<(), SimulatedError> {
        let mut answers = self.shared.answers.subscribe();
        let answered = || locked(&self.shared.log).iter().all(|logged| logged.answer.is_some());
        // The sender is in `self`, so the only possible error is the timeout.
        match tokio::time::timeout(hooks::ARRIVAL, answers.wait_for(|_| answered())).await {
            Ok(_) => Ok(()),
            Err(_) => Err(SimulatedError::NotReached { seconds: hooks::ARRIVAL.as_secs() }),
        }
    }

    /// Every appearance of this name, including files that were removed since.
    pub fn appearances(&self, path: &str) -> Vec<Appearance> {
        let path = resolve(path);
        locked(&self.shared.appeared).iter().filter(|appearance| appearance.path == path).cloned().collect()
    }

    /// The log in the form into which tests also parse OpenSSH's log.
    pub fn operations(&self) -> Vec<Done> {
        self.log().into_iter().map(|logged| Done { operation: logged.operation, answer: logged.answer }).collect()
    }

    /// How many requests tried to create this name.
    pub fn times_created(&self, path: &str) -> usize {
        let path = resolve(path);
        self.log().iter().filter(|logged| logged.operation.creates() == Some(path.as_str())).count()
    }

    /// How many requests did create this name.
    pub fn times_written(&self, path: &str) -> usize {
        let path = resolve(path);
        self.log()
            .iter()
            .filter(|logged| logged.took_effect && logged.operation.creates() == Some(path.as_str()))
            .count()
    }

    /// A file's bytes, if the name is there.
    pub fn read(&self, path: &str) -> Option<Vec<u8>> {
        let file = locked(&self.shared.files).file(&resolve(path)).ok()?;
        let bytes = locked(&file).bytes.clone();
        Some(bytes)
    }

    /// Creates or replaces a file as a third party would, for example an acknowledgment.
    pub fn put(&self, path: &str, bytes: impl Into<Vec<u8>>) -> Result<(), SimulatedError> {
        let path = resolve(path);
        let file =
            locked(&self.shared.files).create(&path).map_err(|no| SimulatedError::File { path: path.clone(), no })?;
        locked(&file).bytes = bytes.into();
        Ok(())
    }

    pub fn make_directory(&self, path: &str) -> Result<(), SimulatedError> {
        let path = resolve(path);
        locked(&self.shared.files).make_directory(&path).map_err(|no| SimulatedError::File { path, no })
    }

    /// Removes a file as the partner would. Returns whether it was there.
    pub fn collect(&self, path: &str) -> bool {
        locked(&self.shared.files).remove(&resolve(path)).is_ok()
    }

    pub fn names_in(&self, directory: &str) -> Vec<String> {
        locked(&self.shared.files).names_in(&resolve(directory))
    }
}

impl Shared {
    fn behaviour(&self) -> Behaviour {
        locked(&self.behaviour).clone()
    }

    /// Logs a request, and returns its index for [`Shared::took_effect`] and [`Shared::answered`].
    fn arrived(&self, connection: u64, operation: Operation) -> usize {
        let mut log = locked(&self.log);
        log.push(Logged { connection, operation, took_effect: false, answer: None });
        log.len() - 1
    }

    fn took_effect(&self, index: usize) {
        if let Some(logged) = locked(&self.log).get_mut(index) {
            logged.took_effect = true;
        }
    }

    fn answered(&self, index: usize, answer: Answer) {
        if let Some(logged) = locked(&self.log).get_mut(index) {
            logged.answer = Some(answer);
        }
        self.answers.send_modify(|count| *count += 1);
    }

    /// Records that a complete file is now under this name.
    fn appeared(&self, path: &str) {
        let Ok(file) = locked(&self.files).file(path) else { return };
        let inside = locked(&file);
        let sha256 = Sha256(sha2::Sha256::digest(&inside.bytes).into());
        let appearance = Appearance { path: path.to_owned(), bytes: inside.bytes.len() as u64, sha256 };
        locked(&self.appeared).push(appearance);
    }

    /// Removes the file at once if [`Behaviour::collects`] matches it.
    fn collect(&self, path: &str) {
        if self.behaviour().collects.is_some_and(|collects| collects(path)) && locked(&self.files).remove(path).is_ok()
        {
            tracing::debug!(path, "collected");
        }
    }
}
