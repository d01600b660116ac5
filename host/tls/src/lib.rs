//! TLS code shared by the clients for partners and databases. It verifies handshake signatures, and explains errors
//! caused by protocol versions, ciphers and certificates that rustls does not support.
//!
//! The caller decides whether a certificate is trusted.

use std::sync::Arc;

use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use tokio_rustls::rustls::{
    AlertDescription, CertificateError, DigitallySignedStruct, Error, OtherError, PeerIncompatible,
};

/// How an RSA key begins, and how long it is with 2,048 bits and the smallest exponent.
const RSA: &[u8] = b"\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01";
const SHORTEST_RSA_BYTES: usize = 287;

/// The algorithms of every TLS client and server. SECURITY.md says that none of them is post-quantum.
#[expect(deprecated, reason = "rustls deprecates ring only because it has no post-quantum algorithms")]
pub fn provider() -> CryptoProvider {
    crypto::ring::default_provider()
}

#[derive(Debug, thiserror::Error)]
#[error("the certificate's RSA key has fewer than 2,048 bits")]
struct ShortKey;

/// Verifies a handshake of TLS 1.2 by the certificate's key alone. Unlike rustls, it also takes a certificate of version 1.
pub fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = key_of(certificate)?;
    let key = webpki::RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    let mut fitting =
        algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signature.scheme).flat_map(|(_, fitting)| *fitting);
    if fitting.any(|algorithm| key.verify_signature(*algorithm, message, signature.signature()).is_ok()) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

/// Like [`verify_tls12_signature`], for TLS 1.3.
pub fn verify_tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    crypto::verify_tls13_signature_with_raw_key(message, &key_of(certificate)?, signature, algorithms)
}

fn key_of(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    let key = webpki::anchor_from_trusted_cert(certificate)
        .map_err(|_| CertificateError::BadEncoding)?
        .subject_public_key_info;
    if key.starts_with(RSA) && key.len() < SHORTEST_RSA_BYTES {
        return Err(CertificateError::Other(OtherError(Arc::new(ShortKey))).into());
    }
    // The library gives the key without the tag and the length of its DER sequence.
    let head = match u16::try_from(key.len()).map_err(|_| CertificateError::BadEncoding)?.to_be_bytes() {
        [0, low @ ..0x80] => vec![0x30, low],
        [0, low] => vec![0x30, 0x81, low],
        [high, low] => vec![0x30, 0x82, high, low],
    };
    Ok([head.as_slice(), &key].concat().into())
}

/// Says what a server does that Waybill does not support, and what its operator can change. `None` for any other failure.
pub fn unsupported(error: &Error) -> Option<&'static str> {
    Some(match error {
        Error::AlertReceived(AlertDescription::ProtocolVersion)
        | Error::PeerIncompatible(PeerIncompatible::ServerDoesNotSupportTls12Or13) => {
            "it supports neither TLS 1.2 nor 1.3; have one of them turned on"
        }
        Error::AlertReceived(AlertDescription::HandshakeFailure | AlertDescription::InsufficientSecurity)
        | Error::PeerIncompatible(_) => {
            "it supports none of Waybill's ciphers, which are those of TLS 1.3, and in TLS 1.2 ECDHE with \
             AES-GCM or ChaCha20. CBC, DHE, RSA key exchange and P-521 certificates are not supported; have a \
             cipher such as ECDHE-RSA-AES128-GCM-SHA256 turned on, with a certificate for RSA, P-256 or P-384"
        }
        Error::InvalidCertificate(CertificateError::Other(cause)) if cause.0.is::<ShortKey>() => {
            "its certificate has an RSA key of fewer than 2,048 bits; have one issued for a longer key"
        }
        Error::InvalidCertificate(CertificateError::Other(cause))
            if matches!(cause.0.downcast_ref(), Some(webpki::Error::UnsupportedCertVersion)) =>
        {
            "its certificate is of version 1, which cannot be verified by an authority; have one of version 3 issued, with a subjectAltName"
        }
        Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => {
            "its certificate is signed with SHA-1, or by another method that is not supported; have one issued with SHA-256"
        }
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. })
            if presented.is_empty() =>
        {
            "its certificate has only a common name, which is not sufficient; have one issued with the \
             server's name as its subjectAltName"
        }
        _ => return None,
    })
}

/// Says why a server's certificate is not trusted, and what fixes that. `setting` names the file of trusted authorities.
pub fn untrusted(error: &Error, setting: &str) -> Option<String> {
    let Error::InvalidCertificate(why) = error else { return None };
    Some(match why {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => format!(
            "no trusted authority has issued it; add {setting}=FILE to the url, with the certificate of its authority"
        ),
        CertificateError::Other(cause) if matches!(cause.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) => {
            format!(
                "it is marked as an authority's own; have one issued with basicConstraints=CA:FALSE and a subjectAltName, \
             and give it or its authority as {setting}=FILE in the url"
            )
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            format!("it is for another name ({why}); use that name in the url")
        }
        _ => format!("it is not valid ({why}); have a new one issued"),
    })
}

/// True if this host name or address is this machine's own, so that a connection crosses no network.
pub fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
}
