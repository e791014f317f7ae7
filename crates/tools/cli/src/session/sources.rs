//! Finds the address of the store and the credentials.
//!
//! Flags take precedence, followed by environment variables, the *client file* that a local server
//! writes, and the default *profile* that `kvfs login` has saved. With `--store`, only the named
//! profile replaces those three sources, so that the secrets of one store are never sent to another
//! one. Temporary credentials in the variables of AWS apply only if there are no others. The client
//! files in `KVFS_DATA_DIR` and of the Debian package's server are the last resort. A client file
//! or a profile that no option names applies only to its own addresses.

use std::fmt;
use std::path::PathBuf;

use admin_api::keys::access_key_id;
use anyhow::Result;
use bootstrap::Secret;
use bootstrap::client_file::{ClientFile, DEFAULT_REGION, FIRST_KID};
use bootstrap::settings::{Problem, SettingsError};
use bootstrap::text::variable;
use client::Endpoint;
use domain::sigv4::AccessKey;
use iam::credentials::TEMPORARY;
use membership::credentials::{self, Rotation};

use super::ClientOptions;
use super::own_addresses::{AWS_ENDPOINTS, is_same};
use crate::profiles::{self, Profile};

/// The place from which an address or a key comes.
#[derive(Default)]
pub enum Origin {
    /// No place has it.
    #[default]
    Nowhere,
    /// The profile with this name.
    Profile(String),
    /// The client file at this path.
    ClientFile(PathBuf),
    /// The flag or the variable with this name.
    Setting(&'static str),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nowhere => Ok(()),
            Self::Profile(name) => write!(f, "the profile {name}"),
            Self::ClientFile(path) => write!(f, "{}", path.display()),
            Self::Setting(name) => f.write_str(name),
        }
    }
}

/// A sign that the user may mean another store than the one that a command has found.
pub enum StoreAmbiguity {
    /// The variable of the AWS tools with this name has another address.
    AwsVariable(UsedStore, &'static str, String),
    /// A directory above the current one has this client file of another server.
    ServerAbove(UsedStore, PathBuf),
}

/// The store that a command has found, and the option that names it explicitly.
pub struct UsedStore {
    url: String,
    option: String,
}

impl fmt::Display for StoreAmbiguity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AwsVariable(UsedStore { url, option }, name, other) => write!(
                f,
                "{name} names {other}, but kvfs would use {url}; add {option} for the latter, or \
                 name another store with --store, --client or --endpoint"
            ),
            Self::ServerAbove(UsedStore { url, option }, path) => write!(
                f,
                "kvfs would use the login at {url}; add {option} for that store, or --client {} \
                 for the server above this directory",
                bootstrap::shell::quote(&path.to_string_lossy())
            ),
        }
    }
}

/// The address and the credentials that were found for a store.
#[derive(Default)]
pub struct Found {
    pub endpoint: Option<String>,
    pub endpoint_from: Origin,
    /// The addresses of the admin API, if it is not at the endpoint.
    pub admin: Option<String>,
    pub key: Option<AccessKey>,
    pub session_token: Option<String>,
    pub key_from: Origin,
    pub admin_token: Option<String>,
    /// Whether the access key comes from the environment, while the admin token only comes from the
    /// client file. Requests that depend on the caller's identity then use the key.
    pub prefers_key: bool,
    pub url_key: Option<(String, Vec<u8>)>,
    pub ca: Option<PathBuf>,
    /// Whether the endpoint comes from a client file, and so may be reachable only from this
    /// machine.
    pub is_local: bool,
}

impl Found {
    pub fn read(options: &ClientOptions) -> Result<Self> {
        let mut endpoint = options.endpoint.clone();
        let mut found = if let Some(name) = &options.profile {
            endpoint.take_if(|endpoint| Some(&*endpoint) == variable("KVFS_ENDPOINT").as_ref());
            Self::of_profile(name, Profile::read(name)?.ok_or_else(|| no_profile(name))?)
        } else {
            Self::of_surroundings(options)?
        };
        if endpoint.is_some() {
            found.endpoint = endpoint;
            found.endpoint_from = Origin::Setting("--endpoint or KVFS_ENDPOINT");
            found.admin = None;
            found.is_local = false;
        }
        found.admin = options
            .coord
            .clone()
            .filter(|_| options.profile.is_none())
            .or(found.admin);
        if found.key.is_none() && found.url_key.is_none() && found.admin_token.is_none() {
            found.read_aws_variables();
        }
        Ok(found)
    }

    pub fn of_profile(name: &str, profile: Profile) -> Self {
        Self {
            endpoint: Some(profile.url),
            endpoint_from: Origin::Profile(name.into()),
            key: Some(AccessKey {
                id: profile.access_key_id,
                secret: profile.secret_access_key.into(),
                region: profile.region.unwrap_or(DEFAULT_REGION.into()),
            }),
            key_from: Origin::Profile(name.into()),
            session_token: profile.session_token,
            ca: profile.ca,
            ..Self::default()
        }
    }

    /// Returns each sign that the user may mean another store than `url`. Returns none if the
    /// options have chosen the store explicitly.
    pub fn ambiguities(&self, options: &ClientOptions, url: &str) -> Vec<StoreAmbiguity> {
        let mut ambiguities = Vec::new();
        if options.profile.is_some() || options.endpoint.is_some() || options.client.is_some() {
            return ambiguities;
        }
        let used = || UsedStore {
            url: url.into(),
            option: match &self.endpoint_from {
                Origin::Profile(name) => format!("--store {name}"),
                file => format!("--client {file}"),
            },
        };

        // There is no ambiguity if the AWS variables have the access key of the client file. `kvfs
        // keys env` exports that key together with the public address, which differs from `url` but
        // names the same store.
        let secret = variable("AWS_SECRET_ACCESS_KEY").map(String::into_bytes);
        let has_own_key =
            self.is_local && self.key.as_ref().map(|key| &key.secret) == secret.as_ref();
        // As in the AWS tools, the variable for S3 takes precedence over the general one.
        let mut names = AWS_ENDPOINTS.into_iter();
        if let Some((name, other)) = names.find_map(|name| Some((name, variable(name)?)))
            && !(has_own_key || is_same(&other, url) || options.is_own_url(&other))
        {
            ambiguities.push(StoreAmbiguity::AwsVariable(used(), name, other));
        }

        let here = std::env::current_dir().unwrap_or_default();
        for above in here.ancestors().filter(|_| !self.is_local) {
            let path = above.join("kvfs-data/client.toml");
            if ClientFile::read(&path).is_ok_and(|file| !is_same(&file.endpoint, url)) {
                ambiguities.push(StoreAmbiguity::ServerAbove(used(), path));
            }
        }
        ambiguities
    }

    fn of_surroundings(options: &ClientOptions) -> Result<Self> {
        let mut found = Self::default();
        let mut region = DEFAULT_REGION.to_string();
        let mut secret = None;
        if let Some(path) = options.client_path() {
            let file = ClientFile::read(&path)?;
            found.url_key = Some((file.kid.clone(), file.secret_bytes()?));
            found.endpoint = Some(file.endpoint);
            found.endpoint_from = Origin::ClientFile(path.clone());
            found.key_from = Origin::ClientFile(path.clone());
            found.admin = file.admin;
            found.admin_token = file.admin_token;
            found.is_local = true;
            region = file.region.unwrap_or(region);
            secret = file.access_secret;
        } else if options.coord.is_none()
            && options.admin.is_none()
            && let Some(profile) = Profile::read(profiles::DEFAULT)?
            && options
                .endpoint
                .as_ref()
                .is_none_or(|url| Endpoint::parse(url) == Endpoint::parse(&profile.url))
        {
            region = profile.region.clone().unwrap_or(region);
            found = Self::of_profile(profiles::DEFAULT, profile);
        }

        if let Some(given) = variable("KVFS_SECRET_ACCESS_KEY") {
            secret = Some(given);
            found.key_from = Origin::Setting("KVFS_SECRET_ACCESS_KEY");
            found.prefers_key = true;
        }
        if let Some(secret) = secret {
            let id = variable("KVFS_ACCESS_KEY_ID").unwrap_or_else(|| access_key_id(&secret));
            found.session_token = session_token_of(&id);
            found.key = Some(AccessKey {
                id,
                secret: secret.into(),
                region,
            });
        }
        if let Some(token) = variable("KVFS_ADMIN_TOKEN")
            && !is_revoked(options, &token)
        {
            found.admin_token = Some(token);
            found.prefers_key = false;
        }
        if let Some(secret) = variable("EDGE_URLKEY_SECRET") {
            let kid = variable("EDGE_URLKEY_PRIMARY_KID").unwrap_or_else(|| FIRST_KID.into());
            found.url_key = Some((kid, secret.into_bytes()));
        }
        Ok(found)
    }

    /// Takes temporary credentials only if `AWS_ENDPOINT_URL` names this store. The same variables
    /// can be meant for AWS, or for the other store of an import.
    fn read_aws_variables(&mut self) {
        let endpoint = self.endpoint.as_deref().unwrap_or_default();
        let is_this_store = |named: Endpoint| {
            named.address() == endpoint || Some(named) == Endpoint::parse(endpoint)
        };
        if let Some(url) = variable("AWS_ENDPOINT_URL")
            && Endpoint::parse(&url).is_some_and(is_this_store)
            && let Some(id) = variable("AWS_ACCESS_KEY_ID")
            && let Some(secret) = variable("AWS_SECRET_ACCESS_KEY")
            && let Some(token) = variable("AWS_SESSION_TOKEN")
        {
            self.key = Some(AccessKey {
                id,
                secret: secret.into(),
                region: variable("AWS_REGION").unwrap_or(DEFAULT_REGION.into()),
            });
            self.session_token = Some(token);
            self.key_from = Origin::Setting("AWS_SECRET_ACCESS_KEY");
        }
    }
}

/// Returns the session token that the environment has for a key. A permanent key gets none, because
/// the store would refuse it.
pub fn session_token_of(id: &str) -> Option<String> {
    let is_aws_key = variable("AWS_ACCESS_KEY_ID").as_deref() == Some(id);
    let of_aws = variable("AWS_SESSION_TOKEN").filter(|_| is_aws_key);
    variable("KVFS_SESSION_TOKEN")
        .or(of_aws)
        .filter(|_| id.starts_with(TEMPORARY))
}

fn no_profile(name: &str) -> SettingsError {
    SettingsError(vec![Problem {
        name: "--store".into(),
        value: name.into(),
        expected: format!("a saved store: run `kvfs login --store {name} URL`"),
    }])
}

/// Returns whether the server of the client file has revoked this admin token. A command in a
/// container inherits the token from the server's settings, and must then use that of the file.
fn is_revoked(options: &ClientOptions, token: &str) -> bool {
    // Any failure means that no rotation is known, so the server decides about the token.
    let revokes = || {
        let secrets = options.client_path()?.with_file_name("secrets");
        let text = bootstrap::text::read(&secrets.join(credentials::FILE)).ok()?;
        let rotation: Rotation = serde_json::from_str(&text).ok()?;
        Some(rotation.revokes(&Secret::new(token).ok()?))
    };
    // The token of the file must never go to another address.
    options.endpoint.is_none() && options.coord.is_none() && revokes() == Some(true)
}
