//! Fuzz tests for settings files, durations, tables of mounts and the requests of peers.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use futures_util::FutureExt;
use http::{HeaderValue, Request, StatusCode};
use testkit::fuzz::spell;
use testkit::fuzz_target;

use crate::mounts::{Lifetime, Mounts};
use crate::respond::forward;
use crate::settings::{Reader, Sources};
use crate::{Secret, SystemClock, durations, peer_layer, rebinding};

/// Every settings file is either rejected with a reason or read correctly.
#[test]
fn settings_files_are_read_or_rejected() {
    let words = [
        "[up]",
        "[",
        "]",
        "nodes",
        "=",
        "3",
        "\n",
        "\"",
        "[up.nodes]",
        "up_nodes",
        "UP_NODES",
        "true",
        "1e3",
        "-1",
        "\"3\"",
        "#",
        ".",
        "{",
        "}",
        "2026-01-01",
        "up",
    ];
    fuzz_target!(|input: &[u8]| {
        let text = String::from_utf8_lossy(&spell(input, &words)).into_owned();
        match Sources::new().with_file(&text) {
            Err(problem) => assert!(!problem.expected.is_empty(), "{text}"),
            Ok(sources) => {
                let mut reader = Reader::new(sources);
                let nodes: u32 = reader.parse("UP_NODES", 7, "a number");
                match reader.finish() {
                    Ok(_) => assert!(
                        nodes == 7 || text.contains(&nodes.to_string()),
                        "{nodes} from {text}"
                    ),
                    Err(problems) => assert!(!problems.0.is_empty(), "{text}"),
                }
            }
        }
    });
}

/// Formatting an accepted duration and parsing it again gives the same duration.
#[test]
fn durations_survive_formatting() {
    let words = [
        "1",
        "0",
        "-",
        "+",
        ".",
        "5",
        "h",
        "m",
        "s",
        "ms",
        "us",
        "µs",
        "ns",
        "99999999999999999999",
        " ",
        "d",
    ];
    fuzz_target!(|input: &[u8]| {
        let text = String::from_utf8_lossy(&spell(input, &words)).into_owned();
        if let Ok(duration) = durations::parse(&text) {
            assert_eq!(
                durations::parse(&durations::show(duration)),
                Ok(duration),
                "{text}"
            );
        }
    });
}

/// Whatever the earlier lines of a table of mounts are, the last mount at a path counts.
#[test]
fn tables_of_mounts_are_read() {
    let words = ["1 0 8:1 ", "/", "/v", " ", " - ", "tmpfs ", "\\040", "\n"];
    fuzz_target!(|input: &[u8]| {
        let text = String::from_utf8_lossy(&spell(input, &words)).into_owned();
        let mounts = Mounts::parse(&(text + "\n2 1 8:1 /named /v rw - xfs none rw"));
        assert_eq!(mounts.lifetime("/v".as_ref()), Lifetime::Lasting);
    });
}

/// No request without the cluster secret reaches a route of the cluster port.
#[test]
fn no_peer_is_accepted_without_the_secret() {
    use api::routes::{HEADER_AUTH, HEADER_CRC, HEADER_TIME};

    let names = [
        HEADER_TIME,
        HEADER_AUTH,
        HEADER_CRC,
        "content-length",
        "host",
    ];
    let signature = "0".repeat(64);
    let words = [
        "1700000000000",
        "18446744073709551615",
        "-",
        "+",
        ":",
        ".",
        "[",
        &signature,
    ];
    fuzz_target!(|input: &[u8]| {
        let mut request = Request::new(Body::empty());
        for (name, piece) in names.iter().cycle().zip(input.split(|byte| *byte == 255)) {
            if let Ok(value) = HeaderValue::from_bytes(&spell(piece, &words)) {
                request.headers_mut().append(*name, value);
            }
        }
        rebinding::is_suspicious(request.headers());

        let secret = Secret::new("sixteen bytes or more").unwrap();
        let router = peer_layer::guard(Router::new(), Some(secret), Arc::new(SystemClock::new()));
        let response = forward(&router, request).now_or_never().unwrap();
        assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
    });
}
