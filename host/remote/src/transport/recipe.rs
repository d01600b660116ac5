//! What a plugin learns of a request that is to be signed, and the recipe, or list of signing steps, that it returns.

use async_trait::async_trait;
use time::OffsetDateTime;

/// The limits for one request, as the plugin interface promises.
const MAX_VALUES: usize = 200;
const MAX_SIGNATURES: usize = 8;
const MAX_TEXT_BYTES: usize = 1 << 20;

/// In the text of an error, the signed texts follow these words. They can contain settings, so they must not be stored.
pub const SIGNED_TEXTS_FOLLOW: &str = "\nThe plugin had these texts processed for the last request:";

/// A destination plugin's export `sign`, with one destination's settings.
#[async_trait]
pub trait SigningPlugin: Send + Sync {
    /// It is equal for two plugins only if they sign alike.
    fn identity(&self) -> &str;

    async fn recipe(&self, request: UnsignedRequest) -> Result<Recipe, SigningError>;
}

impl std::fmt::Debug for dyn SigningPlugin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.identity())
    }
}

impl PartialEq for dyn SigningPlugin {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

impl Eq for dyn SigningPlugin {}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SigningMode {
    #[default]
    Real,
    /// Like `Real`, for a person's command. If the credentials are refused, the error also has the texts that were signed.
    Diagnosis,
    /// The keys, the address, the time and the nonce are made up, and each header describes its value.
    Rehearsal,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SigningError {
    /// The plugin or the settings must be fixed.
    Permanent(String),
    /// Another attempt may succeed.
    Temporary(String),
}

/// The plugin interface describes these fields, in `signing.request`.
#[derive(Debug, Clone)]
pub struct UnsignedRequest {
    pub route: String,
    pub method: String,
    pub scheme: String,
    pub host: String,
    pub path: String,
    pub query: Option<String>,
    pub headers: Vec<(String, String)>,
    pub body_bytes: u64,
    pub time: OffsetDateTime,
    pub nonce: String,
}

#[derive(Debug, Default)]
pub struct Recipe {
    pub(crate) steps: Vec<SigningStep>,
    /// The name of each header or form field, and the number of the step that gives its value.
    pub outputs: Vec<(String, usize)>,
}

/// Makes one value. A number stands for the value of an earlier step.
#[derive(Debug, Clone)]
pub enum SigningStep {
    Text(String),
    Body,
    Join(Vec<usize>),
    Hash(usize, DigestAlgorithm),
    Encode(usize, TextEncoding),
    Sign { value: usize, key: String, derivation: Vec<String> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DigestAlgorithm {
    Md5,
    Sha1,
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TextEncoding {
    Hex,
    UpperHex,
    Base64,
    Base64Url,
    Percent,
}

impl Recipe {
    /// Returns the new step's number, or says which limit it would exceed.
    pub fn add(&mut self, step: SigningStep) -> Result<usize, String> {
        let all = || self.steps.iter().chain([&step]);
        if all().count() > MAX_VALUES {
            return Err(format!("`sign` may make at most {MAX_VALUES} sealed values for one request"));
        }
        if all().filter(|step| matches!(step, SigningStep::Sign { .. })).count() > MAX_SIGNATURES {
            return Err(format!("`sign` may ask for at most {MAX_SIGNATURES} signatures for one request"));
        }
        if all().map(SigningStep::bytes).sum::<usize>() > MAX_TEXT_BYTES {
            return Err("`sign` may hand over at most 1 MiB of text for one request".to_owned());
        }
        self.steps.push(step);
        Ok(self.steps.len() - 1)
    }
}

impl SigningStep {
    /// The memory that its arguments take.
    fn bytes(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Join(parts) => size_of_val(parts.as_slice()),
            Self::Sign { key, derivation, .. } => {
                key.len() + derivation.iter().map(|text| size_of::<String>() + text.len()).sum::<usize>()
            }
            Self::Body | Self::Hash(..) | Self::Encode(..) => 0,
        }
    }
}
