//! A type for each kind of id, so that the compiler rejects a call whose ids are in the wrong order.
//!
//! A function that takes several ids takes these types. Records such as [`Job`](crate::job::model::Job) have plain
//! `Uuid`s, because their fields are named.

use uuid::Uuid;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JobId(pub Uuid);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AttemptId(pub Uuid);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DestinationId(pub Uuid);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TenantId(pub Uuid);
