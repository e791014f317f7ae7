//! Reads and changes the settings of a bucket over S3, for `kvfs bucket` and `kvfs apply`.

mod access;
pub mod words;

use anyhow::Result;
use bytes::Bytes;
use client::s3::S3Path;
use client::{ErrorCode, NativeError, S3};
use domain::encryption::BucketEncryption;
use http::{HeaderMap, Method, StatusCode};
use iam::access::PublicAccess;
use iam::access::lock::BucketLock;
use s3_wire::encryption;
use s3_wire::settings::lifecycle::{self, Rule};
use s3_wire::settings::replication::rule_warnings::{self, Checked, RuleWarning};
use s3_wire::settings::website::Website;
use s3_wire::settings::{cors, notification, replication};
use s3_wire::xml::{Element, NAMESPACE, XmlWriter};

use crate::output::terminal::OneLine;

/// The settings of one bucket.
pub struct Settings<'a> {
    s3: &'a S3,
    bucket: &'a str,
    /// Whether the bucket exists only in the plan of a dry run. Such a bucket has no settings.
    pub is_planned: bool,
}

/// The new value of a setting. `None` and an empty list remove it.
pub enum Change {
    Versioning {
        is_enabled: bool,
    },
    Encryption(Option<BucketEncryption>),
    Policy(Option<String>),
    PublicAccess(Option<PublicAccess>),
    Website(Option<Website>),
    Lifecycle(Vec<Rule>),
    Lock(BucketLock),
    Cors(Vec<cors::Rule>),
    Notifications(Vec<notification::Rule>),
    Replication(Vec<replication::Rule>),
    /// Any other subresource, with its document.
    Document(&'static str, Option<String>),
}

/// Returns the id of the lifecycle rule that commands write for a prefix.
pub fn rule_id(prefix: &str) -> String {
    format!("kvfs:{prefix}")
}

impl<'a> Settings<'a> {
    pub fn of(s3: &'a S3, bucket: &'a str) -> Self {
        Self {
            s3,
            bucket,
            is_planned: false,
        }
    }

    /// Returns `Enabled`, `Suspended`, or an empty text if the bucket never had versions.
    pub async fn versioning(&self) -> Result<String> {
        let document = match self.get("versioning").await {
            // Some other S3 stores do not implement versioning. Treat that as a bucket without
            // versions.
            Err(NativeError::Refused {
                status: StatusCode::NOT_IMPLEMENTED,
                ..
            }) => None,
            document => document?,
        };
        let Some(document) = document else {
            return Ok(String::new());
        };
        let root = Element::parse(&document, "VersioningConfiguration")?;
        Ok(root.text_of("Status")?.unwrap_or_default().to_string())
    }

    pub async fn encryption(&self) -> Result<Option<BucketEncryption>> {
        Ok(self.encryption_settings().await?.default)
    }

    pub async fn encryption_settings(&self) -> Result<encryption::Configuration> {
        let document = self.get("encryption").await?;
        let settings = document.map(|xml| encryption::parse(&xml)).transpose()?;
        Ok(settings.unwrap_or_default())
    }

    pub async fn lifecycle(&self) -> Result<Vec<Rule>> {
        let document = self.get("lifecycle").await?;
        let rules = document.map(|xml| lifecycle::parse(&xml)).transpose()?;
        Ok(rules.unwrap_or_default())
    }

    pub async fn lock(&self) -> Result<Option<BucketLock>> {
        let document = self.get("object-lock").await?;
        Ok(document.map(|xml| BucketLock::parse(&xml)).transpose()?)
    }

    pub async fn cors(&self) -> Result<Vec<cors::Rule>> {
        let document = self.get("cors").await?;
        let rules = document.map(|xml| cors::parse(&xml)).transpose()?;
        Ok(rules.unwrap_or_default())
    }

    pub async fn notifications(&self) -> Result<Vec<notification::Rule>> {
        let document = self.get("notification").await?;
        let rules = document.map(|xml| notification::parse(&xml)).transpose()?;
        Ok(rules.unwrap_or_default())
    }

    pub async fn replication(&self) -> Result<Vec<replication::Rule>> {
        let document = self.get("replication").await?;
        let rules = document.map(|xml| replication::parse(&xml)).transpose()?;
        Ok(rules.unwrap_or_default())
    }

    /// Returns the report on the replication rules. With `contact`, the server first contacts that
    /// target to confirm the progress, or all targets if the name is empty.
    pub async fn replication_status(&self, contact: Option<&str>) -> Result<Bytes, NativeError> {
        let mut query = vec![("replication-status", "")];
        query.extend(contact.map(|target| ("contact", target)));
        let path = S3Path {
            bucket: self.bucket,
            key: b"",
            query: &query,
        };
        let response = self
            .s3
            .send_request(Method::GET, path, HeaderMap::new(), "");
        Ok(response.await?.1)
    }

    pub async fn website(&self) -> Result<Option<Website>> {
        let document = self.get("website").await?;
        Ok(document.map(|xml| Website::parse(&xml)).transpose()?)
    }

    /// Returns the document of a subresource such as `policy`, or `None` if the bucket has none.
    pub async fn get(&self, subresource: &str) -> Result<Option<Bytes>, NativeError> {
        if self.is_planned {
            return Ok(None);
        }
        match self.send(Method::GET, subresource, String::new()).await {
            Err(NativeError::Refused {
                code:
                    ErrorCode::NoSuchBucketPolicy
                    | ErrorCode::NoSuchLifecycleConfiguration
                    | ErrorCode::NoSuchTagSet
                    | ErrorCode::NoSuchWebsiteConfiguration
                    | ErrorCode::ServerSideEncryptionConfigurationNotFoundError,
                ..
            }) => Ok(None),
            Err(NativeError::Refused {
                code: ErrorCode::Other(code),
                ..
            }) if code == "NoSuchCORSConfiguration"
                || code == "NoSuchPublicAccessBlockConfiguration"
                || code == "OwnershipControlsNotFoundError"
                || code == "ReplicationConfigurationNotFoundError"
                || code == "ObjectLockConfigurationNotFoundError" =>
            {
                Ok(None)
            }
            document => document.map(Some),
        }
    }

    /// Returns the warnings that the server would give for these rules, or fails with its refusal.
    /// Nothing is stored, and the bucket need not exist yet.
    pub async fn check_replication(&self, rules: &[replication::Rule]) -> Result<Vec<RuleWarning>> {
        if rules.is_empty() {
            return Ok(Vec::new());
        }
        let document = replication::document(rules);
        let response = self
            .send(Method::POST, "replication-check", document)
            .await?;
        Ok(serde_json::from_slice::<Checked>(&response)?.warnings)
    }

    /// Changes a setting, and prints the warnings of the server.
    pub async fn set(&self, change: Change) -> Result<()> {
        for warning in self.set_quietly(change).await? {
            eprintln!("warning: {}", OneLine(&warning));
        }
        Ok(())
    }

    /// Changes a setting, and returns the warnings of the server.
    pub async fn set_quietly(&self, change: Change) -> Result<Vec<String>> {
        let (subresource, document) = match change {
            Change::Versioning { is_enabled } => {
                let status = if is_enabled { "Enabled" } else { "Suspended" };
                let write = |xml: &mut XmlWriter| xml.text("Status", status);
                let document = XmlWriter::document("VersioningConfiguration", NAMESPACE, write);
                ("versioning", Some(document))
            }
            Change::Encryption(new) => return self.set_encryption(new).await.map(|()| Vec::new()),
            Change::Lock(lock) => {
                let write = |xml: &mut XmlWriter| lock.write(xml);
                let document = XmlWriter::document("ObjectLockConfiguration", NAMESPACE, write);
                ("object-lock", Some(document))
            }
            Change::Cors(rules) => {
                let write = |xml: &mut XmlWriter| cors::write(&rules, xml);
                let document = XmlWriter::document("CORSConfiguration", NAMESPACE, write);
                ("cors", (!rules.is_empty()).then_some(document))
            }
            Change::Notifications(rules) => ("notification", Some(notification::document(&rules))),
            Change::Replication(rules) => (
                "replication",
                (!rules.is_empty()).then(|| replication::document(&rules)),
            ),
            Change::Website(site) => ("website", site.map(|site| site.document())),
            Change::PublicAccess(block) => ("publicAccessBlock", block.map(PublicAccess::document)),
            Change::Document(subresource, document) => (subresource, document),
            Change::Policy(text) => ("policy", text),
            Change::Lifecycle(rules) => {
                let write = |xml: &mut XmlWriter| lifecycle::write(&rules, xml);
                let document = XmlWriter::document("LifecycleConfiguration", NAMESPACE, write);
                ("lifecycle", (!rules.is_empty()).then_some(document))
            }
        };

        let method = document.as_ref().map_or(Method::DELETE, |_| Method::PUT);
        let response = self.exchange(method, subresource, document.unwrap_or_default());
        Ok(rule_warnings::in_headers(&response.await?.0))
    }

    /// Changes the default encryption. Keeps the setting that blocks SSE-C, which is in the same
    /// document.
    async fn set_encryption(&self, default: Option<BucketEncryption>) -> Result<()> {
        let blocked = self.encryption_settings().await?.blocked;
        // Removing the default needs a DELETE, because a PUT without a default encryption keeps the
        // current one.
        if default.is_none() {
            self.send(Method::DELETE, "encryption", String::new())
                .await?;
        }
        let settings = encryption::Configuration { default, blocked };
        if let Some(document) = settings.document() {
            self.send(Method::PUT, "encryption", document).await?;
        }
        Ok(())
    }

    async fn send(
        &self,
        method: Method,
        subresource: &str,
        document: String,
    ) -> Result<Bytes, NativeError> {
        Ok(self.exchange(method, subresource, document).await?.1)
    }

    async fn exchange(
        &self,
        method: Method,
        subresource: &str,
        document: String,
    ) -> Result<(HeaderMap, Bytes), NativeError> {
        let target = S3Path {
            bucket: self.bucket,
            key: b"",
            query: &[(subresource, "")],
        };
        self.s3
            .send_request(method, target, HeaderMap::new(), document)
            .await
    }
}
