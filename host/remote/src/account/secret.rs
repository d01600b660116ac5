//! Reads a secret from its file or environment variable, each time it is needed.

use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::account::endpoint::SecretRef;
use crate::error::ConnectError;

/// A secret that has been read. It has no `Debug`, so that it cannot be logged by accident.
pub(crate) enum Secret {
    /// A private key's text.
    Key(String),
    Password(String),
}

/// No private key and no password is longer.
const LONGEST_SECRET_BYTES: u64 = 64 * 1024;

impl SecretRef {
    /// Reads the secret's text, whether it is a key or a password.
    pub fn read(&self) -> Result<String, ConnectError> {
        self.fetch().map(|(Secret::Key(text) | Secret::Password(text))| text)
    }

    /// Reads an object store's key, without the white space that an editor may have added around it.
    pub(crate) fn read_trimmed(&self) -> Result<String, ConnectError> {
        let text = self.read()?.trim().to_owned();
        if text.chars().all(|c| c.is_ascii_graphic()) {
            return Ok(text);
        }
        Err(ConnectError::SecretMissing {
            secret: self.clone(),
            why: "it contains spaces or line breaks; put only the key there".to_owned(),
        })
    }

    /// Reads the secret. An error names the file or variable, but never its content.
    pub(crate) fn fetch(&self) -> Result<Secret, ConnectError> {
        let missing = |why: String| ConnectError::SecretMissing { secret: self.clone(), why };
        let text = match self {
            Self::KeyFile(path) | Self::PasswordFile(path) | Self::StoreKeyFile(path) => {
                read_private(path).map_err(missing)?
            }
            Self::KeyEnv(variable) | Self::PasswordEnv(variable) | Self::StoreKeyEnv(variable) => {
                read_variable(variable).map_err(missing)?
            }
        };
        if text.trim().is_empty() {
            return Err(missing("it is empty; add the secret".to_owned()));
        }
        Ok(match self {
            Self::KeyFile(_) | Self::KeyEnv(_) => Secret::Key(text),
            Self::PasswordFile(_) | Self::PasswordEnv(_) | Self::StoreKeyFile(_) | Self::StoreKeyEnv(_) => {
                Secret::Password(
                    text.strip_suffix('\n').map_or(text.as_str(), |line| line.trim_end_matches('\r')).to_owned(),
                )
            }
        })
    }
}

/// Reads a file, unless its group can do more than read it or other users have any access.
fn read_private(path: &Path) -> Result<String, String> {
    let file = waybill_systemd::open_as_service(path).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => "the file does not exist; create it, or correct the path".to_owned(),
        std::io::ErrorKind::PermissionDenied => "this process cannot read the file; give its user access".to_owned(),
        _ => format!("the file cannot be opened ({error})"),
    })?;
    let metadata = file.metadata().map_err(|error| format!("the file cannot be checked ({error})"))?;
    if !metadata.is_file() {
        return Err("it is not a regular file".to_owned());
    }
    let mode = metadata.permissions().mode() & 0o777;
    // Group read stays allowed: orchestrators mount secrets as 0440 with a group of their own.
    if mode & 0o037 != 0 {
        return Err(format!("other users can access the file (mode {mode:04o}); run `chmod 600` on it"));
    }
    if metadata.len() > LONGEST_SECRET_BYTES {
        return Err("the file has more than 64 KiB, which no key or password has".to_owned());
    }
    let mut bytes = Vec::new();
    let read = file.take(LONGEST_SECRET_BYTES).read_to_end(&mut bytes);
    read.and_then(|_| waybill_rules::text::from_file(bytes))
        .map_err(|error| format!("the file is not readable as text ({error})"))
}

#[expect(
    clippy::disallowed_methods,
    reason = "a secret is fetched when it is needed, so that it lies in no configuration value"
)]
pub(crate) fn read_variable(variable: &str) -> Result<String, String> {
    std::env::var(variable).map_err(|error| match error {
        std::env::VarError::NotPresent => "the variable is not set for this process; set it for the service".to_owned(),
        std::env::VarError::NotUnicode(_) => "the variable's value is not valid text".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn why(secret: &SecretRef) -> String {
        match secret.fetch() {
            Err(error) => error.to_string(),
            Ok(_) => panic!("the secret was accepted"),
        }
    }

    #[test]
    fn a_secret_that_cannot_be_used_is_named_and_never_shown() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("partner.key");
        assert!(why(&SecretRef::KeyFile(path.clone())).contains("does not exist"));
        std::fs::write(&path, "canary-7f3a").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
        let sentence = why(&SecretRef::PasswordFile(path.clone()));
        assert!(sentence.contains("chmod 600") && sentence.contains("partner.key"), "{sentence}");
        assert!(!sentence.contains("canary-7f3a"), "{sentence}");
        std::fs::write(&path, " \n").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        assert!(why(&SecretRef::KeyFile(path)).contains("empty"));
        let sentence = why(&SecretRef::PasswordEnv("WAYBILL_TEST_NOT_SET".to_owned()));
        assert!(sentence.contains("WAYBILL_TEST_NOT_SET") && sentence.contains("not set"), "{sentence}");
    }

    #[test]
    fn what_an_editor_adds_to_a_password_file_is_no_part_of_the_password() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("password");
        for text in [" s p ", " s p \r\n", "\u{feff} s p \n"] {
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
            let password = SecretRef::PasswordFile(path.clone()).fetch();
            assert!(matches!(password, Ok(Secret::Password(read)) if read == " s p "), "{text:?}");
        }
    }
}
