//! Fetches the partner's answers, has the bundle's reader read them, and records what it finds.
//!
//! A round at a destination has two steps. `folder` stores each new file as it was fetched, and changes nothing at the
//! partner. `reading` then reads what is stored, so an answer survives a crash even if the partner offers it only once.
//! At an API, `api_results` takes the place of `folder`. `recorder` stores the findings, which the database matches to jobs.

mod api_results;
mod error;
mod fetcher;
mod folder;
mod memory;
mod other_kinds;
mod pages;
mod reading;
mod recorder;
mod round_session;
mod visit;

pub use fetcher::AnswerFetcher;
pub use memory::FolderMemories;
