//! The S3 request of each step.

use domain::timestamp::rfc3339;
use s3::model::{VersionId, Versioning};

use super::rules::{Action, Step};
use super::state::State;

/// A request in the notation of the scripts: the method, the target and the headers.
pub struct Message {
    pub head: String,
    pub body: Vec<u8>,
}

const BYPASS: &str = " x-amz-bypass-governance-retention:true";

impl Step {
    /// Returns the request, or `None` if the step uses the native API.
    pub fn message(&self, state: &State) -> Option<Message> {
        let (head, body) = self.on_bucket().or_else(|| self.on_object(state))?;
        let body = match &self.action {
            Action::Put(noise, _) | Action::Part(_, _, noise) => noise.bytes(),
            _ => body.into_bytes(),
        };
        let begins = matches!(
            self.action,
            Action::Put(..) | Action::Copy(_) | Action::Begin
        );
        let sse = self
            .sse
            .filter(|_| begins)
            .map(|algorithm| format!(" x-amz-server-side-encryption:{algorithm}"));
        let key = self
            .member
            .map_or(self.user.into(), |member| member.name(self.user));
        let head = format!("{key} {head}{}", sse.unwrap_or_default());
        Some(Message { head, body })
    }

    fn on_bucket(&self) -> Option<(String, String)> {
        let bucket = self.bucket;
        let put = |setting: &str, body: String| (format!("PUT /{bucket}?{setting}"), body);
        Some(match &self.action {
            Action::CreateBucket { has_lock } => {
                let ownership = "x-amz-object-ownership:BucketOwnerEnforced";
                let lock = format!("x-amz-bucket-object-lock-enabled:{has_lock}");
                (format!("PUT /{bucket} {ownership} {lock}"), String::new())
            }
            Action::DeleteBucket => (format!("DELETE /{bucket}"), String::new()),
            Action::SetVersioning(versioning) => {
                let status = match versioning {
                    Versioning::Enabled => element("Status", "Enabled"),
                    _ => element("Status", "Suspended"),
                };
                put("versioning", element("VersioningConfiguration", status))
            }
            Action::SetLock(default) => {
                let rule = default.map_or(String::new(), |mode| {
                    let retention = element("Mode", mode.name()) + &element("Days", 1);
                    element("Rule", element("DefaultRetention", retention))
                });
                let lock = element("ObjectLockEnabled", "Enabled") + &rule;
                put("object-lock", element("ObjectLockConfiguration", lock))
            }
            Action::Share(true) => {
                let statement = serde_json::json!({
                    "Effect": "Allow",
                    "Principal": "*",
                    "Action": "s3:*",
                    "Resource": format!("arn:aws:s3:::{bucket}/*"),
                });
                // This reaches the users of the owner's account, and must reach nobody else.
                let of_policy = serde_json::json!({
                    "Effect": "Allow",
                    "Principal": "*",
                    "Action": "s3:*BucketPolicy",
                    "Resource": format!("arn:aws:s3:::{bucket}"),
                });
                let policy = serde_json::json!({"Statement": [statement, of_policy]});
                put("policy", policy.to_string())
            }
            Action::Encrypt(true) => {
                let settings = s3_wire::encryption::Configuration {
                    default: Some(Default::default()),
                    blocked: self.sse.map(|_| s3_wire::encryption::Blocked::ClientKeys),
                };
                put("encryption", settings.document()?)
            }
            Action::Encrypt(false) => (format!("DELETE /{bucket}?encryption"), String::new()),
            Action::Share(false) => (format!("DELETE /{bucket}?policy"), String::new()),
            _ => return None,
        })
    }

    fn on_object(&self, state: &State) -> Option<(String, String)> {
        let path = format!("/{}/{}", self.bucket, self.key);
        let bypassing = |bypass: &bool| if *bypass { BYPASS } else { "" };
        let of = |version: &VersionId, what: &str| format!("PUT {path}?{what}&versionId={version}");
        let upload = |id: &u64| format!("{path}?uploadId={}", state[self.bucket].uploads[id].id);
        let head = match &self.action {
            Action::Put(_, None) => format!("PUT {path}"),
            Action::Put(_, Some(retention)) => format!(
                "PUT {path} x-amz-object-lock-mode:{} x-amz-object-lock-retain-until-date:{}",
                retention.mode.name(),
                rfc3339(retention.until_ms)
            ),
            Action::Copy((bucket, key)) => format!(
                "PUT {path} x-amz-copy-source:/{bucket}/{key} x-amz-metadata-directive:REPLACE \
                x-amz-tagging-directive:REPLACE"
            ),
            Action::Delete {
                bypass,
                in_batch: true,
                ..
            } => format!("POST /{}?delete{}", self.bucket, bypassing(bypass)),
            Action::Delete {
                version,
                if_size,
                bypass,
                ..
            } => {
                let query = version.map_or(String::new(), |id| format!("?versionId={id}"));
                let size =
                    if_size.map_or(String::new(), |size| format!(" x-amz-if-match-size:{size}"));
                format!("DELETE {path}{query}{size}{}", bypassing(bypass))
            }
            Action::Tag(version, _) => of(version, "tagging"),
            Action::Retain {
                version, bypass, ..
            } => of(version, "retention") + bypassing(bypass),
            Action::Hold(version, _) => of(version, "legal-hold"),
            Action::Begin => format!("POST {path}?uploads"),
            Action::Part(id, number, _) => format!("PUT {}&partNumber={number}", upload(id)),
            Action::CopyPart(id, number, (bucket, key), range) => {
                let range = range.as_ref().map_or(String::new(), |range| {
                    format!(
                        " x-amz-copy-source-range:bytes={}-{}",
                        range.start,
                        range.end - 1
                    )
                });
                let source = format!("x-amz-copy-source:/{bucket}/{key}{range}");
                format!("PUT {}&partNumber={number} {source}", upload(id))
            }
            Action::Complete(id, _) => format!("POST {}", upload(id)),
            Action::Abort(id) => format!("DELETE {}", upload(id)),
            _ => return None,
        };
        Some((head, self.document()))
    }

    fn document(&self) -> String {
        match &self.action {
            Action::Delete {
                version,
                if_size,
                in_batch: true,
                ..
            } => {
                let version = version.map_or(String::new(), |id| element("VersionId", id))
                    + &if_size.map_or(String::new(), |size| element("Size", size));
                element(
                    "Delete",
                    element("Object", element("Key", self.key) + &version),
                )
            }
            Action::Tag(_, value) => {
                let tag = element("Tag", element("Key", "tag") + &element("Value", value));
                element("Tagging", element("TagSet", tag))
            }
            Action::Retain { retention, .. } => {
                let until = element("RetainUntilDate", rfc3339(retention.until_ms));
                element("Retention", element("Mode", retention.mode.name()) + &until)
            }
            Action::Hold(_, is_held) => element(
                "LegalHold",
                element("Status", if *is_held { "ON" } else { "OFF" }),
            ),
            Action::Complete(_, parts) => {
                let part = |(number, etag): &(u16, String)| {
                    element(
                        "Part",
                        element("PartNumber", number) + &element("ETag", etag),
                    )
                };
                element(
                    "CompleteMultipartUpload",
                    parts.iter().map(part).collect::<String>(),
                )
            }
            _ => String::new(),
        }
    }
}

fn element(name: &str, content: impl std::fmt::Display) -> String {
    format!("<{name}>{content}</{name}>")
}
