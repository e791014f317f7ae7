//! Runs scripts with requests and expected responses against both stores: the one in memory, and a
//! simulated cluster.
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
//! credentials.

mod events;
mod failover;
mod identities;
mod limits;
mod model;
mod quotas;
mod tokens;

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use api::keys::NewAccessKey;
use api::{Clock, KeyAdmin};
use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderName, HeaderValue, Request, Response};
use bootstrap::audit::Audit;
use serde_json::json;
use tower::ServiceExt;

use super::{Front, Settings, router};
use crate::cluster::Cluster;
use crate::memory::Memory;
use crate::store::{AccessKey, Store};
use crate::wire::lifecycle::DAY_MS;
use crate::wire::sigv4::tests::{NOW, sign};

/// A clock that only moves when a script says so.
struct ScriptClock(Arc<AtomicU64>);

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
fn leader_of(cluster: &sim::cluster::Cluster) -> impl api::Admin + use<> {
    let all = 0..cluster.options().coordinators;
    let mut coordinators = all.flat_map(|nth| cluster.coordinator_at(nth));
    coordinators
        .find(|it| it.group().leadership().mine)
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
) -> Arc<Cluster> {
    let entropy = Arc::new(testkit::entropy::SeededEntropy::new(clock.wall_ms()));
    let objects = cluster.gateway(nth).unwrap();
    let store = Cluster::new(objects, cluster.metadata(nth), clock, entropy);
    store.until_keyed().await;
    Arc::new(store)
}

/// A store, and the values that a script has stored.
struct Run {
    router: Router,
    clock: Arc<dyn Clock>,
    /// The clock of a store in memory.
    now_ms: Arc<AtomicU64>,
    values: BTreeMap<String, String>,
    /// The simulated cluster, until the script has ended.
    _cluster: Option<Box<dyn Any>>,
}

/// The length of a day for the lifecycle rules of the simulated cluster.
const SHORT_DAY: Duration = Duration::from_secs(60);

impl Run {
    fn in_memory() -> Self {
        Self::audited(None)
    }

    /// Creates a store in memory with an audit log.
    fn audited(audit: Option<Audit>) -> Self {
        let now_ms = Arc::new(AtomicU64::new(NOW as u64 * 1000));
        let keys = USERS.map(|user| {
            let key = AccessKey {
                secret: secret(user).into_bytes(),
                user: user.into(),
            };
            (user.to_string(), key)
        });
        let clock = now_ms.clone();
        let store = Arc::new(Memory::new(keys, move || clock.load(Ordering::Relaxed)));
        let clock = Arc::new(ScriptClock(now_ms.clone()));
        Self::new(store, clock, now_ms, audit, None)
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
        tokio::spawn(Cluster::apply_rules(
            Arc::downgrade(&store),
            SHORT_DAY,
            None,
        ));
        Self::new(store, clock, Arc::default(), None, Some(Box::new(cluster)))
    }

    fn new(
        store: Arc<dyn Store>,
        clock: Arc<dyn Clock>,
        now_ms: Arc<AtomicU64>,
        audit: Option<Audit>,
        cluster: Option<Box<dyn Any>>,
    ) -> Self {
        let front = Front {
            providers: Some(tokens::providers(clock.clone())),
            store,
            settings: Arc::new(Settings {
                cors: Vec::new(),
                region: None,
                domain: None,
                is_tls: false,
            }),
            clock: clock.clone(),
            audit,
        };
        Self {
            router: router(front),
            clock,
            now_ms,
            values: BTreeMap::new(),
            _cluster: cluster,
        }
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
            let days: u64 = days.trim().parse().unwrap();
            self.now_ms.fetch_add(days * DAY_MS, Ordering::Relaxed);
            if self._cluster.is_some() {
                // waits: the clock is paused, and jumps to the next event.
                tokio::time::sleep(SHORT_DAY * days as u32).await;
            }
            return;
        }
        let filled = self.fill_in(line);
        let (request, expected) = filled.split_once("->").expect(line);
        let (head, body) = request.split_once('|').unwrap_or((request, ""));
        let request = self.request(head, body.trim().replace('~', " ").replace("\\n", "\r\n"));
        let response = self.router.clone().oneshot(request).await.unwrap();
        self.check(line, response, expected).await;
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
            let value = HeaderValue::try_from(value.replace('~', " ")).unwrap();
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
    ($($name:ident)*) => {
        $(
            #[tokio::test]
            async fn $name() {
                let script = include_str!(concat!("scripts/", stringify!($name), ".txt"));
                run(Run::in_memory(), script).await;
            }
        )*
    };
}

scripts! {
    access
    buckets
    copies
    encryption
    expiry
    lifecycle
    lists
    locks
    objects
    other_sites
    responses
    rights
    source_marks
    spellings
    temporary
    uploads
    users
    versions
}

#[tokio::test]
async fn requests_are_audited() {
    let (lines, mut written) = tokio::sync::mpsc::channel(1);
    let is_failing = Arc::new(AtomicBool::new(false));
    let mut run = Run::audited(Some(Audit {
        lines,
        is_failing: is_failing.clone(),
        is_required: true,
    }));
    let mut next = || serde_json::from_str::<serde_json::Value>(&written.try_recv().unwrap());

    run.line("alice PUT /docs -> 200").await;
    // Without a record, nothing is done.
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

    // There is room for the line, but the disk is full.
    is_failing.store(true, Ordering::Relaxed);
    run.line("alice GET /docs/a -> 503 ServiceUnavailable")
        .await;
}

/// The scripts without fixed dates.
mod simulated {
    use super::*;

    macro_rules! scripts {
        ($($name:ident)*) => {
            $(
                #[test]
                fn $name() {
                    let script = include_str!(concat!("scripts/", stringify!($name), ".txt"));
                    sim::cluster::on_one_thread(async {
                        run(Run::simulated().await, script).await;
                    });
                }
            )*
        };
    }

    /// A gateway decides about a put with the settings that it knows. If another gateway has
    /// changed them, the client must send the body again.
    #[test]
    fn a_put_with_old_settings_is_refused() {
        sim::cluster::on_one_thread(async {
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

    scripts! {
        access
        buckets
        changes
        copies
        encryption
        expiry
        lists
        objects
        other_sites
        responses
        rights
        source_marks
        spellings
        temporary
        uploads
        users
        versions
    }
}

fn key_settings(seed: u64) -> objects::encryption::KeySettings {
    objects::encryption::KeySettings {
        entropy: Arc::new(testkit::entropy::SeededEntropy::new(seed)),
        master_keys: Default::default(),
        encrypts_new_buckets: false,
    }
}
