//! What [`Destination::sign`](crate::Destination::sign) works with. A plugin says what is to be signed, and the host signs
//! it with a key that the operator has named.
//!
//! ```
//! use waybill_guest::Failure;
//! use waybill_guest::signing::{Encoding, Headers, Request, Sealed, Settings};
//!
//! fn sign(_: &Settings, request: &Request) -> Result<Headers, Failure> {
//!     let time = request.unix_seconds.to_string();
//!     let signature = Sealed::body().prefixed(&format!("{time}.")).sign("main", &[]).encode(Encoding::Hex);
//!     Ok(vec![("X-Timestamp".into(), Sealed::text(&time)), ("X-Signature".into(), signature)])
//! }
//! ```

pub use crate::bindings::destination::waybill::partner::signing::{Digest, Encoding, Request, Sealed};
use crate::settings::{required, value_of};
use crate::{Failure, Moment, Setting, format_time};

/// The names and values of the headers to add. For the route `login`, they may also be fields of its form.
pub type Headers = Vec<(String, Sealed)>;

/// The destination's settings, as a job has them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Settings(pub(crate) Vec<Setting>);

impl Settings {
    /// The setting's value, if it is set.
    pub fn setting(&self, name: &str) -> Option<&str> {
        value_of(&self.0, name)
    }

    /// The setting's value, which must be set and not empty.
    pub fn required(&self, name: &str) -> Result<&str, Failure> {
        required(&self.0, name)
    }
}

impl Request {
    /// The value of the header with this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        value_of(&self.headers, &name.to_ascii_lowercase())
    }

    /// The path with the query, if there is one.
    pub fn target(&self) -> String {
        self.query.as_ref().map_or_else(|| self.path.clone(), |query| format!("{}?{query}", self.path))
    }

    /// The whole address.
    pub fn url(&self) -> String {
        format!("{}://{}{}", self.scheme, self.host, self.target())
    }

    /// The present time in UTC, in a format of [`format_time`].
    pub fn format_time(&self, format: &str) -> Result<String, Failure> {
        let Moment { year, month, day, hour, minute, second } = self.time;
        let time = format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z");
        format_time(&time, format).map_err(Failure::Invalid)
    }
}

impl Sealed {
    /// This value with a text before it.
    #[must_use]
    pub fn prefixed(&self, text: &str) -> Self {
        Self::join(&[&Self::text(text), self])
    }

    /// This value with a text after it.
    #[must_use]
    pub fn suffixed(&self, text: &str) -> Self {
        Self::join(&[self, &Self::text(text)])
    }
}
