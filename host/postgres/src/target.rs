//! `target_session_attrs`: which of an address's servers are acceptable.

use crate::parameters::{AddressError, Parameters};

/// The kind of server that an address asks for, by libpq's names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
    PreferStandby,
}

impl Target {
    /// The statement whose two columns [`Target::objection`] takes.
    pub const QUESTION: &str = "SELECT pg_is_in_recovery(), current_setting('transaction_read_only')::boolean";

    pub(crate) fn of(parameters: &Parameters) -> Result<Self, AddressError> {
        match parameters.get("target_session_attrs").unwrap_or("any").to_lowercase().as_str() {
            "any" => Ok(Self::Any),
            "read-write" => Ok(Self::ReadWrite),
            "read-only" => Ok(Self::ReadOnly),
            "primary" => Ok(Self::Primary),
            "standby" => Ok(Self::Standby),
            "prefer-standby" => Ok(Self::PreferStandby),
            _ => Err(AddressError::parameter(
                "target_session_attrs",
                "must be any, read-write, read-only, primary, standby or prefer-standby",
            )),
        }
    }

    /// What to look for in each pass over the servers.
    pub fn passes(self) -> Vec<Self> {
        if self == Self::PreferStandby { vec![Self::Standby, Self::Any] } else { vec![self] }
    }

    /// Why a server in this state is not acceptable, or `None` if it is.
    pub fn objection(self, is_standby: bool, is_read_only: bool) -> Option<&'static str> {
        match self {
            Self::ReadWrite | Self::Primary if is_standby => Some("it is a standby"),
            Self::Any | Self::PreferStandby | Self::Primary => None,
            Self::ReadWrite => is_read_only.then_some("it is read-only"),
            Self::ReadOnly => (!is_read_only).then_some("it is not read-only"),
            Self::Standby => (!is_standby).then_some("it is not a standby"),
        }
    }
}
