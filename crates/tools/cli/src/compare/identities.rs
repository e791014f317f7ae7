//! Reads the policies, groups, roles, users and access keys of one store into an *inventory*, which
//! `kvfs compare` compares with that of another store (*site*).

use std::collections::BTreeSet;

use admin_api::endpoints::{ACCOUNTS, ALL_KEYS};
use anyhow::Result;
use bootstrap::SystemClock;
use client::HttpAdmin;
use client::iam::Node;
use domain::timestamp::parse_rfc3339;
use futures_util::{StreamExt, stream};
use iam::DISABLED;
use iam::access::grants::place_of;
use platform::Clock;

use super::inventory::{CONCURRENCY, Fields, Inventory, Item, Kind, Value, unordered, value_of};
use super::policy::Statements;
use crate::identities::iam::Iam;
use crate::identities::iam::permissions::{self, BUCKETS, Holder, Permission};
use crate::session::Session;

/// Adds the identities of an account to an inventory, and the keys of all accounts.
pub(super) async fn read(
    session: &Session<'_>,
    account: &str,
    inventory: &mut Inventory,
) -> Result<()> {
    let iam = Iam::new(session.s3()?);
    let mut reader = Reader {
        iam: &iam,
        for_replication: BTreeSet::new(),
    };
    let policies = reader.add_policies(inventory).await;
    if inventory.attempt("the policies", policies)?.is_none() {
        inventory.incomplete.insert(Kind::Policy);
    }
    for (kind, title) in [
        (Kind::Group, "Group"),
        (Kind::Role, "Role"),
        (Kind::User, "User"),
    ] {
        let added = reader.add_holders(kind, title, inventory).await;
        let what = format!("the {}s", kind.word());
        if inventory.attempt(&what, added)?.is_none() {
            inventory.incomplete.insert(kind);
        }
    }
    if inventory.incomplete.contains(&Kind::User) {
        inventory.incomplete.insert(Kind::AccessKey);
    }

    let accounts = add_accounts(&session.gateway_admin()?, account, inventory).await;
    let what = "the accounts and their keys";
    if inventory.attempt(what, accounts)?.is_none() {
        inventory.incomplete.insert(Kind::AccountKey);
    }
    Ok(())
}

struct Reader<'a> {
    iam: &'a Iam,
    /// The ARNs of the managed policies that only let another site replicate.
    for_replication: BTreeSet<String>,
}

/// A user, a group or a role.
struct Identity {
    fields: Fields,
    /// Whether it may replicate, and has no other permission.
    only_replicates: bool,
    keys: Vec<Node>,
}

impl Reader<'_> {
    async fn add_policies(&mut self, inventory: &mut Inventory) -> Result<()> {
        let iam = self.iam;
        let own = [("Scope", "Local")];
        for policy in iam.list("ListPolicies", &own, "Policies").await? {
            let pairs = [
                ("PolicyArn", policy.get("Arn")),
                ("VersionId", policy.get("DefaultVersionId")),
            ];
            let version = iam.call("GetPolicyVersion", &pairs).await?;
            let statements = Statements::of(&version.child("PolicyVersion").policy("Document"));
            if statements.is_only_for_replication() {
                self.for_replication.insert(policy.get("Arn").into());
            } else {
                let fields = Fields::from([("document", statements.into_value())]);
                inventory.add(Kind::Policy, policy.get("PolicyName"), fields);
            }
        }
        Ok(())
    }

    /// Adds all users, groups or roles. `title` is their kind as IAM spells it.
    async fn add_holders(
        &self,
        kind: Kind,
        title: &'static str,
        inventory: &mut Inventory,
    ) -> Result<()> {
        let action = format!("List{title}s");
        let all = self.iam.list(&action, &[], &format!("{title}s")).await?;
        let name_field = format!("{title}Name");
        let reads = all.iter().map(|listed| {
            self.identity(Holder {
                kind: title,
                name: listed.get(&name_field),
            })
        });

        let mut results = stream::iter(reads)
            .buffered(CONCURRENCY)
            .zip(stream::iter(&all));
        while let Some((identity, listed)) = results.next().await {
            let mut identity = identity?;
            let name = listed.get(&name_field);
            if kind == Kind::User && identity.only_replicates {
                inventory.replication_users.push(name.into());
                continue;
            }
            if kind == Kind::Role {
                let trust = Statements::of(&listed.policy("AssumeRolePolicyDocument"));
                let seconds = format!("{} s", listed.get("MaxSessionDuration"));
                identity.fields.insert("trust", trust.into_value());
                identity.fields.insert("max_session", value_of([seconds]));
            }
            for key in identity.keys.iter().filter(|key| !has_expired(key)) {
                let fields = key_fields(name, key);
                inventory.add(Kind::AccessKey, key.get("AccessKeyId"), fields);
            }
            inventory.add(kind, name, identity.fields);
        }
        Ok(())
    }

    async fn identity(&self, holder: Holder<'_>) -> Result<Identity> {
        let iam = self.iam;
        let mut is_enabled = true;
        let mut inline = Statements::default();
        for name in holder.inline_names(iam).await? {
            if name == DISABLED && holder.kind == "User" {
                is_enabled = false;
                continue;
            }
            let text = holder.inline(iam, &name).await?.unwrap_or_default();
            let mut statements = permissions::statements_in(&text);
            // Leave out the statements that kvfs has generated for bucket permissions. They can
            // vary between releases, so they are compared as `read` and `write` instead.
            statements.retain(|statement| name != BUCKETS || place_of(statement).is_none());
            inline.extend(statements);
        }
        let mut attached = holder.attached(iam).await?;
        let all_attached = attached.len();
        attached.retain(|_, arn| !self.for_replication.contains(&*arn));
        let may_replicate = inline.allows_replication || attached.len() < all_attached;

        let buckets = holder.buckets(iam).await?;
        let places = |wanted: Permission| {
            let matching = buckets
                .iter()
                .filter(|(_, permission)| **permission == wanted);
            value_of(matching.map(|(place, _)| place))
        };
        let mut fields = Fields::from([
            ("read", places(Permission::Read)),
            ("write", places(Permission::Write)),
            ("policies", names(attached.keys())),
            ("inline_policies", inline.into_value()),
        ]);
        let mut keys = Vec::new();
        if holder.kind == "User" {
            fields.insert("groups", names(&holder.groups(iam).await?));
            let user = [holder.pair()];
            keys = iam
                .list("ListAccessKeys", &user, "AccessKeyMetadata")
                .await?;
        }
        let only_replicates = may_replicate && fields.values().all(Vec::is_empty);
        fields.insert("enabled", value_of([is_enabled]));
        Ok(Identity {
            fields,
            only_replicates,
            keys,
        })
    }
}

/// Returns a set of IAM names, which are case-insensitive.
fn names<'a>(names: impl IntoIterator<Item = &'a String>) -> Value {
    let items = names.into_iter().map(|name| Item {
        exact: name.to_ascii_lowercase(),
        shown: name.clone(),
    });
    unordered(items.collect())
}

/// Returns whether an access key has expired. Such a key is not compared, because it no longer
/// works and could not be created at the other site.
fn has_expired(key: &Node) -> bool {
    let end_s = parse_rfc3339(key.get("KvfsExpires")).and_then(|end| u64::try_from(end).ok());
    end_s.is_some_and(|end_s| end_s <= SystemClock::new().wall_ms() / 1000)
}

fn key_fields(user: &str, key: &Node) -> Fields {
    let expires = Some(key.get("KvfsExpires")).filter(|end| !end.is_empty());
    let policy = Statements::of(&key.policy("KvfsPolicy"));
    Fields::from([
        ("user", names([&user.to_string()])),
        ("enabled", value_of([key.get("Status") == "Active"])),
        ("expires", value_of(expires)),
        ("policy", policy.into_value()),
    ])
}

/// Adds the keys of all accounts, and records the other accounts that have identities.
async fn add_accounts(admin: &HttpAdmin, own: &str, inventory: &mut Inventory) -> Result<()> {
    for key in admin.fetch(&ALL_KEYS).await?.keys {
        // Skip the root key and the built-in key for commands on a server, because they differ
        // between stores by design.
        if key.user.is_none() && !key.is_root && !key.is_built_in() {
            let fields = Fields::from([
                ("account", value_of([&key.account])),
                ("enabled", value_of([key.is_enabled])),
            ]);
            inventory.add(Kind::AccountKey, &key.id, fields);
        }
    }
    for account in admin.fetch(&ACCOUNTS).await? {
        if account.name == own {
            inventory.has_providers = !account.providers.is_empty();
        } else if !account.users.is_empty() || !account.roles.is_empty() {
            inventory.other_accounts.insert(account.name);
        }
    }
    Ok(())
}
