//! Converts an address for tokio-postgres, which reads a tenant's data. Unlike sqlx, that library leaves a session's
//! time zone and date style as the database has them.

use std::error::Error;
use std::sync::Arc;

use sqlx::ConnectOptions;
use sqlx::postgres::PgSslMode;
use tokio_postgres::config::{ChannelBinding, Config, SslMode};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{self, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use crate::address::Address;
use crate::tls::SYSTEM_ROOTS;

impl Address {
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
        config.channel_binding(ChannelBinding::Disable).ssl_mode(match options.get_ssl_mode() {
            PgSslMode::Disable => SslMode::Disable,
            PgSslMode::Allow | PgSslMode::Prefer => SslMode::Prefer,
            PgSslMode::Require | PgSslMode::VerifyCa | PgSslMode::VerifyFull => SslMode::Require,
        });

        let (mode, mut roots) = (options.get_ssl_mode(), RootCertStore::empty());
        if matches!(mode, PgSslMode::VerifyCa | PgSslMode::VerifyFull) {
            let pem = self.files.root.as_ref().map_or_else(|| Ok(SYSTEM_ROOTS.clone().into_bytes()), std::fs::read)?;
            roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>()?);
        }
        let verifier =
            Verifier { mode, roots, algorithms: crypto::ring::default_provider().signature_verification_algorithms };
        let tls = ClientConfig::builder().dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let tls = match &self.files.own {
            Some((certificate, key)) => tls.with_client_auth_cert(
                CertificateDer::pem_file_iter(certificate)?.collect::<Result<_, _>>()?,
                PrivateKeyDer::from_pem_file(key)?,
            )?,
            None => tls.with_no_client_auth(),
        };
        Ok((config, MakeRustlsConnect::new(tls)))
    }
}

/// Checks as much as `sslmode` asks for.
#[derive(Debug)]
struct Verifier {
    mode: PgSslMode,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if matches!(self.mode, PgSslMode::VerifyCa | PgSslMode::VerifyFull) {
            verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(own)?,
                &self.roots,
                chain,
                now,
                self.algorithms.all,
            )?;
        }
        if matches!(self.mode, PgSslMode::VerifyFull) {
            verify_server_name(&ParsedCertificate::try_from(own)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
