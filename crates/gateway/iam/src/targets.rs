//! The targets of a store: the webhooks and message brokers that buckets send events to, and the
//! other stores (*sites*) or single buckets that they are replicated to. Only the operator changes
//! this list, so no client can make a gateway call an address of its choice.
//!
//! The *source* of a [move](domain::moving) is a site that no account may use. Gateways only read
//! and delete objects there, and no rule of a bucket can send anything with its access key.

use admin_api::buckets::history::{NewTarget, SiteRule, Target, TargetCheck, TargetKind};
use api::broker::{Broker, BrokerAddress};
use bootstrap::tls::{Authorities, only_certificates};
use domain::BucketName;
use domain::level::MOVING_LEVEL;
use domain::secret::{is_key_name, refuse_placeholder};
use s3_wire::address::is_region;
use s3_wire::error::Result;

use super::parameters::{invalid, shown};
use super::request::{at_most, missing};
use super::rows::{self, StoredSiteRule, StoredTarget};
use super::{Directory, Identities, change, require_level};

/// Maximum number of targets, and of the accounts that may use each target.
const MAX_TARGETS: usize = 1000;
const MAX_ACCOUNTS: usize = 100;

/// The longest URL, token or name of an account, in bytes.
const MAX_TEXT: usize = 2048;

/// The lowest bandwidth limit, in bytes per second. Several rules can share the limit, and each
/// request must stay above [`platform::pace::SLOWEST`], or a kvfs target would close the
/// connection.
const MIN_BANDWIDTH: u64 = 16 << 10;

/// Maximum size of the CAs of one target, in bytes of PEM. That is enough for about ten CAs.
pub const MAX_CA_BYTES: usize = 16 << 10;

/// The option that names the CA of a target, for messages.
pub const CA_OPTION: &str = "`kvfs target add --ca FILE`";

/// A target that gets events.
pub enum Receiver {
    /// It gets each event as an HTTP request.
    Webhook(Webhook),
    /// It gets each event as a message.
    Broker(Box<Broker>),
}

/// A webhook to which events are sent.
pub struct Webhook {
    /// The address.
    pub url: String,
    /// The value of the header `Authorization`.
    pub authorization: Option<String>,
    /// The CAs that verify its certificate in place of the usual ones, in PEM.
    pub ca: Option<String>,
}

/// Another site or one of its buckets, with the access key for it.
#[derive(Clone, PartialEq, Eq)]
pub struct Site {
    /// The address of the site or the bucket.
    pub address: SiteAddress,
    /// The id of the access key.
    pub key_id: String,
    /// The secret of the access key.
    pub secret: String,
    /// The CAs that verify its certificate in place of the usual ones, in PEM.
    pub ca: Option<String>,
}

/// The parts of a URL such as `s3+https://b.example.org:9000/photos?region=eu`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteAddress {
    /// The URL of the store, such as `https://b.example.org:9000`.
    pub endpoint: String,
    /// The name of the bucket. `None` stands for the whole site.
    pub bucket: Option<String>,
    /// The region to sign requests with.
    pub region: Option<String>,
}

impl SiteAddress {
    /// Parses the URL of a replication target.
    pub fn parse(url: &str) -> Option<Self> {
        let uri: http::Uri = url.strip_prefix("s3+")?.parse().ok()?;
        let bucket = match uri.path().trim_matches('/') {
            "" => None,
            name => Some(BucketName::parse(name).ok()?.to_string()),
        };
        let region = match uri.query() {
            Some(query) => Some(
                query
                    .strip_prefix("region=")
                    .filter(|name| is_region(name))?,
            ),
            None => None,
        };
        Some(Self {
            endpoint: format!("{}://{}", uri.scheme_str()?, uri.authority()?),
            bucket,
            region: region.map(String::from),
        })
    }

    /// Returns the name of the bucket to which a rule of the bucket `source` goes.
    pub fn bucket_for<'a>(&'a self, source: &'a BucketName) -> &'a str {
        self.bucket.as_deref().unwrap_or(source.as_str())
    }

    /// Returns a text that is the same for all rules that go to the same bucket at the same host.
    pub fn destination(&self, source: &BucketName) -> String {
        let endpoint = self.endpoint.to_ascii_lowercase();
        let is_tls = endpoint.starts_with("https:");
        let endpoint = endpoint.trim_end_matches(if is_tls { ":443" } else { ":80" });
        format!("{endpoint}/{}", self.bucket_for(source))
    }
}

impl Site {
    /// Parses the URL of a replication target, and its access key in the form `ID:SECRET`.
    pub fn parse(url: &str, token: Option<&str>) -> std::result::Result<Self, &'static str> {
        let address = SiteAddress::parse(url).ok_or(
            "Expected the URL of a site, such as s3+https://b.example.org:9000, or that of a \
             bucket, such as s3+https://b.example.org:9000/photos.",
        )?;
        let (key_id, secret) = token
            .and_then(|token| token.split_once(':'))
            .filter(|(id, secret)| !id.is_empty() && !secret.is_empty())
            .ok_or("A replication target needs an access key in the form ID:SECRET.")?;
        Ok(Self {
            address,
            key_id: key_id.into(),
            secret: secret.into(),
            ca: None,
        })
    }
}

impl Directory {
    /// Returns whether the store has any webhook or broker.
    pub fn has_receivers(&self) -> bool {
        self.targets
            .values()
            .any(|entry| entry.0.target.kind().gets_events())
    }

    /// Returns whether the store has any replication target.
    pub fn has_sites(&self) -> bool {
        let mut targets = self.targets.values().map(|entry| &entry.0.target);
        targets.any(|target| target.kind() == TargetKind::Bucket && !target.is_source())
    }

    /// Returns whether a target is the source of a move.
    pub fn is_source(&self, name: &str) -> bool {
        let found = self.targets.get(name);
        found.is_some_and(|entry| entry.0.target.is_source())
    }

    /// Returns the URL of the source of a move and the access to it, or why it cannot be used.
    pub fn source(&self, name: &str) -> std::result::Result<(String, Site), String> {
        let found = self.targets.get(name);
        let Some((stored, secret)) = found.filter(|entry| entry.0.target.is_source()) else {
            return Err(format!(
                "the target {name} is missing: add it with \
                 `kvfs target add {name} s3+http://HOST:PORT --key-file FILE`"
            ));
        };
        let token = token_of(stored, secret.as_deref())?;
        let site = Site {
            ca: stored.ca.clone(),
            ..Site::parse(&stored.target.url, token.as_deref())?
        };
        Ok((stored.target.url.clone(), site))
    }

    /// Returns the address of a replication target.
    pub fn address_of(&self, name: &str) -> Option<SiteAddress> {
        SiteAddress::parse(&self.targets.get(name)?.0.target.url)
    }

    /// Returns whether a target is a whole site, whose URL names no bucket.
    pub fn is_whole_site(&self, name: &str) -> bool {
        let address = self.address_of(name);
        address.is_some_and(|address| address.bucket.is_none())
    }

    /// Returns whether any target has a rule for all buckets.
    pub fn has_site_rules(&self) -> bool {
        let mut targets = self.targets.values();
        targets.any(|(stored, _)| stored.site_rule.is_some())
    }

    /// Returns the rules that cover all buckets of an account, or those of all accounts.
    pub fn site_rules(&self, account: Option<&str>) -> Vec<SiteRule> {
        let targets = self.targets.values().map(|(stored, _)| stored);
        targets
            .filter(|stored| account.is_none_or(|account| stored.target.admits(account)))
            .filter_map(|stored| {
                Some(SiteRule {
                    deletes_versions: stored.site_rule?.deletes_versions,
                    target: stored.target.name.clone(),
                    except: Vec::new(),
                })
            })
            .collect()
    }

    /// Returns a webhook or a broker, or why the buckets of this account cannot use it.
    pub fn receiver(&self, name: &str, account: &str) -> std::result::Result<Receiver, String> {
        let (target, token) = self.target_for(name, account)?;
        let ca = self.ca_of(name).cloned();
        match target.kind() {
            TargetKind::Bucket => Err(format!(
                "the target {name} is a bucket, not a webhook or a broker"
            )),
            TargetKind::Webhook => Ok(Receiver::Webhook(Webhook {
                url: target.url.clone(),
                authorization: token.as_deref().map(authorization),
                ca,
            })),
            TargetKind::Kafka | TargetKind::Amqp => {
                let broker = Broker::parse(&target.url, token.as_deref())?;
                Ok(Receiver::Broker(Box::new(Broker { ca, ..broker })))
            }
        }
    }

    /// Returns a replication target, or why the buckets of this account cannot use it.
    pub fn site(&self, name: &str, account: &str) -> std::result::Result<Site, String> {
        let (target, token) = self.target_for(name, account)?;
        if target.kind().gets_events() {
            let kind = target.kind().noun();
            return Err(format!("the target {name} is a {kind}, not a bucket"));
        }
        Ok(Site {
            ca: self.ca_of(name).cloned(),
            ..Site::parse(&target.url, token.as_deref())?
        })
    }

    fn ca_of(&self, name: &str) -> Option<&String> {
        self.targets.get(name)?.0.ca.as_ref()
    }

    /// Returns the CAs that a target has once `new` is stored.
    pub fn ca_after(&self, new: &NewTarget) -> Option<String> {
        let given = new.ca.as_deref().map(only_certificates);
        let ca = given.or_else(|| self.ca_of(&new.target.name).cloned());
        ca.filter(|ca| !ca.is_empty() && has_tls(&new.target))
    }

    /// Returns the bandwidth limit of a target, in bytes per second.
    pub fn bandwidth(&self, name: &str) -> Option<u64> {
        self.targets.get(name)?.0.target.bandwidth
    }

    /// Returns a target with its token.
    fn target_for(
        &self,
        name: &str,
        account: &str,
    ) -> std::result::Result<(&Target, Option<String>), String> {
        let found = self
            .targets
            .get(name)
            .filter(|entry| entry.0.target.admits(account));
        let Some((stored, secret)) = found else {
            return Err(format!(
                "the account {account} has no target {}: an administrator adds it with \
                 `kvfs target add`",
                shown(name)
            ));
        };
        Ok((&stored.target, token_of(stored, secret.as_deref())?))
    }
}

/// Returns the token of a target, whose decrypted `secret` it is.
fn token_of(
    stored: &StoredTarget,
    secret: Option<&[u8]>,
) -> std::result::Result<Option<String>, String> {
    if stored.has_token && secret.is_none() {
        let name = &stored.target.name;
        return Err(format!(
            "the token of the target {name} cannot be decrypted: add it again"
        ));
    }
    Ok(secret.map(|secret| String::from_utf8_lossy(secret).into_owned()))
}

/// Returns all targets.
pub async fn list(store: &dyn Identities) -> Result<Vec<Target>> {
    let directory = store.fresh_directory().await?;
    let all = directory.targets.values();
    Ok(all.map(|(stored, _)| stored.target.clone()).collect())
}

/// Compares `new` with the stored target of its name. Fails if `new` is invalid.
pub async fn compare(store: &dyn Identities, new: &NewTarget) -> Result<TargetCheck> {
    check(new).map_err(invalid)?;
    let directory = store.fresh_directory().await?;
    let wanted = new.token.as_deref().map(str::as_bytes);
    let stored = directory.targets.get(&new.target.name);
    let ca = directory.ca_of(&new.target.name);
    Ok(TargetCheck {
        has_same_token: stored.is_some_and(|(_, token)| token.as_deref() == wanted),
        has_ca: ca.is_some(),
        has_same_ca: ca == directory.ca_after(new).as_ref(),
        problem: None,
    })
}

/// Fails if a target gets a new token whose secret is a placeholder. The secret is all of the
/// token, or follows an id, a user name or a scheme such as `Bearer`.
pub async fn check_new_token(store: &dyn Identities, new: &NewTarget) -> Result<()> {
    let token = new.token.as_deref().unwrap_or_default();
    let (_, secret) = token.split_once([':', ' ']).unwrap_or_default();
    match refuse_placeholder(token).and(refuse_placeholder(secret)) {
        Err(why) if !compare(store, new).await?.has_same_token => Err(invalid(why.to_string())),
        _ => Ok(()),
    }
}

/// Adds or changes a target. Returns all targets.
///
/// A broker can replace a webhook, and the reverse. The rules that name the target stay, and the
/// waiting events go to the new address.
pub async fn put(store: &dyn Identities, new: &NewTarget) -> Result<Vec<Target>> {
    check(new).map_err(invalid)?;
    let mut is_whole_site = false;
    let kind = new.target.kind();
    if kind == TargetKind::Bucket {
        let site = Site::parse(&new.target.url, new.token.as_deref());
        let site = site.map_err(|why| invalid(why.to_string()))?;
        is_whole_site = site.address.bucket.is_none();
    }
    // This is the first change of a lazy import, so an unfinished upgrade must stop it here.
    if new.target.is_source() {
        require_level(store, MOVING_LEVEL).await?;
    }

    let name = &new.target.name;
    change(store, |directory| {
        let old = directory.targets.get(name);
        if old.is_some_and(|old| old.0.target.kind().gets_events() != kind.gets_events()) {
            return Err(invalid(format!(
                "The name {name} belongs to a target of another kind. Choose another name."
            )));
        }
        let stored = StoredTarget {
            target: replacement(old.map(|old| &old.0.target), &new.target).map_err(invalid)?,
            has_token: new.token.is_some(),
            site_rule: old.and_then(|old| old.0.site_rule),
            ca: directory.ca_after(new),
        };
        if stored.site_rule.is_some() && !is_whole_site {
            return Err(invalid(format!(
                "All buckets are replicated to {name}, so its URL cannot name a bucket. Choose \
                 another name for the new target."
            )));
        }
        let others = directory
            .targets
            .keys()
            .filter(|other| *other != name)
            .count();
        at_most(others + 1, MAX_TARGETS, "targets")?;
        let secret = new.token.clone().map(String::into_bytes);
        Ok((
            vec![rows::row(rows::path("", "target", name), &stored, secret)],
            (),
        ))
    })
    .await?;
    list(store).await
}

/// Returns the target that is stored if `new` replaces `old`. A source stays a source, because its
/// access key was never meant for buckets. No other target becomes one, because rules may name it.
fn replacement(old: Option<&Target>, new: &Target) -> std::result::Result<Target, String> {
    let mut target = new.clone();
    match old {
        Some(old) if old.is_source() => target.accounts.clear(),
        Some(_) if new.is_source() => return Err(expected_accounts()),
        _ => {}
    }
    if target.is_source() {
        check_source(&target)?;
    }
    Ok(target)
}

/// Adds or changes the rule for all buckets of a target, or removes it with `None`.
pub async fn set_site_rule(
    store: &dyn Identities,
    name: &str,
    deletes_versions: Option<bool>,
) -> Result<()> {
    change(store, |directory| {
        check_whole_site(directory, name)?;
        let (old, secret) = &directory.targets[name];
        // Refuse if this gateway cannot decrypt the target's access key. The row is written as a
        // whole, so the write would erase that key.
        if secret.is_none() {
            return Err(invalid(format!(
                "The access key of the target {name} cannot be decrypted. Add the target again."
            )));
        }
        let stored = StoredTarget {
            site_rule: deletes_versions.map(|deletes_versions| StoredSiteRule { deletes_versions }),
            ..old.clone()
        };
        let row = rows::row(rows::path("", "target", name), &stored, secret.clone());
        Ok((vec![row], ()))
    })
    .await
}

/// Fails unless a target exists, and is a whole site to which buckets can be replicated.
pub fn check_whole_site(directory: &Directory, name: &str) -> Result<()> {
    if !directory.targets.contains_key(name) {
        return Err(missing("target", name));
    }
    if directory.is_source(name) {
        return Err(invalid(format!(
            "The target {name} is the source of a move, so no bucket can be replicated to it."
        )));
    }
    if directory.is_whole_site(name) {
        return Ok(());
    }
    Err(invalid(format!(
        "A rule for all buckets needs a target whose URL names no bucket, such as \
         s3+https://b.example.org:9000, and {name} is not such a target."
    )))
}

/// Removes a target. Returns the remaining ones.
pub async fn remove(store: &dyn Identities, name: &str) -> Result<Vec<Target>> {
    let path = rows::path("", "target", name);
    change(store, |directory| {
        if !directory.has_row(&path) {
            return Err(missing("target", name));
        }
        Ok((vec![rows::removal(path.clone())], ()))
    })
    .await?;
    list(store).await
}

/// Returns the `Authorization` header for a webhook's token. A token with a scheme, such as `Basic
/// YTpi`, is sent as it is.
fn authorization(token: &str) -> String {
    if token.contains(' ') {
        token.into()
    } else {
        format!("Bearer {token}")
    }
}

fn has_tls(target: &Target) -> bool {
    if target.kind().is_broker() {
        return BrokerAddress::parse(&target.url).is_ok_and(|address| address.has_tls());
    }
    let url = target.url.strip_prefix("s3+").unwrap_or(&target.url);
    let uri = url.parse::<http::Uri>();
    uri.is_ok_and(|uri| uri.scheme_str() == Some("https"))
}

fn check_ca(target: &Target, pem: &str) -> std::result::Result<(), String> {
    let certificates = only_certificates(pem);
    if !has_tls(target) {
        let scheme = match target.kind() {
            TargetKind::Kafka => "kafka+tls",
            TargetKind::Amqp => "amqps",
            TargetKind::Webhook | TargetKind::Bucket => "https",
        };
        Err(format!("A CA needs a URL with {scheme}://."))
    } else if certificates.len() > MAX_CA_BYTES {
        let kib = MAX_CA_BYTES >> 10;
        Err(format!("The CAs of a target can have at most {kib} KiB."))
    } else if Authorities::parse(&certificates).is_err() {
        Err("Expected the certificate of a CA in PEM.".into())
    } else {
        Ok(())
    }
}

/// Checks the URL and the token of a target. An error repeats neither of them.
fn check_address(target: &Target, token: Option<&str>) -> std::result::Result<(), String> {
    if target.url.len() > MAX_TEXT {
        return Err(format!("A URL has at most {MAX_TEXT} characters."));
    }
    if target.kind().is_broker() {
        return Broker::parse(&target.url, token).map(drop);
    }
    let is_word = |text: &str| {
        (1..=MAX_TEXT).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
    };
    let is_token = |text: &str| text.len() <= MAX_TEXT && text.split(' ').all(is_word);
    let is_url = |uri: http::Uri| {
        let has_host = uri.authority().is_some_and(|authority| {
            let port = authority.as_str().strip_prefix(authority.host());
            !authority.host().is_empty()
                && port.is_some_and(|port| port.is_empty() || authority.port_u16().is_some())
        });
        has_host && matches!(uri.scheme_str(), Some("http" | "https"))
    };
    let url = target.url.strip_prefix("s3+").unwrap_or(&target.url);
    if !is_word(&target.url) || !url.parse().is_ok_and(is_url) {
        Err(
            "Expected a URL such as https://app.example.org/hook, without a user or password. \
             That of a broker begins with kafka://, kafka+tls://, amqp:// or amqps://."
                .into(),
        )
    } else if token.is_some_and(|token| !is_token(token)) {
        Err(format!(
            "A token has 1 to {MAX_TEXT} characters of ASCII, such as abc or \"Basic YTpi\"."
        ))
    } else {
        Ok(())
    }
}

fn check_source(target: &Target) -> std::result::Result<(), String> {
    if SiteAddress::parse(&target.url).is_none_or(|address| address.bucket.is_some()) {
        Err(
            "A target without accounts is the source of a move, which needs a URL without a \
             bucket, such as s3+http://minio:9000."
                .into(),
        )
    } else if target.bandwidth.is_some() {
        Err("The source of a move cannot have a bandwidth limit.".into())
    } else {
        Ok(())
    }
}

fn expected_accounts() -> String {
    format!("Name 1 to {MAX_ACCOUNTS} accounts, or * for all.")
}

fn check(NewTarget { target, token, ca }: &NewTarget) -> std::result::Result<(), String> {
    if !is_key_name(&target.name) {
        return Err("The name of a target has 1 to 64 letters, digits, '.', '_' or '-'.".into());
    }
    check_address(target, token.as_deref())?;
    if !target.is_source() && !(1..=MAX_ACCOUNTS).contains(&target.accounts.len()) {
        Err(expected_accounts())
    } else if target.bandwidth.is_some() && target.kind().gets_events() {
        Err("Only a replication target can have a bandwidth limit.".into())
    } else if target.bandwidth.is_some_and(|rate| rate < MIN_BANDWIDTH) {
        let kib = MIN_BANDWIDTH >> 10;
        Err(format!("A bandwidth limit must be at least {kib} KiB/s."))
    } else if let Some(pem) = ca.as_deref().filter(|pem| !pem.is_empty()) {
        check_ca(target, pem)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SITE: &str = "s3+http://minio:9000";

    fn target(url: &str, accounts: &[&str]) -> Target {
        Target {
            name: "old".into(),
            url: url.into(),
            accounts: accounts.iter().map(ToString::to_string).collect(),
            bandwidth: None,
        }
    }

    #[test]
    fn a_source_and_a_replication_target_never_replace_each_other() {
        let source = target(SITE, &[]);
        let site = target(SITE, &["*"]);
        let bucket = target("s3+http://minio:9000/photos", &["*"]);
        assert_eq!(replacement(None, &source), Ok(source.clone()));
        assert_eq!(replacement(Some(&source), &site), Ok(source.clone()));
        assert_eq!(replacement(Some(&site), &bucket), Ok(bucket.clone()));
        assert!(replacement(Some(&site), &source).is_err());
        assert!(replacement(Some(&source), &bucket).is_err());
    }

    #[test]
    fn only_a_move_gets_the_key_of_a_source() {
        let with = |target: Target| {
            let stored = StoredTarget {
                target,
                has_token: true,
                site_rule: None,
                ca: None,
            };
            let path = rows::path("", "target", "old");
            let row = rows::row(path, &stored, Some(b"id:secret".to_vec()));
            Directory::default().with((0, 1), vec![row])
        };

        let directory = with(target(SITE, &[]));
        let (url, site) = directory.source("old").unwrap();
        assert_eq!((url.as_str(), site.secret.as_str()), (SITE, "secret"));
        assert!(directory.site("old", "admin").is_err());
        assert!(check_whole_site(&directory, "old").is_err());
        assert!(!directory.has_sites());

        assert!(with(target(SITE, &["*"])).source("old").is_err());
    }
}
