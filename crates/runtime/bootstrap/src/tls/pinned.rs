//! Accepts a server's certificate that is itself in the CA file, as curl does.
//!
//! The Web PKI rules refuse such a certificate if its issuer is missing from the file, or if it is
//! marked as a CA, as those of `openssl req -x509` are. But an operator who has put exactly this
//! certificate into the CA file trusts it.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
};

/// A server presents a certificate that another one has signed, and that is marked as a CA.
#[derive(Debug, thiserror::Error)]
#[error("it is marked as a CA; issue it with basicConstraints=CA:FALSE, or add it to the CA file")]
pub struct MarkedAsCa;

/// A verifier that applies the Web PKI rules, but also accepts the certificates of the CA file
/// themselves.
#[derive(Debug)]
pub(super) struct Verifier {
    usual: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl Verifier {
    pub fn new(
        roots: RootCertStore,
        trusted: Vec<CertificateDer<'static>>,
    ) -> Result<Self, VerifierBuilderError> {
        let usual = WebPkiServerVerifier::builder_with_provider(roots.into(), super::provider());
        Ok(Self {
            usual: usual.build()?,
            trusted,
        })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.usual.verify_server_cert(own, chain, name, ocsp, now);
        // webpki checks the validity dates before it returns one of these two errors, so the
        // certificate has not expired.
        let is_ca = match &verified {
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => false,
            Err(Error::InvalidCertificate(CertificateError::Other(why)))
                if matches!(why.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) =>
            {
                true
            }
            _ => return verified,
        };
        if self.trusted.contains(own) {
            verify_server_name(&ParsedCertificate::try_from(own)?, name)?;
            return Ok(ServerCertVerified::assertion());
        }

        let parsed = webpki::EndEntityCert::try_from(own);
        if is_ca && parsed.is_ok_and(|parsed| parsed.issuer() != parsed.subject()) {
            Err(CertificateError::Other(OtherError(Arc::new(MarkedAsCa))).into())
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, own, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, own, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn self_signed() -> CertificateDer<'static> {
        let mut params = rcgen::CertificateParams::new(["store.test".to_string()]).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(2000, 1, 1);
        let key = rcgen::KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().der().clone()
    }

    fn signed_by_unknown_ca() -> CertificateDer<'static> {
        let mut of_ca = rcgen::CertificateParams::default();
        of_ca
            .distinguished_name
            .push(rcgen::DnType::CommonName, "unknown");
        let ca = rcgen::Issuer::new(of_ca, rcgen::KeyPair::generate().unwrap());
        let mut params = rcgen::CertificateParams::new(["store.test".to_string()]).unwrap();
        params.not_after = rcgen::date_time_ymd(2000, 1, 1);
        let key = rcgen::KeyPair::generate().unwrap();
        params.signed_by(&key, &ca).unwrap().der().clone()
    }

    #[test]
    fn only_the_named_certificate_is_accepted_for_its_host_and_time() {
        check_named(self_signed(), self_signed());
        check_named(signed_by_unknown_ca(), signed_by_unknown_ca());
    }

    fn check_named(named: CertificateDer<'static>, other: CertificateDer<'static>) {
        let mut roots = RootCertStore::empty();
        roots.add(named.clone()).unwrap();
        let verifier = Verifier::new(roots, vec![named.clone()]).unwrap();
        let accepts = |own, host: &'static str, year: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 31_557_600));
            let host = host.try_into().unwrap();
            let verified = verifier.verify_server_cert(own, &[], &host, &[], now);
            verified.is_ok()
        };
        assert!(accepts(&named, "store.test", 1990));
        assert!(!accepts(&named, "store.test", 2010));
        assert!(!accepts(&named, "other.test", 1990));
        assert!(!accepts(&other, "store.test", 1990));
    }
}
