//! The signatures of JSON Web Tokens (RFC 7515), and the published keys that verify them.
//!
//! Only RSA, ECDSA and EdDSA are accepted. HMAC is refused, because anybody could sign a token with
//! the published key.

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation};
use serde_json::{Map, Value};

/// The length of a coordinate on the curve P-521, in bytes.
const P521_BYTES: usize = 66;

/// A token whose signature has not been checked.
pub(crate) struct Jwt<'a> {
    text: &'a str,
    /// `None` for ES512, which the `jsonwebtoken` crate does not support.
    algorithm: Option<jsonwebtoken::Algorithm>,
    pub key_id: Option<String>,
    pub claims: Map<String, Value>,
}

/// A key of a provider.
pub(crate) struct PublicKey {
    pub id: Option<String>,
    material: Material,
}

enum Material {
    /// A key on the curve P-521, as an uncompressed point.
    P521(Vec<u8>),
    Other(DecodingKey),
}

impl<'a> Jwt<'a> {
    /// Returns `None` unless the text is a JWT with a known algorithm.
    pub fn parse(text: &'a str) -> Option<Self> {
        let header = URL_SAFE_NO_PAD.decode(text.split('.').next()?).ok()?;
        let header: Value = serde_json::from_slice(&header).ok()?;
        let algorithm = if header["alg"] == "ES512" && header["crit"].is_null() {
            None
        } else {
            Some(jsonwebtoken::decode_header(text).ok()?.alg)
        };
        Some(Self {
            text,
            algorithm,
            key_id: header["kid"].as_str().map(String::from),
            claims: jsonwebtoken::dangerous::insecure_decode_claims(text).ok()?,
        })
    }

    /// Checks only the signature, and none of the claims.
    pub fn is_signed_by(&self, key: &PublicKey) -> bool {
        if self.key_id.is_some() && key.id != self.key_id {
            return false;
        }
        match (self.algorithm, &key.material) {
            (Some(algorithm), Material::Other(key)) => {
                let mut signature_only = Validation::new(algorithm);
                signature_only.required_spec_claims.clear();
                signature_only.validate_exp = false;
                signature_only.validate_aud = false;
                jsonwebtoken::decode::<Map<String, Value>>(self.text, key, &signature_only).is_ok()
            }
            (None, Material::P521(point)) => {
                let (message, signature) = self.text.rsplit_once('.').unwrap_or_default();
                let signature = URL_SAFE_NO_PAD.decode(signature).unwrap_or_default();
                let key = UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point);
                key.verify(message.as_bytes(), &signature).is_ok()
            }
            _ => false,
        }
    }
}

impl PublicKey {
    /// Returns `None` for a key that is not for signatures, is symmetric, or is of an unknown kind.
    pub fn parse(key: Value) -> Option<Self> {
        if key["use"] == "enc" {
            return None;
        }
        let id = key["kid"].as_str().map(String::from);
        let material = if key["kty"] == "EC" && key["crv"] == "P-521" {
            Material::P521([vec![4], coordinate(&key["x"])?, coordinate(&key["y"])?].concat())
        } else {
            let key: Jwk = serde_json::from_value(key).ok()?;
            let key = DecodingKey::from_jwk(&key).ok();
            Material::Other(key.filter(|key| key.family() != AlgorithmFamily::Hmac)?)
        };
        Some(Self { id, material })
    }
}

/// Decodes a P-521 coordinate. Half of all coordinates begin with a zero byte, which some providers
/// leave out.
fn coordinate(text: &Value) -> Option<Vec<u8>> {
    let bytes = URL_SAFE_NO_PAD.decode(text.as_str()?).ok()?;
    Some([vec![0; P521_BYTES.checked_sub(bytes.len())?], bytes].concat())
}
