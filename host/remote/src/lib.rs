//! The host's access to a partner's server. No other crate sends requests there.
//!
//! An attempt uses this crate in the following order: 1. An [`Account`] says where the destination is and which secrets
//! log in to it. 2. The [`SessionCache`] hands out a kept [`Session`], or opens one through the [`LoginLimiter`]. A
//! session uses one of the transports that `transports` lists, through the interface in `transport`. A [`recorded`]
//! session replays a real one for tests. 3. [`check_server`] finds out what the server really does, and [`findings`] compares
//! that with the contract. 4. [`Names`] lists every name that the attempt may touch. 5. A plugin observes those names
//! through a [`Reader`]. The host uses [`Session::observe`]. 6. After cutoff 2, the plugin sends and publishes through
//! a [`Writer`]. The [`gate`] decides each of its calls, and [`Fence`] and [`Journal`] write to the job's record.
//!
//! The rule: nothing that the partner could act on is created before the publish fence is committed, and no request
//! whose effect matters is sent twice. The variant of a [`RemoteError`] says what is known about the effect of a failed
//! request.
//!
//! Not promised: that a server has done what it confirms. A caller that needs to know observes the name afterwards.

mod account;
mod azure;
mod check;
mod directory;
mod error;
pub mod ftps;
mod further_pages;
pub mod gate;
mod https;
mod journal;
mod linked_file;
mod login;
mod names;
mod objects;
mod observe;
mod reader;
pub mod recorded;
mod result_pages;
mod session;
pub mod sftp;
mod transport;
mod transports;
mod writer;

pub use account::access::{Access, RoleSource};
pub use account::endpoint::{DirectoryEndpoint, Endpoint, ObjectsEndpoint, SecretRef, SftpEndpoint};
pub use account::handle::Account;
pub use account::store_address::StoreAddress;
pub use account::written::{SettingFault, WrittenBucket, WrittenProxy, WrittenSecret};
pub use check::findings::{Finding, FindingInputs, FindingStatus, contradictions, contradicts_read_back, findings};
pub use check::folders::CheckFolders;
pub use check::form::{OPENING_TERMS, choose_form, choose_form_in};
pub use check::parts::check_parts;
pub use check::proof::{ScratchNames, ServerProof, TrialResult, prove};
pub use check::run::{CheckPlan, CheckResult, ServerVisibility, check_server};
pub use error::{ConnectError, CreateError, Refusal, RemoteError};
pub use gate::PublishPermit;
pub use https::signing::describe::SIGNED_TEXTS_HEADER;
pub use journal::{Fence, FenceRefused, Journal};
pub use linked_file::LinkedFile;
pub use login::cache::SessionCache;
pub use login::limiter::{LoginLimiter, LoginTurn, LoginTurns};
pub use names::{AuxiliaryName, Names};
pub use reader::Reader;
pub use result_pages::{NoResult, ResultPages};
pub use session::Session;
pub use sftp::connect::presented_host_key;
pub use transport::api::{ApiReply, ApiRequest, ApiTrouble, BodyPiece};
pub use transport::capabilities::{Capabilities, Support};
pub use transport::connector::{AccountFacts, AccountKey, AccountKeyPurpose, Login};
pub use transport::limits::SessionLimits;
pub use transport::recipe::{
    DigestAlgorithm, Recipe, SigningError, SigningMode, SigningPlugin, SigningStep, TextEncoding, UnsignedRequest,
};
pub use transport::server_facts::ServerFacts;
pub use transport::settings::{SettingsError, keys_of};
pub use transports::transport_keys;
pub use writer::{SentFile, WriteOutcome, Writer, WriterParts, WriterTimes};
