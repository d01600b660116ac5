//! The parameters of an address, with those that psql takes from the environment.

use std::collections::BTreeMap;

#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error("it is not of the form postgres://user@host/database")]
    Form,
    #[error("its parameter `{name}` {why}")]
    Parameter { name: String, why: String },
    #[error("its parameter `{name}` names a file that cannot be read: {error}")]
    UnreadableFile { name: String, error: std::io::Error },
}

impl AddressError {
    pub(crate) fn parameter(name: &str, why: impl Into<String>) -> Self {
        Self::Parameter { name: name.to_owned(), why: why.into() }
    }
}

/// In a user name or a certificate's path, this is replaced by each of the host's database roles.
pub(crate) const LOGIN: &str = "{login}";

pub(crate) struct Parameters(BTreeMap<String, String>);

/// The environment variables that affect security, and so must not be ignored.
const VARIABLES: [(&str, &str); 10] = [
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslcrl", "PGSSLCRL"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("gssencmode", "PGGSSENCMODE"),
    ("require_auth", "PGREQUIREAUTH"),
    ("requirepeer", "PGREQUIREPEER"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
];

impl Parameters {
    pub fn read(query: &str) -> Result<Self, AddressError> {
        #[expect(clippy::disallowed_methods, reason = "these variables are PostgreSQL's, and part of an address")]
        let variable = |(name, variable): &(&str, &str)| Some(((*name).to_owned(), std::env::var(variable).ok()?));
        let mut parameters = Self(VARIABLES.iter().filter_map(variable).collect());
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').ok_or(AddressError::Form)?;
            let name = decoded(name)?;
            // The spellings of sqlx.
            let name = match name.as_str() {
                "ssl-mode" => "sslmode",
                "ssl-root-cert" | "ssl-ca" => "sslrootcert",
                "ssl-cert" => "sslcert",
                "ssl-key" => "sslkey",
                name => name,
            };
            parameters.set(name, &decoded(value)?);
        }
        parameters.0.retain(|_, value| !value.is_empty());
        Ok(parameters)
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub fn set(&mut self, name: &str, value: &str) {
        self.0.insert(name.to_owned(), value.to_owned());
    }

    pub fn set_default(&mut self, name: &str, encoded: &str) -> Result<(), AddressError> {
        if !encoded.is_empty() && self.get(name).is_none() {
            self.set(name, &decoded(encoded)?);
        }
        Ok(())
    }

    /// Settings of the session, written as `options[name]`.
    pub fn settings(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter().filter(|(name, _)| name.starts_with("options["))
    }

    pub fn refuse_unsupported(&self) -> Result<(), AddressError> {
        for (name, value) in self.0.iter().filter(|(name, _)| !name.starts_with("options[")) {
            let only: &[&str] = match name.as_str() {
                "host"
                | "hostaddr"
                | "port"
                | "dbname"
                | "user"
                | "password"
                | "application_name"
                | "fallback_application_name"
                | "options"
                | "connect_timeout"
                | "sslmode"
                | "sslrootcert"
                | "sslcert"
                | "sslkey"
                | "channel_binding"
                | "target_session_attrs"
                | "statement-cache-capacity" => continue,
                "gssencmode" => &["disable", "prefer"],
                "load_balance_hosts" => &["disable"],
                "client_encoding" => &["UTF8", "UTF-8"],
                "ssl_min_protocol_version" => &["TLSv1.2"],
                "sslcompression" | "keepalives" => &["0"],
                "sslsni" => &["1"],
                _ => return Err(AddressError::parameter(name, "is not supported; remove it")),
            };
            if !only.iter().any(|allowed| allowed.eq_ignore_ascii_case(value)) {
                return Err(AddressError::parameter(name, format!("is supported only as {}", only.join(" or "))));
            }
        }
        Ok(())
    }
}

/// Percent-decodes a text. Unlike in an HTML form, `+` does not mean a space.
fn decoded(text: &str) -> Result<String, AddressError> {
    percent_encoding::percent_decode_str(text).decode_utf8().map(Into::into).map_err(|_| AddressError::Form)
}
