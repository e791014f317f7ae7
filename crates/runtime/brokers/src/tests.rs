//! Tests of what both clients share: deadlines, garbage and TLS.

use std::io::Write;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use crate::jobs::TIMEOUT;
use crate::mock::{Rig, assert_fails, hold_clock};

const PLAIN: [&str; 2] = ["kafka://b:1/t", "amqp://b:1?routing-key=k"];
const SECURE: [&str; 2] = ["kafka+tls://b:1/t", "amqps://b:1?routing-key=k"];

/// Returns a new CA in PEM, and a server with a certificate that this CA has signed for `host`.
fn authority(host: &str) -> (String, TlsAcceptor) {
    let ca_key = KeyPair::generate().unwrap();
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let pem = ca.self_signed(&ca_key).unwrap().pem();
    let key = KeyPair::generate().unwrap();
    let leaf = CertificateParams::new([host.to_owned()]).unwrap();
    let leaf = leaf.signed_by(&key, &Issuer::new(ca, ca_key)).unwrap();

    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let mut config = ServerConfig::builder_with_provider(default_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![leaf.der().clone()], key)
        .unwrap();
    // This makes the handshake fail if the client announces HTTP.
    config.alpn_protocols = vec![b"broker".to_vec()];
    (pem, Arc::new(config).into())
}

#[tokio::test(start_paused = true)]
async fn a_frozen_broker_fails_at_the_deadline_and_is_left_alone_afterwards() {
    for url in PLAIN {
        for start in [|rig: &Rig| rig.publish("a"), Rig::test] {
            let mut rig = Rig::new(url);
            rig.assert_no_connection().await;
            let began = Instant::now();
            let call = start(&rig);
            let mut stream = rig.accept("b:1").await;
            assert_fails(call, "does not respond within 10 s").await;
            stream.read_to_end(&mut Vec::new()).await.unwrap();
            assert_eq!(began.elapsed(), TIMEOUT);
            rig.assert_no_connection().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_connection_names_its_address() {
    for url in ["kafka://down:1/t", "amqp://down:1?exchange=e"] {
        let rig = Rig::new(url);
        assert_fails(rig.publish("a"), "to down:1 failed: connection refused").await;
        assert_fails(rig.test(), "to down:1 failed: connection refused").await;
    }
}

#[tokio::test(start_paused = true)]
async fn garbage_and_huge_lengths_fail_at_once() {
    let _held = hold_clock();
    for url in PLAIN {
        for garbage in [
            &b"HTTP/1.1 400 Bad Request\r\n\r\n"[..],
            b"\x15\x03\x03\x00\x02\x02\x50",
            b"\x01\x00\x00\xff\xff\xff\xff",
            b"\xff\xff\xff\xff",
            b"\0\0\0\0",
        ] {
            let mut rig = Rig::with_login(url);
            let call = rig.publish("a");
            let mut stream = rig.accept("b:1").await;
            stream.write_all(garbage).await.unwrap();
            assert_fails(call, "the response is not in").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn tls_never_falls_back_to_plain_text() {
    for url in SECURE {
        let mut rig = Rig::with_login(url);
        rig.broker.ca = Some(authority("b").0);
        let call = rig.publish("a");
        let mut stream = rig.accept("b:1").await;
        let handshake_record = 0x16;
        assert_eq!(stream.read_u8().await.unwrap(), handshake_record);
        stream.write_all(b"AMQP\0\0\x09\x01").await.unwrap();
        assert_fails(call, "does not speak TLS").await;
        rig.assert_no_connection().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_port_that_closes_during_the_handshake_may_not_expect_tls() {
    for url in SECURE {
        let mut rig = Rig::new(url);
        rig.broker.ca = Some(authority("b").0);
        let call = rig.publish("a");
        let mut stream = rig.accept("b:1").await;
        stream.read_u8().await.unwrap();
        drop(stream);
        assert_fails(call, "whether the port expects TLS").await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_certificate_is_checked_and_a_targets_own_ca_replaces_the_usual_one() {
    let _held = hold_clock();
    let (good, server) = authority("b");
    let (other, misnamed) = authority("elsewhere");
    #[rustfmt::skip]
    let cases = [
        // usual  own           server     error
        (&good,   None,         &server,   None),
        (&other,  Some(&good),  &server,   None),
        (&other,  None,         &server,   Some("no trusted CA has signed it")),
        (&good,   Some(&other), &server,   Some("no trusted CA has signed it")),
        (&other,  None,         &misnamed, Some("not valid for name")),
    ];
    for url in SECURE {
        for (usual, own, server, error) in cases {
            let mut file = tempfile::NamedTempFile::new().unwrap();
            file.write_all(usual.as_bytes()).unwrap();
            let mut rig = Rig::trusting(url, Some(file.path().into()));
            rig.broker.ca = own.cloned();
            let call = rig.publish("a");
            let accepted = server.accept(rig.accept("b:1").await).await;
            if let Some(error) = error {
                assert!(accepted.is_err());
                assert_fails(call, error).await;
            } else {
                // The first bytes of the broker's protocol arrive.
                accepted.unwrap().read_u64().await.unwrap();
                assert_fails(call, "has closed the connection").await;
            }
        }
    }
}
