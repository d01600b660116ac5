//! The commands of bundles' authors, by the program itself: no database, no configuration, no network but loopback. What
//! they make is taken the operators' way, with all three, by `onboarded`.

mod authored;
mod built;
mod conventions;
mod examples;
mod matrix;
mod onboarded;
mod readers;
mod recorded;
mod rehearsed;
mod reported;
mod weighed;
