//! Creates a key for a user, and prints a key as the settings of an application.

use std::collections::BTreeMap;

use anyhow::Result;
use bootstrap::SystemClock;
use bootstrap::shell;
use clap::{Args, ValueEnum};
use client::iam::Node;
use domain::sigv4::AccessKey;
use domain::timestamp::{parse_rfc3339, rfc3339};
use platform::Clock;
use serde_json::json;

use super::iam::Iam;
use crate::moment::end_ms;
use crate::output::{Output, span};
use crate::session::Session;

/// The options of a new key.
#[derive(Args, Default, PartialEq)]
#[group(id = "new_key", multiple = true)]
pub struct NewKey {
    /// Print the key as the settings of a program.
    #[arg(long)]
    format: Option<Format>,
    /// Make the key expire after a duration such as 90d, or at a time such as 2030-12-24.
    #[arg(long, value_name = "TIME", value_parser = end_ms)]
    expires: Option<u64>,
    /// Note the purpose of the key.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// The policy that limits the key.
    #[arg(skip)]
    policy: Option<String>,
}

/// The settings of a program.
#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub enum Format {
    /// Shell commands for `aws`, boto3 and the AWS SDKs.
    Env,
    /// A section of rclone.conf.
    Rclone,
    /// A Kubernetes Secret, for `envFrom`.
    Kubernetes,
}

impl NewKey {
    /// Returns the options for the successor of a key that `ListAccessKeys` has described. It gets
    /// the same policy and description, and stays valid for equally long.
    pub(super) fn succeeding(old: &Node) -> Self {
        let [created_s, end_s] =
            ["CreateDate", "KvfsExpires"].map(|name| parse_rfc3339(old.get(name)));
        let lifetime_s = end_s
            .zip(created_s)
            .map(|(end_s, created_s)| end_s.abs_diff(created_s));
        let if_given = |text: String| Some(text).filter(|text| !text.is_empty());
        Self {
            format: None,
            expires: lifetime_s.map(|seconds| SystemClock::new().wall_ms() + seconds * 1000),
            description: if_given(old.get("Description").into()),
            policy: if_given(old.policy("KvfsPolicy")),
        }
    }

    /// Creates the key, and prints it.
    pub(super) async fn create(
        &self,
        session: &mut Session<'_>,
        iam: &Iam,
        user: &str,
    ) -> Result<()> {
        let end = self.expires.map(rfc3339);
        let mut pairs = vec![("UserName", user)];
        pairs.extend(end.as_deref().map(|end| ("KvfsExpires", end)));
        pairs.extend(
            self.description
                .as_deref()
                .map(|text| ("Description", text)),
        );
        pairs.extend(self.policy.as_deref().map(|text| ("KvfsPolicy", text)));
        let result = iam.call("CreateAccessKey", &pairs).await?;
        let [id, secret] =
            ["AccessKeyId", "SecretAccessKey"].map(|field| result.child("AccessKey").get(field));
        if let Some(end_ms) = self.expires.filter(|_| session.output == Output::Text) {
            let left = span(
                end_ms
                    .saturating_sub(SystemClock::new().wall_ms())
                    .div_ceil(1000),
            );
            eprintln!(
                "note: the key expires at {}, in about {left}",
                rfc3339(end_ms)
            );
        }

        if let Some(format) = self.format {
            let key = AccessKey {
                id: id.into(),
                secret: secret.into(),
                ..session.access_key()?
            };
            return format.show(session, user, &key).await;
        }
        session.show(
            &json!({ "user": user, "id": id, "secret": secret }),
            |out, _| {
                writeln!(out, "access key id:      {id}")?;
                writeln!(out, "secret access key:  {secret}")?;
                writeln!(out, "Keep the secret. It is not shown again.")
            },
        )
    }
}

impl Format {
    /// Prints a key with the address of the store. JSON always has the variables of AWS.
    pub(super) async fn show(
        self,
        session: &mut Session<'_>,
        user: &str,
        key: &AccessKey,
    ) -> Result<()> {
        let url = session.public_url().await?;
        let AccessKey { id, secret, region } = key;
        let secret = String::from_utf8_lossy(secret);
        let is_own = session.access_key()?.id == *id;
        let token = session.session_token()?.filter(|_| is_own);
        let mut variables = vec![
            ("AWS_ACCESS_KEY_ID", &**id),
            ("AWS_SECRET_ACCESS_KEY", &secret),
            ("AWS_REGION", region),
            ("AWS_DEFAULT_REGION", region),
            ("AWS_ENDPOINT_URL", &url),
        ];
        variables.extend(token.as_deref().map(|token| ("AWS_SESSION_TOKEN", token)));
        if self == Self::Kubernetes && url.contains("://127.") {
            eprintln!("warning: pods cannot reach {url}: set KVFS_PUBLIC_URL on the servers");
        }
        let shown: BTreeMap<_, _> = variables.iter().copied().collect();
        session.show(&shown, |out, _| match self {
            Self::Env => {
                for (name, value) in variables {
                    writeln!(out, "export {name}={}", shell::quote(value))?;
                }
                // The session token in the environment belongs to another key, and the store would
                // refuse it.
                if token.is_none() && std::env::var_os("AWS_SESSION_TOKEN").is_some() {
                    writeln!(out, "unset AWS_SESSION_TOKEN")?;
                }
                Ok(())
            }
            Self::Rclone => writeln!(
                out,
                "[kvfs]\ntype = s3\nprovider = Other\nendpoint = {url}\nregion = {region}\n\
                 access_key_id = {id}\nsecret_access_key = {secret}"
            ),
            Self::Kubernetes => {
                let name = user
                    .to_lowercase()
                    .replace(|character: char| !character.is_ascii_alphanumeric(), "-");
                let name = format!("kvfs-{name}");
                writeln!(out, "apiVersion: v1\nkind: Secret\nmetadata:")?;
                writeln!(out, "  name: {}\nstringData:", name.trim_end_matches('-'))?;
                variables
                    .iter()
                    .try_for_each(|(name, value)| writeln!(out, "  {name}: {}", json!(value)))
            }
        })
    }
}
