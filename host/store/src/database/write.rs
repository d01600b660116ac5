//! What became of a conditional write.

use crate::database::found::JobSnapshot;

/// The result of a conditional write. A refused write is a value, not an error.
#[must_use = "a write that was refused changed nothing; its caller must look"]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write<T> {
    /// It committed.
    Written(T),
    /// Its conditions did not hold, and nothing was written. The snapshot comes from a second statement, so the row may
    /// have changed in between.
    Refused(JobSnapshot),
    /// There is no such row, or none that the caller may see.
    Absent,
}

impl<T> Write<T> {
    /// The value of a committed write.
    pub fn written(self) -> Option<T> {
        match self {
            Self::Written(value) => Some(value),
            Self::Refused(_) | Self::Absent => None,
        }
    }

    /// True if it committed.
    pub const fn is_written(&self) -> bool {
        matches!(self, Self::Written(_))
    }

    /// Converts the value of a committed write.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Write<U> {
        match self {
            Self::Written(value) => Write::Written(convert(value)),
            Self::Refused(found) => Write::Refused(found),
            Self::Absent => Write::Absent,
        }
    }
}
