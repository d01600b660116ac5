//! The program as its users have it: in an empty directory, without Cargo's environment and without a compiler.
//!
//! Every state is reached by commands and faults, and what arrived is told by the partner's server.
#![cfg(test)]

mod access;
mod acme;
mod adoption;
mod answers;
mod api;
mod buckets;
mod builtins;
mod bundles;
mod chains;
mod command_line;
mod console;
mod costs;
mod differing_hosts;
mod doors;
mod evidence;
mod formats;
mod harm;
mod holds;
mod lab;
mod limits;
mod logins;
mod many_hosts;
mod monitoring;
mod names;
mod openpgp;
mod operators;
mod order;
mod outages;
mod partner_add;
mod periods;
mod periods_meet;
mod postgres_sites;
mod private_servers;
mod proof;
mod quick_start;
mod released;
mod restores;
mod retention;
mod saved_files;
mod schedules;
mod server_table;
mod service;
mod site;
mod sources;
mod standing_orders;
mod templates;
mod tenants;
mod uploads;
