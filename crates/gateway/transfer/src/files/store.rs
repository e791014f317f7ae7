//! Sends the requests of a file copy over either API of kvfs: S3, or its native HTTP API.

use api::headers::CONTENT_LENGTH_COPY;
use client::{Download, Native, NativeError, Payload, bare_etag};
use futures_util::future::BoxFuture;
use http::{HeaderMap, Method};

use super::objects::{Listed, Objects};
use super::{Contents, Entry};
use crate::error::{Result, TransferError};
use crate::listing::UNNAMED;
use crate::remote::{Remote, Request, text};

/// A kvfs, and the API that is used.
#[derive(Clone)]
pub enum Store {
    /// S3, with an access key.
    S3(Remote),
    /// The native API, with a key that signs URLs. It can only upload and download.
    Native(Native),
}

impl Store {
    /// Lets the client list a store whose metadata is outdated. Such a listing lacks the newer
    /// objects, so the caller must delete nothing on account of it.
    pub fn accepting_outdated(self) -> Self {
        match self {
            Self::S3(store) => Self::S3(store.accepting_outdated()),
            Self::Native(native) => Self::Native(native.accepting_outdated()),
        }
    }

    /// Creates the bucket for a put if it is missing, and returns whether it is new. The native API
    /// creates the bucket during the put itself.
    pub fn provide_bucket<'a>(&'a self, bucket: &'a str) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let store = match self {
                Self::S3(store) => store,
                Self::Native(native) => return lacks_bucket(native, bucket).await,
            };
            let request = |method| Request::new(method, bucket, "");
            match store.call(&request(Method::HEAD), b"").await {
                Err(error) if error.is_not_found() => {
                    store.call(&request(Method::PUT), b"").await.map(|_| true)
                }
                Err(error) if error.is_transient() => Err(error),
                // Ignore other refusals, because a writer needs no permission to see the bucket.
                _ => Ok(false),
            }
        })
    }

    /// Returns whether any key begins with `prefix`.
    pub fn has_prefix<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
    ) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            Ok(match self {
                Self::S3(store) => Objects::current(store, bucket, prefix)
                    .read()
                    .await?
                    .is_some(),
                Self::Native(native) => {
                    let page = native.list(bucket, prefix.as_bytes(), None).await?;
                    !page.objects.is_empty()
                }
            })
        })
    }

    pub(super) fn s3(&self) -> Result<&Remote> {
        match self {
            Self::S3(store) => Ok(store),
            Self::Native(_) => Err(TransferError::Invalid(
                "this needs an access key: sign in with `kvfs login URL`".into(),
            )),
        }
    }

    pub(super) async fn entry(&self, bucket: &str, key: &[u8]) -> Result<Entry> {
        let found = match self {
            Self::S3(store) => {
                let request = Request::new(Method::HEAD, bucket, utf8(key)?).for_stored_bytes();
                store.call_head(&request).await?
            }
            Self::Native(native) => native.head(bucket, key).await?,
        };
        let value = |name| text(&found, name).unwrap_or_default();
        let length = text(&found, CONTENT_LENGTH_COPY).unwrap_or(value("content-length"));
        Ok(Entry {
            bytes: length.parse().unwrap_or(0),
            etag: bare_etag(value("etag")).into(),
        })
    }

    /// Begins a download, with one attempt. Its headers include the checksum of the object.
    pub(super) async fn get(&self, bucket: &str, key: &[u8]) -> Result<Download> {
        match self {
            Self::S3(store) => {
                let request = Request::new(Method::GET, bucket, utf8(key)?).for_stored_bytes();
                let request = request.header("x-amz-checksum-mode", "ENABLED")?;
                store.send(&request, Payload::EMPTY).await
            }
            Self::Native(native) => Ok(native.get(bucket, key, HeaderMap::new()).await?),
        }
    }

    pub(super) async fn list(&self, bucket: &str, prefix: &[u8]) -> Result<Contents> {
        let mut contents = Contents::default();
        let mut add = |key: &[u8], bytes, etag| {
            let name = key.strip_prefix(prefix).ok_or_else(invalid_key)?;
            contents.entries.insert(name.into(), Entry { bytes, etag });
            contents.check_size()
        };
        match self {
            Self::S3(store) => {
                let mut objects = Objects::current(store, bucket, utf8(prefix)?);
                while let Some(object) = objects.read().await? {
                    add(object.key.as_bytes(), object.bytes, object.etag)?;
                }
                contents.problems.extend(objects.left_out());
            }
            Self::Native(native) => {
                let mut next = Some(String::new());
                while let Some(after) = next {
                    let page = native.list(bucket, prefix, Some(&after)).await?;
                    for object in page.objects {
                        let key = object.key_hex.as_deref().map(from_hex).transpose()?;
                        add(&key.unwrap_or(object.key.into()), object.size, object.etag)?;
                    }
                    next = page.next;
                }
            }
        }
        Ok(contents)
    }
}

impl Entry {
    pub(super) fn object(&self, key: &[u8]) -> Result<Listed> {
        Ok(Listed {
            key: utf8(key)?.into(),
            bytes: self.bytes,
            etag: self.etag.clone(),
            ..Listed::default()
        })
    }
}

pub(super) fn utf8(key: &[u8]) -> Result<&str> {
    std::str::from_utf8(key).map_err(|_| TransferError::Invalid(UNNAMED.into()))
}

async fn lacks_bucket(native: &Native, bucket: &str) -> Result<bool> {
    // The list begins after the given name, so start at a name that sorts just before the bucket.
    let mut after = bucket.to_string();
    after.pop();
    loop {
        let page = match native.buckets(Some(&after)).await {
            // Ignore a refusal here. If the put is refused too, it reports the error.
            Err(NativeError::Refused { .. }) => return Ok(false),
            page => page?,
        };
        match (
            page.buckets.iter().find(|listed| *listed.name >= *bucket),
            page.next,
        ) {
            (None, Some(next)) => after = next,
            (found, _) => return Ok(found.is_none_or(|listed| listed.name != bucket)),
        }
    }
}

fn from_hex(hex: &str) -> Result<Vec<u8>> {
    domain::id::unhex_to_vec(hex).ok_or_else(invalid_key)
}

fn invalid_key() -> TransferError {
    TransferError::Invalid("the gateway listed an invalid key".into())
}
