//! How a delivery ends, and what may follow it: evidence, acknowledgments, names, order and replacements.

mod acknowledgments;
mod adoption;
mod counters;
mod destination_rules;
mod evidence;
mod names;
mod order;
mod quotes;
mod replacements;
mod standing_orders;
mod taken_names;
