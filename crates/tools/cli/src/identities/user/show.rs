//! `kvfs user list` and `kvfs user info`.

use anyhow::Result;
use iam::DISABLED;
use serde::Serialize;

use crate::identities::grants::{self, Grant};
use crate::identities::iam::Iam;
use crate::identities::iam::permissions::{self, BUCKETS, BucketPermissions, Holder};
use crate::output::Column::Left;
use crate::output::Table;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// A user, as it is shown.
#[derive(Serialize)]
struct Shown {
    name: String,
    is_enabled: bool,
    groups: Vec<String>,
    buckets: Vec<BucketPermission>,
    bucket_policies: Vec<Grant>,
    policies: Vec<String>,
    keys: Vec<String>,
    /// Each key with its state, in words.
    #[serde(skip)]
    key_lines: Vec<String>,
}

#[derive(Serialize)]
struct BucketPermission {
    bucket: String,
    #[serde(rename = "right")]
    permission: permissions::Permission,
}

pub(super) async fn list(session: &mut Session<'_>, iam: &Iam) -> Result<()> {
    let mut users = Vec::new();
    for found in iam.list("ListUsers", &[], "Users").await? {
        users.push(Shown::read(iam, found.get("UserName")).await?);
    }
    if !users.is_empty() {
        add_bucket_policies(session, &mut users).await;
    }

    session.show(&users, |out, users| {
        let mut table = Table::new(&[Left("USER"), Left("KEYS"), Left("PERMISSIONS")]);
        for user in users {
            let mark = if user.is_enabled { "" } else { "(disabled) " };
            let permissions = format!("{mark}{}", user.permissions().join(", "));
            table.row(&[&user.name, &user.keys.join(","), &permissions]);
        }
        table.write(out)
    })
}

pub(super) async fn info(session: &mut Session<'_>, iam: &Iam, name: &str) -> Result<()> {
    let found = iam.call("GetUser", &[("UserName", name)]).await?;
    let mut user = Shown::read(iam, found.child("User").get("UserName")).await?;
    add_bucket_policies(session, std::slice::from_mut(&mut user)).await;

    session.show(&user, |out, user| {
        writeln!(out, "user        {}", user.name)?;
        if user.is_enabled {
            writeln!(out, "state       enabled")?;
        } else {
            writeln!(
                out,
                "state       disabled until you run `kvfs user enable {name}`"
            )?;
        }
        for (label, lines) in [
            ("key", &user.key_lines),
            ("permission", &user.permissions()),
        ] {
            if lines.is_empty() {
                writeln!(out, "{label:<12}none")?;
            }
            for line in lines {
                writeln!(out, "{label:<12}{}", OneLine(line))?;
            }
        }
        Ok(())
    })
}

impl Shown {
    async fn read(iam: &Iam, name: &str) -> Result<Self> {
        let user = Holder::user(name);
        let mut policies = user.inline_names(iam).await?;
        let is_enabled = policies.iter().all(|name| name != DISABLED);
        policies.retain(|name| name != BUCKETS);
        policies.extend(user.attached(iam).await?.into_keys());
        let buckets = user.buckets(iam).await?.into_iter();

        let keys = iam
            .list("ListAccessKeys", &[user.pair()], "AccessKeyMetadata")
            .await?;
        let key_lines = keys.iter().map(|key| {
            let mut line = key.get("AccessKeyId").to_string();
            if key.get("Status") != "Active" {
                line += ", disabled";
            }
            if !key.get("KvfsExpires").is_empty() {
                line += &format!(", valid until {}", key.get("KvfsExpires"));
            }
            line
        });
        Ok(Self {
            name: name.into(),
            is_enabled,
            groups: user.groups(iam).await?,
            buckets: buckets
                .map(|(bucket, permission)| BucketPermission { bucket, permission })
                .collect(),
            bucket_policies: Vec::new(),
            policies,
            keys: keys
                .iter()
                .map(|key| key.get("AccessKeyId").into())
                .collect(),
            key_lines: key_lines.collect(),
        })
    }

    /// Returns one text for each source of permissions.
    fn permissions(&self) -> Vec<String> {
        let buckets: BucketPermissions = self
            .buckets
            .iter()
            .map(|grant| (grant.bucket.clone(), grant.permission))
            .collect();
        let mut texts = vec![permissions::describe(&buckets)];
        texts.extend(self.groups.iter().map(|name| format!("group {name}")));
        let policies = self.policies.iter().filter(|name| *name != DISABLED);
        texts.extend(policies.map(|name| format!("policy {name}")));
        for grant in &self.bucket_policies {
            let remark = if grant.has_other_sources {
                ", counting its other permissions"
            } else {
                ""
            };
            texts.push(format!(
                "bucket policy of {} ({}{remark})",
                grant.bucket,
                OneLine(&grant.permissions)
            ));
        }
        texts.retain(|text| !text.is_empty());
        texts
    }
}

async fn add_bucket_policies(session: &Session<'_>, users: &mut [Shown]) {
    match grants::by_user(session).await {
        Ok(mut grants) => {
            for user in users {
                user.bucket_policies = grants.remove(&user.name.to_lowercase()).unwrap_or_default();
            }
        }
        // The rest of the output does not depend on the buckets, so only warn.
        Err(error) => eprintln!(
            "warning: cannot read which permissions buckets give, so those are not shown: {}",
            OneLine(error)
        ),
    }
}
