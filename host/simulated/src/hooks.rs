//! Hooks by which a test or rehearsal injects a fault before, after or between the steps of an operation.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::watch;

use super::error::SimulatedError;
use super::files::locked;

/// The longest wait for an operation to arrive.
pub(super) const ARRIVAL: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum When {
    /// The request arrived; nothing happened yet.
    Before,
    /// Between the two steps of a RENAME, when both names exist.
    Between,
    /// The request has taken effect, but the reply is not sent yet.
    After,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    Open,
    Write,
    Read,
    Close,
    Stat,
    SetStat,
    Fsync,
    Rename,
    PosixRename,
    Link,
    Remove,
    MakeDirectory,
    List,
    RealPath,
}

/// The point of an operation at which a hook is called.
#[derive(Debug, Clone, Copy)]
pub struct Event<'a> {
    pub when: When,
    pub action: Action,
    /// The connection of the request, counted from 1.
    pub connection: u64,
    /// How many operations of this kind have reached this point on all connections, including this one.
    pub nth: u64,
    /// The file's path. For a rename or link, this is the new name.
    pub path: &'a str,
}

#[derive(Debug, Clone)]
pub enum Fault {
    /// Replies with this SFTP status (0 to 8) and text. At [`When::After`], the request has still taken effect.
    Refuse { code: u8, text: String },
    /// The TCP connection ends without a reply.
    Cut,
    /// The TCP connection ends without a reply, and the request takes effect when the gate is opened.
    CutThen(Gate),
    /// The channel ends without a reply, but the connection stays open.
    CloseChannel,
    /// A stat reports this size.
    ReportSize(u64),
    /// The server never replies.
    Hang,
    /// The request continues when the gate is opened.
    Wait(Gate),
}

impl Fault {
    pub fn refuse(code: u8, text: &str) -> Self {
        Self::Refuse { code, text: text.to_owned() }
    }
}

/// Holds an operation until it is opened, and signals when the operation has arrived.
#[derive(Debug, Clone)]
pub struct Gate {
    arrived: Arc<watch::Sender<bool>>,
    open: Arc<watch::Sender<bool>>,
}

impl Default for Gate {
    fn default() -> Self {
        Self { arrived: Arc::new(watch::Sender::new(false)), open: Arc::new(watch::Sender::new(false)) }
    }
}

impl Gate {
    /// Waits until an operation has arrived at the gate.
    pub async fn reached(&self) -> Result<(), SimulatedError> {
        let mut arrived = self.arrived.subscribe();
        // The sender is in `self`, so the only possible error is the timeout.
        match tokio::time::timeout(ARRIVAL, arrived.wait_for(|arrived| *arrived)).await {
            Ok(_) => Ok(()),
            Err(_) => Err(SimulatedError::NotReached { seconds: ARRIVAL.as_secs() }),
        }
    }

    pub fn open(&self) {
        self.open.send_replace(true);
    }

    /// Signals arrival, and waits until the gate is opened.
    pub async fn pass(&self) {
        self.arrived.send_replace(true);
        // The sender is in `self`, so the wait cannot fail.
        drop(self.open.subscribe().wait_for(|open| *open).await);
    }
}

pub type Hook = Box<dyn FnMut(&Event<'_>) -> Option<Fault> + Send>;

/// All hooks of a server. The first that returns a fault wins.
#[derive(Clone, Default)]
pub struct Hooks {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Default)]
struct Inner {
    hooks: Vec<Hook>,
    counts: BTreeMap<(When, Action), u64>,
}

impl Hooks {
    pub fn add(&self, hook: Hook) {
        locked(&self.inner).hooks.push(hook);
    }

    pub fn clear(&self) {
        locked(&self.inner).hooks.clear();
    }

    pub fn ask(&self, when: When, action: Action, connection: u64, path: &str) -> Option<Fault> {
        let mut inner = locked(&self.inner);
        let count = inner.counts.entry((when, action)).or_default();
        *count += 1;
        let event = Event { when, action, connection, nth: *count, path };
        inner.hooks.iter_mut().find_map(|hook| hook(&event))
    }
}
