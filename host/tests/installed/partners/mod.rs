//! Partners' servers: adding a partner, logging in, outages, and doing no harm there.

mod api_logins;
mod buckets;
mod chunks;
mod creation_times;
mod failed_imports;
mod ftps;
mod harm;
mod https;
mod import_api;
mod imports;
mod key_changes;
mod logins;
mod many_destinations;
mod mounts;
mod old_servers;
mod ordinary_apis;
mod outages;
mod partner_add;
mod resuming;
mod retirement;
mod revoked_signers;
mod server_table;
mod signed_bundles;
mod signed_copies;
mod signed_requests;
mod stores;
