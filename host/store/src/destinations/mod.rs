//! Destinations: their registration and versions, enabling and disabling them, backoff, limits on logins and sessions,
//! and server checks.

pub mod acknowledgment_period;
pub mod active_agreement;
pub mod active_versions;
pub mod calendars;
pub mod clear_pause;
pub mod destination_state;
pub mod disabled;
pub mod find_check;
pub mod halted_destinations;
pub mod keep_check;
pub mod latest_check;
pub mod list_tenants;
pub mod login_locks;
pub mod mark_attention;
pub mod mounts;
pub mod obstacles;
pub mod pause_destination;
pub mod query_checks;
pub mod resume_destination;
pub mod retirements;
pub mod session_slots;
pub mod signed_bundles;
pub mod switch_destination;
pub mod take_probe;
pub mod upsert_destination;
pub mod versions;
