//! Runs a private PostgreSQL and a private OpenSSH, for `waybill serve --embedded`, `waybill demo` and the tests.
//!
//! Each server keeps its state in one private directory, can be reached only from this machine (PostgreSQL only from
//! this account), and stops when its handle is dropped. If this process is killed, a watchdog stops the server. If the
//! watchdog is killed too, the next start in the same directory stops it.
//!
//! A server that dies is reported, but not restarted.

pub mod process;
pub mod watchdog;

pub mod openssh;
pub mod postgres;
