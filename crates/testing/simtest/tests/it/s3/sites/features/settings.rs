//! The settings that each site draws, and the steps that apply or change them.

use std::sync::Arc;
use std::time::Duration;

use admin_api::buckets::history::{HistoryChange, NewTarget, Target};
use domain::BucketName;
use domain::compression::CompressionMode;
use domain::policy::{Redundancy, StoragePolicy};
use futures_util::FutureExt;
use s3::replicas::pairing::site_policy;
use s3::store::Store;
use s3_wire::settings::replication::{Rule, document};
use sim::random::Random;

use super::Program;
use super::oracle::Cause;
use crate::s3::secret;
use crate::s3::sites::{Site, VERSIONING};
use crate::support::{MS, SECOND, leader, stripes};

/// The length of a day for lifecycle rules.
const DAY: Duration = SECOND;

/// The year in which every run takes place.
const THIS_YEAR: u32 = 2025;

/// Clients choose retentions that end in this year or later, and so after all default retentions.
pub const FIRST_CHOSEN_YEAR: u32 = 2030;

const ENCRYPTION: &str = "<ServerSideEncryptionConfiguration><Rule>\
    <ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
    </ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";

#[derive(Clone, Debug)]
pub struct Settings {
    /// Whether the site has a rule for each other site. The first site always has.
    pub sends: bool,
    /// Whether these rules have the option `--delete-versions`.
    pub deletes_versions: bool,
    /// Whether the other sites may delete versions here even if none of their rules does.
    pub is_trusting: bool,
    /// All sites agree in this setting, because locked versions could not be replicated otherwise.
    pub has_lock: bool,
    /// The mode of the default retention, and the year in which it ends. Each site has another
    /// year, so a retention shows where it comes from.
    pub default_retention: Option<(&'static str, u32)>,
    pub lifecycle: Lifecycle,
    /// The number of changes that the bucket's change history keeps. A short history overflows
    /// while a link is down.
    pub history: Option<u64>,
    pub compression: CompressionMode,
    pub encrypts: bool,
}

/// Lifecycle rules that act after one day.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Lifecycle {
    /// The prefix of the current objects that expire.
    pub expires: Option<&'static str>,
    pub deletes_old_versions: bool,
}

impl Settings {
    pub fn draw(random: &mut Random, nth: usize, has_lock: bool) -> Self {
        use CompressionMode::{Off, On, WithEncryption};
        let mode = *random.pick(&["GOVERNANCE", "GOVERNANCE", "COMPLIANCE"]);
        let year = THIS_YEAR + 1 + nth as u32;
        Self {
            sends: nth == 0 || random.chance(800),
            deletes_versions: random.chance(120),
            is_trusting: random.chance(500),
            has_lock,
            default_retention: (has_lock && random.chance(300)).then_some((mode, year)),
            lifecycle: Lifecycle::draw(random),
            history: *random.pick(&[None, Some(4), Some(1000)]),
            compression: *random.pick(&[Off, On, WithEncryption]),
            encrypts: random.chance(250),
        }
    }
}

impl Lifecycle {
    fn draw(random: &mut Random) -> Self {
        Self {
            expires: *random.pick(&[None, None, Some(""), Some("a")]),
            deletes_old_versions: random.chance(600),
        }
    }

    pub fn expires_key(self, key: &str) -> bool {
        self.expires.is_some_and(|prefix| key.starts_with(prefix))
    }
}

impl Program {
    /// Applies the settings of a site to its empty bucket.
    pub(super) async fn configure(&mut self, nth: usize) {
        let settings = self.oracle.sites[nth].settings.clone();
        self.oracle
            .journal
            .note(format!("site {nth}: {settings:?}"));
        let site = &self.sites.all[nth];
        let permits_deletes = self.oracle.permits_deletes(nth);
        site.permit_replicas(permits_deletes).await;
        if self.has_whole_sites {
            site.put_policy("site", &site_policy(permits_deletes)).await;
        }
        site.ok("PUT /docs?versioning", VERSIONING).await;
        if settings.has_lock {
            site.enable_lock(settings.default_retention).await;
        }
        if settings.encrypts {
            site.ok("PUT /docs?encryption", ENCRYPTION).await;
        }
        site.shorten_day();
        site.set_lifecycle(settings.lifecycle).await;

        let admin = leader(&site.cluster).await;
        let compression = Some(settings.compression);
        admin.set_compression(None, compression).await.unwrap();
        if settings.history.is_some() {
            let keep = HistoryChange::Keep {
                seconds: Some(3600),
                max_changes: settings.history,
                is_strict: None,
                max_bytes: None,
                now: true,
            };
            admin.history(&docs(), Some(&keep)).await.unwrap();
        }

        let others = Vec::from_iter(self.all().filter(|other| *other != nth));
        for other in &others {
            let bucket = (!self.has_whole_sites).then_some("docs");
            site.point_target_at(*other, bucket).await;
        }
        let rules = rules_document(&others, settings.deletes_versions);
        site.ok("PUT /docs?replication", &rules).await;
        if !settings.sends {
            // The rule has given the bucket version ids that all sites can compare.
            site.ok("DELETE /docs?replication", "").await;
        }
    }

    /// If the rules replicate to whole sites, a bucket accepts replicas only from the bucket that
    /// it is paired with. Pairs the buckets by name, as the operators do again whenever one of them
    /// has been replaced.
    pub(super) async fn pair_buckets(&mut self) {
        if self.has_whole_sites {
            self.oracle.journal.note("  whole sites are paired".into());
            for site in &self.sites.all {
                site.ok("POST /docs?kvfs-pairing&user=ann", "").await;
            }
        }
    }

    /// Runs a lifecycle pass, unless a restore has paused the rules.
    pub(super) async fn apply_lifecycle(&mut self, nth: usize) {
        self.sites.all[nth].run_lifecycle_pass().await;
        self.observe(nth, Cause::Lifecycle).await;
    }

    pub(super) async fn change_lifecycle(&mut self, nth: usize) {
        let lifecycle = Lifecycle::draw(&mut self.random);
        self.oracle.journal.note(format!("  {lifecycle:?}"));
        self.sites.all[nth].set_lifecycle(lifecycle).await;
        self.oracle.sites[nth].settings.lifecycle = lifecycle;
    }

    /// Gives the bucket another redundancy, and rewrites its versions.
    pub(super) async fn rewrite(&mut self, nth: usize) {
        let choices = [Redundancy::Copies(1), Redundancy::Copies(2), stripes("2+1")];
        let policy = StoragePolicy {
            keep: *self.random.pick(&choices),
            ..StoragePolicy::default()
        };
        let cluster = self.sites.all[nth].cluster.clone();
        let admin = leader(&cluster).await;
        admin.set_bucket_policy(&docs(), &policy).await.unwrap();
        admin.rewrite(&docs(), Some(true)).await.unwrap();
        self.deliver_for(200 * MS).await;

        let objects = cluster.objects().unwrap();
        let (rewritten, ()) = tokio::join!(objects.rewrite_buckets(), self.deliver_for(SECOND));
        let line = format!("  {:?}: {rewritten:?}", policy.keep);
        self.oracle.journal.note(line);
        self.observe(nth, Cause::Maintenance).await;
    }
}

impl Site {
    /// Gives Ann the permissions of `kvfs user add --replicate docs`.
    async fn permit_replicas(&self, permits_deletes: bool) {
        let mut actions = vec!["s3:ReplicateObject", "s3:ReplicateDelete"];
        actions.extend(permits_deletes.then_some("s3:DeleteObjectVersion"));
        let policy = serde_json::json!({ "Statement": [
            { "Effect": "Allow", "Action": actions, "Resource": "arn:aws:s3:::docs/*" }
        ]});
        self.put_policy("docs", &policy.to_string()).await;
    }

    async fn put_policy(&self, name: &str, policy: &str) {
        let form =
            format!("Action=PutUserPolicy&UserName=ann&PolicyName={name}&PolicyDocument={policy}");
        self.ok("POST /", &form).await;
    }

    async fn enable_lock(&self, default: Option<(&str, u32)>) {
        let rule = default.map_or_else(String::new, |(mode, year)| {
            let years = year - THIS_YEAR;
            format!(
                "<Rule><DefaultRetention><Mode>{mode}</Mode><Years>{years}</Years>\
                 </DefaultRetention></Rule>"
            )
        });
        let lock = format!(
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}\
             </ObjectLockConfiguration>"
        );
        self.ok("PUT /docs?object-lock", &lock).await;
    }

    pub(super) async fn set_lifecycle(&self, lifecycle: Lifecycle) {
        let rule = |prefix: &str, actions: &str| {
            format!(
                "<Rule><Status>Enabled</Status><Filter><Prefix>{prefix}</Prefix></Filter>\
                 {actions}</Rule>"
            )
        };
        let mut rules = String::new();
        if let Some(prefix) = lifecycle.expires {
            rules += &rule(prefix, "<Expiration><Days>1</Days></Expiration>");
        }
        if lifecycle.deletes_old_versions {
            let actions = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>\
                </NoncurrentVersionExpiration><Expiration><ExpiredObjectDeleteMarker>true\
                </ExpiredObjectDeleteMarker></Expiration>";
            rules += &rule("", actions);
        }

        if rules.is_empty() {
            self.ok("DELETE /docs?lifecycle", "").await;
        } else {
            let rules = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
            self.ok("PUT /docs?lifecycle", &rules).await;
        }
    }

    /// Tells a new gateway the length of a day, which it needs to foresee what its rules would
    /// expire. The loop of the rules is dropped before its first pass, because the steps run them.
    pub(super) fn shorten_day(&self) {
        let rules = Store::apply_rules(Arc::downgrade(&self.run.store), DAY, None);
        assert!(rules.now_or_never().is_none());
    }

    pub(super) async fn run_lifecycle_pass(&self) {
        let store = &self.run.store;
        if store.lifecycle_turn(true).await.unwrap() {
            let applied = store.apply_rules_once(DAY, &None).await.unwrap();
            assert!(!applied.has_failed, "the lifecycle pass has failed");
        }
    }

    /// Registers another site, or one of its buckets, as a target, with Ann's access key.
    pub(super) async fn point_target_at(&self, other: usize, bucket: Option<&str>) {
        let path = bucket.map_or_else(String::new, |bucket| format!("/{bucket}"));
        let target = Target {
            name: format!("site-{other}"),
            url: format!("s3+http://site-{other}:9000{path}"),
            accounts: vec!["alice".into()],
            bandwidth: None,
        };
        let token = Some(format!("ann:{}", secret("ann")));
        let new = NewTarget {
            target,
            token,
            ca: None,
        };
        iam::targets::put(&*self.run.store, &new).await.unwrap();
    }
}

/// Returns a replication configuration with a rule for each of these sites.
pub fn rules_document(targets: &[usize], deletes_versions: bool) -> String {
    let rule = |other: &usize| Rule {
        id: format!("site-{other}"),
        target: format!("site-{other}"),
        deletes_versions,
        ..Rule::default()
    };
    document(&Vec::from_iter(targets.iter().map(rule)))
}

pub fn docs() -> BucketName {
    BucketName::parse("docs").unwrap()
}
