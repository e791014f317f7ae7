//! The users, groups, policies and service accounts of a MinIO installation. They are read from its
//! IAM export, or from its *volume*, the files on its drives.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Cursor, Read};

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use zip::ZipArchive;

use crate::account::Key;
use crate::blocker::{Blocker, Kind};
use crate::policy;
use crate::variables::is_off;
use crate::volume::Volume;

/// The longest file of an export, in bytes.
const MAX_FILE: u64 = 64 << 20;

/// The key prefix under which MinIO stores users, groups and policies in its system bucket.
const IN_VOLUME: &str = "config/iam/";

/// All identities, by their names. It has no `Debug`, because of the secrets.
#[derive(Default)]
pub(crate) struct Identities {
    pub policies: BTreeMap<String, Value>,
    pub users: BTreeMap<String, User>,
    pub groups: BTreeMap<String, Group>,
    pub service_accounts: BTreeMap<String, ServiceAccount>,
    pub of_users: BTreeMap<String, Mapping>,
    pub of_groups: BTreeMap<String, Mapping>,
    /// The items of a volume with a file that is damaged or encrypted.
    pub unreadable: Vec<Blocker>,
    /// The groups whose list of attached policies cannot be read.
    pub unreadable_mappings: BTreeSet<String>,
    /// Whether MinIO refuses its root key, and the service accounts of that key.
    pub is_root_disabled: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct User {
    pub secret_key: String,
    status: String,
}

#[derive(Deserialize)]
pub(crate) struct Group {
    status: String,
    pub members: Option<Vec<String>>,
}

/// The policies of a user or a group.
#[derive(Deserialize)]
pub(crate) struct Mapping {
    /// Their names, separated by commas.
    policy: String,
}

/// A service account in an export, in a volume, or in a request.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServiceAccount {
    #[serde(default, alias = "parentUser")]
    pub parent: String,
    access_key: Option<String>,
    secret_key: Option<String>,
    status: Option<String>,
    #[serde(alias = "sessionPolicy")]
    policy: Option<Value>,
    expiration: Option<String>,
    name: Option<String>,
    #[serde(alias = "comment")]
    description: Option<String>,
}

/// Returns whether `mc admin config set` has stored `api root_access=off` in a volume, and the
/// variable of that setting does not override it. It blocks.
pub(crate) fn is_root_disabled(volume: &Volume) -> bool {
    let variable = bootstrap::text::variable("MINIO_API_ROOT_ACCESS");
    // The copy of the other settings reports a file that cannot be read.
    let stored = volume.own_json("config/config.json").ok().flatten();
    let stored = stored.unwrap_or_default();
    let mut pairs = stored["api"]["_"].as_array().into_iter().flatten();
    let setting = pairs.find(|pair| pair["key"] == "root_access");
    let value = variable
        .as_deref()
        .or(setting.and_then(|pair| pair["value"].as_str()));
    value.is_some_and(|value| is_off(&value.to_ascii_lowercase()))
}

impl Identities {
    /// Reads the response to `export-iam`.
    pub fn in_export(zip: &[u8]) -> Result<Self> {
        let mut zip = ZipArchive::new(Cursor::new(zip)).context("its export is not a ZIP file")?;
        Ok(Self {
            policies: exported(&mut zip, "policies")?,
            users: exported(&mut zip, "users")?,
            groups: exported(&mut zip, "groups")?,
            service_accounts: exported(&mut zip, "svcaccts")?,
            of_users: exported(&mut zip, "user_mappings")?,
            of_groups: exported(&mut zip, "group_mappings")?,
            ..Self::default()
        })
    }

    /// Reads the objects in a volume. It blocks.
    pub fn in_volume(volume: &Volume) -> Result<Self> {
        let mut all = Self {
            is_root_disabled: is_root_disabled(volume),
            ..Self::default()
        };
        for key in volume.own_keys(IN_VOLUME)? {
            let path = &key[IN_VOLUME.len()..];
            let Some((kind, name)) = item_at(path) else {
                continue;
            };
            let is_mapping = path.starts_with("policydb/");
            let added = volume.own_json(&key).and_then(|found| {
                found
                    .map_or(Some(()), |document| {
                        all.add(kind, name.into(), is_mapping, document)
                    })
                    .with_context(|| format!("{key} has an unknown format"))
            });
            if let Err(error) = added {
                if is_mapping && kind == Kind::Group {
                    all.unreadable_mappings.insert(name.into());
                }
                if !all.is_unreadable(kind, name) {
                    all.unreadable.push(Blocker::new(kind, name, error));
                }
            }
        }
        Ok(all)
    }

    pub fn is_unreadable(&self, kind: Kind, name: &str) -> bool {
        self.unreadable
            .iter()
            .any(|item| item.kind == kind && item.name == name)
    }

    /// Returns the groups of a user, and those whose members are unknown.
    pub fn possible_groups_of(&self, user: &str) -> Vec<&str> {
        let known = self
            .groups
            .iter()
            .filter(|(_, group)| group.members.iter().flatten().any(|member| member == user));
        let unknown = self
            .unreadable
            .iter()
            .filter(|item| item.kind == Kind::Group && !self.groups.contains_key(&item.name));
        known
            .map(|(name, _)| name.as_str())
            .chain(unknown.map(|item| item.name.as_str()))
            .collect()
    }

    pub fn is_empty(&self) -> bool {
        self.users.is_empty()
            && self.unreadable.is_empty()
            && self.groups.is_empty()
            && self.service_accounts.is_empty()
            && self.own_policies().next().is_none()
    }

    /// Returns the policies that the operator has written.
    pub fn own_policies(&self) -> impl Iterator<Item = (&String, &Value)> {
        let is_own = |(name, text): &(&String, &Value)| {
            *name != "diagnostics" && !policy::is_canned(name, text)
        };
        self.policies.iter().filter(is_own)
    }

    /// Adds the item in a document. Returns `None` if the document is not of the kind that its path
    /// implies.
    fn add(
        &mut self,
        kind: Kind,
        name: String,
        is_mapping: bool,
        mut document: Value,
    ) -> Option<()> {
        match kind {
            Kind::User if is_mapping => drop(self.of_users.insert(name, parse(&mut document)?)),
            Kind::Group if is_mapping => drop(self.of_groups.insert(name, parse(&mut document)?)),
            Kind::User => drop(
                self.users
                    .insert(name, parse(document.get_mut("credentials")?)?),
            ),
            Kind::Group => drop(self.groups.insert(name, parse(&mut document)?)),
            Kind::Policy => {
                // Older releases of MinIO store the policy alone.
                let policy = document.get("Policy").cloned().unwrap_or(document);
                self.policies.insert(name, policy);
            }
            Kind::Key => {
                let credentials = document.get_mut("credentials")?;
                let policy = policy_in_token(credentials["sessionToken"].as_str()?)?;
                let account = ServiceAccount {
                    policy,
                    ..parse(credentials)?
                };
                self.service_accounts.insert(name, account);
            }
            _ => {}
        }
        Some(())
    }
}

impl User {
    pub fn is_enabled(&self) -> bool {
        is_enabled(&self.status)
    }
}

impl Group {
    pub fn is_enabled(&self) -> bool {
        is_enabled(&self.status)
    }
}

impl Mapping {
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.policy
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty())
    }
}

impl ServiceAccount {
    /// Returns the service account as a key, with all its limits.
    pub fn key(&self) -> Key {
        let text = |value: &Option<String>| value.clone().unwrap_or_default();
        let description = format!(
            "{}\n{}",
            text(&self.name).replace('\n', " "),
            text(&self.description)
        );
        Key {
            id: text(&self.access_key),
            secret: text(&self.secret_key),
            is_enabled: self.status.as_deref().is_none_or(is_enabled),
            policy: policy::of_key(self.policy.clone(), self.expiration.as_deref()),
            description: description.trim_end().into(),
        }
    }
}

/// Returns the item that a file describes. Temporary credentials and `format.json` are not needed.
fn item_at(path: &str) -> Option<(Kind, &str)> {
    let (table, name) = match path.strip_prefix("policydb/") {
        Some(mapping) => mapping
            .strip_suffix(".json")?
            .split_once('/')
            .filter(|parts| ["users", "groups"].contains(&parts.0))?,
        None => path.rsplit_once('/')?.0.split_once('/')?,
    };
    let kind = match table {
        "users" => Kind::User,
        "groups" => Kind::Group,
        "policies" => Kind::Policy,
        "service-accounts" => Kind::Key,
        _ => return None,
    };
    Some((kind, name))
}

fn is_enabled(status: &str) -> bool {
    ["on", "enabled", ""].contains(&status)
}

/// Returns the policy of a service account, or `Some(None)` if it has all permissions of its user.
#[expect(
    clippy::option_option,
    reason = "an unreadable token must not count as one without limits"
)]
fn policy_in_token(token: &str) -> Option<Option<Value>> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: Value = serde_json::from_slice(&claims).ok()?;
    match claims["sessionPolicy"]
        .as_str()
        .filter(|text| !text.is_empty())
    {
        Some(policy) => serde_json::from_slice(&STANDARD.decode(policy).ok()?).ok(),
        None => (claims["sa-policy"] == "inherited-policy").then_some(None),
    }
}

fn parse<T: DeserializeOwned>(document: &mut Value) -> Option<T> {
    serde_json::from_value(document.take()).ok()
}

fn exported<T: DeserializeOwned + Default>(
    zip: &mut ZipArchive<Cursor<&[u8]>>,
    name: &str,
) -> Result<T> {
    let name = format!("iam-assets/{name}.json");
    let about = || format!("reading {name} in its export");
    let mut text = Vec::new();
    zip.by_name(&name)
        .with_context(about)?
        .take(MAX_FILE + 1)
        .read_to_end(&mut text)
        .with_context(about)?;
    ensure!(
        text.len() as u64 <= MAX_FILE,
        "{name} has more than {MAX_FILE} bytes"
    );
    // Drop the parser's message, because it could quote a secret.
    let parsed: Option<Option<T>> = serde_json::from_slice(&text).ok();
    Ok(parsed.with_context(about)?.unwrap_or_default())
}
