//! `signing`: lets a plugin describe how to sign a request, without access to the keys. Each function only records a step
//! of that description (the recipe), and a handle is the number of its step.

use wasmtime::component::Resource;
use waybill_remote::{DigestAlgorithm, SigningStep, TextEncoding, UnsignedRequest};

use super::State;
use super::convert::moment;
use crate::sandbox::bindings::signing::{self, Digest, Encoding, Request, Sealed};
use crate::sandbox::bindings::types::Setting;
use crate::sandbox::call_error::{HostTrap, LimitKind};

pub(crate) fn request(request: UnsignedRequest) -> Result<Request, String> {
    let UnsignedRequest { route, method, scheme, host, path, query, headers, body_bytes, time, nonce } = request;
    Ok(Request {
        route,
        method,
        scheme,
        host,
        path,
        query,
        headers: headers.into_iter().map(|(name, value)| Setting { name, value }).collect(),
        body_bytes,
        unix_seconds: u64::try_from(time.unix_timestamp()).unwrap_or_default(),
        time: moment(time)?,
        nonce,
    })
}

pub(crate) fn step_of(value: &Resource<Sealed>) -> usize {
    value.rep() as usize
}

impl State {
    fn note_step(&mut self, step: SigningStep) -> wasmtime::Result<Resource<Sealed>> {
        let elsewhere = || wasmtime::Error::msg("a sealed value can be made only in `sign`");
        let added = self.recipe.as_mut().ok_or_else(elsewhere)?.add(step);
        let number = added.map_err(|detail| HostTrap::Limit { limit: LimitKind::Handles, detail })?;
        Ok(Resource::new_own(u32::try_from(number)?))
    }
}

impl signing::Host for State {}

impl signing::HostSealed for State {
    async fn text(&mut self, text: String) -> wasmtime::Result<Resource<Sealed>> {
        self.note_step(SigningStep::Text(text))
    }

    async fn body(&mut self) -> wasmtime::Result<Resource<Sealed>> {
        self.note_step(SigningStep::Body)
    }

    async fn join(&mut self, parts: Vec<Resource<Sealed>>) -> wasmtime::Result<Resource<Sealed>> {
        self.note_step(SigningStep::Join(parts.iter().map(step_of).collect()))
    }

    async fn hash(&mut self, value: Resource<Sealed>, algorithm: Digest) -> wasmtime::Result<Resource<Sealed>> {
        let algorithm = match algorithm {
            Digest::Md5 => DigestAlgorithm::Md5,
            Digest::Sha1 => DigestAlgorithm::Sha1,
            Digest::Sha256 => DigestAlgorithm::Sha256,
            Digest::Sha384 => DigestAlgorithm::Sha384,
            Digest::Sha512 => DigestAlgorithm::Sha512,
        };
        self.note_step(SigningStep::Hash(step_of(&value), algorithm))
    }

    async fn encode(&mut self, value: Resource<Sealed>, encoding: Encoding) -> wasmtime::Result<Resource<Sealed>> {
        let encoding = match encoding {
            Encoding::Hex => TextEncoding::Hex,
            Encoding::UpperHex => TextEncoding::UpperHex,
            Encoding::Base64 => TextEncoding::Base64,
            Encoding::Base64Url => TextEncoding::Base64Url,
            Encoding::Percent => TextEncoding::Percent,
        };
        self.note_step(SigningStep::Encode(step_of(&value), encoding))
    }

    async fn sign(
        &mut self,
        value: Resource<Sealed>,
        key: String,
        derivation: Vec<String>,
    ) -> wasmtime::Result<Resource<Sealed>> {
        self.note_step(SigningStep::Sign { value: step_of(&value), key, derivation })
    }

    async fn drop(&mut self, _: Resource<Sealed>) -> wasmtime::Result<()> {
        Ok(())
    }
}
