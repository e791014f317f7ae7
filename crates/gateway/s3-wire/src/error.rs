//! The errors of S3, with the HTTP status and the default message of each.
//!
//! Some clients match on the text of a message. So the common errors have exactly the messages of
//! AWS.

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
    AccessControlListNotSupported BAD_REQUEST "The bucket does not allow ACLs",
    AccessDenied FORBIDDEN "Access Denied",
    AccessForbidden FORBIDDEN "No CORS rule of the bucket allows this request from this site.",
    AuthorizationHeaderMalformed BAD_REQUEST "The authorization header is malformed.",
    AuthorizationQueryParametersError BAD_REQUEST "The parameters of the signature are malformed.",
    BadDigest BAD_REQUEST "The body does not match its checksum.",
    BucketAlreadyExists CONFLICT "The requested bucket name is not available. The bucket \
        namespace is shared by all users of the system. Please select a different name and try \
        again.",
    BucketAlreadyOwnedByYou CONFLICT "Your previous request to create the named bucket succeeded \
        and you already own it.",
    BucketNotEmpty CONFLICT "The bucket you tried to delete is not empty",
    EntityTooLarge BAD_REQUEST "Your proposed upload exceeds the maximum allowed size",
    EntityTooSmall BAD_REQUEST "Your proposed upload is smaller than the minimum allowed size",
    IllegalVersioningConfigurationException BAD_REQUEST "Expected the status Enabled or Suspended.",
    IncompleteBody BAD_REQUEST "The body is shorter than announced.",
    InsufficientStorage INSUFFICIENT_STORAGE "Too little space is free.",
    InternalError INTERNAL_SERVER_ERROR "We encountered an internal error. Please try again.",
    InvalidBucketAclWithObjectOwnership BAD_REQUEST "Make the ACL of the bucket private first.",
    InvalidStorageClass BAD_REQUEST "The storage class you specified is not valid",
    InvalidAccessKeyId FORBIDDEN "The AWS Access Key Id you provided does not exist in our \
        records.",
    InvalidArgument BAD_REQUEST "An argument is invalid.",
    InvalidBucketName BAD_REQUEST "The specified bucket is not valid.",
    InvalidBucketState CONFLICT "The state of the bucket does not allow this request.",
    InvalidDigest BAD_REQUEST "The Content-MD5 you specified was invalid.",
    InvalidLocationConstraint BAD_REQUEST "The location is not the region of this store.",
    InvalidPart BAD_REQUEST "One or more of the specified parts could not be found.  The part may \
        not have been uploaded, or the specified entity tag may not match the part's entity tag.",
    InvalidPartOrder BAD_REQUEST "The list of parts was not in ascending order. Parts must be \
        ordered by part number.",
    InvalidRange RANGE_NOT_SATISFIABLE "The requested range is not satisfiable",
    InvalidRequest BAD_REQUEST "The request is invalid.",
    InvalidRetentionPeriod BAD_REQUEST "The retention period is invalid.",
    InvalidTag BAD_REQUEST "A tag is invalid.",
    InvalidURI BAD_REQUEST "The path is not valid UTF-8.",
    KeyTooLongError BAD_REQUEST "Your key is too long",
    MalformedACLError BAD_REQUEST "The ACL is malformed.",
    MalformedPolicy BAD_REQUEST "The policy is malformed, or uses something that is not supported.",
    MalformedTrailerError BAD_REQUEST "The trailer of the body is malformed.",
    MalformedXML BAD_REQUEST "The XML you provided was not well-formed or did not validate \
        against our published schema",
    MaxMessageLengthExceeded BAD_REQUEST "The document is too long.",
    MetadataTooLarge BAD_REQUEST "The metadata of the object is longer than 2 KiB.",
    MethodNotAllowed METHOD_NOT_ALLOWED "The specified method is not allowed against this \
        resource.",
    MissingContentLength LENGTH_REQUIRED "You must provide the Content-Length HTTP header.",
    MissingRequestBodyError BAD_REQUEST "The body is missing.",
    NoSuchBucket NOT_FOUND "The specified bucket does not exist",
    NoSuchBucketPolicy NOT_FOUND "The bucket policy does not exist",
    NoSuchWebsiteConfiguration NOT_FOUND "The specified bucket does not have a website \
        configuration",
    ReplicationConfigurationNotFoundError NOT_FOUND "The replication configuration was not found",
    NoSuchCORSConfiguration NOT_FOUND "The CORS configuration does not exist",
    NoSuchKey NOT_FOUND "The specified key does not exist.",
    NoSuchLifecycleConfiguration NOT_FOUND "The lifecycle configuration does not exist",
    NoSuchObjectLockConfiguration NOT_FOUND "The specified object does not have a ObjectLock \
        configuration",
    NoSuchPublicAccessBlockConfiguration NOT_FOUND "The public access block configuration was not \
        found",
    NoSuchTagSet NOT_FOUND "The TagSet does not exist",
    NoSuchUpload NOT_FOUND "The specified upload does not exist. The upload ID may be invalid, or \
        the upload may have been aborted or completed.",
    NoSuchVersion NOT_FOUND "The specified version does not exist.",
    NotImplemented NOT_IMPLEMENTED "This store does not support this feature.",
    NotModified NOT_MODIFIED "The object has not changed.",
    ObjectLockConfigurationNotFoundError NOT_FOUND "Object Lock configuration does not exist for \
        this bucket",
    OperationAborted CONFLICT "A conflicting conditional operation is currently in progress \
        against this resource. Please try again.",
    OwnershipControlsNotFoundError NOT_FOUND "The bucket ownership controls were not found",
    PreconditionFailed PRECONDITION_FAILED "At least one of the pre-conditions you specified did \
        not hold",
    QuotaExceeded FORBIDDEN "The write would exceed the quota of the bucket.",
    RequestHeaderSectionTooLarge BAD_REQUEST "The headers and the query are longer than 16 KiB.",
    RequestTimeTooSkewed FORBIDDEN "The difference between the request time and the current time \
        is too large.",
    RequestTimeout BAD_REQUEST "Your socket connection to the server was not read from or written \
        to within the timeout period. Idle connections will be closed.",
    ServerSideEncryptionConfigurationNotFoundError NOT_FOUND "The server side encryption \
        configuration was not found",
    ServiceUnavailable SERVICE_UNAVAILABLE "The store is not ready. Try again.",
    SignatureDoesNotMatch FORBIDDEN "The request signature we calculated does not match the \
        signature you provided. Check your key and signing method.",
    SlowDown SERVICE_UNAVAILABLE "Please reduce your request rate.",
    TooManyBuckets BAD_REQUEST "The account may have no more buckets.",
    UnresolvableGrantByEmailAddress BAD_REQUEST "There is no user with this address.",
    UserKeyMustBeSpecified BAD_REQUEST "The form must contain the field key.",
    XAmzContentSHA256Mismatch BAD_REQUEST "The provided 'x-amz-content-sha256' header does not \
        match what was computed.",

    // Replication.
    BucketNotPaired FORBIDDEN "The bucket is not paired with the source. To pair them, run `kvfs \
        user add NAME --replicate BUCKET` at the target.",

    // Moves from other stores.
    KvfsOwnSource LOOP_DETECTED "The address of the source leads to the store that moves from it.",

    // The change feed.
    ChangesGone GONE "The feed no longer has these changes.",
    NoSuchFeed NOT_FOUND "The bucket has no change feed, history or cursor of this name.",

    // Temporary credentials, and the IAM and STS APIs.
    ConcurrentModification CONFLICT "The policy was changed in the meantime. Try again.",
    DeleteConflict CONFLICT "Something still depends on it.",
    EntityAlreadyExists CONFLICT "The name is taken.",
    ExpiredToken BAD_REQUEST "The provided token has expired.",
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

    /// Returns the message for a client of S3. For the codes whose AWS message clients search for,
    /// that message comes first, followed by our explanation in parentheses.
    pub fn full_message(&self) -> Cow<'_, str> {
        use Code::*;
        #[rustfmt::skip]
        const SEARCHED: &[Code] = &[
            BucketNotEmpty, EntityTooLarge, ExpiredToken, InvalidAccessKeyId, InvalidBucketName,
            InvalidPart, InvalidRange, MalformedXML, OperationAborted, RequestTimeTooSkewed,
            RequestTimeout, SignatureDoesNotMatch, SlowDown,
        ];
        let usual = self.code.message();
        if self.message == usual || !SEARCHED.contains(&self.code) {
            return Cow::Borrowed(&self.message);
        }
        format!("{usual} ({})", self.message).into()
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
        }
    }
}
