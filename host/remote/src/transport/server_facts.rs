//! What identifies a server.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256 as Hasher};

/// What a server told about itself when the session was opened.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct ServerFacts {
    /// The SSH identification string; for a directory, the kind of its file system; for an object store, its software.
    pub banner: String,
    /// SFTP extensions and their versions.
    pub extensions: BTreeMap<String, String>,
    /// The destination's directory, absolute, as the server resolves it.
    pub directory: String,
}

impl ServerFacts {
    /// The folder of a name, as the server resolves it.
    pub fn folder(&self, name: &str) -> String {
        let root = self.directory.trim_end_matches('/');
        name.rsplit_once('/').map_or_else(|| root.to_owned(), |(folder, _)| format!("{root}/{folder}"))
    }

    /// Changes when the server's software or its extensions change; a proof about a server is kept under it.
    pub fn fingerprint(&self) -> String {
        let mut hash = Hasher::new();
        let mut add = |text: &str| {
            hash.update((text.len() as u64).to_be_bytes());
            hash.update(text);
        };
        add(&self.banner);
        for (name, version) in &self.extensions {
            add(name);
            add(version);
        }
        data_encoding::HEXLOWER.encode(&hash.finalize())
    }
}
