//! The client's side of SCRAM, in which both sides prove that they know the password.
//!
//! Like Kafka's own client, it does not normalize the password, and uses no channel binding.
//!
//! Source: RFC 5802 and RFC 7677.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use api::broker::Login;
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;

/// Fewer iterations would make the password easy to guess from our proof, and more would let a
/// broker occupy a thread. Kafka itself allows 4,096 to 16,384.
const ITERATIONS: RangeInclusive<u32> = 4096..=65_536;

/// The hash function of a mechanism.
#[derive(Clone, Copy)]
pub(super) enum Hash {
    Sha256,
    Sha512,
}

/// An exchange that waits for the broker's challenge.
pub(super) struct Scram<'a> {
    pub hash: Hash,
    pub login: &'a Login,
    /// Random text without a comma.
    pub nonce: String,
}

/// The response to a challenge.
pub(super) struct Proof {
    /// The client's last message.
    pub message: String,
    server_key: hmac::Key,
    transcript: String,
}

impl Scram<'_> {
    pub fn first_message(&self) -> String {
        format!("n,,{}", self.introduction())
    }

    /// Responds to the broker's first message. Blocks for some milliseconds.
    pub fn prove(&self, challenge: &[u8]) -> Result<Proof, String> {
        let invalid = || "the broker sends an invalid SCRAM challenge".to_owned();
        let challenge = str::from_utf8(challenge).map_err(|_| invalid())?;
        let mut parts = challenge.split(',');
        let mut part = |name: &str| parts.next()?.strip_prefix(name);
        let nonce = part("r=").filter(|nonce| nonce.starts_with(&self.nonce));
        let salt = part("s=").and_then(|salt| BASE64.decode(salt).ok());
        let iterations = part("i=").and_then(|count| count.parse::<NonZeroU32>().ok());
        let (Some(nonce), Some(salt), Some(iterations)) = (nonce, salt, iterations) else {
            return Err(invalid());
        };
        if !ITERATIONS.contains(&iterations.get()) {
            return Err(format!(
                "the broker asks for {iterations} iterations of SCRAM; expected {} to {}",
                ITERATIONS.start(),
                ITERATIONS.end()
            ));
        }

        let (stretch, mac) = match self.hash {
            Hash::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
            Hash::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512),
        };
        let sign = |key: &[u8], text: &[u8]| hmac::sign(&hmac::Key::new(mac, key), text);
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        let password = self.login.password.as_bytes();
        pbkdf2::derive(stretch, iterations, &salt, password, &mut salted);
        let client_key = sign(&salted, b"Client Key");
        let stored_key = digest::digest(mac.digest_algorithm(), client_key.as_ref());

        // `biws` is the Base64 of `n,,`, with which the first message began.
        let unproved = format!("c=biws,r={nonce}");
        let transcript = format!("{},{challenge},{unproved}", self.introduction());
        let signature = sign(stored_key.as_ref(), transcript.as_bytes());
        let pairs = client_key.as_ref().iter().zip(signature.as_ref());
        let proof: Vec<u8> = pairs.map(|(key, signed)| key ^ signed).collect();
        Ok(Proof {
            message: format!("{unproved},p={}", BASE64.encode(proof)),
            server_key: hmac::Key::new(mac, sign(&salted, b"Server Key").as_ref()),
            transcript,
        })
    }

    fn introduction(&self) -> String {
        let user = self.login.user.replace('=', "=3D").replace(',', "=2C");
        format!("n={user},r={}", self.nonce)
    }
}

impl Proof {
    /// Checks the broker's last message.
    pub fn verify(&self, outcome: &[u8]) -> Result<(), String> {
        let first = outcome.split(|byte| *byte == b',').next();
        let signature = first.and_then(|part| BASE64.decode(part.strip_prefix(b"v=")?).ok());
        let signature = signature.unwrap_or_default();
        hmac::verify(&self.server_key, self.transcript.as_bytes(), &signature)
            .map_err(|_| "the broker does not prove that it knows the password".to_owned())
    }
}
