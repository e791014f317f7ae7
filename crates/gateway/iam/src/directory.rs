//! The *directory*: a gateway's parsed copy of all IAM identities, which the metadata stores as
//! configuration rows. An *entity* is a user, a group or a role.
//!
//! A directory is immutable, so a request sees a consistent snapshot. A change creates a new
//! directory that shares all unchanged entities, with their parsed policies.

mod authors;
mod limits;
pub(crate) mod sessions;
mod tombstones;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock};

use admin_api::keys::sign_on::Issuer;
use domain::config::{Config, Value};
use domain::tombstones::NameTombstone;
use serde::de::DeserializeOwned;

use self::limits::{payer, size};
use self::tombstones::NameTombstones;
use super::rows::{self, Entity, Kind, Managed, Provider, Row, StoredTarget, UserKey};
use crate::access::arn::account_number;
use crate::access::caller::{Identity, Member, NamedPolicy, Session};
use crate::access::policy::{self, Policy};
use crate::access::{Caller, MemberKind};
use crate::directory::sessions::Sessions;

/// The administrator's account. It also owns the buckets that are created through the native
/// (non-S3) API.
pub const ADMIN: &str = domain::usage::NATIVE_OWNER;

/// Names and actions of the policies that every account has.
#[rustfmt::skip]
const BUILT_IN: [(&str, &[&str]); 9] = [
    ("AmazonS3FullAccess", &["s3:*"]),
    ("AmazonS3ReadOnlyAccess", &["s3:Get*", "s3:List*"]),
    ("IAMFullAccess", &["iam:*"]),
    ("IAMReadOnlyAccess", &["iam:Get*", "iam:List*", "iam:SimulatePrincipalPolicy"]),
    ("AdministratorAccess", &["s3:*", "iam:*", "sts:*"]),
    ("ObjectReadAccess", &["s3:GetObject", "s3:GetBucketLocation"]),
    ("ObjectWriteAccess", &["s3:PutObject"]),
    ("KvfsMonitor", &["kvfs:Monitor"]),
    ("KvfsOperator", &["kvfs:Monitor", "kvfs:Operate"]),
];

/// All identities at one revision of the configuration.
#[derive(Clone, Default)]
pub struct Directory {
    /// The generation of the metadata, which grows with each restore, and the revision, which grows
    /// with each change of the rows. `None` before the first read.
    pub version: Option<(u64, u64)>,
    rows: HashMap<Arc<str>, Arc<Value>>,
    /// The size of the rows in bytes, by the account against whose size limit they count.
    bytes: BTreeMap<String, usize>,
    accounts: HashMap<String, Arc<Account>>,
    /// The names of the accounts that have tombstones (records of deleted or renamed names), by
    /// account number.
    numbers: HashMap<String, String>,
    tombstones: Arc<NameTombstones>,
    /// The keys of users by their ids, with their secrets if these can be decrypted.
    pub(super) keys: HashMap<Arc<str>, Arc<WithSecret<UserKey>>>,
    /// The policies that limit some of these keys.
    pub(super) key_policies: HashMap<Arc<str>, Policy>,
    /// The OIDC issuers by their hosts, each with the client secret that the console uses there.
    pub(super) issuers: BTreeMap<String, WithSecret<Issuer>>,
    /// The webhooks, brokers and replication targets by their names, with their tokens.
    pub(super) targets: BTreeMap<String, WithSecret<StoredTarget>>,
    /// The revoked tokens of the console, by the paths of their rows.
    pub(super) revoked: BTreeMap<Arc<str>, Arc<rows::RevokedToken>>,
    pub(super) token_key: Option<Vec<u8>>,
    pub(super) sessions: Sessions,
}

/// Returns whether an entity is a role whose trust policy names the OIDC provider with this host.
fn trusts(entity: &Entity, host: &str) -> bool {
    entity
        .role
        .as_ref()
        .is_some_and(|role| Policy::stored(policy::Kind::Trust, &role.trust).names_provider(host))
}

/// A document and the secret of its row.
pub(super) type WithSecret<T> = (T, Option<Vec<u8>>);

/// The identities within an account.
#[derive(Clone, Default)]
pub(super) struct Account {
    by_id: HashMap<Arc<str>, Arc<Parsed>>,
    /// The entities, by their kind and their name in lower case.
    by_name: BTreeMap<(Kind, Arc<str>), Arc<Parsed>>,
    /// The managed policies, by their name in lower case.
    pub policies: BTreeMap<String, Arc<ParsedManaged>>,
    /// The instance profiles, by their name in lower case.
    pub profiles: BTreeMap<String, rows::Profile>,
    /// The OIDC providers, by their hosts.
    pub providers: BTreeMap<String, Provider>,
}

/// An entity with its parsed policies.
pub(super) struct Parsed {
    pub entity: Entity,
    /// The user or role as policies see it. `None` for a group.
    member: Option<Arc<Member>>,
    inline: Vec<Arc<NamedPolicy>>,
    pub trust: Option<Policy>,
}

/// A managed policy with its parsed default version.
pub(super) struct ParsedManaged {
    pub managed: Managed,
    pub default: Arc<NamedPolicy>,
}

/// The built-in policies, by the keys that [`Entity::attached`] uses for them.
pub(super) static BUILT_INS: LazyLock<BTreeMap<String, Arc<ParsedManaged>>> = LazyLock::new(|| {
    let parse = |(name, actions): (&str, &[&str])| {
        let statement = serde_json::json!({"Effect": "Allow", "Action": actions, "Resource": "*"});
        let text = serde_json::json!({"Version": "2012-10-17", "Statement": [statement]});
        let managed = Managed {
            id: format!("ANPA{}", name.to_ascii_uppercase()),
            name: name.into(),
            path: "/".into(),
            versions: [(1, (0, text.to_string()))].into(),
            default: 1,
            last: 1,
            ..Managed::default()
        };
        let key = format!("aws/{}", name.to_ascii_lowercase());
        (key, Arc::new(ParsedManaged::of(managed)))
    };
    BUILT_IN.map(parse).into()
});

impl Directory {
    /// Returns a directory with the rows of `config`. Only rows that differ from this directory's
    /// are parsed.
    pub fn updated(&self, generation: u64, config: Config) -> Self {
        let mut gone = self.rows.clone();
        let mut changed = Vec::new();
        for (path, _, value) in config.rows {
            if gone.remove(&*path).is_none_or(|known| *known != value) {
                changed.push((path, value));
            }
        }
        let gone = gone.into_keys().map(|path| rows::removal(path.to_string()));
        self.with((generation, config.revision), gone.chain(changed).collect())
    }

    /// Returns the directory after a change.
    pub fn with(&self, version: (u64, u64), rows: Vec<Row>) -> Self {
        let mut next = self.clone();
        next.version = Some(version);
        // Remove all old rows first, because two entities can have exchanged their names.
        for (path, _) in &rows {
            if let Some(old) = next.rows.remove(&**path) {
                *next.bytes.entry(payer(path, &old)).or_default() -= size(path, &old);
                next.forget(path, &old);
            }
        }
        for (path, value) in rows.into_iter().filter(|row| !row.1.document.is_empty()) {
            *next.bytes.entry(payer(&path, &value)).or_default() += size(&path, &value);
            if next.learn(&path, &value).is_none() {
                tracing::error!(
                    path,
                    "the stored record of a user, group, role or policy cannot be read, so it \
                     gives no permissions"
                );
            }
            next.rows.insert(path.into(), Arc::new(value));
        }
        next
    }

    /// Returns whether an account has a user or role with this name.
    pub fn has_member(&self, account: &str, kind: MemberKind, name: &str) -> bool {
        let kind = match kind {
            MemberKind::User => Kind::User,
            MemberKind::Role => Kind::Role,
        };
        self.account(account).named(kind, name).is_some()
    }

    /// Returns the users and then the roles of an account, as callers.
    pub fn members(&self, account: &str) -> Vec<Caller> {
        let known = self.account(account);
        let all = known.all(Kind::User).chain(known.all(Kind::Role));
        all.map(|record| self.caller(account, record, None))
            .collect()
    }

    /// Returns all identity policies that are not built in, each with its account. They are ordered
    /// by account and label.
    pub fn stored_policies(&self) -> Vec<(String, Arc<NamedPolicy>)> {
        let mut all = Vec::new();
        for (name, account) in &self.accounts {
            let inline = account.by_name.values().flat_map(|record| &record.inline);
            let managed = account.policies.values().map(|policy| &policy.default);
            let policies = inline.chain(managed);
            all.extend(policies.map(|policy| (name.clone(), policy.clone())));
        }
        for (id, policy) in &self.key_policies {
            if let Some(key) = self.keys.get(id) {
                let label = format!("the policy of the key {id}");
                let policy = policy.clone();
                all.push((
                    key.0.account.clone(),
                    Arc::new(NamedPolicy { label, policy }),
                ));
            }
        }
        all.sort_by(|a, b| (&a.0, &a.1.label).cmp(&(&b.0, &b.1.label)));
        all
    }

    /// Returns the trust policies of all roles, each with its account.
    pub fn trust_policies(&self) -> Vec<(String, NamedPolicy)> {
        let mut all = Vec::new();
        for (name, account) in &self.accounts {
            for record in account.by_name.values() {
                if let Some(policy) = record.trust.clone() {
                    let label = format!("the trust policy of the role {}", record.entity.name);
                    all.push((name.clone(), NamedPolicy { label, policy }));
                }
            }
        }
        all
    }

    /// Returns a user as a caller.
    pub fn user(&self, account: &str, name: &str) -> Option<Caller> {
        Some(self.caller(
            account,
            self.account(account).named(Kind::User, name)?,
            None,
        ))
    }

    /// Returns whether a user has the policy [`DISABLED`](super::DISABLED).
    pub fn is_disabled(&self, account: &str, name: &str) -> bool {
        let user = self.account(account).named(Kind::User, name);
        user.is_some_and(|user| user.entity.inline.contains_key(super::DISABLED))
    }

    /// Returns the name of the user who has an access key in this account.
    pub fn user_of_key(&self, account: &str, id: &str) -> Option<&str> {
        let (key, _) = &**self
            .keys
            .get(id)
            .filter(|entry| entry.0.account == account)?;
        Some(&self.account(account).with_id(&key.user)?.entity.name)
    }

    /// Returns the names of all accounts that have had identities.
    pub(super) fn account_names(&self) -> impl Iterator<Item = &String> {
        self.accounts.keys()
    }

    /// Returns the paths of all identities of an account, beginning with the keys of its users.
    pub(super) fn paths_of(&self, account: &str) -> Vec<String> {
        let keys = self.keys.iter().filter(|(_, key)| key.0.account == account);
        let keys = keys.map(|(id, _)| rows::path("", "key", id));
        let is_own = |path: &&Arc<str>| rows::split(path).is_some_and(|parts| parts.0 == account);
        let mut own: Vec<_> = self
            .rows
            .keys()
            .filter(is_own)
            .map(|path| path.to_string())
            .collect();
        own.sort();
        let mut paths: Vec<_> = keys.collect();
        paths.sort();
        [paths, own].concat()
    }

    /// Returns whether a row with this path exists.
    pub fn has_row(&self, path: &str) -> bool {
        self.rows.contains_key(path)
    }

    /// Returns the document of a row that is not kept in parsed form.
    pub(super) fn document<T: DeserializeOwned>(&self, path: &str) -> Option<T> {
        read(self.rows.get(path)?)
    }

    pub(super) fn account(&self, name: &str) -> &Account {
        static EMPTY: LazyLock<Account> = LazyLock::new(Account::default);
        self.accounts.get(name).map_or(&EMPTY, |account| account)
    }

    /// Returns a user or role as a caller, with all its policies.
    pub(super) fn caller(&self, account: &str, of: &Parsed, session: Option<Session>) -> Caller {
        // A group or policy that is missing or unreadable may have contained a `Deny`. So replace
        // it with a policy that denies everything.
        static UNREADABLE: LazyLock<Arc<NamedPolicy>> =
            LazyLock::new(|| named("a group or policy".into(), ""));
        let known = self.account(account);
        let groups = of.entity.groups.iter().map(|id| known.with_id(id));
        let mut policies = Vec::new();
        for holder in [Some(of)].into_iter().chain(groups) {
            let Some(holder) = holder else {
                policies.push(UNREADABLE.clone());
                continue;
            };
            let attached = holder.entity.attached.iter().map(|key| known.policy(key));
            policies.extend(holder.inline.iter().cloned());
            policies.extend(
                attached.map(|found| found.map_or(&*UNREADABLE, |policy| &policy.default).clone()),
            );
        }
        Caller::Within(Arc::new(Identity {
            account: account.into(),
            member: of.member.clone(),
            names: self.tombstones.history(account, &of.entity),
            policies,
            session,
        }))
    }

    /// Returns whether any account has registered a provider with this host, or has a role that
    /// trusts it and for which `counts` holds. Roles stay when their provider is removed.
    pub(super) fn relies_on(&self, host: &str, counts: impl Fn(&Entity) -> bool) -> bool {
        self.accounts.values().any(|account| {
            let mut roles = account.all(Kind::Role).map(|role| &role.entity);
            account.providers.contains_key(host)
                || roles.any(|role| counts(role) && trusts(role, host))
        })
    }

    /// Returns the names of an account's roles that trust the OIDC provider with this host.
    pub(super) fn roles_trusting(&self, account: &str, host: &str) -> Vec<&str> {
        let Some(account) = self.accounts.get(account) else {
            return Vec::new();
        };
        let entities = account.all(Kind::Role).map(|role| &role.entity);
        entities
            .filter(|entity| trusts(entity, host))
            .map(|entity| entity.name.as_str())
            .collect()
    }

    fn own(&mut self, account: &str) -> &mut Account {
        Arc::make_mut(self.accounts.entry(account.into()).or_default())
    }

    fn note_number(&mut self, account: &str) {
        self.numbers.insert(account_number(account), account.into());
    }

    /// Parses a row and adds its content to the directory. Returns `None` if the row cannot be
    /// read.
    fn learn(&mut self, path: &str, value: &Value) -> Option<()> {
        let (account, table, name) = rows::split(path)?;
        let secret = value.secret.clone();
        match table {
            "entity" => {
                let parsed = Arc::new(Parsed::of(read(value)?));
                let own = self.own(account);
                own.by_name.insert(parsed.key(), parsed.clone());
                own.by_id.insert(name.into(), parsed);
            }
            "policy" => {
                let parsed = Arc::new(ParsedManaged::of(read(value)?));
                self.own(account).policies.insert(name.into(), parsed);
            }
            "profile" => drop(self.own(account).profiles.insert(name.into(), read(value)?)),
            "provider" => drop(
                self.own(account)
                    .providers
                    .insert(name.into(), read(value)?),
            ),
            "key" => {
                let key: UserKey = read(value)?;
                if let Some(text) = &key.policy {
                    let policy = Policy::stored(policy::Kind::Identity, text);
                    self.key_policies.insert(name.into(), policy);
                }
                self.keys.insert(name.into(), Arc::new((key, secret)));
            }
            "issuer" => drop(self.issuers.insert(name.into(), (read(value)?, secret))),
            "target" => drop(self.targets.insert(name.into(), (read(value)?, secret))),
            "token" => self.token_key = secret,
            "revoked" => drop(self.revoked.insert(path.into(), Arc::new(read(value)?))),
            "level" | "pairing" => {}
            "former" => {
                let tombstone: NameTombstone = read(value)?;
                self.note_number(&tombstone.account);
                Arc::make_mut(&mut self.tombstones).insert(tombstone);
            }
            _ => return None,
        }
        Some(())
    }

    fn forget(&mut self, path: &str, value: &Value) {
        let (account, table, name) = rows::split(path).unwrap_or_default();
        match table {
            "entity" => {
                let own = self.own(account);
                if let Some(parsed) = own.by_id.remove(name) {
                    own.by_name.remove(&parsed.key());
                }
            }
            "policy" => drop(self.own(account).policies.remove(name)),
            "profile" => drop(self.own(account).profiles.remove(name)),
            "provider" => drop(self.own(account).providers.remove(name)),
            "key" => {
                self.keys.remove(name);
                self.key_policies.remove(name);
            }
            "issuer" => drop(self.issuers.remove(name)),
            "target" => drop(self.targets.remove(name)),
            "token" => self.token_key = None,
            "revoked" => drop(self.revoked.remove(path)),
            "former" => {
                if let Some(tombstone) = read(value) {
                    Arc::make_mut(&mut self.tombstones).remove(&tombstone);
                }
            }
            _ => {}
        }
    }
}

impl Account {
    pub fn with_id(&self, id: &str) -> Option<&Parsed> {
        self.by_id.get(id).map(|record| &**record)
    }

    /// Returns the entity with this name, ignoring case.
    pub fn named(&self, kind: Kind, name: &str) -> Option<&Parsed> {
        let key = (kind, name.to_ascii_lowercase().into());
        self.by_name.get(&key).map(|record| &**record)
    }

    /// Returns the entities of a kind, in the order of their names.
    pub fn all(&self, kind: Kind) -> impl Iterator<Item = &Parsed> {
        let from = self.by_name.range((kind, "".into())..);
        from.take_while(move |(key, _)| key.0 == kind)
            .map(|(_, record)| &**record)
    }

    /// Returns the entities to which a policy is attached: users, groups, and then roles.
    pub fn holders<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a Entity> {
        let all = self.by_name.values().map(|record| &record.entity);
        all.filter(move |entity| entity.attached.contains(key))
    }

    /// Returns a policy of the account or a built-in one, as [`Entity::attached`] names it.
    pub fn policy(&self, key: &str) -> Option<&ParsedManaged> {
        let found = self.policies.get(key).or_else(|| BUILT_INS.get(key));
        found.map(|policy| &**policy)
    }
}

impl Parsed {
    fn of(entity: Entity) -> Self {
        let kind = entity.kind.word();
        let member = MemberKind::parse(kind).map(|kind| Member {
            kind,
            name: entity.name.clone(),
            path: entity.path.clone(),
            id: entity.id.clone(),
        });
        let label = |name| format!("the policy {name} of the {kind} {}", entity.name);
        let inline = entity.inline.iter();
        let role = entity.role.as_ref();
        Self {
            member: member.map(Arc::new),
            inline: inline
                .map(|(name, text)| named(label(name), text))
                .collect(),
            trust: role.map(|role| {
                Policy::stored(policy::Kind::Trust, &role.trust)
                    .with_bindings(role.bindings.clone())
            }),
            entity,
        }
    }

    fn key(&self) -> (Kind, Arc<str>) {
        let name = self.entity.name.to_ascii_lowercase();
        (self.entity.kind, name.into())
    }
}

impl ParsedManaged {
    fn of(managed: Managed) -> Self {
        let text = managed
            .versions
            .get(&managed.default)
            .map_or("", |version| &version.1);
        Self {
            default: named(format!("the policy {}", managed.name), text),
            managed,
        }
    }
}

fn named(label: String, text: &str) -> Arc<NamedPolicy> {
    let policy = Policy::stored(policy::Kind::Identity, text);
    Arc::new(NamedPolicy { label, policy })
}

fn read<T: DeserializeOwned>(value: &Value) -> Option<T> {
    serde_json::from_slice(&value.document).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn stored_policies_are_those_of_entities_accounts_and_keys() {
        let text = r#"{"Statement":{"Effect":"Deny","Action":"s3:*","Resource":"*"}}"#;
        let row = |account: &str, table: &str, name: &str, document: Value| {
            rows::row(rows::path(account, table, name), &document, None)
        };
        let key = |policy: Option<&str>| {
            json!({
                "account": "lab", "user": "U1", "is_active": true, "created_ms": 0,
                "policy": policy,
            })
        };
        let user = json!({
            "kind": Kind::User, "id": "U1", "name": "ann", "path": "/", "created_ms": 0,
            "revocations": 0, "inline": { "own": text }, "attached": ["aws/amazons3fullaccess"],
        });
        let managed = Managed {
            name: "Logs".into(),
            versions: [(1, (0, text.into()))].into(),
            default: 1,
            ..Managed::default()
        };
        let all = vec![
            row("lab", "entity", "U1", user),
            row("art", "policy", "logs", json!(managed)),
            row("", "key", "LIMITED", key(Some(text))),
            row("", "key", "PLAIN", key(None)),
        ];

        let found = Directory::default().with((0, 1), all).stored_policies();
        let names = found
            .iter()
            .map(|(account, named)| format!("{account}: {}", named.label));
        assert_eq!(
            Vec::from_iter(names),
            [
                "art: the policy Logs",
                "lab: the policy of the key LIMITED",
                "lab: the policy own of the user ann",
            ]
        );
    }
}
