//! The host's access to a partner's server. No other crate sends requests there.
//!
//! An attempt uses this crate in the following order:
//!
//! 1. An [`Account`] says where the destination is and which credentials it uses.
//! 2. The [`SessionCache`] returns a cached [`Session`], or opens one through the [`LoginLimiter`]. A session uses one
//!    of the transports that `transports` lists, through the interface in `transport`. A [`recorded`] session replays a
//!    real one for tests.
//! 3. [`check_server`] finds out what the server really does, and [`findings`] compares that with the contract.
//! 4. [`Names`] lists every name that the attempt may touch.
//! 5. A plugin observes those names through a [`Reader`]. The host uses [`Session::observe`].
//! 6. Once the delivery is authorized, the plugin sends and publishes through a [`Writer`]. The [`gate`] allows or
//!    refuses each of its calls, and [`Fence`] and [`Journal`] record the progress.
//!
//! Nothing that the partner could act on is created before the intent to publish (the fence) is committed to the
//! database, and no request whose effect matters is sent twice. The variant of a [`RemoteError`] says what is known
//! about the effect of a failed request.
//!
//! A server may confirm a request that it has not carried out. A caller that needs to know checks the name afterwards.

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
mod partner_files;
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
pub use account::written::{SettingError, WrittenBucket, WrittenProxy, WrittenSecret};
pub use check::findings::{Finding, FindingInputs, FindingStatus, contradictions, contradicts_read_back, findings};
pub use check::flush::check_flush;
pub use check::folders::CheckFolders;
pub use check::form::{OPENING_TERMS, choose_form, choose_form_in};
pub use check::parts::check_parts;
pub use check::proof::{ScratchNames, ServerProof, TrialResult, prove};
pub use check::run::{CheckPlan, CheckResult, ServerVisibility, check_server};
pub use directory::mount::mount_point_at;
pub use error::{ConnectError, CreateError, NOT_MOUNTED, Refusal, RemoteError};
pub use gate::PublishPermit;
pub use https::signing::describe::SIGNED_TEXTS_HEADER;
pub use journal::{Fence, FenceRefused, Journal};
pub use linked_file::LinkedFile;
pub use login::cache::SessionCache;
pub use login::limiter::{LoginLimiter, LoginTurn, LoginTurns, MountCheck};
pub use names::{AuxiliaryName, Names};
pub use partner_files::{Listing, list_answers, locate};
pub use reader::Reader;
pub use result_pages::{NoResult, ResultPages};
pub use session::Session;
pub use sftp::connect::presented_host_key;
pub use transport::api::{ApiReply, ApiRequest, ApiTrouble, BodyPiece};
pub use transport::capabilities::{Capabilities, Support};
pub use transport::connector::{AccountFacts, AccountKey, AccountKeyPurpose, Login};
pub use transport::limits::SessionLimits;
pub use transport::recipe::{
    DigestAlgorithm, Recipe, SIGNED_TEXTS_FOLLOW, SigningError, SigningMode, SigningPlugin, SigningStep, TextEncoding,
    UnsignedRequest,
};
pub use transport::server_facts::{REDIRECT, ServerFacts};
pub use transport::settings::{SettingsError, keys_of};
pub use transports::transport_keys;
pub use writer::{SentFile, WriteOutcome, Writer, WriterParts, WriterTimes};
