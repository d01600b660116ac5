//! The secret that signs a request. It is read anew each time, so that it can be rotated.

use async_trait::async_trait;
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential, split_sas};
use object_store::client::HttpRequest;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use waybill_rules::job::facts::Sha256;

use crate::account::endpoint::SecretRef;
use crate::error::ConnectError;
use crate::objects::client::Signer;
use crate::objects::failure::RequestFailure;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Credential {
    AccountKey(SecretRef),
    /// A shared access signature.
    SasToken(SecretRef),
}

impl Credential {
    pub(super) const fn secret(&self) -> &SecretRef {
        let (Self::AccountKey(secret) | Self::SasToken(secret)) = self;
        secret
    }

    /// The library's errors are not quoted, because they can contain a part of the secret.
    pub(super) fn read(&self) -> Result<AzureCredential, ConnectError> {
        let text = self.secret().read_trimmed()?;
        let (credential, why) = match self {
            Self::AccountKey(_) => (
                AzureAccessKey::try_new(&text).ok().map(AzureCredential::AccessKey),
                "it is not an account key; put only the key there, as Azure shows it, and no connection string",
            ),
            Self::SasToken(_) => (
                sas_fields(&text).map(AzureCredential::SASToken),
                "it is not a SAS token; put the token or its URL there, with `sv=` and `sig=`, and no connection \
                 string",
            ),
        };
        credential.ok_or_else(|| ConnectError::SecretMissing { secret: self.secret().clone(), why: why.to_owned() })
    }

    /// When a SAS token ends, if it can be read and says so.
    pub(super) fn expires_at(&self) -> Option<OffsetDateTime> {
        let AzureCredential::SASToken(fields) = self.read().ok()? else { return None };
        expiry(&fields)
    }
}

/// Partners often send the container's whole URL, of which the token is the query.
fn sas_fields(text: &str) -> Option<Vec<(String, String)>> {
    let fields = split_sas(text.split_once('?').map_or(text, |(_, query)| query)).ok()?;
    let has = |wanted: &str| fields.iter().any(|(name, _)| name == wanted);
    (has("sv") && has("sig") && !fields.iter().any(|(_, value)| value.contains(';'))).then_some(fields)
}

/// Azure allows a date alone, and a time without seconds.
fn expiry(fields: &[(String, String)]) -> Option<OffsetDateTime> {
    let (_, end) = fields.iter().find(|(name, _)| name == "se")?;
    let spellings = [end.clone(), end.replace('Z', ":00Z"), format!("{end}T00:00:00Z")];
    spellings.iter().find_map(|text| OffsetDateTime::parse(text, &Rfc3339).ok())
}

pub(super) struct AzureSigner {
    pub account: String,
    pub credential: Credential,
}

#[async_trait]
impl Signer for AzureSigner {
    async fn sign(&self, request: &mut HttpRequest, _: Option<Sha256>) -> Result<(), RequestFailure> {
        let credential = self.credential.read().map_err(|error| RequestFailure::Misconfigured(error.to_string()))?;
        AzureAuthorizer::new(&credential, &self.account)
            .try_authorize(request)
            .map_err(|error| RequestFailure::NotSent(format!("the request could not be signed: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn a_token_is_read_as_partners_send_it() {
        for text in [
            "sv=2022-11-02&se=2027-01-31&sig=a%2Bb",
            "?sv=2022-11-02&se=2027-01-31T00:00Z&sig=a+b",
            "https://acme.blob.example/in?sv=2022-11-02&se=2027-01-31T00%3A00%3A00Z&sig=a%2Bb",
        ] {
            let fields = sas_fields(text).unwrap();
            assert_eq!(
                (expiry(&fields), fields[2].1.as_str()),
                (Some(datetime!(2027-01-31 0:00 UTC)), "a+b"),
                "{text}"
            );
        }
        for text in ["a2V5", "a2V5cw==", "BlobEndpoint=https://acme.blob.example;SharedAccessSignature=sp=r&sv=1&sig=a"]
        {
            assert_eq!(sas_fields(text), None, "{text}");
        }
    }
}
