//! The certificate authorities that are trusted for a server, and the advice to give when a TLS handshake fails.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::{self, AlertDescription, CertificateError, ClientConfig, RootCertStore};

use super::readable::excerpt;
use super::verifier::AuthorityVerifier;

/// The TLS configuration for the connections to one server.
#[derive(Clone)]
pub(crate) struct TlsTrust {
    connector: TlsConnector,
    /// The destination's own authorities, in place of the machine's.
    ca_file: Option<PathBuf>,
    /// The key of `destinations.toml` that has the server's address, for the advice.
    address_key: &'static str,
}

impl TlsTrust {
    /// Loads the authorities from `ca_file`, or else those that this machine trusts. An error says what to do.
    pub(crate) fn load(ca_file: Option<&Path>, address_key: &'static str) -> Result<Self, String> {
        let verifier = authorities(ca_file)?;
        let provider = Arc::new(waybill_tls::provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_no_client_auth();
        Ok(Self::with_config(config, ca_file, address_key))
    }

    /// For a transport that configures TLS itself, from [`authorities`].
    pub(crate) fn with_config(config: ClientConfig, ca_file: Option<&Path>, address_key: &'static str) -> Self {
        Self { connector: TlsConnector::from(Arc::new(config)), ca_file: ca_file.map(Path::to_owned), address_key }
    }

    pub(crate) fn connector(&self) -> &TlsConnector {
        &self.connector
    }

    /// What a person must do about a failed handshake, or `None` if the failure may be temporary.
    pub(crate) fn remedy(&self, error: &std::io::Error, host: &str) -> Option<String> {
        let key = self.address_key;
        let error = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>())?;
        if let Some(what) = waybill_tls::unsupported(error) {
            let way_round = if key == "ftps_host" {
                "Or ask for an account over SFTP".to_owned()
            } else {
                format!("Or run a proxy such as stunnel on this machine, and give `{key}` its http:// address")
            };
            return Some(format!("{what}. {way_round}"));
        }
        match error {
            rustls::Error::InvalidCertificate(error) => Some(self.certificate_remedy(error, host)),
            rustls::Error::InvalidMessage(_) => {
                Some(format!("the server there does not use TLS; correct `{key}` in destinations.toml"))
            }
            rustls::Error::AlertReceived(AlertDescription::UnrecognisedName) => {
                Some(format!("it does not serve the name {host}; correct `{key}` in destinations.toml"))
            }
            _ => None,
        }
    }

    fn certificate_remedy(&self, error: &CertificateError, host: &str) -> String {
        let key = self.address_key;
        match (error, &self.ca_file) {
            (CertificateError::UnknownIssuer, Some(path)) => format!(
                "its certificate is not signed by an authority in {} (`ca_file`), or the server omits an intermediate certificate; confirm the signing authority with the partner, and add its certificate there",
                path.display()
            ),
            (CertificateError::UnknownIssuer, None) => "its certificate is not signed by an authority that this machine trusts, or the server omits an intermediate certificate; confirm the signing authority with the partner, and set `ca_file` in destinations.toml to its certificate".to_owned(),
            (CertificateError::ExpiredContext { not_after, .. }, _) => format!(
                "its certificate expired at {}; have it renewed, or correct this machine's clock",
                format_time(*not_after)
            ),
            (CertificateError::NotValidYetContext { not_before, .. }, _) => format!(
                "its certificate is not valid before {}; correct this machine's clock, or have the certificate replaced",
                format_time(*not_before)
            ),
            (CertificateError::NotValidForNameContext { presented, .. }, _) => format!(
                "its certificate is for {}, not for {host}; use the certificate's name for `{key}` in destinations.toml, or have a certificate issued for this one",
                excerpt(&presented.join(", "))
            ),
            (error, _) => format!("its certificate is not valid ({error}); have it replaced"),
        }
    }
}

/// Trusts the authorities in `ca_file`, or else those that this machine trusts. An error says what to do.
pub(crate) fn authorities(ca_file: Option<&Path>) -> Result<Arc<AuthorityVerifier>, String> {
    let Some(path) = ca_file else { return AuthorityVerifier::new(system_roots()?) };
    let unusable = |why| format!("`ca_file` in destinations.toml names {}, and {why}", path.display());
    AuthorityVerifier::new(roots_of_file(path).map_err(unusable)?)
}

/// A file that all users can write is refused, because its content decides which servers are trusted.
fn roots_of_file(path: &Path) -> Result<RootCertStore, String> {
    let text = waybill_systemd::open_as_service(path).and_then(waybill_rules::text::bounded).map_err(|error| {
        match error.kind() {
            std::io::ErrorKind::NotFound => "the file does not exist; put the authority's certificate there".to_owned(),
            std::io::ErrorKind::PermissionDenied => "it cannot be read; give the service's user access".to_owned(),
            _ => format!("it cannot be read ({error})"),
        }
    })?;
    let metadata = std::fs::metadata(path).map_err(|error| format!("it cannot be checked ({error})"))?;
    if metadata.permissions().mode() & 0o002 != 0 {
        return Err("all users can write to it; run `chmod o-w` on it".to_owned());
    }
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&text) {
        certificate
            .map_err(|error| error.to_string())
            .and_then(|one| roots.add(one).map_err(|error| error.to_string()))
            .map_err(|error| {
                format!(
                    "not every certificate in it can be read ({}); put the authority's there, as PEM text",
                    excerpt(&error)
                )
            })?;
    }
    if roots.is_empty() {
        return Err("it contains no certificate; put the authority's there, as PEM text".to_owned());
    }
    Ok(roots)
}

fn system_roots() -> Result<RootCertStore, String> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        return Err("this machine has no trusted certificate authorities; install `ca-certificates`, or set `ca_file` in destinations.toml to the server's".to_owned());
    }
    Ok(roots)
}

fn format_time(at: UnixTime) -> String {
    let seconds = i64::try_from(at.as_secs()).ok();
    let time = seconds.and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok());
    time.and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_else(|| format!("second {} of Unix time", at.as_secs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ca_file_has_at_most_1_mib() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (bytes, words) in [(1_048_576, "contains no certificate"), (1_048_577, "more than 1 MiB")] {
            std::fs::write(file.path(), "\n".repeat(bytes)).unwrap();
            let why = roots_of_file(file.path()).unwrap_err();
            assert!(why.contains(words), "{why}");
        }
    }
}
