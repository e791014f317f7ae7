//! Describes an object that is known only from a copy of a store's metadata, as in a backup. The
//! description gives the headers that store the object again, and finds out whether a bucket
//! already has it.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::{NativeError, Payload, bare_etag};
use domain::encryption::Encryption;
use domain::record::ObjectRow;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use s3_wire::encryption::{TARGET, describe};
use s3_wire::query::encode;
use sha2::{Digest, Sha256};

use super::Listed;
use crate::error::{Result, TransferError};
use crate::headers::other_header;
use crate::parts::is_md5;
use crate::remote::{Remote, Request, text};

/// Everything that a copy of an object keeps, besides its content. ACLs and locks are not kept.
pub struct Description {
    bytes: u64,
    etag: String,
    headers: HeaderMap,
    tags: BTreeMap<String, String>,
    encryption: Option<Encryption>,
}

/// What a bucket has under a key, in comparison with a [`Description`].
#[derive(Debug, PartialEq, Eq)]
pub enum Likeness {
    /// There is no current object, or the caller may not see it.
    NotFound,
    /// The object has the described content and attributes.
    Equal,
    /// The object differs. The text names a difference, such as `content`.
    Different(String),
    /// Only the content can tell, because the ETags were computed in different ways.
    Undecided {
        /// The ETag of the object in the bucket, with its quotes.
        etag: String,
    },
}

impl Description {
    /// Describes an object with these stored headers and tags, whose body has this encryption.
    pub fn of(
        object: &ObjectRow,
        stored_headers: &[(String, String)],
        tags: Vec<(String, String)>,
        encryption: Option<Encryption>,
    ) -> Result<Self> {
        let mut headers = HeaderMap::new();
        for (name, value) in stored_headers {
            if name != "content-type" || !value.is_empty() {
                insert(&mut headers, name, value)?;
            }
        }
        Ok(Self {
            bytes: object.size,
            etag: object.etag.clone(),
            headers,
            tags: tags.into_iter().collect(),
            encryption,
        })
    }

    /// Returns the headers of a request that stores the object.
    pub fn put_headers(&self) -> Result<HeaderMap> {
        let mut headers = self.headers.clone();
        if !self.tags.is_empty() {
            let pairs = self.tags.iter().map(|(name, value)| {
                format!("{}={}", encode(name.as_bytes()), encode(value.as_bytes()))
            });
            insert(
                &mut headers,
                "x-amz-tagging",
                &Vec::from_iter(pairs).join("&"),
            )?;
        }
        self.add_encryption(&mut headers)?;
        Ok(headers)
    }

    /// Compares the current object under a key with this description.
    pub fn compare<'a>(
        &'a self,
        store: &'a Remote,
        bucket: &'a str,
        key: &'a str,
    ) -> BoxFuture<'a, Result<Likeness>> {
        Box::pin(async move {
            let head = self.read_request(Method::HEAD, bucket, key)?;
            let found = match store.call(&head, b"").await {
                Ok(found) => found,
                Err(error) => {
                    return match error.status() {
                        Some(StatusCode::NOT_FOUND | StatusCode::FORBIDDEN) => {
                            Ok(Likeness::NotFound)
                        }
                        // Only one of the two has SSE-C, or their keys differ.
                        Some(StatusCode::BAD_REQUEST) => {
                            Ok(Likeness::Different("encryption".into()))
                        }
                        _ => Err(error),
                    };
                }
            };
            if let Some(difference) = self.difference(&found) {
                return Ok(Likeness::Different(difference));
            }

            let mut tags = BTreeMap::new();
            if !self.tags.is_empty() || found.contains_key("x-amz-tagging-count") {
                let object = Listed {
                    key: key.into(),
                    ..Listed::default()
                };
                tags = store.tags(bucket, &object).await?;
            }
            if tags != self.tags {
                return Ok(Likeness::Different("tags".into()));
            }
            Ok(self.compare_etag(text(&found, "etag").unwrap_or_default()))
        })
    }

    /// Downloads the object that [`Self::compare`] has left undecided, and returns its SHA-256.
    /// Fails if the object no longer has this ETag.
    pub fn digest_in<'a>(
        &'a self,
        store: &'a Remote,
        bucket: &'a str,
        key: &'a str,
        etag: &'a str,
    ) -> BoxFuture<'a, Result<[u8; 32]>> {
        Box::pin(async move {
            let request = self.read_request(Method::GET, bucket, key)?;
            let request = request.header("if-match", etag)?.for_stored_bytes();
            store.retrying(|| digest(store, &request)).await
        })
    }

    fn add_encryption(&self, headers: &mut HeaderMap) -> Result<()> {
        for (name, value) in self.encryption.iter().flat_map(describe) {
            insert(headers, name, &value)?;
        }
        if let Some(Encryption::Client(key)) = &self.encryption {
            let name = format!("{TARGET}-customer-key");
            insert(headers, &name, &STANDARD.encode(key.0))?;
        }
        Ok(())
    }

    /// Returns a request that reads the object. Only SSE-C needs headers for that.
    fn read_request<'a>(
        &self,
        method: Method,
        bucket: &'a str,
        key: &'a str,
    ) -> Result<Request<'a>> {
        let mut request = Request::new(method, bucket, key);
        if matches!(self.encryption, Some(Encryption::Client(_))) {
            self.add_encryption(&mut request.headers)?;
        }
        Ok(request)
    }

    /// Names a difference to the object that has these headers. If the described object is not
    /// encrypted, its copy may be, because a bucket can encrypt all new objects.
    fn difference(&self, found: &HeaderMap) -> Option<String> {
        let bytes = text(found, "content-length").and_then(|length| length.parse::<u64>().ok());
        if bytes != Some(self.bytes) {
            return Some("content".into());
        }
        let mut wanted = self.encryption.iter().flat_map(describe);
        if !wanted.all(|(name, value)| text(found, name) == Some(value.as_str())) {
            return Some("encryption".into());
        }
        other_header(&self.headers, found).map(|name| format!("header {name}"))
    }

    fn compare_etag(&self, quoted: &str) -> Likeness {
        let etag = bare_etag(quoted);
        // Over S3, the native ETag of an object with one chunk is shown with the suffix `-1`.
        if etag == self.etag || etag.strip_suffix("-1") == Some(self.etag.as_str()) {
            Likeness::Equal
        } else if is_md5(etag) && is_md5(&self.etag) {
            Likeness::Different("content".into())
        } else {
            Likeness::Undecided {
                etag: format!("\"{etag}\""),
            }
        }
    }
}

async fn digest(store: &Remote, request: &Request<'_>) -> Result<[u8; 32]> {
    let mut download = store.send(request, Payload::EMPTY).await?;
    let mut digest = Sha256::new();
    while let Some(piece) = download.next().await.map_err(NativeError::from)? {
        digest.update(&piece);
    }
    Ok(digest.finalize().into())
}

/// Sets a header from the text in which kvfs stores it. The error does not show the value, which
/// can be a key.
fn insert(headers: &mut HeaderMap, name: &str, value: &str) -> Result<()> {
    let invalid = || TransferError::Invalid(format!("its header {name:?} cannot be sent"));
    let value = HeaderValue::from_bytes(&s3_wire::attributes::header_bytes(value));
    headers.insert(
        HeaderName::from_bytes(name.as_bytes()).map_err(|_| invalid())?,
        value.map_err(|_| invalid())?,
    );
    Ok(())
}
