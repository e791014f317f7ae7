//! Runs scripts with requests and expected responses against a simulated cluster.
//!
//! ```text
//! alice PUT /docs/a x-amz-meta-x:1 | hello -> 200 etag:"5d41402abc4b2a76b9719d911017c592"
//! -     GET /docs/a                        -> 403 AccessDenied
//! ```
//!
//! A line names a user, or `-` for an anonymous client, then the request with its headers, and the
//! body after `|`. After `->` follow the status and words that the response must contain:
//! `name:value` is a header, everything else is in the body, and `!word` must not be there.
//! `name=<Element>` stores the text of an element, or `name=header` the value of a header. Later
//! lines use it as `$name`. In bodies and words, `~` stands for a space, and `\n` for the end of a
//! line. `wait 2` lets two days pass. In place of a user, `ID/SECRET/TOKEN` are temporary
//! credentials. A request with `host:BUCKET.sites` goes to the listener for websites.

mod authors;
mod ended_access;
mod events;
mod failover;
mod forks;
mod histories;
mod identities;
mod import_requests;
mod limits;
mod model;
mod operators;
mod quotas;
mod races;
mod replication_rules;
mod signer;
mod sites;
mod summaries;
mod targets;
mod tokens;
mod unknown_keys;
mod websites;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use admin_api::keys::NewAccessKey;
use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderName, HeaderValue, Request, Response};
use bootstrap::audit::Audit;
use platform::Clock;
use s3::model::Attribute;
use s3::service::{MIN_PART_BYTES, S3Service, Settings, router};
use s3::store::{ObjectLookup, Store};
use s3_wire::error::Code;
use s3_wire::settings::lifecycle::DAY_MS;
use serde_json::json;
use sim::cluster::on_one_thread;
use tower::ServiceExt;

use self::signer::sign;

/// The date of scripts with fixed dates: 2013-05-24, midnight.
const NOW: i64 = 1_369_353_600;

/// A clock that only moves when a script says so.
struct ScriptClock(AtomicU64);

impl Clock for ScriptClock {
    fn wall_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.wall_ms())
    }
}

/// The users that scripts can name. Each has one access key, whose id is the name.
const USERS: [&str; 2] = ["alice", "bob"];

fn secret(user: &str) -> String {
    format!("the secret of {user}")
}

/// Returns the coordinator that leads.
fn leader_of(cluster: &sim::cluster::Cluster) -> coord::Coordinator {
    let all = 0..cluster.options().coordinators + cluster.options().servers;
    let mut coordinators = all.flat_map(|nth| cluster.coordinator_at(nth));
    coordinators
        .find(|coordinator| coordinator.group().leadership().mine)
        .unwrap()
}

/// Gives each of the [`USERS`] an access key.
async fn add_users(cluster: &sim::cluster::Cluster) {
    let admin = leader_of(cluster);
    for user in USERS {
        let key = NewAccessKey {
            id: user.into(),
            secret: secret(user),
            user: user.into(),
        };
        admin.put_access_key(&key).await.unwrap();
    }
}

/// Returns the store of a gateway, once it knows the access keys.
async fn store_of(
    cluster: &sim::cluster::Cluster,
    nth: usize,
    clock: Arc<dyn Clock>,
) -> Arc<Store> {
    let entropy = Arc::new(testkit::entropy::SeededEntropy::new(clock.wall_ms()));
    let objects = cluster.gateway(nth).unwrap();
    let store = Store::new(objects, cluster.metadata(nth), clock, entropy);
    store.until_keyed().await;
    Arc::new(store)
}

/// A store, and the values that a script has stored.
struct Run {
    service: S3Service,
    router: Router,
    store: Arc<Store>,
    clock: Arc<dyn Clock>,
    /// The same clock, if the script has fixed dates.
    script_clock: Option<Arc<ScriptClock>>,
    values: BTreeMap<String, String>,
    /// The simulated cluster, unless the test keeps it.
    cluster: Option<sim::cluster::Cluster>,
}

/// The length of a day for S3 lifecycle rules, in scripts without fixed dates.
const SHORT_DAY: Duration = Duration::from_secs(60);

/// After a jump in time, a gateway needs at most this long to get a new lease, its permission to
/// commit changes.
const RECOVERY: Duration = Duration::from_secs(30);

impl Run {
    /// Creates a cluster whose date is [`NOW`] until the test changes it.
    async fn dated(audit: Option<Audit>) -> Self {
        let clock = Arc::new(ScriptClock(AtomicU64::new(NOW as u64 * 1000)));
        let cluster = sim::cluster::Cluster::new(sim::options::Options::new(7));
        set_date(&cluster, clock.wall_ms());
        cluster.restart().await.unwrap();
        add_users(&cluster).await;
        let store = store_of(&cluster, 0, clock.clone()).await;
        Self {
            script_clock: Some(clock.clone()),
            ..Self::new(store, clock, audit, Some(cluster))
        }
    }

    async fn simulated() -> Self {
        let mut options = sim::options::Options::new(7);
        options.objects.keys = Some(key_settings(7));
        let cluster = sim::cluster::Cluster::start(options).await.unwrap();
        Self::over(cluster).await
    }

    /// Creates a gateway of a cluster.
    async fn over(cluster: sim::cluster::Cluster) -> Self {
        add_users(&cluster).await;
        let clock = cluster.clock().clone();
        let store = store_of(&cluster, 0, clock.clone()).await;
        tokio::spawn(Store::apply_rules(Arc::downgrade(&store), SHORT_DAY, None));
        Self::new(store, clock, None, Some(cluster))
    }

    fn new(
        store: Arc<Store>,
        clock: Arc<dyn Clock>,
        audit: Option<Audit>,
        cluster: Option<sim::cluster::Cluster>,
    ) -> Self {
        let service = S3Service {
            requests: Arc::default(),
            providers: Some(tokens::providers(clock.clone())),
            store: store.clone(),
            settings: Arc::new(Settings {
                cors: Vec::new(),
                region: None,
                domain: None,
                is_tls: false,
                ignores_acl_headers: false,
                allows_acl_grants: true,
                min_part_bytes: MIN_PART_BYTES,
            }),
            clock: clock.clone(),
            audit,
        };
        Self {
            router: router(service.clone()),
            service,
            store,
            clock,
            script_clock: None,
            values: BTreeMap::new(),
            cluster,
        }
    }

    /// Accepts parts of any size, for tests whose chunks are far shorter than real ones.
    fn with_short_parts(mut self) -> Self {
        Arc::make_mut(&mut self.service.settings).min_part_bytes = 0;
        self.router = router(self.service.clone());
        self
    }

    /// Moves the date of a run with fixed dates.
    fn pass_ms(&self, ms: u64) {
        let clock = self.script_clock.as_ref().unwrap();
        clock.0.fetch_add(ms, Ordering::Relaxed);
        self.hold_date();
    }

    /// Gives the cluster the date of the script, because requests take simulated time.
    fn hold_date(&self) {
        if let (Some(cluster), Some(clock)) = (&self.cluster, &self.script_clock) {
            set_date(cluster, clock.wall_ms());
        }
    }

    async fn wait(&self, days: u32) {
        if self.script_clock.is_none() {
            // waits: the clock is paused, and jumps to the next event.
            return tokio::time::sleep(SHORT_DAY * days).await;
        }

        // Object locks and lifecycle rules only count time that has really passed, so a new date is
        // not enough. Jumping in one step avoids simulating the heartbeats of whole days.
        let day = Duration::from_millis(DAY_MS);
        tokio::time::advance(day * days).await;
        // waits: in simulated time.
        tokio::time::sleep(RECOVERY).await;
        self.pass_ms(u64::from(days) * DAY_MS);
        self.store.apply_rules_once(day, &None).await.unwrap();
    }

    fn fill_in(&self, text: &str) -> String {
        let mut text = text.to_string();
        // Longer names first, so that `$v10` is not `$v1` with a 0.
        for (name, value) in self.values.iter().rev() {
            text = text.replace(&format!("${name}"), value);
        }
        text
    }

    async fn line(&mut self, line: &str) {
        if let Some(days) = line.strip_prefix("wait ") {
            return self.wait(days.trim().parse().unwrap()).await;
        }
        self.hold_date();
        let filled = self.fill_in(line);
        let (request, expected) = filled.split_once("->").expect(line);
        let (head, body) = request.split_once('|').unwrap_or((request, ""));
        let request = self.request(head, body.trim().replace('~', " ").replace("\\n", "\r\n"));
        let router = if head.contains(" host:") && head.contains(".sites") {
            self.websites()
        } else {
            self.router.clone()
        };
        let response = router.oneshot(request).await.unwrap();
        self.check(line, response, expected).await;
    }

    fn websites(&self) -> Router {
        s3::website::router(self.service.clone(), Some("sites".into()))
    }

    fn request(&self, head: &str, body: impl Into<Bytes>) -> Request<Body> {
        let body = body.into();
        let mut words = head.split_whitespace();
        let (user, method, target) = (
            words.next().unwrap(),
            words.next().unwrap(),
            words.next().unwrap(),
        );
        let mut request = Request::builder()
            .method(method)
            .uri(target)
            .body(Body::empty())
            .unwrap();
        let length = body.len().to_string();
        let given = words.map(|word| word.split_once(':').expect(word));
        let given = given.chain([("host", "localhost"), ("content-length", &length)]);
        for (name, value) in given {
            let name: HeaderName = name.parse().unwrap();
            let value = HeaderValue::from_bytes(value.replace('~', " ").as_bytes()).unwrap();
            request.headers_mut().append(name, value);
        }
        if user != "-" {
            let now = self.clock.wall_ms();
            let (user, secret) = match user.split('/').collect::<Vec<_>>()[..] {
                [id, secret, token] => {
                    request
                        .headers_mut()
                        .insert("x-amz-security-token", token.parse().unwrap());
                    (id, secret.to_string())
                }
                _ => (user, secret(user)),
            };
            let (path, query) = target.split_once('?').unwrap_or((target, ""));
            sign(
                method,
                (path, query),
                request.headers_mut(),
                (user, secret.as_bytes()),
                now,
            );
        }
        *request.body_mut() = Body::from(body);
        request
    }

    async fn check(&mut self, line: &str, response: Response<Body>, expected: &str) {
        let (parts, body) = response.into_parts();
        let body = to_bytes(body, 1 << 20).await.unwrap();
        let body = String::from_utf8_lossy(&body).into_owned();
        let shown = format!("{line}\n{} {:?}\n{body}", parts.status, parts.headers);
        let mut words = expected.split_whitespace();
        assert_eq!(parts.status.as_str(), words.next().unwrap(), "{shown}");
        let header = |name: &str| {
            let value = parts.headers.get(name)?;
            Some(String::from_utf8_lossy(value.as_bytes()).into_owned())
        };
        for word in words {
            let (is_expected, word) = match word.strip_prefix('!') {
                Some(word) => (false, word.replace('~', " ")),
                None => (true, word.replace('~', " ")),
            };
            if let Some((name, from)) = word
                .split_once('=')
                .filter(|(name, _)| !name.contains(['<', ':', '"']))
            {
                let value = match from.strip_prefix('<') {
                    Some(element) => element_text(&body, element.trim_end_matches('>')),
                    None => header(from),
                };
                self.values.insert(name.to_string(), value.expect(&shown));
                continue;
            }
            let named = word
                .split_once(':')
                .filter(|(name, _)| !name.contains(['<', '"']));
            let is_there = match named {
                Some((name, value)) => header(name).is_some_and(|found| found == value),
                None => body.contains(&word),
            };
            assert_eq!(is_there, is_expected, "{word}\n{shown}");
        }
    }
}

/// Sets the wall clock of all machines.
fn set_date(cluster: &sim::cluster::Cluster, wall_ms: u64) {
    cluster.set_skew_ms(0);
    cluster.set_skew_ms(wall_ms.cast_signed() - cluster.clock().wall_ms().cast_signed());
}

fn element_text(body: &str, name: &str) -> Option<String> {
    let start = body.find(&format!("<{name}>"))? + name.len() + 2;
    let end = body[start..].find("</")?;
    Some(body[start..start + end].to_string())
}

async fn run(mut run: Run, script: &str) {
    let lines = script.lines().map(str::trim);
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        run.line(line).await;
    }
}

macro_rules! scripts {
    ($start:expr => $($name:ident)*) => {
        $(
            #[test]
            fn $name() {
                let script = include_str!(concat!("s3/scripts/", stringify!($name), ".txt"));
                on_one_thread(async { run($start.await, script).await });
            }
        )*
    };
}

scripts! {
    Run::simulated() =>
    access buckets changes checksums copies effects encryption errors expiry key_policies lists
    objects other_sites responses rights source_marks spellings temporary uploads users versions
    website blocked_encryption deleted_objects listed_metadata
}

scripts! { Run::dated(None) => former_names lifecycle lock_conditions locks source_times }

#[test]
fn requests_are_audited() {
    on_one_thread(async {
        let (lines, mut written) = tokio::sync::mpsc::channel(1);
        let is_failing = Arc::new(AtomicBool::new(false));
        let mut run = Run::dated(Some(Audit {
            lines,
            is_failing: is_failing.clone(),
            is_required: true,
        }))
        .await;
        let mut next = || serde_json::from_str::<serde_json::Value>(&written.try_recv().unwrap());

        run.line("alice PUT /docs -> 200").await;
        // A request that cannot be recorded in the audit log is not executed.
        run.line("alice PUT /docs/a | hello -> 503 ServiceUnavailable")
            .await;
        assert_eq!(next().unwrap()["operation"], "s3.CreateBucket");

        run.line("alice PUT /docs/a | hello -> 200").await;
        let put = next().unwrap();
        let found = ["user", "bucket", "key", "status", "bytes_in"].map(|name| put[name].clone());
        assert_eq!(json!(found), json!(["alice", "docs", "a", 200, 5]));

        run.line("alice GET /docs/a?versionId=null range:bytes=1-2 -> 206 el")
            .await;
        let get = next().unwrap();
        let found = ["signature", "version", "bytes_out"].map(|name| get[name].clone());
        assert_eq!(json!(found), json!(["header", "null", 2]));

        run.line("- DELETE /docs/a -> 403 AccessDenied").await;
        let refused = next().unwrap();
        let found = ["user", "operation", "error"].map(|name| refused[name].clone());
        assert_eq!(json!(found), json!(["", "s3.DeleteObject", "AccessDenied"]));

        // The queue of the audit log has space for the line, but the disk is full.
        is_failing.store(true, Ordering::Relaxed);
        run.line("alice GET /docs/a -> 503 ServiceUnavailable")
            .await;
    });
}

/// A gateway decides about a put with the settings that it knows. If another gateway has
/// changed them, the client must send the body again.
#[test]
fn a_put_with_old_settings_is_refused() {
    on_one_thread(async {
        let cluster = sim::cluster::Cluster::start(sim::options::Options::new(7))
            .await
            .unwrap();
        let mut first = Run::over(cluster.clone()).await;
        let mut second = Run::over(cluster).await;
        first
            .line("alice PUT /docs x-amz-acl:public-read-write -> 200")
            .await;
        for bucket in [&mut first, &mut second] {
            bucket.line("bob PUT /docs/a | x -> 200").await;
        }
        first
            .line("alice PUT /docs?acl x-amz-acl:private -> 200")
            .await;
        second
            .line("bob PUT /docs/a | y -> 503 ServiceUnavailable")
            .await;
        second.line("bob PUT /docs/a | y -> 403 AccessDenied").await;
        second.line("alice PUT /docs/a | y -> 200").await;
    });
}

#[test]
fn old_settings_neither_allow_nor_refuse_a_delete() {
    on_one_thread(async {
        let cluster = sim::cluster::Cluster::start(sim::options::Options::new(7))
            .await
            .unwrap();
        let mut gateways = [Run::over(cluster.clone()).await, Run::over(cluster).await];
        for (gateway, line) in [
            (0, "alice PUT /docs x-amz-acl:public-read-write -> 200"),
            (1, "alice PUT /docs/a | x -> 200"),
            (0, "alice PUT /docs?acl x-amz-acl:private -> 200"),
            (1, "bob DELETE /docs/a -> 403 AccessDenied"),
            (1, "alice HEAD /docs/a -> 200"),
            (0, "alice PUT /docs?acl x-amz-acl:public-read-write -> 200"),
            (1, "bob DELETE /docs/a -> 204"),
            (0, "alice DELETE /docs -> 204"),
            (1, "alice DELETE /docs/a -> 404 NoSuchBucket"),
            (0, "bob PUT /docs -> 200"),
            (0, "bob PUT /docs/a | x -> 200"),
            (1, "alice DELETE /docs/a -> 403 AccessDenied"),
            (1, "bob HEAD /docs/a -> 200"),
        ] {
            gateways[gateway].line(line).await;
        }
    });
}

#[test]
fn a_replaced_version_stays_readable_and_cannot_be_changed() {
    on_one_thread(async {
        let mut run = Run::simulated().await;
        run.line("alice PUT /docs -> 200").await;
        run.line("alice PUT /docs/a | old -> 200").await;
        let name = domain::record::ObjectName {
            bucket: domain::BucketName::parse("docs").unwrap(),
            key: domain::ObjectKey::parse(b"a").unwrap(),
        };
        let (_, ObjectLookup::Object(old)) = run.store.find(&name, None).await.unwrap() else {
            panic!("the object is missing");
        };
        run.line("alice PUT /docs/a | new -> 200").await;

        let body = Body::from_stream(old.content.read(0..3).await.unwrap());
        assert_eq!(to_bytes(body, 3).await.unwrap(), "old");
        let held = Attribute::LegalHold(true);
        let changed = run.store.set_object(&name, &old.object, held, None).await;
        assert_eq!(changed, Err(Code::OperationAborted.into()));
    });
}

fn key_settings(seed: u64) -> objects::encryption::KeySettings {
    objects::encryption::KeySettings {
        entropy: Arc::new(testkit::entropy::SeededEntropy::new(seed)),
        master_keys: Default::default(),
        encrypts_new_buckets: false,
    }
}
