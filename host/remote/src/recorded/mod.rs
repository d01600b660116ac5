//! Records a session with a real server, and replays it later in a bundle's tests.
//!
//! The recording holds the requests of [`crate::Session`], not SFTP packets. At that level an attempt makes one request
//! at a time, so a recording is an ordered list that a person can read and compare. Packets overlap, and their sizes
//! depend on timing. A recording therefore cannot test how packets are parsed; the tests of [`crate::sftp`] do that.
//!
//! Of written content, a recording keeps the length and digest. Of the file that the attempt built, it keeps only a
//! marker, and a replay fills in the length, digest and bytes of the newly built file. Small files that were read are
//! kept in full, because the text of an acknowledgment matters.
//!
//! The rule: a reply is replayed only for exactly the request that it answered. The first other request ends the
//! session, and [`Session::difference`] returns both requests.
//!
//! Not promised: that the server would reply in the same way again.

mod session;
mod state;
mod step;
#[cfg(test)]
mod tests;

pub use session::Session;
pub use state::ReplayDifference;
pub use step::{
    RecordedBytes, RecordedContent, RecordedEntry, RecordedReply, RecordedRequest, RecordedServer, RecordedSize,
    RecordedStep, first_invalid_step,
};

pub use crate::transport::server_facts::MissingFeature;
