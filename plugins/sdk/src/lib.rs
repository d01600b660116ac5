//! For writing Waybill's partner plugins in Rust.
//!
//! A partner has two plugins: a [`Builder`] that makes the file from rows, and a [`Destination`] that follows the partner's
//! conventions. It may have a third, which reads its answers: the module `answers` has an example. Each is a crate of type
//! `cdylib` that depends on this one with the feature `builder`, `destination` or `answers` (and
//! `default-features = false`), implements one trait and names the implementation in one macro. It is built for
//! `wasm32-wasip2` or `wasm32-unknown-unknown` against the plugin interface, `wit/0.6.0/partner.wit`, whose comments say what each call
//! means, its units and its bounds.
//!
//! A plugin reports, the host decides: nothing that these functions return makes a delivery completed or failed by itself.
//!
//! # A builder
//!
//! ```
//! use std::io::Write as _;
//!
//! use waybill_guest::{Builder, Built, Failure, Job, Output, Value, rows};
//!
//! struct Addresses;
//!
//! impl Builder for Addresses {
//!     fn build(job: &Job, output: &mut Output<'_>) -> Result<Built, Failure> {
//!         let mut written = 0;
//!         for row in rows(job.required("query")?, &job.scope)? {
//!             for value in row? {
//!                 if let Value::Text(text) = value {
//!                     writeln!(output, "{text}")?;
//!                 }
//!             }
//!             written += 1;
//!         }
//!         Ok(Built { rows: written })
//!     }
//! }
//!
//! waybill_guest::export_builder!(Addresses);
//! ```
//!
//! The feature `table` adds a module of that name for tabular files. It handles columns, encodings, compression, and how booleans
//! and nulls are written.
//!
//! # A destination
//!
//! ```
//! use waybill_guest::{Destination, Failure, FileFacts, Job, Listing, Reader, Receipt, Writer};
//!
//! struct Partner;
//!
//! impl Destination for Partner {
//!     fn final_name(job: &Job) -> Result<String, Failure> {
//!         Ok(format!("contacts-{}.csv", job.delivery_key))
//!     }
//!
//!     fn deliver(
//!         _: &Job,
//!         _: &FileFacts,
//!         _: &Listing,
//!         auxiliary: &[String],
//!         _: &Reader,
//!         send: &Writer,
//!     ) -> Result<Receipt, Failure> {
//!         send.send()?;
//!         send.publish()?;
//!         // The manifest declares one empty file beside the data: the partner's sign that it is complete.
//!         for done in auxiliary {
//!             send.put(done, &[])?;
//!         }
//!         Ok(Receipt::default())
//!     }
//! }
//!
//! waybill_guest::export_destination!(Partner);
//! ```
//!
//! # A destination for an API
//!
//! The manifest's `[api]` has the routes. Here they are `POST /uploads`, `PUT /uploads/{id}` and `POST /uploads/{id}/commit`.
//!
//! ```
//! use waybill_guest::{ApiRequest, BodyPiece, Failure, Receipt, Writer};
//!
//! fn deliver(send: &Writer) -> Result<Receipt, Failure> {
//!     let created = send.stage("create", &ApiRequest::default())?.require_accepted()?;
//!     let upload = ApiRequest::default().argument("id", created.header("upload-id").ok_or("the reply has no id")?);
//!     send.stage("upload", &upload.clone().body("text/csv", vec![BodyPiece::File]))?.require_accepted()?;
//!     send.commit(&upload)?.require_accepted()?;
//!     Ok(Receipt::default())
//! }
//! ```
//!
//! # Failures
//!
//! The host's failures and a plugin's own are one type, [`Failure`]. Hand on what the host answered, with `?`: its kind is
//! what tells the host "nothing was sent" from "it may have happened". A panic is reported through [`log`](mod@log) with its
//! message and place before the plugin ends, so keep personal data out of panic messages, as out of every other text.

#[cfg(all(target_family = "wasm", feature = "builder", feature = "destination"))]
compile_error!(
    "a plugin is a builder or a destination: depend on waybill-guest with default-features = false and one of the features \
     `builder` and `destination`, and build plugins of both kinds by separate calls of cargo, which unites the features of one call"
);

#[cfg(all(target_family = "wasm", feature = "answers", any(feature = "builder", feature = "destination")))]
compile_error!(
    "a reader of answers is a plugin of its own: depend on waybill-guest with default-features = false and only the feature \
     `answers`, and build it by a separate call of cargo, which unites the features of one call"
);

#[cfg(feature = "answers")]
pub mod answers;
mod bindings;
#[cfg(feature = "builder")]
mod builder;
mod declaration;
#[cfg(feature = "destination")]
mod destination;
mod failure;
pub mod log;
#[cfg(feature = "builder")]
mod output;
mod panics;
mod placeholders;
#[cfg(feature = "builder")]
mod rows;
mod settings;
#[cfg(feature = "destination")]
pub mod signing;
#[cfg(feature = "table")]
pub mod table;
mod template;
#[cfg(not(target_family = "wasm"))]
pub mod testing;

#[cfg(feature = "answers")]
pub use answers::AnswerReader;
#[cfg(feature = "builder")]
pub use bindings::builder::Built;
#[cfg(feature = "builder")]
pub use bindings::builder::waybill::partner::entropy::random;
#[cfg(feature = "builder")]
pub use bindings::builder::waybill::partner::input;
#[cfg(feature = "builder")]
pub use bindings::builder::waybill::partner::output::Label;
#[cfg(feature = "builder")]
pub use bindings::builder::waybill::partner::source::{Batch, Column, Value};
#[cfg(feature = "destination")]
pub use bindings::destination::waybill::partner::evidence::{Acknowledgment, Listing, Observation, Receipt};
#[cfg(feature = "destination")]
pub use bindings::destination::waybill::partner::remote::{
    ApiReply, ApiRequest, BodyPiece, Entry, Found, Reader, Sent, Writer,
};
pub use bindings::shared::waybill::partner::settings::{Declaration, Kind};
pub use bindings::shared::waybill::partner::types::{Failure, FileFacts, Job, Moment, Replacement, Setting};
#[cfg(feature = "builder")]
pub use builder::Builder;
#[cfg(feature = "destination")]
pub use destination::{Destination, Signer};
#[cfg(feature = "builder")]
pub use output::Output;
pub use placeholders::{Calendar, add_days, format_time};
#[cfg(feature = "builder")]
pub use rows::{BATCH, Cell, Row, Rows, rows};
pub use template::{Template, base_name, split_extension};

#[doc(hidden)]
pub mod export {
    //! What the export macros expand to.
    #[cfg(feature = "answers")]
    pub use crate::answers::reader::AnswersExport;
    #[cfg(feature = "answers")]
    pub use crate::bindings::answers;
    #[cfg(feature = "builder")]
    pub use crate::bindings::builder;
    #[cfg(feature = "destination")]
    pub use crate::bindings::destination;
    #[cfg(feature = "builder")]
    pub use crate::builder::BuilderExport;
    #[cfg(feature = "destination")]
    pub use crate::destination::{DestinationExport, SignerExport};
}

/// Exports a type that implements [`Builder`] as this crate's plugin. Once a crate.
#[cfg(feature = "builder")]
#[macro_export]
macro_rules! export_builder {
    ($implementation:ident) => {
        $crate::export_world!(builder, BuilderExport, Builder, $implementation);
    };
}

/// Exports a type that implements [`Destination`] as this crate's plugin. Once a crate.
#[cfg(feature = "destination")]
#[macro_export]
macro_rules! export_destination {
    ($implementation:ident) => {
        $crate::export_world!(destination, DestinationExport, Destination, $implementation);
    };
}

/// Exports a type that implements [`Signer`] as this crate's plugin. Once a crate.
#[cfg(feature = "destination")]
#[macro_export]
macro_rules! export_signer {
    ($implementation:ident) => {
        $crate::export_world!(destination, SignerExport, Signer, $implementation);
    };
}

/// Exports a type that implements [`AnswerReader`] as this crate's plugin. Once a crate.
#[cfg(feature = "answers")]
#[macro_export]
macro_rules! export_answers {
    ($implementation:ident) => {
        $crate::export_world!(answers, AnswersExport, AnswerReader, $implementation);
    };
}

// Outside of WebAssembly there is no host to export to, and the check of the trait is what is left.
#[doc(hidden)]
#[macro_export]
macro_rules! export_world {
    ($world:ident, $export:ident, $world_trait:ident, $implementation:ident) => {
        #[cfg(target_family = "wasm")]
        const _: () = {
            #[allow(
                unsafe_code,
                clippy::all,
                clippy::pedantic,
                reason = "generated: the component model's entry points"
            )]
            mod exported {
                type Exported = $crate::export::$export<super::$implementation>;
        $crate::export::$world::export_world!(Exported with_types_in $crate::export::$world);
            }
        };
        #[cfg(not(target_family = "wasm"))]
        const _: () = {
            const fn implements<T: $crate::$world_trait>() {}
            implements::<$implementation>();
        };
    };
}
