//! Certificates from a private authority, such as a company uses for its own object store.

use std::ops::Range;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose};
use time::OffsetDateTime;
use time::macros::datetime;
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ALL_VERSIONS, RootCertStore, ServerConfig, SupportedProtocolVersion};

/// A validity period that covers any time at which tests are run.
const LONG: Range<OffsetDateTime> = datetime!(2020-01-01 0:00 UTC)..datetime!(2120-01-01 0:00 UTC);

/// A certificate authority.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A server's certificate and its key.
pub struct Identity {
    certificate: rcgen::Certificate,
    key: KeyPair,
}

impl Authority {
    pub fn new(name: &str) -> anyhow::Result<Self> {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Ok(Self(CertifiedIssuer::self_signed(parameters, KeyPair::generate()?)?))
    }

    /// The authority's own certificate.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Signs a certificate for a server of these names or addresses.
    pub fn signed(&self, names: &[&str]) -> anyhow::Result<Identity> {
        self.signed_for(names, &LONG)
    }

    pub fn signed_for(&self, names: &[&str], valid: &Range<OffsetDateTime>) -> anyhow::Result<Identity> {
        let key = KeyPair::generate()?;
        let certificate = parameters(names, valid)?.signed_by(&key, &self.0)?;
        Ok(Identity { certificate, key })
    }
}

impl Identity {
    /// A self-signed certificate.
    pub fn self_signed(names: &[&str]) -> anyhow::Result<Self> {
        let key = KeyPair::generate()?;
        let certificate = parameters(names, &LONG)?.self_signed(&key)?;
        Ok(Self { certificate, key })
    }

    pub fn pem(&self) -> String {
        self.certificate.pem()
    }

    pub fn key_pem(&self) -> String {
        self.key.serialize_pem()
    }

    /// The TLS configuration of a server that presents this certificate.
    pub fn serving(&self) -> anyhow::Result<Arc<ServerConfig>> {
        self.serving_only(ALL_VERSIONS)
    }

    /// The same, for a server that also requires client certificates signed by this authority.
    pub fn serving_clients_of(&self, authority: &Authority) -> anyhow::Result<Arc<ServerConfig>> {
        let (mut roots, provider) = (RootCertStore::empty(), Arc::new(waybill_tls::provider()));
        roots.add(authority.0.der().clone())?;
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider)).build()?;
        let key = PrivatePkcs8KeyDer::from(self.key.serialize_der());
        let config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(ALL_VERSIONS)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(vec![self.certificate.der().clone()], key.into())?;
        Ok(Arc::new(config))
    }

    /// The same, for a server that supports only these versions of TLS.
    pub fn serving_only(&self, versions: &[&'static SupportedProtocolVersion]) -> anyhow::Result<Arc<ServerConfig>> {
        let key = PrivatePkcs8KeyDer::from(self.key.serialize_der());
        let config = ServerConfig::builder_with_provider(Arc::new(waybill_tls::provider()))
            .with_protocol_versions(versions)?
            .with_no_client_auth()
            .with_single_cert(vec![self.certificate.der().clone()], key.into())?;
        Ok(Arc::new(config))
    }
}

fn parameters(names: &[&str], valid: &Range<OffsetDateTime>) -> anyhow::Result<CertificateParams> {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut parameters = CertificateParams::new(names)?;
    parameters.distinguished_name.push(DnType::CommonName, "a store");
    (parameters.not_before, parameters.not_after) = (valid.start, valid.end);
    Ok(parameters)
}
