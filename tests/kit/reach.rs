//! How a test's destination reaches its partner's server.

use std::path::Path;

use crate::{SftpServer, Sshd};

/// How a partner's server is reached.
pub struct Reach {
    pub port: u16,
    pub user: String,
    pub host_key: String,
    pub directory: String,
    /// `key_file = …` or `password_file = …`.
    pub secret: String,
}

impl Reach {
    /// A private OpenSSH server, in its own start directory.
    pub fn openssh(server: &Sshd) -> anyhow::Result<Self> {
        Ok(Self {
            port: server.port(),
            user: server.user().to_owned(),
            host_key: server.host_key()?,
            directory: ".".to_owned(),
            secret: format!("key_file = '{}'", server.client_key().display()),
        })
    }

    /// The in-process server, whose password is written to a private file.
    pub fn in_process(server: &SftpServer, directory: &Path) -> anyhow::Result<Self> {
        use std::os::unix::fs::PermissionsExt;
        let file = directory.join("password");
        std::fs::write(&file, crate::ssh::PASSWORD)?;
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600))?;
        Ok(Self {
            port: server.port(),
            user: crate::ssh::USER.to_owned(),
            host_key: server.host_key().to_owned(),
            directory: "/".to_owned(),
            secret: format!("password_file = '{}'", file.display()),
        })
    }
}
