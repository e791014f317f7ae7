//! The errors of S3, with the HTTP status and the default message of each.

use std::borrow::Cow;
use std::fmt;

use domain::ObjectKey;
use http::StatusCode;

macro_rules! codes {
    ($($name:ident $status:ident $message:literal,)*) => {
        /// An error code of S3. Clients see its name, and decide by it whether to try again.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[expect(missing_docs, reason = "the message of each code explains it")]
        pub enum Code {
            $($name,)*
        }

        impl Code {
            /// All codes.
            pub const ALL: &'static [Code] = &[$(Code::$name,)*];

            /// Returns the name in the document.
            pub fn name(self) -> &'static str {
                match self {
                    $(Code::$name => stringify!($name),)*
                }
            }

            /// Returns the HTTP status.
            pub fn status(self) -> StatusCode {
                match self {
                    $(Code::$name => StatusCode::$status,)*
                }
            }

            /// Returns the message for errors that have no better one.
            pub fn message(self) -> &'static str {
                match self {
                    $(Code::$name => $message,)*
                }
            }
        }
    };
}

codes! {
    AccessControlListNotSupported BAD_REQUEST "The bucket does not allow ACLs.",
    AccessDenied FORBIDDEN "Access denied.",
    AuthorizationHeaderMalformed BAD_REQUEST "The authorization header is malformed.",
    AuthorizationQueryParametersError BAD_REQUEST "The parameters of the signature are malformed.",
    BadDigest BAD_REQUEST "The body does not match its checksum.",
    BucketAlreadyExists CONFLICT "A bucket with this name exists, and belongs to another user.",
    BucketAlreadyOwnedByYou CONFLICT "You already own a bucket with this name.",
    BucketNotEmpty CONFLICT "The bucket contains objects. Delete all their versions first.",
    EntityTooLarge BAD_REQUEST "The body is longer than allowed.",
    EntityTooSmall BAD_REQUEST "Each part but the last must have at least 5 MiB.",
    IllegalVersioningConfigurationException BAD_REQUEST "Expected the status Enabled or Suspended.",
    IncompleteBody BAD_REQUEST "The body is shorter than announced.",
    InsufficientStorage INSUFFICIENT_STORAGE "Too little space is free.",
    InternalError INTERNAL_SERVER_ERROR "An internal error occurred. Try again.",
    InvalidBucketAclWithObjectOwnership BAD_REQUEST "Make the ACL of the bucket private first.",
    InvalidStorageClass BAD_REQUEST "There is no such storage class.",
    InvalidAccessKeyId FORBIDDEN "There is no such access key.",
    InvalidArgument BAD_REQUEST "An argument is invalid.",
    InvalidBucketName BAD_REQUEST "The name of the bucket is invalid.",
    InvalidBucketState CONFLICT "The state of the bucket does not allow this request.",
    InvalidDigest BAD_REQUEST "Content-MD5 is not the base64 form of 16 bytes.",
    InvalidLocationConstraint BAD_REQUEST "The location is not the region of this store.",
    InvalidPart BAD_REQUEST "A part was not uploaded, or has another ETag.",
    InvalidPartOrder BAD_REQUEST "The parts are not in ascending order.",
    InvalidRange RANGE_NOT_SATISFIABLE "No byte of the object is in the range.",
    InvalidRequest BAD_REQUEST "The request is invalid.",
    InvalidRetentionPeriod BAD_REQUEST "The retention period is invalid.",
    InvalidTag BAD_REQUEST "A tag is invalid.",
    InvalidURI BAD_REQUEST "The path is not valid UTF-8.",
    KeyTooLongError BAD_REQUEST "The key is longer than 1,024 bytes.",
    MalformedACLError BAD_REQUEST "The ACL is malformed.",
    MalformedPolicy BAD_REQUEST "The policy is malformed, or uses something that is not supported.",
    MalformedTrailerError BAD_REQUEST "The trailer of the body is malformed.",
    MalformedXML BAD_REQUEST "The document is malformed.",
    MaxMessageLengthExceeded BAD_REQUEST "The document is too long.",
    MetadataTooLarge BAD_REQUEST "The metadata of the object is longer than 2 KiB.",
    MethodNotAllowed METHOD_NOT_ALLOWED "This resource does not allow this method.",
    MissingContentLength LENGTH_REQUIRED "The length of the body is missing.",
    MissingRequestBodyError BAD_REQUEST "The body is missing.",
    NoSuchBucket NOT_FOUND "There is no such bucket.",
    NoSuchBucketPolicy NOT_FOUND "The bucket has no policy.",
    NoSuchWebsiteConfiguration NOT_FOUND "The bucket has no website configuration.",
    NoSuchCORSConfiguration NOT_FOUND "The bucket has no CORS configuration.",
    NoSuchKey NOT_FOUND "There is no such object.",
    NoSuchLifecycleConfiguration NOT_FOUND "The bucket has no lifecycle configuration.",
    NoSuchObjectLockConfiguration NOT_FOUND "The object has no retention or legal hold.",
    NoSuchPublicAccessBlockConfiguration NOT_FOUND "The bucket has no public access block.",
    NoSuchTagSet NOT_FOUND "The bucket has no tags.",
    NoSuchUpload NOT_FOUND "There is no such upload. It was completed or aborted.",
    NoSuchVersion NOT_FOUND "There is no such version.",
    NotImplemented NOT_IMPLEMENTED "This store does not support this feature.",
    NotModified NOT_MODIFIED "The object has not changed.",
    ObjectLockConfigurationNotFoundError NOT_FOUND "The bucket has no object lock.",
    OperationAborted CONFLICT "Another change of the same resource is in progress. Try again.",
    OwnershipControlsNotFoundError NOT_FOUND "The bucket has no ownership controls.",
    PreconditionFailed PRECONDITION_FAILED "A condition of the request does not hold.",
    QuotaExceeded FORBIDDEN "The write would exceed the quota of the bucket.",
    RequestHeaderSectionTooLarge BAD_REQUEST "The headers and the query are longer than 16 KiB.",
    RequestTimeTooSkewed FORBIDDEN "The time of the request differs too much from the server's \
    clock.",
    RequestTimeout BAD_REQUEST "The body arrived too slowly.",
    ServerSideEncryptionConfigurationNotFoundError NOT_FOUND "The bucket has no encryption.",
    ServiceUnavailable SERVICE_UNAVAILABLE "The store is not ready. Try again.",
    SignatureDoesNotMatch FORBIDDEN "The signature is wrong. Check the secret key.",
    SlowDown SERVICE_UNAVAILABLE "There are too many requests. Try again later.",
    TooManyBuckets BAD_REQUEST "The account may have no more buckets.",
    UnresolvableGrantByEmailAddress BAD_REQUEST "There is no user with this address.",
    UserKeyMustBeSpecified BAD_REQUEST "The form must contain the field key.",
    XAmzContentSHA256Mismatch BAD_REQUEST "The body does not match x-amz-content-sha256.",

    // The change feed.
    ChangesGone GONE "The feed no longer has these changes.",
    NoSuchFeed NOT_FOUND "The bucket has no change feed, history or cursor of this name.",

    // Temporary credentials, and the IAM and STS APIs.
    ConcurrentModification CONFLICT "The policy was changed in the meantime. Try again.",
    DeleteConflict CONFLICT "Something still depends on it.",
    EntityAlreadyExists CONFLICT "The name is taken.",
    ExpiredToken BAD_REQUEST "The temporary credentials have expired.",
    ExpiredTokenException BAD_REQUEST "The token of the provider has expired.",
    IDPCommunicationError BAD_REQUEST "The provider does not respond.",
    InvalidAction BAD_REQUEST "There is no such action.",
    InvalidClientTokenId FORBIDDEN "There is no such access key, or its session token is invalid.",
    InvalidIdentityToken BAD_REQUEST "The token of the provider is invalid.",
    InvalidToken BAD_REQUEST "The session token is invalid, or its credentials were revoked.",
    LimitExceeded CONFLICT "A limit is reached.",
    MalformedPolicyDocument BAD_REQUEST "The policy is malformed.",
    NoSuchEntity NOT_FOUND "There is no such user, group, role, policy or key.",
    ValidationError BAD_REQUEST "A parameter is invalid.",
}

/// The header with the region of the store.
pub const REGION: &str = "x-amz-bucket-region";

/// An error, as the client sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Error {
    /// The code.
    pub code: Code,
    /// An explanation, and what to do.
    pub message: Cow<'static, str>,
    /// Headers of the response, with their values.
    pub headers: Vec<(&'static str, String)>,
    /// Further elements of the document, with their texts.
    pub details: Vec<(&'static str, String)>,
}

/// The result of a function that can refuse a request.
pub type Result<T> = std::result::Result<T, S3Error>;

impl S3Error {
    /// Creates an error with its own message.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            code,
            message: message.into(),
            headers: Vec::new(),
            details: Vec::new(),
        }
    }

    /// Adds a header to the response.
    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    /// Adds an element to the document.
    pub fn detail(mut self, name: &'static str, text: impl fmt::Display) -> Self {
        self.details.push((name, text.to_string()));
        self
    }

    /// Returns `InvalidArgument` for the value of a header or a parameter.
    pub fn argument(name: &str, value: &str, message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::InvalidArgument, message)
            .detail("ArgumentName", name)
            .detail("ArgumentValue", value)
    }

    /// Returns the error for a key of this length in bytes.
    pub fn long_key(length: usize) -> Self {
        Self::from(Code::KeyTooLongError)
            .detail("Size", length)
            .detail("MaxSizeAllowed", ObjectKey::MAX_BYTES)
    }
}

impl From<Code> for S3Error {
    fn from(code: Code) -> Self {
        Self::new(code, code.message())
    }
}

impl fmt::Display for S3Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code.name(), self.message)
    }
}

impl std::error::Error for S3Error {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_is_an_error() {
        for code in Code::ALL {
            let status = code.status();
            let fails = status.is_client_error() || status.is_server_error();
            assert!(fails || *code == Code::NotModified, "{code:?}");
            assert!(code.message().ends_with('.'), "{code:?}");
        }
    }
}
