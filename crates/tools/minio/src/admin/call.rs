//! A call of the admin API whose signature was checked.

use axum::body::Bytes;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bootstrap::anonymous::mark_caller_known;
use bootstrap::short_body;
use domain::ChunkId;
use domain::sigv4::AccessKey;
use iam::access::Caller;
use iam::credentials::identify;
use iam::{ADMIN, Identities};
use s3_wire::error::{Code, S3Error};
use s3_wire::query;
use s3_wire::signature::sigv4::{self, Payload, Signature};
use serde::de::DeserializeOwned;
use serde_json::Value;
use server::extension::Store;

use super::cipher::Cipher;
use crate::account::Account;
use crate::error::{Refusal, Result};

/// Maximum size of a body, in bytes. The longest policy fits.
const MAX_BODY: usize = 128 << 10;

/// A request to MinIO's admin API, with its authenticated caller.
pub(super) struct Call<'a> {
    pub store: &'a Store,
    /// An IAM client that acts with the caller's key, and from the caller's address.
    pub account: Account,
    pub caller: Caller,
    /// Whether `account` signs with the store's internal access key instead, so that a user without
    /// IAM permissions can manage its own service accounts. IAM then allows everything, so the
    /// handler must touch only the caller's access keys.
    pub is_self_service: bool,
    key: AccessKey,
    query: String,
    body: Bytes,
    cipher: &'a Cipher,
}

impl<'a> Call<'a> {
    /// Checks the signature, and then reads the body.
    pub async fn begin(store: &'a Store, cipher: &'a Cipher, request: Request) -> Result<Self> {
        let (parts, body) = request.into_parts();
        let signed = sigv4::Request {
            method: parts.method.as_str(),
            path: parts.uri.path(),
            query: parts.uri.query().unwrap_or_default(),
            headers: &parts.headers,
        };
        let signature = Signature::find(&signed)?.filter(|signature| !signature.is_presigned());
        let signature = signature
            .filter(|_| !parts.headers.contains_key("x-amz-security-token"))
            .ok_or_else(|| Refusal::denied("Sign this call in a header, with a permanent key."))?;
        let verify = async || -> Result<_> {
            let keys = store.buckets();
            keys.fresh_directory().await?;
            let found = identify(keys, signature.access_key(), None, keys.now_ms())?;
            // Accept any region, because `mc` signs with an empty one.
            signature.verify(&signed, &found.secret, None, (keys.now_ms() / 1000) as i64)?;
            Ok(found)
        };
        verify().await?;
        mark_caller_known(&parts.extensions);

        let body = short_body::read(body, MAX_BODY).await.ok_or_else(|| {
            Refusal::invalid(format!(
                "The body is incomplete, or longer than {MAX_BODY} bytes."
            ))
        })?;
        let digest = Payload::Digest(*ChunkId::of(&body).as_bytes());
        if ![Payload::Unsigned, digest].contains(&signature.payload()) {
            return Err(S3Error::from(Code::XAmzContentSHA256Mismatch).into());
        }

        // Verify again, because a client can hold its body back until after its key was removed.
        let credential = verify().await?;
        let key = AccessKey {
            id: signature.access_key().into(),
            secret: credential.secret,
            region: store.settings().s3_service.own_region().into(),
        };
        Ok(Self {
            store,
            account: Account(store.s3(key.clone(), Some(&parts.extensions))),
            caller: credential.caller,
            is_self_service: false,
            key,
            query: signed.query.into(),
            body,
            cipher,
        })
    }

    /// Returns the id of the access key that has signed the request.
    pub fn key_id(&self) -> &str {
        &self.key.id
    }

    /// Returns whether the request is signed with the root key. Other access keys of the root key's
    /// account do not count.
    pub fn is_root(&self) -> bool {
        self.caller == Caller::Account(ADMIN.into())
            && self.store.settings().root_key.as_ref() == Some(&self.key.id)
    }

    /// Returns all values of a parameter.
    pub fn all(&self, name: &str) -> Vec<String> {
        let found = query::pairs(&self.query).filter(|pair| pair.0 == name.as_bytes());
        found
            .map(|pair| String::from_utf8_lossy(&pair.1).into_owned())
            .collect()
    }

    /// Returns a parameter, which is empty if it is missing.
    pub fn optional(&self, name: &str) -> String {
        self.all(name).into_iter().next().unwrap_or_default()
    }

    pub fn required(&self, name: &str) -> Result<String> {
        let value = Some(self.optional(name)).filter(|value| !value.is_empty());
        value.ok_or_else(|| Refusal::invalid(format!("The parameter {name} is missing.")))
    }

    /// Returns the JSON in a plain body.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T> {
        parse(&self.body)
    }

    pub async fn decrypted(&self) -> Result<Vec<u8>> {
        self.cipher.decrypt(&self.key.secret, &self.body).await
    }

    /// Returns the JSON in an encrypted body.
    pub async fn decrypted_json<T: DeserializeOwned>(&self) -> Result<T> {
        parse(&self.decrypted().await?)
    }

    /// Returns a response with encrypted JSON.
    pub async fn encrypted(&self, value: &Value) -> Result<Response> {
        self.encrypted_text(&value.to_string()).await
    }

    pub async fn encrypted_text(&self, text: &str) -> Result<Response> {
        Ok(self
            .cipher
            .encrypt(&self.key.secret, text.as_bytes())
            .await?
            .into_response())
    }
}

/// Parses the JSON of a request. Its errors never include the parser's message, because that could
/// quote a secret.
fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let mut document = serde_json::from_slice(body).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        Refusal::invalid(format!(
            "The body is not the expected JSON: line {line}, column {column}."
        ))
    })?;
    remove_null_fields(&mut document);
    serde_json::from_value(document).map_err(|_| {
        Refusal::invalid("The body is not the expected JSON: a field is missing or invalid.")
    })
}

/// Removes the fields that are `null`, which some clients write for every field that is not set.
fn remove_null_fields(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_null_fields),
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            // Keep the conditions of a policy as they are. Without one, it would allow more.
            for (name, field) in fields {
                if !name.eq_ignore_ascii_case("Condition") {
                    remove_null_fields(field);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn null_counts_as_an_absent_field() {
        let condition = json!({"StringEquals": {"s3:prefix": null}});
        for (sent, expected) in [
            (
                json!({"group": "staff", "groupStatus": null, "isRemove": true}),
                json!({"group": "staff", "isRemove": true}),
            ),
            (
                json!({"policy": {"Statement": [{"Sid": null, "Condition": null}]}}),
                json!({"policy": {"Statement": [{}]}}),
            ),
            (
                json!({"Statement": {"Condition": condition}}),
                json!({"Statement": {"Condition": condition}}),
            ),
        ] {
            let parsed: Value = parse(sent.to_string().as_bytes()).unwrap();
            assert_eq!(parsed, expected);
        }
    }
}
