//! The keys with which a destination's answers are decrypted and verified. They are read from files, so all of this blocks.

use waybill_bundle::AnswerTerms;
use waybill_envelope::{DecryptionKeys, KeyError, Opener, SenderKeys, UsableKeys};
use waybill_remote::SecretRef;

use crate::destination::Destination;
use crate::destination::sealing::time_for_keys;

/// The keys as they were just read, or the error from reading them. Each is `None` if the destination has no such key.
pub struct AnswerKeys {
    /// The operator's keys, to which the partner encrypts.
    pub decryption: Option<Result<UsableKeys, KeyError>>,
    /// The partner's keys of `signed_by`.
    pub senders: Option<Result<UsableKeys, KeyError>>,
}

impl AnswerKeys {
    pub fn check(destination: &Destination, terms: &AnswerTerms) -> Self {
        Self {
            decryption: with_decryption_keys(destination, |keys| keys.usable(time_for_keys())),
            senders: sender_keys(terms).map(|keys| keys.map(|keys| keys.usable)),
        }
    }
}

pub(super) fn opener(destination: &Destination, terms: &AnswerTerms) -> Result<Opener, KeyError> {
    let decryption = with_decryption_keys(destination, Ok).transpose()?;
    Ok(Opener { decryption, senders: sender_keys(terms).transpose()? })
}

/// Reads the operator's keys for `then`. An error of either step says where the keys come from.
fn with_decryption_keys<T>(
    destination: &Destination,
    then: impl FnOnce(DecryptionKeys) -> Result<T, KeyError>,
) -> Option<Result<T, KeyError>> {
    destination.version().decryption_key.as_ref().map(|private| {
        let read =
            |secret: &SecretRef| secret.read().map_err(|error| KeyError::new(format!("for decrypting, {error}")));
        let passphrase = private.passphrase.as_ref().map(read).transpose()?.unwrap_or_default();
        DecryptionKeys::read(&read(&private.key)?, &passphrase)
            .and_then(then)
            .map_err(|error| KeyError { why: format!("the decryption {}: {error}", private.key), ..error })
    })
}

fn sender_keys(terms: &AnswerTerms) -> Option<Result<SenderKeys, KeyError>> {
    terms.signed_by.as_ref().map(|file| {
        SenderKeys::read(terms.public_keys.as_deref().unwrap_or_default(), time_for_keys())
            .map_err(|error| KeyError { why: format!("{file} (`signed_by` under [answers]): {error}"), ..error })
    })
}
