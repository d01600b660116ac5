//! Hashes what is signed with `ring`, which is faster than the OpenPGP library on a processor without SHA instructions.

use digest::{DynDigest, InvalidBufferSize};
use pgp::crypto::hash::HashAlgorithm;
use ring::digest::{Context, SHA256, SHA384, SHA512};

pub(crate) fn hasher(algorithm: HashAlgorithm) -> pgp::errors::Result<Box<dyn DynDigest + Send>> {
    let algorithm = match algorithm {
        HashAlgorithm::Sha256 => &SHA256,
        HashAlgorithm::Sha384 => &SHA384,
        HashAlgorithm::Sha512 => &SHA512,
        other => return Ok(other.new_hasher()?),
    };
    Ok(Box::new(RingHasher(Context::new(algorithm))))
}

#[derive(Clone)]
struct RingHasher(Context);

impl DynDigest for RingHasher {
    fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finalize_into(self, digest: &mut [u8]) -> Result<(), InvalidBufferSize> {
        if digest.len() != self.output_size() {
            return Err(InvalidBufferSize);
        }
        digest.copy_from_slice(self.0.finish().as_ref());
        Ok(())
    }

    fn finalize_into_reset(&mut self, digest: &mut [u8]) -> Result<(), InvalidBufferSize> {
        self.clone().finalize_into(digest).map(|()| self.reset())
    }

    fn reset(&mut self) {
        self.0 = Context::new(self.0.algorithm());
    }

    fn output_size(&self) -> usize {
        self.0.algorithm().output_len()
    }

    fn box_clone(&self) -> Box<dyn DynDigest> {
        Box::new(self.clone())
    }
}
