//! Whom a destination's files are encrypted to and signed by.

use waybill_plugin::Destination;
use waybill_remote::{Finding, Standing};

/// None without OpenPGP. It blocks.
pub(super) fn finding(destination: &Destination) -> Option<Finding> {
    let (stands, sentence) = match waybill_plugin::envelope(destination) {
        Err(why) => (Standing::Contradicts, why),
        Ok(envelope) if !envelope.is_openpgp() => return None,
        Ok(envelope) => {
            let readers: Vec<&str> = envelope.recipients.iter().map(|one| one.fingerprint.as_str()).collect();
            let encrypted = if readers.is_empty() {
                "not encrypted".to_owned()
            } else {
                format!("encrypted to {}", readers.join(", "))
            };
            let signed =
                envelope.signer.map_or("not signed".to_owned(), |signer| format!("signed by {}", signer.fingerprint));
            (Standing::Agrees, format!("files are {encrypted}, and {signed}"))
        }
    };
    Some(Finding { about: "OpenPGP".to_owned(), stands, sentence, next: None })
}
