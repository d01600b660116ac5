//! The commands of bundles' authors, by the program itself: no database, no configuration, no network but loopback. What
//! they make is taken the operators' way, with all three, by `onboarded`.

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
