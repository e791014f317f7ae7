//! The errors of the native API and of S3.

use std::fmt;

use ::http::StatusCode;
use bootstrap::durations;
use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;

use crate::download::Download;
use crate::request::{HttpError, not_a_store};

/// The longest error document that is read, in bytes.
pub const MAX_ERROR_BYTES: usize = 64 << 10;

/// Why a request to a gateway failed.
#[derive(Debug, thiserror::Error)]
pub enum NativeError {
    /// The gateway did not respond.
    #[error("no response from {address}: {reason}")]
    Unreachable {
        /// Address of the gateway.
        address: String,
        /// Cause.
        reason: String,
    },
    /// The gateway rejected the request.
    #[error("{message}")]
    Refused {
        /// Status of the response.
        status: StatusCode,
        /// The S3 error code. For the native API, which has no codes, it only repeats the status.
        code: ErrorCode,
        /// Message of the gateway.
        message: String,
    },
    /// The response was incomplete or invalid.
    #[error("invalid response from {address}: {reason}")]
    Broken {
        /// Address of the gateway.
        address: String,
        /// Cause.
        reason: String,
    },
}

impl NativeError {
    /// Returns the error code if the gateway has rejected the request.
    pub fn code(&self) -> Option<&ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(code),
            _ => None,
        }
    }
}

/// Converts an error that has occurred while the body of a response was being read.
impl From<HttpError> for NativeError {
    fn from(error: HttpError) -> Self {
        let (address, reason) = address_and_reason(error);
        Self::Broken { address, reason }
    }
}

macro_rules! error_codes {
    ($($name:ident,)*) => {
        /// The code of an S3 or IAM error. The codes that callers act on have variants of their
        /// own.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[expect(missing_docs)]
        pub enum ErrorCode {
            $($name,)*
            Other(String),
            /// The response has only an HTTP status, as every response to a `HEAD` does.
            Status(StatusCode),
        }

        impl ErrorCode {
            fn named(name: String) -> Self {
                match name.as_str() {
                    $(stringify!($name) => Self::$name,)*
                    _ => Self::Other(name),
                }
            }
        }

        impl fmt::Display for ErrorCode {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Self::$name => stringify!($name),)*
                    Self::Other(name) => name,
                    Self::Status(status) => status.as_str(),
                })
            }
        }
    };
}

error_codes! {
    AccessDenied,
    BadDigest,
    ConcurrentModification,
    EntityAlreadyExists,
    ExpiredToken,
    InvalidObjectState,
    InvalidToken,
    MetadataTooLarge,
    MissingAuthenticationToken,
    NoSuchBucket,
    NoSuchBucketPolicy,
    NoSuchEntity,
    NoSuchKey,
    NoSuchLifecycleConfiguration,
    NoSuchWebsiteConfiguration,
    NoSuchObjectLockConfiguration,
    NoSuchTagSet,
    NoSuchVersion,
    NotImplemented,
    OperationAborted,
    RequestTimeout,
    ServerSideEncryptionConfigurationNotFoundError,
    SignatureDoesNotMatch,
}

/// The body of a response with an error of S3 or IAM.
pub struct ErrorDocument<'a>(pub &'a [u8]);

impl ErrorDocument<'_> {
    /// Returns the error code in the document, or `status` if it has none.
    pub fn code(&self, status: StatusCode) -> ErrorCode {
        self.field("Code")
            .map_or(ErrorCode::Status(status), ErrorCode::named)
    }

    /// Returns the text of an element of the error, such as `Message` or `Region`. The rest of the
    /// document is not read, so it may be missing.
    pub fn field(&self, name: &str) -> Option<String> {
        let mut reader = Reader::from_reader(self.0);
        // An error is worth showing even if the store has not escaped a name in it.
        reader.config_mut().allow_dangling_amp = true;
        let mut is_in_error = false;
        loop {
            match reader.read_event().ok()? {
                Event::Start(start) if is_in_error && start.local_name().as_ref() == name => {
                    return text_of_element(&mut reader);
                }
                Event::Start(start) => {
                    is_in_error |= start.local_name().as_ref().starts_with("Error");
                }
                Event::Eof => return None,
                _ => {}
            }
        }
    }
}

/// Reads the text up to the next end tag. An unknown entity stays as it is written.
fn text_of_element(reader: &mut Reader<&[u8]>) -> Option<String> {
    let mut text = String::new();
    loop {
        match reader.read_event().ok()? {
            Event::Text(part) => text.push_str(&part),
            Event::CData(part) => text.push_str(&part),
            Event::GeneralRef(entity) => {
                let written = format!("&{};", &*entity);
                text.push_str(unescape(&written).as_deref().unwrap_or(&written));
            }
            Event::End(_) => return Some(text),
            Event::Eof => return None,
            _ => {}
        }
    }
}

/// Returns the response of a gateway, if there is one and its status means success.
pub(crate) async fn successful(sent: Result<Download, HttpError>) -> Result<Download, NativeError> {
    let response = sent.map_err(|error| {
        if matches!(error, HttpError::NotAStore { .. }) {
            return error.into();
        }
        let (address, reason) = address_and_reason(error);
        NativeError::Unreachable { address, reason }
    })?;
    match response.status {
        status if status.is_success() => Ok(response),
        status => Err(refusal(status, &response.text(MAX_ERROR_BYTES).await)),
    }
}

fn refusal(status: StatusCode, body: &[u8]) -> NativeError {
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    if let Some(message) = json["error"].as_str() {
        return NativeError::Refused {
            status,
            code: ErrorCode::Status(status),
            message: message.into(),
        };
    }

    let document = ErrorDocument(body);
    let code = document.code(status);
    let message = match code {
        ErrorCode::Status(StatusCode::NOT_FOUND) => "object not found".into(),
        ErrorCode::Status(_) => format!("the gateway responded with {status}"),
        _ => format!("{code}: {}", document.field("Message").unwrap_or_default()),
    };
    NativeError::Refused {
        status,
        code,
        message,
    }
}

fn address_and_reason(error: HttpError) -> (String, String) {
    match error {
        HttpError::Silent { address, waited } => (
            address,
            format!("no progress for {}", durations::show(waited)),
        ),
        HttpError::NotAStore { address, status } => (address, not_a_store(status)),
        HttpError::Connect { address, reason }
        | HttpError::Broken { address, reason }
        | HttpError::Invalid { address, reason } => (address, reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_have_a_typed_code() {
        let none = || ErrorCode::Status(StatusCode::NOT_FOUND);
        let cases = [
            (
                "<Error><Code>NoSuchBucketPolicy</Code><Message>a &lt;&#98;</Message></Error>",
                ErrorCode::NoSuchBucketPolicy,
                "NoSuchBucketPolicy: a <b",
            ),
            (
                "<ErrorResponse><Error><Code>NoSuchEntity</Code></Error></ErrorResponse>",
                ErrorCode::NoSuchEntity,
                "NoSuchEntity: ",
            ),
            (
                "<Error><Code>NoSuchKeyring</Code><Message><![CDATA[<]]></Message></Error>",
                ErrorCode::Other("NoSuchKeyring".into()),
                "NoSuchKeyring: <",
            ),
            (
                "<Error><!-- <Code>BadDigest</Code> --><Code id='1'>NoSuchKey</Code><Message>a",
                ErrorCode::NoSuchKey,
                "NoSuchKey: ",
            ),
            (
                " <Error><Key>a&b</Key><Code>NoSuchKey</Code><Message>a & b&nbsp;</Message>",
                ErrorCode::NoSuchKey,
                "NoSuchKey: a & b&nbsp;",
            ),
            (r#"{"error": "NoSuchKey"}"#, none(), "NoSuchKey"),
            ("<html><Code>1</Code></html>", none(), "object not found"),
        ];
        for (body, code, message) in cases {
            let error = refusal(StatusCode::NOT_FOUND, body.as_bytes());
            assert_eq!(error.code(), Some(&code), "{body}");
            assert_eq!(error.to_string(), message);
        }
    }
}
