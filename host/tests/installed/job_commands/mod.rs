//! The operators' commands, by the program itself, on a real database: what they say, what they write, how they end.

mod advised;
mod answered;
mod bundles;
mod canaries;
mod checks;
mod corrections;
mod creations;
mod edits;
mod explained;
mod habits;
mod help;
mod in_short;
mod looks;
mod offers;
mod operators;
mod partners;
mod reconciliations;
mod replacements;
mod states;
mod tenants;
mod verbs;
mod waits;
mod watching;
