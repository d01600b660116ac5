//! Converts an address for tokio-postgres, which reads a tenant's data. Unlike sqlx, that library leaves a session's
//! time zone and date style as the database has them.

use std::error::Error;

use sqlx::ConnectOptions;
use sqlx::postgres::PgSslMode;
use tokio_postgres::config::{Config, SslMode};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::address::Server;
use crate::certificates::{CertificateCheck, tls_client};

impl Server {
    pub fn client(&self) -> Result<(Config, MakeRustlsConnect), Box<dyn Error + Send + Sync>> {
        let (options, mut config) = (&self.options, Config::new());
        match options.get_socket() {
            Some(socket) => config.host_path(socket),
            None => config.host(options.get_host().trim_matches(['[', ']'])),
        };
        config
            .port(options.get_port())
            .user(options.get_username())
            .dbname(options.get_database().unwrap_or(options.get_username()));
        // Only this form shows a password that came from the environment or the password file.
        if let Some(password) = options.clone().host("any").username("any").to_url_lossy().password() {
            config.password(percent_encoding::percent_decode_str(password).collect::<Vec<_>>());
        }
        if let Some(settings) = options.get_options() {
            config.options(settings);
        }
        config.channel_binding(self.channel_binding).ssl_mode(match options.get_ssl_mode() {
            PgSslMode::Disable => SslMode::Disable,
            PgSslMode::Allow | PgSslMode::Prefer => SslMode::Prefer,
            PgSslMode::Require | PgSslMode::VerifyCa | PgSslMode::VerifyFull => SslMode::Require,
        });

        let check = match options.get_ssl_mode() {
            PgSslMode::VerifyFull => CertificateCheck::AuthorityAndName,
            PgSslMode::VerifyCa => CertificateCheck::Authority,
            PgSslMode::Disable | PgSslMode::Allow | PgSslMode::Prefer | PgSslMode::Require => CertificateCheck::Nothing,
        };
        let tls = tls_client(check, self.files.root.as_deref(), self.files.own.as_ref())?;
        Ok((config, MakeRustlsConnect::new(tls)))
    }
}
