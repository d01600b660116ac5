//! What one role needs to log in: the database's address and a password, either of which may be in a file that changes.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use waybill_postgres::Target;
use waybill_rules::job::status::Role;

use super::servers::Servers;

/// Files that take the place of a URL and a password. They are read again for each new connection.
#[derive(Debug, Clone, Default)]
pub struct LoginFiles {
    pub url: Option<PathBuf>,
    pub password: Option<PathBuf>,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Secrets {
    pub url: String,
    pub password: Option<String>,
}

pub(crate) struct Login {
    pub role: Role,
    /// The configured values, which apply where no file is given.
    pub given: Secrets,
    pub files: LoginFiles,
    pub application: String,
    /// The connection timeout, unless the address sets its own.
    pub within: Duration,
}

impl Login {
    /// The URL and the password as they are now.
    pub fn secrets(&self) -> Result<Secrets, sqlx::Error> {
        let read = |file: Option<&Path>| {
            file.map(read_secret).transpose().map_err(|error| sqlx::Error::InvalidArgument(error.to_string()))
        };
        let (url, password) = (read(self.files.url.as_deref())?, read(self.files.password.as_deref())?);
        Ok(Secrets {
            url: url.unwrap_or_else(|| self.given.url.clone()),
            password: password.or_else(|| self.given.password.clone()),
        })
    }

    pub fn servers(&self, secrets: &Secrets) -> Result<Servers, sqlx::Error> {
        let address = waybill_postgres::parse(&secrets.url, Some(self.role.login()))
            .map_err(|error| sqlx::Error::Configuration(error.into()))?;
        // A command that only shows something may be pointed at a standby on purpose.
        let takes_any = self.role == Role::Reader && address.target == Target::Any && address.servers.len() == 1;
        let Servers { all, target, within, tls_files } = Servers::of(address, self.within);
        let all = all
            .into_iter()
            .map(|server| server.application_name(&self.application))
            .map(|server| if let Some(password) = &secrets.password { server.password(password) } else { server });
        Ok(Servers { all: all.collect(), target: if takes_any { Target::Any } else { target }, within, tls_files })
    }
}

/// Reads a file that contains one credential, without its trailing line break. An error names the file.
pub fn read_secret(path: &Path) -> io::Result<String> {
    let text = std::fs::File::open(path)
        .and_then(waybill_rules::text::bounded)
        .and_then(waybill_rules::text::from_file)
        .map_err(|error| io::Error::other(format!("the file {} cannot be read: {error}", path.display())))?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(io::Error::other(format!("the file {} is empty", path.display()))),
        secret => Ok(secret.to_owned()),
    }
}
