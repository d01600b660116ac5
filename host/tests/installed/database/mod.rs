//! The database: its set-up, restores, retention, data from earlier releases, and the load that a delivery causes.

mod costs;
mod definitions;
pub mod recoveries;
mod recovery_mode;
mod released;
mod released_host;
mod released_journals;
mod restores;
mod retention;
mod setups;
mod switchovers;
mod upgrades;
