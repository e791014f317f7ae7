//! The certificate authorities (CAs) that a client trusts. They can come from several files, or
//! from text that is stored with a target.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::client::WantsClientCert;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};

use super::{TlsError, certificates, pem_text, pinned, provider, unusable, with_system_cas};

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// A set of trusted certificates.
#[derive(Clone, Debug, Default)]
pub struct Authorities(Vec<CertificateDer<'static>>);

impl Authorities {
    /// Reads a PEM file, or the files of a directory together with the CAs of the system. Blocks.
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        if path.is_dir() {
            with_system_cas(path).map(Self)
        } else {
            Self::read_file(path)
        }
    }

    pub(super) fn read_file(path: &Path) -> Result<Self, TlsError> {
        let found = Self(certificates(path)?);
        if found.roots().is_empty() {
            return Err(unusable(path, &"each certificate in it is damaged"));
        }
        Ok(found)
    }

    /// Parses text in PEM, which must have a usable certificate.
    pub fn parse(pem: &str) -> io::Result<Self> {
        let found: Result<_, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
        let found = found.ok().map(Self);
        let found = found.filter(|found| !found.roots().is_empty());
        found.ok_or_else(|| io::Error::other("expected the certificate of a CA in PEM"))
    }

    /// Trusts the certificates of `other` as well.
    pub fn add(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Returns whether no certificate is trusted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the configuration of a client that has no certificate of its own.
    pub fn client_config(self) -> io::Result<ClientConfig> {
        let mut config = self.builder()?.with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }

    pub(super) fn builder(self) -> io::Result<ConfigBuilder<ClientConfig, WantsClientCert>> {
        let verifier = pinned::Verifier::new(self.roots(), self.0).map_err(io::Error::other)?;
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?;
        Ok(builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier)))
    }

    pub(super) fn roots(&self) -> RootCertStore {
        let mut roots = RootCertStore::empty();
        // The bundle of a system can contain old roots that cannot be parsed.
        roots.add_parsable_certificates(self.0.iter().cloned());
        roots
    }
}

/// Returns [the certificates](only_certificates) of a PEM file, which must have a usable one.
pub fn read_certificates(path: &Path) -> Result<String, TlsError> {
    Authorities::read_file(path)?;
    Ok(only_certificates(&pem_text(path, "a certificate")?))
}

/// Returns a PEM text without its comments and private keys, and with the line ends of Unix.
pub fn only_certificates(pem: &str) -> String {
    let mut kept = String::new();
    for section in pem.split(BEGIN).skip(1) {
        if let Some((encoded, _)) = section.split_once(END) {
            let lines = Vec::from_iter(encoded.split_whitespace()).join("\n");
            kept += &format!("{BEGIN}\n{lines}\n{END}\n");
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_keys_and_comments_are_left_out() {
        let key = rcgen::KeyPair::generate().unwrap();
        let params = rcgen::CertificateParams::new(["ca.test".to_string()]).unwrap();
        let certificate = params.self_signed(&key).unwrap().pem();
        let key = key.serialize_pem();
        let text = format!("# first\n{certificate}{key}{certificate}").replace('\n', "\r\n");
        assert_eq!(only_certificates(&text), certificate.repeat(2));
        assert_eq!(Authorities::parse(&text).unwrap().0.len(), 2);
        for useless in [&key, "", &format!("{BEGIN}\nAAAA\n{END}\n")] {
            assert!(Authorities::parse(useless).is_err(), "{useless}");
        }
    }
}
