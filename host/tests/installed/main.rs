//! The program as its users have it: in an empty directory, without Cargo's environment and without a compiler.
//!
//! Every state is reached by commands and faults, and what arrived is told by the partner's server.
#![cfg(test)]

mod acme;
mod builtins;
mod bundles;
mod chains;
mod evidence;
mod names;
mod outages;
mod partner_add;
mod private_servers;
mod quick_start;
mod released;
mod restores;
mod site;
mod tenants;
