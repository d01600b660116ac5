//! What identifies a server.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256 as Hasher};

/// How the banner of a local directory begins. Banners are stored, so it must not change.
pub(crate) const DIRECTORY_BANNER: &str = "a directory";

/// What a server reported about itself when the session was opened.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct ServerFacts {
    /// The SSH identification string, a directory's kind of file system, or an object store's software.
    pub banner: String,
    /// SFTP extensions and their versions.
    pub extensions: BTreeMap<String, String>,
    /// The destination's directory, absolute, as the server resolves it.
    pub directory: String,
}

/// A kind of request that the server does not offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MissingFeature {
    HardLinks,
    Renames,
    PosixRenames,
}

/// For an API, this entry of `extensions` has the address to which it redirects its own `url`.
pub const REDIRECT: &str = "redirect";

impl ServerFacts {
    /// The folder of a name, as the server resolves it.
    pub fn folder(&self, name: &str) -> String {
        let root = self.directory.trim_end_matches('/');
        name.rsplit_once('/').map_or_else(|| root.to_owned(), |(folder, _)| format!("{root}/{folder}"))
    }

    /// A hash of the server's software and extensions. A stored proof is valid only while it stays the same.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn del_05_another_banner_or_extension_is_another_server() {
        let server = |banner: &str, extensions: &[(&str, &str)]| ServerFacts {
            banner: banner.to_owned(),
            extensions: extensions.iter().map(|(name, version)| ((*name).to_owned(), (*version).to_owned())).collect(),
            directory: "/".to_owned(),
        };
        let links = ("hardlink@openssh.com", "1");
        let first = server("SSH-2.0-A_1", &[links]).fingerprint();
        assert_eq!(ServerFacts { directory: "/in".to_owned(), ..server("SSH-2.0-A_1", &[links]) }.fingerprint(), first);
        for other in [
            server("SSH-2.0-A_2", &[links]),
            server("SSH-2.0-A_1", &[("hardlink@openssh.com", "2")]),
            server("SSH-2.0-A_1", &[]),
            server("SSH-2.0-A_1", &[links, ("fsync@openssh.com", "1")]),
        ] {
            assert_ne!(other.fingerprint(), first, "{other:?}");
        }
    }
}
