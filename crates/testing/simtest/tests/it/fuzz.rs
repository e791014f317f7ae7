//! Fuzz tests for the messages that a server decodes before it knows their sender.

use std::panic::AssertUnwindSafe;

use admin_api::recovery::offsite::{self, BackupRequest};
use bootstrap::seal::{Purpose, Sealer};
use bytes::Bytes;
use membership::admission::{Request, RootKey};
use simio::entropy::SeededEntropy;
use testkit::fuzz::damage;
use testkit::fuzz_target;

#[test]
fn backup_requests_are_decoded_or_refused() {
    fuzz_target!(|input: &[u8]| {
        if let Ok((request, _)) = offsite::decode::<BackupRequest>(&Bytes::copy_from_slice(input)) {
            let (again, _) = offsite::decode(&offsite::encode(&request, &[])).unwrap();
            assert_eq!(request, again);
        }
    });
}

/// A server that waits to join accepts no cluster secret from a caller without the root key.
#[test]
fn no_admission_succeeds_without_the_root_key() {
    // The side A of a key exchange, and the base point of Ed25519.
    let exchange = [&b"A\x58"[..], &[0x66; 31]].concat();
    let sealed = Sealer::new([&b"another key"[..]])
        .seal(&SeededEntropy::new(1), Purpose::Config, "name", &[b'x'; 32])
        .unwrap();
    let samples = [Request::Exchange(exchange.clone()), Request::Admit(sealed)];
    let samples = samples.map(|request| serde_json::to_vec(&request).unwrap());
    let respond = |message: &[u8]| {
        RootKey::new("root", b"password").respond("a:9002", message, &SeededEntropy::new(2))
    };
    let session = AssertUnwindSafe(respond(&exchange).unwrap().0);
    fuzz_target!(|input: &[u8]| {
        for sample in &samples {
            match serde_json::from_slice(&damage(sample, input)) {
                // The valid message is left out, because each exchange takes milliseconds.
                Ok(Request::Exchange(message)) if message != exchange => drop(respond(&message)),
                Ok(Request::Admit(sealed)) => assert!(session.open(&sealed).is_none()),
                _ => {}
            }
        }
    });
}
