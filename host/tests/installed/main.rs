//! The program as its users have it: in an empty directory, without Cargo's environment and without a compiler.
//!
//! Every state is reached by commands and faults, and what arrived is told by the partner's server.
#![cfg(test)]

mod builtins;
mod partner_add;
mod private_servers;
mod quick_start;
mod released;
mod site;
mod tenants;
