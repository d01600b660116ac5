//! How a host obtains sessions: `cache` keeps them open between jobs, and `limiter` limits the logins for new ones.

pub(crate) mod cache;
pub(crate) mod limiter;
