//! Where a destination names `recipients`, no builder can send clear text by overlooking them.

use waybill_spool::SpoolFile;

use crate::call_error::CallError;
use crate::destinations::Destination;

pub(crate) async fn require_if_agreed(destination: &Destination, file: &SpoolFile) -> Result<(), CallError> {
    if !destination.settings.iter().any(|(name, _)| name == "recipients")
        || is_encrypted(&file.read_at(0, 32).await.map_err(|error| CallError::host(error.to_string()))?)
    {
        return Ok(());
    }
    let what = "`recipients` is set, but the built file is not an encrypted OpenPGP message; use `builtin = \"openpgp\"` under [builder], or remove the setting";
    Err(CallError::Broke { what: what.to_owned() })
}

/// True if a file begins with armor, or with a session key for a recipient (RFC 9580, 4.2 and 5.1).
fn is_encrypted(start: &[u8]) -> bool {
    let version = match start {
        [0xc1, 0..192, version, ..]
        | [0x84, _, version, ..]
        | [0xc1, 192..224, _, version, ..]
        | [0x85, _, _, version, ..]
        | [0xc1, 255, _, _, _, _, version, ..]
        | [0x86, _, _, _, _, version, ..] => *version,
        _ => return start.starts_with(b"-----BEGIN PGP MESSAGE-----"),
    };
    matches!(version, 3 | 6)
}
