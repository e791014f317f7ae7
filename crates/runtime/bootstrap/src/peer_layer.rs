//! Authenticates requests between the processes of a cluster. A request without a valid signature
//! is rejected before its route is looked up.
//!
//! `domain::peer_auth` defines what is signed. If the signature is valid, but its time differs too
//! much from this process's clock, the two clocks disagree. Then the response contains this
//! process's time, signed together with the rejected signature, and the sender retries with a
//! corrected time. Before that response, the request's body is read and discarded, because a client
//! that is still sending could miss the response.
//!
//! The signature covers the length and the CRC-32C of the body. [`CheckedBody`] verifies both. The
//! exception is `PUT`, which stores a chunk. Its handlers verify the bytes themselves, because they
//! may read the body only after they have reserved memory for it.
//!
//! Without a secret, all requests are accepted. That is only allowed for processes that listen on
//! loopback, and the caller of [`guard`] logs a warning.

use std::sync::Arc;
use std::time::Duration;

use api::routes;
use api::routes::{HEADER_AUTH, HEADER_CRC, HEADER_TIME};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state, map_request};
use axum::response::{IntoResponse, Response};
use domain::Crc32c;
use domain::peer_auth::{self, PeerError, Signed};
use http::{HeaderMap, Method, StatusCode, header};
use http_body_util::BodyExt;
use platform::Clock;

use crate::Secret;
use crate::anonymous::mark_caller_known;
use crate::checked_body::CheckedBody;

/// Adds the check of `secret` to `inner`. Rejected requests reach no route and no fallback.
pub fn guard(inner: Router, secret: Option<Secret>, clock: Arc<dyn Clock>) -> Router {
    let Some(secret) = secret else {
        return inner.layer(map_request(async |request: Request| {
            mark_caller_known(request.extensions());
            request
        }));
    };
    let guard = Arc::new(Guard { secret, clock });
    Router::new()
        .fallback_service(inner)
        .layer(from_fn_with_state(guard, check))
}

/// The cluster secret, and the signature of a request with the header `Upgrade`. The request's
/// handler derives a key from both, which authenticates the later messages on the upgraded
/// connection.
#[derive(Clone)]
pub struct SignedOpening {
    /// The cluster secret.
    pub secret: Secret,
    /// The signature.
    pub signature: String,
}

struct Guard {
    secret: Secret,
    clock: Arc<dyn Clock>,
}

async fn check(State(guard): State<Arc<Guard>>, mut request: Request, next: Next) -> Response {
    let now_ms = guard.clock.wall_ms();
    let target = request
        .uri()
        .path_and_query()
        .map_or("/", |target| target.as_str());

    let signature = text(request.headers(), HEADER_AUTH);
    match verify(&guard.secret, &request, target, signature, now_ms) {
        Ok(()) => {
            mark_caller_known(request.extensions());
            if request.headers().contains_key(header::UPGRADE) {
                let opening = SignedOpening {
                    secret: guard.secret.clone(),
                    signature: signature.into(),
                };
                request.extensions_mut().insert(opening);
            }
            match with_checked_body(request) {
                Ok(request) => next.run(request).await,
                Err(reason) => (StatusCode::UNAUTHORIZED, format!("{reason}\n")).into_response(),
            }
        }
        Err(error @ PeerError::Mismatch) => refusal(error),
        Err(error @ PeerError::Skewed) => {
            let ours = peer_auth::sign(
                guard.secret.expose(),
                &peer_auth::time_reply(target, now_ms, signature),
            );
            mark_caller_known(request.extensions());
            drain(request.into_body()).await;
            (
                [(HEADER_TIME, now_ms.to_string()), (HEADER_AUTH, ours)],
                refusal(error),
            )
                .into_response()
        }
    }
}

fn verify(
    secret: &Secret,
    request: &Request,
    target: &str,
    signature: &str,
    now_ms: u64,
) -> Result<(), PeerError> {
    let headers = request.headers();
    let time_ms = text(headers, HEADER_TIME)
        .parse()
        .map_err(|_| PeerError::Mismatch)?;
    let length = text(headers, header::CONTENT_LENGTH.as_str());
    let what = Signed {
        method: request.method().as_str(),
        target,
        time_ms,
        length,
        crc: text(headers, HEADER_CRC),
    };
    peer_auth::verify(secret.expose(), &what, signature, now_ms)
}

/// Returns the request with a body that verifies its signed checksum.
fn with_checked_body(request: Request) -> Result<Request, &'static str> {
    let headers = request.headers();
    let length: Option<u64> = text(headers, header::CONTENT_LENGTH.as_str()).parse().ok();
    let has_body = length.unwrap_or(0) > 0 || headers.contains_key(header::TRANSFER_ENCODING);
    if request.method() == Method::PUT || !has_body {
        return Ok(request);
    }
    let crc: Crc32c = text(headers, HEADER_CRC).parse().map_err(|_| {
        "the signature must cover the body: send its CRC-32C as X-KVFS-Crc32c \
             (8 lowercase hex digits)"
    })?;
    Ok(request.map(|body| CheckedBody::body(body, length, crc)))
}

fn refusal(error: PeerError) -> Response {
    (
        StatusCode::UNAUTHORIZED,
        format!("{error}; all processes need the same KVFS_CLUSTER_SECRET\n"),
    )
        .into_response()
}

/// Returns the value of a header. A header that occurs twice counts as empty. Otherwise the
/// signature could cover one value, while a handler uses the other.
fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (Some(only), None) => only.to_str().unwrap_or(""),
        _ => "",
    }
}

/// Reads and discards a body, up to the maximum size of a chunk.
async fn drain(mut body: Body) {
    let mut left = domain::chunking::MAX_CHUNK_BYTES as usize;
    while let Ok(Some(Ok(frame))) = tokio::time::timeout(Duration::from_secs(2), body.frame()).await
    {
        match frame.data_ref().map_or(0, |data| data.len()) {
            more if more > left => return,
            more => left -= more,
        }
    }
}

/// Returns the headers that sign a request with `secret`, for clients and tests.
pub fn signed_headers(secret: &Secret, what: &Signed<'_>) -> [(&'static str, String); 2] {
    [
        (routes::HEADER_TIME, what.time_ms.to_string()),
        (routes::HEADER_AUTH, peer_auth::sign(secret.expose(), what)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::get;
    use tower::ServiceExt;

    struct At(u64);

    impl Clock for At {
        fn wall_ms(&self) -> u64 {
            self.0
        }
        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }
    }

    const NOW: u64 = 1_700_000_000_000;

    fn router(secret: Option<&Secret>) -> Router {
        let inner = Router::new().route("/known", get(|| async { "inside" }));
        guard(inner, secret.cloned(), Arc::new(At(NOW)))
    }

    async fn send_request(router: Router, path: &str, signed: Option<(&Secret, u64)>) -> Response {
        let mut request = Request::get(path);
        if let Some((secret, time_ms)) = signed {
            let what = Signed {
                method: "GET",
                target: path,
                time_ms,
                length: "",
                crc: "",
            };
            for (name, value) in signed_headers(secret, &what) {
                request = request.header(name, value);
            }
        }

        router
            .oneshot(request.body(Body::empty()).unwrap())
            .await
            .unwrap()
    }

    #[tokio::test]
    async fn guard_accepts_only_valid_signatures() {
        let (ours, other) = (
            Secret::new("sixteen bytes or more").unwrap(),
            Secret::new("quite another secret").unwrap(),
        );
        #[rustfmt::skip]
        let cases = [
            ("signed", "/known?a=b", Some((&ours, NOW)), 200),
            ("unsigned", "/known", None, 401),
            ("under another secret", "/known", Some((&other, NOW)), 401),
            ("by a clock ten minutes behind", "/known", Some((&ours, NOW - 600_000)), 401),
            ("unknown path, signed", "/unknown", Some((&ours, NOW)), 404),
            ("unknown path, unsigned", "/unknown", None, 401),
        ];
        for (case, path, signed, status) in cases {
            assert_eq!(
                send_request(router(Some(&ours)), path, signed)
                    .await
                    .status(),
                status,
                "{case}"
            );
        }

        assert_eq!(
            send_request(router(None), "/known", None).await.status(),
            200,
            "without a secret, all requests are accepted"
        );
    }

    #[tokio::test]
    async fn response_to_wrong_time_contains_signed_time() {
        let secret = Secret::new("sixteen bytes or more").unwrap();
        let what = Signed {
            method: "GET",
            target: "/known",
            time_ms: 5,
            length: "",
            crc: "",
        };

        let asked = peer_auth::sign(secret.expose(), &what);
        let reply = send_request(router(Some(&secret)), "/known", Some((&secret, 5))).await;
        assert_eq!(text(reply.headers(), HEADER_TIME), NOW.to_string());
        let expected = peer_auth::sign(
            secret.expose(),
            &peer_auth::time_reply("/known", NOW, &asked),
        );
        assert_eq!(text(reply.headers(), HEADER_AUTH), expected);
    }

    #[tokio::test]
    async fn repeated_header_is_rejected() {
        let secret = Secret::new("sixteen bytes or more").unwrap();
        let what = Signed {
            method: "GET",
            target: "/known",
            time_ms: NOW,
            length: "",
            crc: "",
        };

        let [time, auth] = signed_headers(&secret, &what);
        let request = Request::get("/known")
            .header(time.0, time.1.clone())
            .header(time.0, time.1)
            .header(auth.0, auth.1);
        let reply = router(Some(&secret))
            .oneshot(request.body(Body::empty()).unwrap())
            .await
            .unwrap();
        assert_eq!(reply.status(), 401);
    }
}
