//! The server-side encryption of an object or a bucket, as any store describes it.

use http::HeaderMap;
use s3_wire::encryption::TARGET;
use s3_wire::xml::Element;

use crate::error::Result;
use crate::remote::{Request, text};

const KEY_ID: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const AES256: &str = "AES256";
const KMS: &str = "aws:kms";

/// The kind of server-side encryption, with its KMS key. The default value names no encryption,
/// which leaves the choice to the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Encryption {
    algorithm: Option<&'static str>,
    pub key_id: Option<String>,
}

impl Encryption {
    /// Returns SSE-S3.
    pub fn managed() -> Self {
        Self::new(Some(AES256), None)
    }

    pub fn of_object(headers: &HeaderMap) -> Self {
        Self::new(text(headers, TARGET), text(headers, KEY_ID))
    }

    /// Returns the default in the document of a bucket. It ignores elements that kvfs lacks.
    pub fn of_bucket(document: &[u8]) -> Self {
        let parse = || {
            let root = Element::parse(document, "ServerSideEncryptionConfiguration").ok()?;
            let default = root
                .all("Rule")
                .find_map(|rule| rule.all("ApplyServerSideEncryptionByDefault").next())?;
            let field = |name| default.text_of(name).ok().flatten();
            Some(Self::new(field("SSEAlgorithm"), field("KMSMasterKeyID")))
        };
        parse().unwrap_or_default()
    }

    fn new(algorithm: Option<&str>, key_id: Option<&str>) -> Self {
        let algorithm = algorithm.map(|name| if name.starts_with(KMS) { KMS } else { AES256 });
        let key_id = key_id.filter(|id| algorithm == Some(KMS) && !id.is_empty());
        Self {
            algorithm,
            key_id: key_id.map(Into::into),
        }
    }

    pub fn is_some(&self) -> bool {
        self.algorithm.is_some()
    }

    pub fn is_kms(&self) -> bool {
        self.algorithm == Some(KMS)
    }

    /// Returns the document that makes this encryption the default of a bucket.
    pub fn document(&self) -> String {
        s3_wire::encryption::document(&domain::encryption::BucketEncryption {
            is_kms: self.is_kms(),
            key_id: self.key_id.clone(),
            has_bucket_key: false,
        })
    }

    pub fn add_to<'a>(&self, mut request: Request<'a>) -> Result<Request<'a>> {
        for (name, value) in [(TARGET, self.algorithm), (KEY_ID, self.key_id.as_deref())] {
            if let Some(value) = value {
                request = request.header(name, value)?;
            }
        }
        Ok(request)
    }
}
