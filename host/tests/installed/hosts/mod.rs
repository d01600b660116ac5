//! Running hosts: which bundles they serve, how several share a database, and how they end.

mod bundles;
mod changed_defaults;
mod configuration;
mod differing_hosts;
mod many_hosts;
mod nats_account;
mod plans;
mod private_servers;
mod systemd;
