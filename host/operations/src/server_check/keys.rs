//! The findings about a destination's next login key, its ZIP password, and its OpenPGP keys for encryption and signing.

use waybill_plugin::Destination;
use waybill_remote::{ConnectError, Finding, FindingStatus, Session, SessionLimits};

/// Logs in once with the next key alone. Returns `None` if the destination has no next key.
pub(super) async fn next_login_key(destination: &Destination) -> Option<Finding> {
    let account = destination.account().with_next_key()?;
    let (stands, sentence, next) = match Session::open(&account, &SessionLimits::default()).await {
        Ok(session) => {
            session.close().await;
            let next = "make it the `key_file` in destinations.toml, and remove `next_key_file`";
            (FindingStatus::Agrees, "the server accepts it".to_owned(), Some(next))
        }
        Err(ConnectError::Credential { .. }) => {
            let next = "have the partner install its public key; deliveries use the current key until then";
            (FindingStatus::Noted, "the server does not accept it yet".to_owned(), Some(next))
        }
        Err(error) => (FindingStatus::NotShown, error.to_string(), None),
    };
    Some(Finding { about: "next login key".to_owned(), stands, sentence, next: next.map(str::to_owned) })
}

/// Returns `None` if the destination has no ZIP password. This blocks while it reads the password.
pub(super) fn zip_password(destination: &Destination) -> Option<Finding> {
    let password = destination.zip_password.as_ref()?;
    let (stands, sentence) = match destination.archive() {
        Ok(_) => (FindingStatus::Agrees, format!("archives are encrypted with AES-256, by the {password}")),
        Err(error) => (FindingStatus::Contradicts, error.why),
    };
    Some(Finding { about: "ZIP password".to_owned(), stands, sentence, next: None })
}

/// Returns `None` if the destination does not use OpenPGP. This blocks while it reads the keys.
pub(super) fn finding(destination: &Destination) -> Option<Finding> {
    let (stands, sentence) = match destination.envelope() {
        Err(error) => (FindingStatus::Contradicts, error.why),
        Ok(envelope) if !envelope.is_openpgp() => return None,
        Ok(envelope) => {
            let readers: Vec<&str> = envelope.recipients.iter().map(|one| one.fingerprint.as_str()).collect();
            let encrypted = if readers.is_empty() {
                "not encrypted".to_owned()
            } else {
                format!("encrypted to {}", readers.join(", "))
            };
            let signer = envelope.signer.as_ref();
            let signed = signer.map_or("not signed".to_owned(), |signer| format!("signed by {}", signer.fingerprint));
            let mut sentence = format!("files are {encrypted}, and {signed}");
            for recipient in envelope.recipients.iter().filter(|one| !one.replaces.is_empty()) {
                let (new, old) = (&recipient.fingerprint, recipient.replaces.join(", "));
                sentence += &format!("; {new} takes the place of {old}, which can no longer be used");
            }
            if let Some(others) = signer.map(|signer| &signer.other_keys).filter(|others| !others.is_empty()) {
                sentence += &format!(
                    "; the signing key file contains {} keys, and the first usable one is used (not {}): remove \
                     the old key when the partner has the new one",
                    others.len() + 1,
                    others.join(", ")
                );
            }
            (FindingStatus::Agrees, sentence)
        }
    };
    Some(Finding { about: "OpenPGP".to_owned(), stands, sentence, next: None })
}
