//! Several simulated stores that replicate the bucket `docs` to each other.
//!
//! Alice owns the bucket at each site. The other sites sign as her user Ann, who has the
//! permissions of `kvfs user add --replicate`. The gateways always have the right time, so that
//! signatures stay valid while a test sets the clocks of a site's coordinators wrong.

mod authors;
mod capacity;
mod clocks;
mod confirmations;
mod convergence;
mod expiries;
mod features;
mod healing;
mod last_good;
mod links;
mod outdated;
mod prefixes;
mod protection;
mod removals;
mod rollbacks;
mod rule_checks;
mod stored_alike;
mod versions;
mod whole;

use std::sync::Arc;

use admin_api::buckets::history::{NewTarget, Target};
use axum::body::to_bytes;
use domain::BucketName;
use domain::feed::replication::{FailureQuery, RuleState};
use http::HeaderMap;
use platform::Clock;
use replication::Replicator;
use s3::model::{ListRequest, Listed};
use s3_wire::settings::replication::{Rule, document};
use serde_json::json;
use sim::cluster::{BEGIN_MS, Cluster};
use sim::options::Options;
use sim::process_id::ProcessId;
use simio::clock::SimClock;
use simio::entropy::SeededEntropy;
use tokio::task::JoinHandle;
use tower::ServiceExt;

use self::links::Links;
use super::identities::ADD_ANN;
use super::{Run, add_users, key_settings, secret, store_of};
use crate::support::{MS, pass, with_calls};

const VERSIONING: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

const OBJECT_LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled\
    </ObjectLockEnabled></ObjectLockConfiguration>";

/// The headers of a sender, for requests that a test sends in the place of a site.
const SENDER_HEADERS: &str = "x-kvfs-site:abc x-kvfs-arrivals:0";

/// The stores, and the links between them.
struct Sites {
    all: Vec<Site>,
    links: Arc<Links>,
    clock: Arc<dyn Clock>,
}

/// One store.
struct Site {
    cluster: Cluster,
    run: Run,
    replicator: JoinHandle<()>,
}

#[derive(Debug)]
struct Response {
    status: u16,
    headers: HeaderMap,
    body: String,
}

impl Response {
    fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name);
        value.map_or("", |value| value.to_str().unwrap())
    }

    fn version(&self) -> String {
        self.header("x-amz-version-id").into()
    }
}

impl Sites {
    /// Starts stores whose buckets have no versioning and no rules yet. Only the first store has
    /// several `coordinators`, because their heartbeats take most of the time of a test.
    async fn start(seed: u64, count: usize, coordinators: usize) -> Self {
        let mut sites = Self {
            all: Vec::new(),
            links: Arc::default(),
            clock: Arc::new(SimClock::new(BEGIN_MS)),
        };
        for nth in 0..count {
            let coordinators = if nth == 0 { coordinators } else { 1 };
            let site = sites
                .new_site(nth, 3 * seed + nth as u64, coordinators)
                .await;
            sites.all.push(site);
        }
        sites
    }

    /// Starts two small stores that replicate in both directions.
    async fn pair(deletes_versions: bool) -> Self {
        let sites = Self::start(1, 2, 1).await;
        sites.connect(deletes_versions).await;
        sites
    }

    async fn new_site(&self, nth: usize, seed: u64, coordinators: usize) -> Site {
        let mut options = Options {
            seed,
            coordinators,
            ..with_calls()
        };
        options.objects.chunk_bytes = 32 << 10;
        options.objects.keys = Some(key_settings(seed));
        let cluster = Cluster::start(options).await.unwrap();
        super::set_date(&cluster, self.clock.wall_ms());
        add_users(&cluster).await;

        let mut site = self.serve(nth, cluster).await;
        for line in ADD_ANN.lines() {
            site.run.line(line.trim()).await;
        }
        site.ok("PUT /docs", "").await;
        site
    }

    /// Starts the S3 service and the replication of a site.
    async fn serve(&self, nth: usize, cluster: Cluster) -> Site {
        let store = store_of(&cluster, 0, self.clock.clone()).await;
        let service = || Run::new(store.clone(), self.clock.clone(), None, None).with_short_parts();
        self.links.attach(nth, service());
        let connector = self.links.connector(nth);
        let replicator = Replicator {
            store: Arc::downgrade(&store),
            clock: self.clock.clone(),
            entropy: Arc::new(SeededEntropy::new(nth as u64)),
            to_sites: Some(connector.clone()),
            // Versions are read from the store itself, so this connector is never used.
            source_connector: Arc::new(move |_: &BucketName| connector.clone()),
            ca: None,
        };
        Site {
            cluster,
            run: service(),
            replicator: tokio::spawn(replicator.run()),
        }
    }

    /// Kills the gateway of a site in the middle of its work, and starts a new one.
    async fn restart_gateway(&mut self, nth: usize) {
        let cluster = self.all[nth].cluster.clone();
        self.all[nth].replicator.abort();
        cluster.kill(ProcessId::GATEWAY);
        cluster.boot(ProcessId::GATEWAY).await.unwrap();
        self.all[nth] = self.serve(nth, cluster).await;
    }

    /// Gives each site a rule for each other site.
    async fn connect(&self, deletes_versions: bool) {
        for site in &self.all {
            site.accept_replicas(deletes_versions).await;
        }
        for (nth, site) in self.all.iter().enumerate() {
            let mut rules = Vec::new();
            for other in (0..self.all.len()).filter(|other| *other != nth) {
                let name = format!("site-{other}");
                let target = Target {
                    name: name.clone(),
                    url: format!("s3+http://{name}:9000/docs"),
                    accounts: vec!["alice".into()],
                    bandwidth: None,
                };
                let token = Some(format!("ann:{}", secret("ann")));
                let new = NewTarget {
                    target,
                    token,
                    ca: None,
                };
                iam::targets::put(&*site.run.store, &new).await.unwrap();
                rules.push(Rule {
                    id: name.clone(),
                    target: name,
                    deletes_versions,
                    ..Rule::default()
                });
            }
            site.ok("PUT /docs?replication", &document(&rules)).await;
        }
    }

    /// Returns the replication rules that still have changes to send, or are still comparing all
    /// keys with their target.
    async fn busy_rules(&self) -> Vec<RuleState> {
        let mut rules = Vec::new();
        // A site that was idle in the first pass can have got work from a later site meanwhile.
        for site in self.all.iter().chain(&self.all) {
            rules.extend(site.rules().await);
        }
        rules.retain(|rule| rule.pending_changes > 0 || rule.progress.comparison.is_some());
        rules
    }

    /// Waits until each change was sent or has failed.
    async fn settle(&self) {
        for _ in 0..600 {
            pass(500 * MS).await;
            if self.busy_rules().await.is_empty() {
                return;
            }
        }
        panic!("replication does not end: {:#?}", self.busy_rules().await);
    }

    /// Fails unless all sites show the same versions, with the same content and attributes.
    async fn compare(&self) -> Result<(), String> {
        let first = self.all[0].describe().await;
        for (nth, site) in self.all.iter().enumerate().skip(1) {
            let other = site.describe().await;
            if let Some((ours, theirs)) = first.iter().zip(&other).find(|(a, b)| a != b) {
                return Err(format!("the sites 0 and {nth} differ:\n{ours}\n{theirs}"));
            }
        }
        Ok(())
    }
}

impl Site {
    async fn send_as(&self, user: &str, head: &str, body: Vec<u8>) -> Response {
        let request = self.run.request(&format!("{user} {head}"), body);
        let response = self.run.router.clone().oneshot(request).await.unwrap();
        let (parts, body) = response.into_parts();
        let body = to_bytes(body, 1 << 20).await.unwrap();
        Response {
            status: parts.status.as_u16(),
            headers: parts.headers,
            body: String::from_utf8_lossy(&body).into(),
        }
    }

    /// Sends a request of the protocol between sites, with Ann's key and the headers of a sender.
    async fn send_as_site(&self, head: &str, body: Vec<u8>) -> Response {
        self.send_as("ann", &format!("{head} {SENDER_HEADERS}"), body)
            .await
    }

    /// Sends a request of Alice, such as `GET /docs`.
    async fn send(&self, head: &str, body: &str) -> Response {
        self.send_as("alice", head, body.into()).await
    }

    /// Sends a request that must succeed.
    async fn ok(&self, head: &str, body: &str) -> Response {
        let response = self.send(head, body).await;
        assert!(response.status < 300, "{head}: {response:?}");
        response
    }

    /// Writes a version, and returns its path with its id.
    async fn put(&self, key: &str, body: &str) -> String {
        let id = self.ok(&format!("PUT /docs/{key}"), body).await.version();
        format!("/docs/{key}?versionId={id}")
    }

    async fn head(&self, path: &str) -> Response {
        self.send(&format!("HEAD {path}"), "").await
    }

    /// Writes a version in parts. `headers` belong to the request that begins the upload.
    async fn upload(&self, key: &str, headers: &str, parts: &[&str]) -> Response {
        let begun = self
            .ok(&format!("POST /docs/{key}?uploads {headers}"), "")
            .await;
        let id = super::element_text(&begun.body, "UploadId").unwrap();
        let path = format!("/docs/{key}?uploadId={id}");
        let mut list = String::new();
        for (number, part) in (1..).zip(parts) {
            let stored = self
                .ok(&format!("PUT {path}&partNumber={number}"), part)
                .await;
            let etag = stored.header("etag");
            list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        let list = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
        self.ok(&format!("POST {path}"), &list).await
    }

    async fn set_tag(&self, path: &str, value: &str) -> Response {
        let tag = format!("<Tag><Key>t</Key><Value>{value}</Value></Tag>");
        let tags = format!("<Tagging><TagSet>{tag}</TagSet></Tagging>");
        self.send(&format!("PUT {path}&tagging"), &tags).await
    }

    async fn set_hold(&self, path: &str, status: &str) {
        let hold = format!("<LegalHold><Status>{status}</Status></LegalHold>");
        self.ok(&format!("PUT {path}&legal-hold"), &hold).await;
    }

    async fn accept_replicas(&self, deletes_versions: bool) {
        let mut actions = vec!["s3:ReplicateObject", "s3:ReplicateDelete"];
        actions.extend(deletes_versions.then_some("s3:DeleteObjectVersion"));
        let resource = "arn:aws:s3:::docs/*";
        let statement = json!({ "Effect": "Allow", "Action": actions, "Resource": resource });
        let policy = json!({ "Statement": [statement] });
        let form =
            format!("Action=PutUserPolicy&UserName=ann&PolicyName=p&PolicyDocument={policy}");
        self.ok("POST /", &form).await;
        self.ok("PUT /docs?versioning", VERSIONING).await;
        self.ok("PUT /docs?object-lock", OBJECT_LOCK).await;
    }

    async fn rules(&self) -> Vec<RuleState> {
        let bucket = BucketName::parse("docs").unwrap();
        let states = self
            .run
            .store
            .rule_states(Some(&bucket), FailureQuery::PageAfter(None));
        states.await.unwrap()
    }

    /// Returns the reasons of all failed keys, one in each line.
    async fn failures(&self) -> String {
        let failures = self
            .rules()
            .await
            .into_iter()
            .flat_map(|rule| rule.failures);
        let lines = failures.map(|failure| format!("{}: {}", failure.key, failure.reason));
        lines.collect::<Vec<_>>().join("\n")
    }

    /// Returns the paths of the versions and delete markers below a prefix, in the order of a list.
    async fn paths(&self, prefix: &str) -> Vec<String> {
        let request = ListRequest {
            what: Listed::Versions,
            prefix: prefix.into(),
            delimiter: Vec::new(),
            after: Vec::new(),
            after_place: None,
            limit: 1000,
        };
        let bucket = BucketName::parse("docs").unwrap();
        let page = self.run.store.local_versions(&bucket, &request).await;
        let versions = page.unwrap().0.into_iter();
        versions
            .map(|local| format!("/docs/{}?versionId={}", local.key, local.replica.id()))
            .collect()
    }

    /// Returns what a client can see: both lists, and then a line for each version.
    async fn describe(&self) -> Vec<String> {
        let mut lines = vec![
            self.ok("GET /docs?versions", "").await.body,
            self.ok("GET /docs?list-type=2", "").await.body,
        ];
        for path in self.paths("").await {
            let mut read = self
                .send(&format!("GET {path} x-amz-checksum-mode:ENABLED"), "")
                .await;
            // The list has already shown everything about a delete marker.
            if read.status == 405 {
                continue;
            }
            assert_eq!(read.status, 200, "{path}: {read:?}");
            read.headers.remove("x-amz-replication-status");
            let headers = read.headers.iter().map(|header| format!("{header:?}"));
            let headers = std::collections::BTreeSet::from_iter(headers);
            let hash = s3::replicas::digest(read.body.as_bytes());
            let tags = self.ok(&format!("GET {path}&tagging"), "").await.body;
            lines.push(format!("{path} {headers:?} {hash} {tags}"));
        }
        lines
    }
}
