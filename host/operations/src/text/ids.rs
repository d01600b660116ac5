//! Ids as people type and paste them: in any case, with or without hyphens, and shortened while they stay unique.

use std::ops::RangeInclusive;

use uuid::Uuid;

use crate::error::OperationError;

const SHORTEST: usize = 4;

/// The ids that begin with what was typed.
pub fn range(typed: &str) -> Result<RangeInclusive<Uuid>, OperationError> {
    let bare = typed.trim_matches(|character: char| !character.is_alphanumeric());
    let digits = bare.trim_start_matches("urn:uuid:").replace('-', "");
    match (format!("{digits:0<32}").parse(), format!("{digits:f<32}").parse()) {
        (Ok(first), Ok(last)) if digits.len() >= SHORTEST => Ok(first..=last),
        _ => Err(OperationError::invalid(format!(
            "{typed:?} is neither an id (a UUID) nor its first {SHORTEST} or more digits"
        ))),
    }
}

/// The id, if all its digits were typed.
pub fn whole(typed: &str) -> Option<Uuid> {
    let (first, last) = range(typed).ok()?.into_inner();
    (first == last).then_some(first)
}

/// Returns the one id that begins with the typed text, if there is one.
pub fn choose(typed: &str, ids: impl IntoIterator<Item = Uuid>) -> Result<Option<Uuid>, OperationError> {
    let range = range(typed)?;
    let mut meant = ids.into_iter().filter(|id| range.contains(id));
    match (meant.next(), meant.next()) {
        (Some(one), Some(other)) => Err(OperationError::invalid(format!(
            "{typed} is ambiguous: {one} and {other} both begin with it; give more of the id"
        ))),
        (one, _) => Ok(one),
    }
}

/// True if `typed` is the beginning of the id, and is long enough not to be a name that matches by accident.
pub(crate) fn begins(id: Uuid, typed: &str) -> bool {
    typed.len() >= 8 && range(typed).is_ok_and(|range| range.contains(&id))
}
