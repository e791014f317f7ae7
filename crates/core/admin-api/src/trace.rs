//! The JSON of `kvfs trace` and `kvfs why`: recent S3 requests, and why they were refused.

use serde::{Deserialize, Serialize};

use crate::status::warning::Step;

/// Maximum number of requests in a [`Trace`].
pub const MAX_REQUESTS: usize = 1000;

/// Selects requests. All given fields must match.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct TraceQuery {
    /// Only requests with a status of 400 or more, except for the reads with which the web console
    /// has found out that a setting or an object does not exist.
    pub errors: bool,
    /// Only requests within this many seconds before now.
    pub since_seconds: Option<u64>,
    /// The bucket.
    pub bucket: Option<String>,
    /// The name of a user, role or account, or an access key id.
    pub user: Option<String>,
    /// The account, with all its users and roles.
    pub account: Option<String>,
    /// The status.
    pub status: Option<u16>,
    /// Only requests that took at least this many milliseconds.
    pub slower_ms: Option<u64>,
    /// The beginning of the request id.
    pub id: Option<String>,
    /// The `cursor` of an earlier response. Only later requests are returned.
    pub after: Option<String>,
    /// Maximum number of requests: by default 100, and at most 1,000. The newest ones are returned.
    pub limit: Option<usize>,
}

/// The requests that the servers remember.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Trace {
    /// Oldest first.
    pub requests: Vec<TracedRequest>,
    /// The value of `after` for the next call.
    pub cursor: String,
    /// The number of matching requests beyond the limit, and of those that were forgotten since
    /// the cursor.
    pub lost: u64,
    /// The servers that have not responded. Their requests are missing.
    pub unreachable: Vec<String>,
}

/// A request for S3, IAM or STS. Its query string and headers are not recorded, because they can
/// contain secrets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct TracedRequest {
    /// The id in `x-amz-request-id`.
    pub id: String,
    /// The time of its response, in milliseconds since 1970.
    pub time_ms: u64,
    /// The server that has responded. Empty for a gateway that runs as a process of its own.
    pub server: String,
    /// The status.
    pub status: u16,
    /// The time until its response began, in milliseconds.
    pub duration_ms: f64,
    /// The operation, such as `PutObject`.
    pub operation: String,
    /// The bucket. Can be empty.
    pub bucket: String,
    /// The object key. Can be empty.
    pub key: String,
    /// The user, role or account. Empty without a valid signature.
    pub user: String,
    /// The account. Empty without a valid signature.
    pub account: String,
    /// The access key id, if such a key exists.
    pub access_key: String,
    /// The address of the client.
    pub client: String,
    /// The error code of S3, such as `AccessDenied`.
    pub error: Option<String>,
    /// Why it was refused, such as `no statement allows it`.
    pub reason: Option<String>,
    /// The permission that it has lacked.
    pub denial: Option<Denial>,
    /// If the signature is only valid for another HTTP method than the request has used: that
    /// method.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_method: Option<String>,
    /// Whether its error is a normal result for its sender, so that the filter `errors` skips it.
    #[serde(skip)]
    pub is_expected: bool,
}

impl TracedRequest {
    /// Returns the name of the caller. Outside of the account `admin`, a user is `ACCOUNT/NAME`.
    pub fn caller(&self) -> String {
        let plain = ["", domain::usage::NATIVE_OWNER, self.user.as_str()];
        if plain.contains(&self.account.as_str()) {
            self.user.clone()
        } else {
            format!("{}/{}", self.account, self.user)
        }
    }
}

/// A permission that a request has lacked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Denial {
    /// `explicit`, `too-costly`, `session`, `member`, `fork`, `account`, `owner`, `trust` or
    /// `forwarded`.
    pub kind: String,
    /// `user/NAME` or `assumed-role/NAME/SESSION`. `null` if the caller is the account itself, or
    /// anonymous.
    pub principal: Option<String>,
    /// The action, such as `s3:PutObject`.
    pub action: String,
    /// The ARN of the bucket or object.
    pub resource: String,
    /// Whether the resource belongs to the caller's account.
    pub is_own_account: bool,
    /// The JSON of the statement that denies it.
    pub statement: Option<String>,
    /// Whether the caller is a user that was disabled. It is left out if it is `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_user_disabled: bool,
}

/// Selects the request to explain.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct WhichRequest {
    /// The beginning of its id. Without one, the newest request with the status 403.
    pub id: Option<String>,
}

/// Why a request got its response.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Explanation {
    /// The request.
    pub request: TracedRequest,
    /// The reason, in sentences.
    pub text: String,
    /// What would let it succeed.
    pub fix: Option<Step>,
}
