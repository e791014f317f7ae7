//! Everything that the servers derive from the cluster secret.
//!
//! Each server derives the same key of a certificate authority, and signs its own certificate with
//! it. So a server that has the secret needs nothing else to join, and no secret is ever sent.

use bootstrap::Secret;
use domain::member::{ANY_SERVER, server_address};
use hkdf::Hkdf;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use sha2::Sha256;

/// The bytes in front of the seed of an Ed25519 key in PKCS #8 (RFC 8410, section 10.3).
const ED25519_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The certificates for mutual TLS, in DER.
pub struct Certificates {
    /// The certificate of the authority.
    pub authority: Vec<u8>,
    /// The certificate of this server.
    pub certificate: Vec<u8>,
    /// Its private key.
    pub key: Vec<u8>,
}

fn bytes(secret: &Secret, purpose: &str) -> [u8; 32] {
    let hkdf = Hkdf::<Sha256>::new(Some(b"kvfs servers"), secret.expose());
    let mut bytes = [0; 32];
    hkdf.expand(purpose.as_bytes(), &mut bytes)
        .unwrap_or_else(|_| unreachable!("32 bytes are within HKDF's limit"));
    bytes
}

/// Returns the secret for `purpose`. It tells nothing about the cluster secret or other purposes.
pub fn derive(secret: &Secret, purpose: &str) -> Secret {
    Secret::new(&domain::id::hex(&bytes(secret, purpose)))
        .unwrap_or_else(|_| unreachable!("64 digits are long enough"))
}

/// Creates a certificate for the server `name`. It is valid from 1970 on and does not expire, so a
/// wrong clock does no harm.
pub fn certificates(secret: &Secret, name: &str) -> Result<Certificates, rcgen::Error> {
    let seed = bytes(secret, "certificate authority");
    let authority_key = KeyPair::try_from([ED25519_HEAD, &seed].concat())?;
    let mut authority = CertificateParams::default();
    authority
        .distinguished_name
        .push(DnType::CommonName, "kvfs cluster");
    authority.not_before = rcgen::date_time_ymd(1970, 1, 1);
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));

    let host = |address: &str| address.split(':').next().unwrap_or_default().to_string();
    let mut own = CertificateParams::new([host(&server_address(name)), host(ANY_SERVER)])?;
    own.distinguished_name.push(DnType::CommonName, name);
    own.not_before = authority.not_before;
    own.extended_key_usages = vec![ServerAuth, ClientAuth];
    let key = KeyPair::generate()?;
    Ok(Certificates {
        authority: authority.self_signed(&authority_key)?.der().to_vec(),
        certificate: own
            .signed_by(&key, &Issuer::new(authority, authority_key))?
            .der()
            .to_vec(),
        key: key.serialize_der(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_valid_for_a_clock_that_was_never_set() {
        let made = certificates(&Secret::new("0123456789abcdef").unwrap(), "a").unwrap();
        for der in [made.authority, made.certificate] {
            assert!(der.windows(13).any(|window| window == b"700101000000Z"));
        }
    }

    /// Servers of different releases must derive the same values.
    #[test]
    fn derived_secrets_never_change() {
        let secret = Secret::new("0123456789abcdef").unwrap();
        assert_eq!(
            derive(&secret, "admin token").expose(),
            b"ae047ad5637b1cd3e93aa1629bc1e56b083863c37a5d4a47d40ca6c1873c9fe7"
        );
    }
}
