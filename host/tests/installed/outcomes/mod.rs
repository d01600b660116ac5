//! How a delivery ends, and what may follow it: evidence, acknowledgments, names, order and replacements.

mod acknowledgments;
mod adoption;
mod automatic_retries;
mod counters;
mod destination_rules;
mod evidence;
mod missing_files;
mod names;
mod oldest_first;
mod order;
mod power_failure;
mod quotes;
mod replacements;
mod taken_names;
