//! The host keys that a destination's server may present.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use russh::keys::{Algorithm, HashAlg, PublicKey};

use crate::account::endpoint::SftpEndpoint;

/// One pinned key: in full, or by its fingerprint.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Pin {
    Key(Box<PublicKey>),
    Fingerprint(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct HostKeyPins {
    trusted: Vec<Pin>,
    /// What `known_hosts_file` marks as revoked. A revoked key is refused even if `host_keys` lists it.
    revoked: Vec<PublicKey>,
}

/// A key that a server presented, with the settings that made it trusted.
pub(super) struct PresentedKey {
    pub key: Option<PublicKey>,
    pub endpoint: SftpEndpoint,
    pub known_hosts: Option<PathBuf>,
}

impl PresentedKey {
    /// True if a new connection would accept the key.
    pub(super) fn is_trusted(&self) -> bool {
        let pins = HostKeyPins::of(&self.endpoint, self.known_hosts.as_deref());
        pins.is_ok_and(|pins| self.key.as_ref().is_some_and(|key| pins.accepts(key)))
    }
}

/// The types of the keys that fingerprints turned out to name, so that later connections ask for them first.
static TYPES: Mutex<BTreeMap<String, Algorithm>> = Mutex::new(BTreeMap::new());

fn types() -> MutexGuard<'static, BTreeMap<String, Algorithm>> {
    TYPES.lock().unwrap_or_else(PoisonError::into_inner)
}

impl HostKeyPins {
    /// Collects the keys of `host_keys`, and those that `known_hosts` lists for this server and does not revoke.
    pub(super) fn of(endpoint: &SftpEndpoint, known_hosts: Option<&Path>) -> Result<Self, String> {
        let (SftpEndpoint { host, port, .. }, mut lines) = (endpoint, endpoint.host_keys.clone());
        let Some(path) = known_hosts else { return Self::parse(&lines) };
        let unreadable = |why: String| format!("`known_hosts_file` {} cannot be read: {why}", path.display());
        let text = waybill_systemd::open_as_service(path)
            .and_then(waybill_rules::text::bounded)
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .map_err(|error| unreadable(error.to_string()))?;
        let revoked: Vec<PublicKey> = text
            .lines()
            .filter(|line| line.contains("@revoked") && !line.trim_start().starts_with('#'))
            .filter_map(|line| line.split_whitespace().find_map(|word| russh::keys::parse_public_key_base64(word).ok()))
            .collect();
        let known = russh::keys::known_hosts::known_host_keys_path(&host.to_lowercase(), *port, path)
            .map_err(|error| unreadable(error.to_string()))?;
        let revocations = Self { trusted: Vec::new(), revoked };
        let valid = known.iter().filter(|(_, key)| !revocations.revokes(key));
        lines.extend(valid.filter_map(|(_, key)| key.to_openssh().ok()));
        if lines.is_empty() {
            return Err(format!(
                "{} has no valid key for it; add the line of `ssh-keyscan -p {port} {host}` that the partner confirms. Lines with wildcards, @cert-authority, tabs or a byte order mark are not read",
                path.display()
            ));
        }
        Ok(Self { revoked: revocations.revoked, ..Self::parse(&lines)? })
    }

    pub(super) fn revokes(&self, presented: &PublicKey) -> bool {
        self.revoked.iter().any(|key| key.key_data() == presented.key_data())
    }

    pub(super) fn has_fingerprints(&self) -> bool {
        self.trusted.iter().any(|pin| matches!(pin, Pin::Fingerprint(_)))
    }

    /// Parses `host_keys`. The error describes the first line that is not a key.
    pub(super) fn parse(lines: &[String]) -> Result<Self, String> {
        if lines.is_empty() {
            return Err("`host_keys` is empty, so no server can be trusted; add the partner's host key".to_owned());
        }
        let pin = |line: &String| parse(line.trim()).map_err(|why| format!("the host key {line:?} {why}"));
        Ok(Self { trusted: lines.iter().map(pin).collect::<Result<_, _>>()?, revoked: Vec::new() })
    }

    pub(super) fn accepts(&self, presented: &PublicKey) -> bool {
        if self.revokes(presented) {
            return false;
        }
        self.trusted.iter().any(|pin| match pin {
            Pin::Key(key) => key.key_data() == presented.key_data(),
            Pin::Fingerprint(text) if *text == fingerprint(presented) => {
                types().insert(text.clone(), family(&presented.algorithm()));
                true
            }
            Pin::Fingerprint(_) => false,
        })
    }

    /// The host key algorithms in the order of preference, those of pinned keys first: a server that has several
    /// keys then presents the one that is pinned.
    pub(super) fn order(&self, all: &[Algorithm]) -> Vec<Algorithm> {
        let pinned = |algorithm: &Algorithm| {
            self.trusted.iter().any(|pin| match pin {
                Pin::Key(key) => family(&key.algorithm()) == family(algorithm),
                Pin::Fingerprint(text) => types().get(text) == Some(&family(algorithm)),
            })
        };
        let (mut first, rest): (Vec<_>, Vec<_>) = all.iter().cloned().partition(pinned);
        first.extend(rest);
        first
    }
}

/// The form in which people compare host keys.
pub(super) fn fingerprint(key: &PublicKey) -> String {
    key.fingerprint(HashAlg::Sha256).to_string()
}

/// Why a line of `host_keys` is not a key. The text completes a sentence whose subject is the line.
pub fn host_key_fault(line: &str) -> Option<&'static str> {
    parse(line.trim()).err()
}

/// The fingerprint of a line of `host_keys`, or `None` if the line is no key.
pub fn host_key_fingerprint(line: &str) -> Option<String> {
    Some(match parse(line.trim()).ok()? {
        Pin::Key(key) => fingerprint(&key),
        Pin::Fingerprint(text) => text,
    })
}

fn parse(line: &str) -> Result<Pin, &'static str> {
    if line.starts_with("---- BEGIN SSH2") {
        return Err("is in the format of RFC 4716, which `ssh-keygen -i -f FILE` converts");
    }
    if line.contains(['\r', '\n']) {
        return Err("has several lines; give each key its own string in the list");
    }
    // `ssh-keygen -l` prints the key's size, its fingerprint and a comment.
    let line = match line.split_whitespace().collect::<Vec<_>>().as_slice() {
        [bits, fingerprint, ..] if bits.parse::<u16>().is_ok() => *fingerprint,
        [_, bits, _] if bits.parse::<u16>().is_ok() => {
            return Err("has a type and a size; keep its last word, beginning with `SHA256:`");
        }
        _ => line,
    };
    if let Some(digest) = line.strip_prefix("SHA256:") {
        if digest.starts_with("replace this") {
            return Err("is still the placeholder of destinations.example.toml");
        }
        return match data_encoding::BASE64_NOPAD.decode(digest.trim_end_matches('=').as_bytes()) {
            Ok(bytes) if bytes.len() == 32 => Ok(Pin::Fingerprint(format!("SHA256:{}", digest.trim_end_matches('=')))),
            _ => Err("is not a SHA256 fingerprint, which is `SHA256:` followed by 43 characters"),
        };
    }
    if line.starts_with("MD5:") {
        return Err("is an MD5 fingerprint, which is not secure; use the SHA256 one");
    }
    let after_a_name = line.split_once(char::is_whitespace).map(|(_, rest)| rest.trim_start());
    match PublicKey::from_openssh(line) {
        Ok(key) => Ok(Pin::Key(Box::new(key))),
        Err(_) if after_a_name.is_some_and(|rest| PublicKey::from_openssh(rest).is_ok()) => {
            Err("begins with the server's name, as ssh-keyscan prints it; remove that word")
        }
        Err(_) => Err("is neither an OpenSSH public key nor a SHA256 fingerprint"),
    }
}

/// The type of key that an algorithm uses. All RSA algorithms share one, whatever hash they sign with.
pub(super) fn family(algorithm: &Algorithm) -> Algorithm {
    if algorithm.clone().is_rsa() { Algorithm::Rsa { hash: None } } else { algorithm.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAILM+rvN+ot98qgEN796jTiQfZfG1KaT0PtFDJ/XFSqti";

    #[test]
    fn a_key_is_pinned_in_full_or_by_fingerprint() {
        let key = PublicKey::from_openssh(KEY).unwrap();
        for line in [
            format!("{KEY} partner@example"),
            fingerprint(&key),
            format!("256 {} [a.example]:22 (ED25519)", fingerprint(&key)),
        ] {
            assert!(HostKeyPins::parse(&[line]).unwrap().accepts(&key));
        }
        let other = "SHA256:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA".to_owned();
        assert!(!HostKeyPins::parse(&[other]).unwrap().accepts(&key));
    }

    #[test]
    fn the_error_names_the_line_that_is_not_a_key() {
        assert!(host_key_fault(&format!("{KEY} a\n{KEY} b")).unwrap().contains("several lines"));
        assert!(HostKeyPins::parse(&[]).unwrap_err().contains("host_keys"));
        assert!(HostKeyPins::parse(&["SHA256:short".to_owned()]).unwrap_err().contains("SHA256:short"));
        assert!(HostKeyPins::parse(&["ssh-ed25519 AAAA".to_owned()]).unwrap_err().contains("ssh-ed25519 AAAA"));
    }

    #[test]
    fn a_refused_line_gets_a_specific_reason() {
        for (line, part) in [
            ("SHA256:replace this with the fingerprint that Acme confirmed".to_owned(), "placeholder"),
            ("SHA256:short".to_owned(), "43 characters"),
            ("MD5:aa:bb".to_owned(), "MD5"),
            (format!("sftp.acme.example {KEY}"), "remove that word"),
            (KEY.replace("AAAA", "AAA"), "neither"),
            (String::new(), "neither"),
        ] {
            assert!(host_key_fault(&line).is_some_and(|why| why.contains(part)), "{line}");
        }
        assert_eq!(host_key_fault(&format!(" {KEY} a comment")), None);
    }

    #[test]
    fn pinned_kinds_of_keys_are_asked_for_first() {
        let all = [Algorithm::Rsa { hash: Some(HashAlg::Sha512) }, Algorithm::Ed25519];
        let pins = HostKeyPins::parse(&[KEY.to_owned()]).unwrap();
        assert_eq!(pins.order(&all).first(), Some(&Algorithm::Ed25519));
    }
}
