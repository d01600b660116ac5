//! The SHA-256 of a whole file.

use ring::digest::{Context, SHA256};
use waybill_rules::job::facts::Sha256;

/// Computes a file's digest. On a processor without SHA instructions, `ring` is about twice as fast as `sha2`.
#[derive(Clone)]
pub struct FileHasher(Context);

impl Default for FileHasher {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl FileHasher {
    pub fn digest(content: &[u8]) -> Sha256 {
        let mut hasher = Self::default();
        hasher.update(content);
        hasher.finish()
    }

    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub fn finish(self) -> Sha256 {
        let mut digest = [0; 32];
        digest.copy_from_slice(self.0.finish().as_ref());
        Sha256(digest)
    }
}
