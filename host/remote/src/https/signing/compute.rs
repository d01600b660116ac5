//! Computes a request's signature by following the recipe, the list of signing steps that a plugin has returned. This
//! blocks, because it may read a body of any size.

use std::collections::BTreeMap;

use bytes::Bytes;
use data_encoding::{BASE64, BASE64URL_NOPAD, HEXLOWER, HEXUPPER};
use futures::StreamExt as _;
use md5::{Digest as _, Md5};
use ring::rand::SystemRandom;
use ring::{digest, hmac};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::keys::Key;
use crate::transport::api::RESERVED;
use crate::transport::new_file::NewFile;
use crate::transport::recipe::SigningError::{Permanent, Temporary};
use crate::transport::recipe::{DigestAlgorithm, Recipe, SigningError, SigningStep, TextEncoding};
use crate::transport::signature::BodyDigests;

/// The limits for one request, as the plugin interface promises.
const MAX_BODY_READS: usize = 8;
const MAX_MEMORY_BYTES: u64 = 64 << 20;
const MAX_OUTPUT_BYTES: u64 = 16 << 10;
const MAX_JOINED_PARTS: usize = 1024;
const MAX_SHOWN_CHARACTERS: usize = 2000;
/// The length of an ECDSA signature in DER varies, up to this.
const LONGEST_ECDSA_BYTES: u64 = 104;

pub(crate) struct Inputs<'a> {
    pub keys: &'a BTreeMap<String, Key>,
    pub body: &'a [NewFile],
    /// The body is the form of a login.
    pub is_body_secret: bool,
    pub body_digests: &'a mut BodyDigests,
    /// It fires once nobody waits for the result.
    pub abandoned: CancellationToken,
}

/// It has no `Debug`, so that it cannot be logged by accident.
pub(crate) struct Computed {
    pub outputs: Vec<(String, String)>,
    /// The texts in the outputs that depend on a key, which must be removed from the reply.
    pub secrets: Vec<String>,
    /// One line for each text that was hashed or signed, for a person to compare with what the partner expects.
    pub texts: Vec<String>,
}

#[derive(Clone)]
enum Part {
    Bytes(Bytes),
    Body,
}

#[derive(Clone, Default)]
struct Value {
    parts: Vec<Part>,
    /// An upper bound for the length, without the body. Limits use this bound, because the true length could leak
    /// information about a signature.
    most_bytes: u64,
    is_binary: bool,
    is_secret: bool,
    /// Its text, with a placeholder for each part that is secret or not text.
    shown: String,
}

impl Value {
    fn of(bytes: Vec<u8>) -> Self {
        Self { most_bytes: bytes.len() as u64, parts: vec![Part::Bytes(bytes.into())], ..Self::default() }
    }

    fn bodies(&self) -> u64 {
        self.parts.iter().filter(|part| matches!(part, Part::Body)).count() as u64
    }
}

struct Computation<'a> {
    inputs: Inputs<'a>,
    values: Vec<Value>,
    secrets: Vec<String>,
    body_reads: usize,
    memory_bytes: u64,
}

pub(crate) fn compute(recipe: &Recipe, inputs: Inputs<'_>) -> Result<Computed, SigningError> {
    let mut work = Computation { inputs, values: Vec::new(), secrets: Vec::new(), body_reads: 0, memory_bytes: 0 };
    let mut texts = Vec::new();
    for step in &recipe.steps {
        let mut value = work.step(step)?;
        value.shown = work.shown(step, &value).chars().take(MAX_SHOWN_CHARACTERS).collect();
        texts.extend(work.operand_in_words(step));
        work.values.push(value);
    }
    let outputs = recipe.outputs.iter().map(|(name, value)| Ok((name.clone(), work.output(name, *value)?)));
    Ok(Computed { outputs: outputs.collect::<Result<_, SigningError>>()?, secrets: work.secrets, texts })
}

impl Computation<'_> {
    fn value(&self, number: usize) -> Result<Value, SigningError> {
        self.values.get(number).cloned().ok_or_else(|| Permanent("it uses a value that it has not made".to_owned()))
    }

    fn shown(&self, step: &SigningStep, value: &Value) -> String {
        let shown = |number: &usize| self.values.get(*number).map_or("", |value| value.shown.as_str());
        match (step, value.parts.as_slice()) {
            (SigningStep::Join(numbers), _) => numbers.iter().map(shown).collect(),
            (SigningStep::Body, _) if self.inputs.body.is_empty() => String::new(),
            (SigningStep::Body, _) => "(the body)".to_owned(),
            _ if value.is_secret => "(a secret)".to_owned(),
            (_, [Part::Bytes(bytes)]) if !value.is_binary => {
                String::from_utf8_lossy(bytes.get(..4 * MAX_SHOWN_CHARACTERS).unwrap_or(bytes)).into_owned()
            }
            _ => "(raw bytes)".to_owned(),
        }
    }

    /// The claims of a JWT are signed in `base64url`, which nobody can read, so they get a line of their own.
    fn operand_in_words(&self, step: &SigningStep) -> Option<String> {
        let operand = |number: &usize| self.values.get(*number);
        let (action, operand) = match step {
            SigningStep::Sign { value, .. } => ("signed", operand(value)?),
            SigningStep::Hash(value, _) => {
                ("hashed", operand(value).filter(|one| !matches!(one.parts[..], [Part::Body]))?)
            }
            SigningStep::Encode(value, TextEncoding::Base64Url) => {
                ("encoded", operand(value).filter(|one| !one.is_binary)?)
            }
            _ => return None,
        };
        Some(format!("{action} {:?}", operand.shown))
    }

    fn step(&mut self, step: &SigningStep) -> Result<Value, SigningError> {
        match step {
            SigningStep::Text(text) => Ok(Value::of(text.clone().into_bytes())),
            SigningStep::Body => Ok(Value {
                parts: vec![Part::Body],
                most_bytes: 0,
                is_binary: true,
                is_secret: self.inputs.is_body_secret,
                shown: String::new(),
            }),
            SigningStep::Join(numbers) => self.join(numbers),
            SigningStep::Hash(value, algorithm) => {
                let value = self.value(*value)?;
                Ok(Value { is_binary: true, is_secret: value.is_secret, ..Value::of(self.hash(&value, *algorithm)?) })
            }
            SigningStep::Encode(value, encoding) => self.encode(&self.value(*value)?, *encoding),
            SigningStep::Sign { value, key, derivation } => {
                Ok(Value { is_binary: true, is_secret: true, ..self.sign(&self.value(*value)?, key, derivation)? })
            }
        }
    }

    fn join(&self, numbers: &[usize]) -> Result<Value, SigningError> {
        let mut joined = Value::default();
        for number in numbers {
            let value = self.value(*number)?;
            joined.parts.extend(value.parts);
            joined.most_bytes += value.most_bytes;
            joined.is_binary |= value.is_binary;
            joined.is_secret |= value.is_secret;
            if joined.parts.len() > MAX_JOINED_PARTS {
                return Err(Permanent(format!("a value may be joined from at most {MAX_JOINED_PARTS} parts")));
            }
        }
        Ok(joined)
    }

    fn hash(&mut self, value: &Value, algorithm: DigestAlgorithm) -> Result<Vec<u8>, SigningError> {
        let is_body = matches!(value.parts.as_slice(), [Part::Body]);
        if let Some(known) = self.inputs.body_digests.get(&algorithm).filter(|_| is_body) {
            return Ok(known.clone());
        }
        let mut by_ring = |algorithm| {
            let mut context = digest::Context::new(algorithm);
            self.stream(value, |block| context.update(block))?;
            Ok::<_, SigningError>(context.finish().as_ref().to_vec())
        };
        let digest = match algorithm {
            DigestAlgorithm::Sha1 => by_ring(&digest::SHA1_FOR_LEGACY_USE_ONLY)?,
            DigestAlgorithm::Sha256 => by_ring(&digest::SHA256)?,
            DigestAlgorithm::Sha384 => by_ring(&digest::SHA384)?,
            DigestAlgorithm::Sha512 => by_ring(&digest::SHA512)?,
            DigestAlgorithm::Md5 => {
                let mut context = Md5::new();
                self.stream(value, |block| context.update(block))?;
                context.finalize().to_vec()
            }
        };
        if is_body {
            self.inputs.body_digests.insert(algorithm, digest.clone());
        }
        Ok(digest)
    }

    fn encode(&mut self, value: &Value, encoding: TextEncoding) -> Result<Value, SigningError> {
        if self.inputs.is_body_secret && value.bodies() > 0 {
            return Err(Permanent(
                "the login form contains credentials, so it can only be hashed or signed".to_owned(),
            ));
        }
        let (bytes, most) = (self.whole(value)?, value.most_bytes + self.body_bytes_in(value));
        let (text, most_bytes) = match encoding {
            TextEncoding::Hex => (HEXLOWER.encode(&bytes), most * 2),
            TextEncoding::UpperHex => (HEXUPPER.encode(&bytes), most * 2),
            TextEncoding::Base64 => (BASE64.encode(&bytes), most.div_ceil(3) * 4),
            TextEncoding::Base64Url => (BASE64URL_NOPAD.encode(&bytes), most.div_ceil(3) * 4),
            TextEncoding::Percent => (percent_encoding::percent_encode(&bytes, RESERVED).to_string(), most * 3),
        };
        if value.is_secret && most_bytes <= MAX_OUTPUT_BYTES {
            self.secrets.push(text.trim_end_matches('=').to_owned());
        }
        Ok(Value { most_bytes, is_secret: value.is_secret, ..Value::of(text.into_bytes()) })
    }

    fn sign(&mut self, value: &Value, name: &str, derivation: &[String]) -> Result<Value, SigningError> {
        let keys = self.inputs.keys;
        let key = keys.get(name).ok_or_else(|| {
            let shown: String = name.chars().take(100).collect();
            Permanent(format!("the key {shown:?} is not among the `keys` of [api.signing] in partner.toml"))
        })?;
        if let Some(steps) = key.derivation_steps().filter(|steps| *steps != derivation.len()) {
            return Err(Permanent(format!(
                "the key {name:?} has `derivation_steps = {steps}` in destinations.toml, but the plugin asks for {}; the partner's specification says which is right",
                derivation.len()
            )));
        }
        let failed = |_| Temporary(format!("the key {name:?} made no signature"));
        Ok(match key {
            Key::Hmac { algorithm, secret, .. } => {
                let derived = derivation.iter().fold(hmac::Key::new(*algorithm, secret), |key, text| {
                    hmac::Key::new(*algorithm, hmac::sign(&key, text.as_bytes()).as_ref())
                });
                let mut context = hmac::Context::with_key(&derived);
                self.stream(value, |block| context.update(block))?;
                Value::of(context.sign().as_ref().to_vec())
            }
            Key::Rsa(pair, padding) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(*padding, &SystemRandom::new(), &self.whole(value)?, &mut signature).map_err(failed)?;
                Value::of(signature)
            }
            Key::Ecdsa(pair) => {
                let signature = pair.sign(&SystemRandom::new(), &self.whole(value)?).map_err(failed)?;
                Value { most_bytes: LONGEST_ECDSA_BYTES, ..Value::of(signature.as_ref().to_vec()) }
            }
            Key::Ed25519(pair) => Value::of(pair.sign(&self.whole(value)?).as_ref().to_vec()),
        })
    }

    fn output(&mut self, name: &str, number: usize) -> Result<String, SigningError> {
        let value = self.value(number)?;
        if value.is_binary {
            return Err(Permanent(format!("the value of {name} has raw bytes; `encode` each digest and signature")));
        }
        if value.most_bytes > MAX_OUTPUT_BYTES {
            return Err(Permanent(format!("the value of {name} may have at most 16 KiB")));
        }
        let text = String::from_utf8(self.whole(&value)?).ok().filter(|text| !text.contains(char::is_control));
        text.ok_or_else(|| Permanent(format!("the value of {name} must be one line of text")))
    }

    fn body_bytes_in(&self, value: &Value) -> u64 {
        value.bodies().saturating_mul(self.inputs.body.iter().map(NewFile::bytes).sum())
    }

    fn whole(&mut self, value: &Value) -> Result<Vec<u8>, SigningError> {
        // The length of a login's form would reveal the length of its secrets.
        self.count_memory(if self.inputs.is_body_secret { 0 } else { self.body_bytes_in(value) })?;
        let mut bytes = Vec::new();
        self.stream(value, |block| bytes.extend_from_slice(block))?;
        Ok(bytes)
    }

    fn count_memory(&mut self, bytes: u64) -> Result<(), SigningError> {
        self.memory_bytes = self.memory_bytes.saturating_add(bytes);
        if self.memory_bytes > MAX_MEMORY_BYTES {
            let why =
                "its steps would work on more than 64 MiB in memory; only a digest or an HMAC takes a body of any size";
            return Err(Permanent(why.to_owned()));
        }
        Ok(())
    }

    fn stream(&mut self, value: &Value, mut take: impl FnMut(&[u8])) -> Result<(), SigningError> {
        self.count_memory(value.most_bytes)?;
        for part in &value.parts {
            match part {
                Part::Bytes(bytes) => take(bytes),
                Part::Body => self.stream_body(&mut take)?,
            }
        }
        Ok(())
    }

    /// Reads the same blocks that the client sends.
    fn stream_body(&mut self, take: &mut impl FnMut(&[u8])) -> Result<(), SigningError> {
        self.body_reads += 1;
        if self.body_reads > MAX_BODY_READS {
            return Err(Permanent(format!("the body may be read at most {MAX_BODY_READS} times for one request")));
        }
        for mut blocks in self.inputs.body.iter().map(NewFile::blocks) {
            while let Some(block) = Handle::current().block_on(blocks.next()) {
                if self.inputs.abandoned.is_cancelled() {
                    return Err(Temporary("the request was abandoned".to_owned()));
                }
                take(&block.map_err(|error| Temporary(error.to_string()))?);
            }
        }
        Ok(())
    }
}
