//! A database whose time a test moves forward. Waybill takes every time from its database, so it needs no switch for this.
//!
//! PostgreSQL's own clock functions are replaced before the first migration. They add an offset, which is kept in a sequence so
//! that open snapshots see it too. `pg_dump` leaves all of this out, so a restore does not set the time back.

pub const INSTALL: &str = include_str!("clock.sql");

pub const ADVANCE: &str = "
SELECT setval('information_schema.milliseconds_ahead', last_value + (extract(epoch FROM $1::text::interval) * 1000)::bigint)
FROM information_schema.milliseconds_ahead";
