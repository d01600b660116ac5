//! The partner's server: the only place from which anything reaches it.
//!
//! In the order of an attempt: an [`Endpoint`] says where and with which secret; [`Sessions`] opens a [`Session`], over
//! [`sftp`], in a [`directory`] or at a bucket of an object store ([`objects`]), or hands out the one kept from the last job ([`Logins`] lets one login at a time go to an account, `opened`
//! is what all three have in common, `line` whether a connection still stands); [`Names`] says all that this attempt may touch,
//! and `readable` shows those that are in no encoding; a [`Reader`] looks, for a plugin, and [`look`] looks for the host; a
//! [`Writer`], which exists only after cutoff 2, sends and publishes. The [`gate`] decides every one of a plugin's calls;
//! [`Fence`] and [`Journal`] are how it reaches the job's record.
//! [`prove`] shows beforehand which form of publishing a server really keeps, [`check`] looks at the rest, and [`findings`]
//! holds both against the contract.
//!
//! The rule: nothing that the partner could act on is created before the fence is committed, and no request whose
//! effect matters is sent twice. What is known about a failure's effect is its type, [`RemoteError`].
//!
//! [`recorded`] is a session with a real server, kept to be held again.
//!
//! Not promised: that a server's yes is true. Whoever needs to know looks again.

mod access;
mod check;
mod dial;
pub mod directory;
mod endpoint;
mod error;
mod findings;
mod folders;
mod form;
pub mod gate;
mod journal;
mod limits;
mod line;
mod logins;
mod look;
mod names;
pub mod objects;
mod opened;
mod prove;
mod read_back_check;
mod readable;
mod reader;
pub mod recorded;
mod secret;
mod server_facts;
mod session;
mod sessions;
pub mod sftp;
mod store_address;
mod writer;

pub use access::{Access, Account, BucketOptions, PasswordMethod, PasswordMethods, Proxy, RoleSource, SshOptions};
pub use check::{Check, CheckPlan, ServerVisibility, check, check_as_planned};
pub use endpoint::{DirectoryEndpoint, Endpoint, ObjectsEndpoint, SecretRef, SftpEndpoint};
pub use error::{ConnectError, CreateError, RemoteError};
pub use findings::{About, Finding, Standing, contradictions, contradicts_read_back, findings};
pub use folders::Folders;
pub use form::{OPENING_TERMS, choose_form, choose_form_in};
pub use gate::PublishPermit;
pub use journal::{Fence, FenceRefused, Journal};
pub use limits::SessionLimits;
pub use logins::{LoginTurn, LoginTurns, Logins};
pub use look::{look, look_after_read, look_and_read};
pub use names::{AuxiliaryName, Names};
pub use objects::StoreAddress;
pub use prove::{Proof, ScratchNames, Shown, prove};
pub use read_back_check::{is_outdated_check, reading_takes_files};
pub use reader::{Reader, has_read_final_name, reader_after};
pub use secret::read_secret;
pub use server_facts::ServerFacts;
pub use session::{Session, connect};
pub use sessions::{Sessions, checkout, close_kept_session, session_idle_time, sessions_with_logins};
pub use sftp::algorithms::OLD_ALGORITHMS;
pub use sftp::connect::presented_host_key;
pub use writer::{Sending, Sent, Writer, WriterParts, WriterTimes, timed_writer, upload_result};
