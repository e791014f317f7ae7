//! Converts the values that a client carries from one request to the next.
//!
//! A token is JSON inside a string, so that JavaScript does not round its 64-bit numbers.

use s3_wire::error::{Code, Result, S3Error};
use s3_wire::plans::restore::Token;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(super) fn seal(value: &impl Serialize) -> Token {
    Token(serde_json::to_string(value).expect("a token has only maps with text as keys"))
}

pub(super) fn open<T: DeserializeOwned>(token: &Token) -> Result<T> {
    serde_json::from_str(&token.0).map_err(|_| invalid())
}

pub(super) fn invalid() -> S3Error {
    let message = "The request does not continue a plan of this server. Begin the restore again.";
    S3Error::new(Code::InvalidArgument, message)
}
