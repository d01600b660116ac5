//! Plugins: a partner's bundle on disk, its components in a sandbox, and the calls into them.
//!
//! [`Plugins`] reads a bundle or refuses it, [`Scanner`] notices what changed in the partners directory, and the
//! [`Registry`] holds what is served now. A [`Bundle`] is immutable and shared, so that a running attempt keeps the
//! components that it started with. Each call gets a store of its own with a limit on time, memory, output and log lines, and the
//! store is thrown away with the call.
//!
//! What people write: `document` reads TOML and tells faults by file and line; `manifest` is `partner.toml`, with `limits`, `patterns`
//! of names, the `part`s that it is made of and the `pins` of their digests; `destinations` is the operator's file, with `endpoint` and
//! with `check_digest`, on which a check of a server depends; `rehearsed` is a destination without that file. `files` reads only what is a
//! file and no more than its bound, `examine` reads a bundle without compiling it, and `error` says what can be wrong.
//!
//! From bytes to a call: `registry` loads a bundle with `component`, which is checked against its world, `engine` and `cache`; `bundle`
//! has the calls, `call` bounds and sorts them, `exception` says why one trapped, `versions` puts them into the words of the contract that the component was built for,
//! `bindings` are those words, and `worlds` is what a guest may ask of the host. `open_query` reaches the tenant's data, `reported` is what
//! a guest said, `measure` what its calls took. `scan` and `served` are the [`Scanner`] and the [`Registry`].
//!
//! The rule kept here: a plugin holds no credential, no socket, no file and no clock, and a call before cutoff 2 is
//! handed nothing through which a write could be expressed. What a plugin returns is a report; this module bounds it
//! and proves nothing with it. wasmtime and wit-component stay inside.

mod access;
mod bindings;
mod bundle;
mod cache;
mod call;
mod call_error;
mod check_digest;
mod component;
mod component_file;
mod declarations;
mod destination_entry;
mod destination_facts;
mod destination_version;
mod destinations;
mod document;
mod endpoint;
mod engine;
mod error;
mod examine;
mod exception;
mod files;
mod frozen_javascript;
mod job_inputs;
mod limits;
mod linked;
mod manifest;
mod manifest_files;
mod measure;
mod open_query;
mod part;
mod patterns;
mod pins;
mod registry;
mod rehearsed;
mod reported;
mod resources;
mod scan;
mod sealing;
mod served;
mod settings_check;
mod source_wait;
mod ssh_account;
mod versions;
mod worlds;

pub use bundle::{Built, Bundle, build_content, build_measured};
pub use call_error::{CallError, FailureKind, LimitKind};
pub use component::{ContractVersion, check_component};
pub use component_file::builtin_of;
pub use destination_facts::{account, schedule_warnings, version_of};
pub use destination_version::Version;
pub use destinations::{
    Destination, carries_password, check_plan, declared_tenants, for_job, open_query, revision_digests, sends_unchanged,
};
pub use document::{DocumentError, with_fix};
pub use error::{BundleError, BundleFault, PluginError};
pub use examine::{Examined, ExaminedComponent, examine, examine_all, examine_preferring, namesakes};
pub use job_inputs::JobInputs;
pub use limits::Limits;
pub use manifest::{Manifest, NamePatterns};
pub use measure::{Measured, Meter, PluginRequest};
pub use open_query::OpenQuery;
pub use part::Part;
pub use pins::repinned;
pub use registry::{Holder, PluginSettings, Plugins, check_conflicts};
pub use rehearsed::{Address, accounts_in, is_rehearsed};
pub use reported::{Reported, ReportedAcknowledgment};
pub use scan::{Contents, Scanner};
pub use sealing::envelope;
pub use served::{Registry, Served};
pub use settings_check::{bundle_warnings, setting_fault};
pub use worlds::Handed;
