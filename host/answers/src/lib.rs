//! Fetches the partner's answers, parses them with the bundle's reader, and records the results.
//!
//! Each poll of a destination is called a round, and has two steps. `folder` stores each new file as it was fetched,
//! and changes nothing on the partner's server. `reading` then parses the stored copy, so an answer survives a crash
//! even if it can be downloaded only once. For an API, `api_results` replaces `folder`. `recorder` stores the results,
//! which the database matches to jobs. A file in a folder that several destinations read is stored once for all of them.

mod api_results;
mod download;
mod error;
mod fetcher;
mod folder;
mod listing;
mod memory;
mod mentions;
mod other_kinds;
mod pages;
mod reading;
mod recorder;
mod rivals;
mod round_session;
mod visit;

pub use fetcher::AnswerFetcher;
pub use memory::FolderMemories;
