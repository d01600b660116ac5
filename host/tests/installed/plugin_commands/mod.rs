//! The commands for authors of bundles, run without a database, a configuration or any network but loopback. `onboarded` then
//! takes what they produce and delivers with it as an operator would, with all three.

mod authored;
mod built;
mod conventions;
mod crates;
mod examples;
mod library;
mod matrix;
mod mistakes;
mod npm_packages;
mod onboarded;
mod python_library;
mod readers;
mod recorded;
mod rehearsed;
mod reported;
mod weighed;
mod with_libraries;
