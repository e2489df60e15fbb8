//! Verifies a server's certificate as far as `sslmode` requires.
//!
//! rustls follows the Web PKI rules. Like libpq, this verifier also accepts the certificates that
//! the recipes in PostgreSQL's manual produce: X.509 version 1, self-signed, or named only by their
//! common name.
//!
//! Invariant: in every mode, the server proves that it has the key of the certificate that it presents.
//! Channel binding depends on this.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use webpki::RawPublicKeyEntity;
use x509_cert::der::oid::db::{rfc4519, rfc5280};
use x509_cert::der::{Decode, Encode};
use x509_cert::{Certificate, TbsCertificate};

#[derive(Debug)]
pub(super) struct Verifier {
    pub algorithms: WebPkiSupportedAlgorithms,
    /// `None` accepts any certificate, which protects only against eavesdropping.
    pub trust: Option<Trust>,
}

#[derive(Debug)]
pub(super) struct Trust {
    pub chain: Arc<WebPkiServerVerifier>,
    /// The certificates in `sslrootcert`. This is empty if the system's roots are used.
    pub own_roots: Vec<CertificateDer<'static>>,
    pub checks_name: bool,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trust) = &self.trust else { return Ok(ServerCertVerified::assertion()) };
        let is_root = trust.own_roots.iter().any(|root| root.as_ref() == certificate.as_ref());
        let named = if is_root && parse(certificate).is_ok_and(|it| it.issuer() == it.subject()) {
            check_dates(&parse(certificate)?, now)?;
            ParsedCertificate::try_from(certificate).and_then(|it| verify_server_name(&it, name))
        } else {
            // rustls checks the name last, so an error about the name means that the chain is valid.
            match trust.chain.verify_server_cert(certificate, intermediates, name, ocsp, now) {
                Err(error) if !is_about_name(&error) => return Err(error),
                verified => verified.map(drop),
            }
        };
        let is_accepted = !trust.checks_name
            || named.is_ok()
            || !trust.own_roots.is_empty() && has_common_name(&parse(certificate)?, name);
        if is_accepted { Ok(()) } else { named }.map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(certificate).is_ok() {
            return verify_tls12_signature(message, certificate, signed, &self.algorithms);
        }
        let key = public_key(certificate)?;
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2, a signature scheme can map to several algorithms, so try each of them.
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|it| key.verify_signature(*it, message, signed.signature()).is_ok()) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(certificate).is_ok() {
            return verify_tls13_signature(message, certificate, signed, &self.algorithms);
        }
        let key = public_key(certificate)?;
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Parses a certificate of any version. rustls parses only version 3.
fn parse(certificate: &CertificateDer<'_>) -> Result<TbsCertificate, CertificateError> {
    let parsed = Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed.tbs_certificate().clone())
}

fn public_key(
    certificate: &CertificateDer<'_>,
) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
    let key = parse(certificate)?.subject_public_key_info().to_der();
    key.map(Into::into).map_err(|_| CertificateError::BadEncoding)
}

fn check_dates(certificate: &TbsCertificate, now: UnixTime) -> Result<(), CertificateError> {
    if now.as_secs() < certificate.validity().not_before.to_unix_duration().as_secs() {
        return Err(CertificateError::NotValidYet);
    }
    if now.as_secs() > certificate.validity().not_after.to_unix_duration().as_secs() {
        return Err(CertificateError::Expired);
    }
    Ok(())
}

fn is_about_name(error: &Error) -> bool {
    use CertificateError::{NotValidForName, NotValidForNameContext};
    matches!(error, Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }))
}

/// Returns whether the certificate has no alternative names, and its common name matches `host`.
fn has_common_name(certificate: &TbsCertificate, host: &ServerName<'_>) -> bool {
    let mut extensions = certificate.extensions().into_iter().flatten();
    if extensions.any(|extension| extension.extn_id == rfc5280::ID_CE_SUBJECT_ALT_NAME) {
        return false;
    }
    let mut attributes = certificate.subject().iter();
    let Some(common) = attributes.find(|it| it.oid == rfc4519::CN) else { return false };
    let (common, text) = (common.value.value(), host.to_str());
    // A wildcard stands for exactly one label of a host name.
    let parent = text.split_once('.').filter(|_| matches!(host, ServerName::DnsName(_)));
    match (common.strip_prefix(b"*."), parent) {
        (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent.as_bytes()),
        _ => common.eq_ignore_ascii_case(text.as_bytes()),
    }
}
