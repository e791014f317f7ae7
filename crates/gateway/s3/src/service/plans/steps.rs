//! Sends the steps of a plan to this listener, as requests of the plan's caller.
//!
//! A step takes the same way as a request from the network, except for the check of its signature.
//! So it is authorized, traced and audited under its own operation, with the caller's address and
//! session policy. Its request id is that of the plan, followed by its number.

use std::sync::atomic::{AtomicUsize, Ordering};

use api::headers::ACCEPT_OUTDATED;
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method};
use axum::response::Response;
use bootstrap::short_body;
use domain::BucketName;
use futures_util::future::BoxFuture;
use percent_encoding::percent_encode;
use platform::request_id;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::query::{ENCODED_PATH, encode};
use s3_wire::xml::Element;

use crate::service::context::{EXPECTED_OWNER, RequestContext};
use crate::service::operations::latest::Unchanged;
use crate::service::signer::Delegation;
use crate::service::{Listener, handle};

/// Maximum number of steps for one request. The number of a step has four digits.
const MAX_STEPS: usize = 9_999;

/// Maximum size of the response to a step, in bytes. A page of 1,000 of the longest keys fits.
const MAX_RESPONSE_BYTES: usize = 8 << 20;

/// Maximum length of the plan's request id in that of a step, which may have 64 characters.
const MAX_ID_CHARS: usize = 59;

/// The headers of the plan's request that each step gets. They describe the client, and not the
/// change, and the conditions of policies can ask for most of them.
const INHERITED: [&str; 5] = [
    "referer",
    "user-agent",
    "x-amz-content-sha256",
    ACCEPT_OUTDATED,
    EXPECTED_OWNER,
];

/// Names and values of parameters or headers, without percent-encoding.
pub(super) type Pairs<'a> = &'a [(&'a str, &'a str)];

/// Sends requests for the caller of a plan. Several can run at the same time.
pub(super) struct Steps<'a> {
    /// The request for the plan.
    pub call: &'a RequestContext<'a>,
    parts: &'a Parts,
    delegation: Delegation,
    sent: AtomicUsize,
}

/// An S3 request to the bucket of the plan. The default is a `GET` of the bucket.
#[derive(Default)]
pub(super) struct Step<'a> {
    pub method: Method,
    /// The bucket, in a plan that has none of its own.
    pub bucket: Option<&'a BucketName>,
    /// The object key. It is empty for a request about the bucket.
    pub key: &'a str,
    pub query: Pairs<'a>,
    pub headers: Pairs<'a>,
    /// The state in which the key must still be, for a copy or a delete.
    pub unchanged: Option<Unchanged>,
    pub body: Bytes,
}

/// The response to a step that has succeeded.
pub(super) struct Reply {
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Reply {
    /// Returns the value of a header, if it is printable ASCII.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

impl<'a> Steps<'a> {
    /// Fails if the request is not signed.
    pub fn of(call: &'a RequestContext<'a>, parts: &'a Parts) -> Result<Self> {
        let (Some(signer), Some(signing)) = (call.signer.clone(), call.origin.signing) else {
            return Err(Code::AccessDenied.into());
        };
        // Each step checks the caller's current policies. So the request as a whole need not fail
        // when they change, which a plan about the caller's own permissions even causes.
        call.audit.signer.lock().take();
        Ok(Self {
            call,
            parts,
            delegation: Delegation { signer, signing },
            sent: AtomicUsize::new(0),
        })
    }

    /// Sends an S3 request. An error has the code and the message that a client would have got.
    pub async fn s3(&self, step: Step<'_>) -> Result<Reply> {
        read(self.stream(step).await?).await
    }

    /// Like [`Self::s3`], for a response of any length. The caller reads its body.
    pub async fn stream(&self, step: Step<'_>) -> Result<Response> {
        let bucket = step.bucket.map_or_else(|| self.call.bucket_name(), Ok)?;
        let mut target = format!("/{bucket}");
        if !step.key.is_empty() {
            target += &format!("/{}", percent_encode(step.key.as_bytes(), ENCODED_PATH));
        }
        target += &format!("?{}", form(step.query));
        let mut request = self.request(step.method, &target, step.headers, step.body)?;
        if let Some(unchanged) = step.unchanged {
            request.extensions_mut().insert(unchanged);
        }
        self.send(request).await
    }

    /// Calls an action of IAM, and returns its XML document.
    pub async fn iam(&self, action: &str, parameters: Pairs<'_>) -> Result<Bytes> {
        let body = form(&[&[("Action", action)], parameters].concat());
        let request = self.request(Method::POST, "/", &[], body.into())?;
        Ok(read(self.send(request).await?).await?.body)
    }

    async fn send(&self, request: Request) -> Result<Response> {
        let number = self.sent.fetch_add(1, Ordering::Relaxed) + 1;
        if number > MAX_STEPS {
            let message = format!("A request for a plan can take at most {MAX_STEPS} steps.");
            return Err(S3Error::new(Code::InvalidRequest, message));
        }
        let id = request_id::current().unwrap_or_default();
        let id = format!("{id:.MAX_ID_CHARS$}-{number:04}");

        let response = respond(self.call.listener, request);
        let response = request_id::scope(Some(id.into()), response).await;
        let refusal = response.extensions().get::<Code>().copied();
        match refusal {
            Some(code) => Err(error(code, &read(response).await?.body)),
            None => Ok(response),
        }
    }

    fn request(
        &self,
        method: Method,
        target: &str,
        headers: Pairs<'_>,
        body: Bytes,
    ) -> Result<Request> {
        let invalid = |what: &str| {
            let message = format!("A step of the plan has an invalid {what}.");
            S3Error::new(Code::InvalidRequest, message)
        };
        let length = HeaderValue::from(body.len());
        let mut request = Request::new(Body::from(body));
        *request.method_mut() = method;
        *request.uri_mut() = target.parse().map_err(|_| invalid("address"))?;
        // The extensions have the client's address and the facts about its connection.
        *request.extensions_mut() = self.parts.extensions.clone();
        request.extensions_mut().insert(self.delegation.clone());

        let all = request.headers_mut();
        all.insert("content-length", length);
        for name in INHERITED {
            if let Some(value) = self.parts.headers.get(name) {
                all.insert(name, value.clone());
            }
        }
        for (name, value) in headers {
            let name = HeaderName::try_from(*name).map_err(|_| invalid("header"))?;
            let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid("header"))?;
            all.append(name, value);
        }
        Ok(request)
    }
}

/// Handles a step. The future is boxed, because the handler of requests calls itself through it.
fn respond(listener: &Listener, request: Request) -> BoxFuture<'_, Response> {
    Box::pin(handle(listener, request))
}

async fn read(response: Response) -> Result<Reply> {
    let (head, body) = response.into_parts();
    let body = short_body::read(body, MAX_RESPONSE_BYTES).await;
    Ok(Reply {
        headers: head.headers,
        body: body.ok_or(Code::InternalError)?,
    })
}

fn form(pairs: Pairs<'_>) -> String {
    let pair = |(name, value): &(&str, &str)| format!("{name}={}", encode(value.as_bytes()));
    pairs.iter().map(pair).collect::<Vec<_>>().join("&")
}

/// Returns the error in a document of S3 or IAM. The response to a `HEAD` has no document.
fn error(code: Code, document: &[u8]) -> S3Error {
    let message = || {
        let root = Element::parse(document, "Error");
        let root = root.or_else(|_| Element::parse(document, "ErrorResponse"));
        let root = root.ok()?;
        let error = root.all("Error").next().unwrap_or(&root);
        Some(error.text_of("Message").ok()??.to_string())
    };
    message().map_or_else(|| code.into(), |message| S3Error::new(code, message))
}
