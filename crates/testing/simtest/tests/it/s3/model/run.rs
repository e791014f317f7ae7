//! Runs a program, which is a random sequence of S3 requests and faults, and compares the store
//! with the model.

mod forks;
mod history;
mod operator;
mod restore;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::Request;
use domain::change::Precondition;
use domain::compression::{CompressionMode, Encoding, EncodingRow};
use domain::encryption::Salt;
use futures_util::{StreamExt, stream};
use objects::{ObjectError, PutRequest};
use platform::Clock;
use s3::store::Store;
use s3_wire::settings::lifecycle::DAY_MS;
use sim::options::Options;
use sim::random::Random;
use simtest::checks;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tower::ServiceExt;

use super::draw::{self, GATEWAYS};
use super::requests::Message;
use super::rules::{Action, Step};
use super::state::{self, Contents, Name, Owner, State, Version, object_name};
use crate::s3::{Run, add_users, leader_of, store_of};

/// Number of times that a program draws its next steps.
const DRAWS: usize = 120;

/// Maximum number of requests that wait before their last byte.
const MAX_PAUSED: usize = 3;

/// Longer than a gateway's lease, its permission to commit, lasts. So a change without a response
/// cannot be committed after this time.
const SETTLE: Duration = Duration::from_secs(15);

const SKEW_MS: i64 = 400 * DAY_MS as i64;

/// What went wrong, and the steps that led there.
pub struct Violation {
    pub what: String,
    pub steps: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
enum Response {
    Success,
    Refused(String),
    Unknown(String),
}

/// A request that waits before its last byte. If the sender is dropped, its client hangs up.
struct Paused {
    step: Step,
    last_byte: oneshot::Sender<()>,
    response: JoinHandle<Response>,
}

struct Gateway {
    store: Arc<Store>,
    service: Run,
    clock: Arc<GatewayClock>,
}

/// The clock of a gateway, which can be ahead of that of the coordinators.
struct GatewayClock {
    cluster: Arc<dyn Clock>,
    ahead_ms: AtomicU64,
}

impl Clock for GatewayClock {
    fn wall_ms(&self) -> u64 {
        self.cluster.wall_ms() + self.ahead_ms.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        self.cluster.monotonic()
    }
}

struct World {
    cluster: sim::cluster::Cluster,
    gateways: Vec<Gateway>,
    random: Random,
    state: State,
    contents: Contents,
    paused: Vec<Paused>,
    is_skewed: bool,
    /// Whether this program changes the redundancy of buckets.
    rewrites: bool,
    /// Whether compression is on only during rewrites, which then compress the existing objects.
    compresses_later: bool,
    /// The past states of each bucket that keeps a history of its changes. `None` if this program
    /// uses no histories.
    pasts: Option<BTreeMap<Name, Vec<history::Past>>>,
    forks: Vec<forks::Fork>,
    /// For each encryption salt seen so far, the metadata row (key and value) that held it.
    salts: BTreeMap<Salt, meta::Row>,
    steps: Vec<String>,
}

type Checked<T = ()> = Result<T, String>;

/// Runs the program of a seed.
pub async fn program(seed: u64, with_forks: bool) -> Result<(), Violation> {
    let mut options = Options {
        gateways: GATEWAYS,
        coordinators: if seed % 4 < 2 { 1 } else { 3 },
        nodes: 4,
        message_time: Duration::from_millis(1),
        disk_time: Duration::from_millis(1),
        ..Options::new(seed)
    };
    if seed % 6 == 5 {
        // Bodies of more than 1 KiB get stripes. These need all four nodes, so a fault makes a put
        // fall back to copies, which are converted during the next steps.
        options.objects.keep = domain::policy::Redundancy::Stripes("3+1".parse().unwrap());
        options.objects.shard_bytes = Some(384);
    }
    options.objects.keys = Some(crate::s3::key_settings(seed));
    let cluster = if seed % 3 == 1 {
        start_servers(options).await
    } else {
        sim::cluster::Cluster::start(options).await.unwrap()
    };
    add_users(&cluster).await;
    let rewrites = seed.is_multiple_of(3) || seed % 8 == 4;
    let compresses_later = rewrites && seed.is_multiple_of(2);
    let compression = if compresses_later {
        CompressionMode::Off
    } else {
        CompressionMode::WithEncryption
    };
    leader_of(&cluster)
        .set_compression(None, Some(compression))
        .await
        .unwrap();
    let mut gateways = Vec::new();
    for nth in 0..GATEWAYS {
        gateways.push(Gateway::start(&cluster, nth).await);
    }
    for line in super::members::script() {
        gateways[0].service.line(&line).await;
    }
    let mut world = World {
        cluster,
        gateways,
        random: Random::new(seed),
        state: State::new(),
        contents: Contents::new(),
        paused: Vec::new(),
        is_skewed: false,
        rewrites,
        compresses_later,
        pasts: (seed % 8 >= 4).then(BTreeMap::new),
        forks: Vec::new(),
        salts: BTreeMap::new(),
        steps: Vec::new(),
    };
    let outcome = world.run(with_forks).await;
    let steps = world.steps;
    outcome.map_err(|what| Violation { what, steps })
}

/// Starts what users run: three servers with two disks each, for which `auto` chooses 4+2.
async fn start_servers(of_roles: Options) -> sim::cluster::Cluster {
    let cluster = sim::cluster::Cluster::new(Options {
        // The last check needs a quick garbage collection, and disks without backups.
        coord: coord::Settings {
            copies: 3,
            ..of_roles.coord
        },
        disk_time: of_roles.disk_time,
        ..Options::servers(of_roles.seed, 3)
    });
    for server in cluster.options().machines() {
        cluster.configure(server, |config| config.disks.push("/mnt/d2".into()));
    }
    cluster.restart().await.unwrap();
    // waits: in simulated time, until all servers vote.
    sleep(SETTLE).await;
    let scheme = cluster.gateway(0).unwrap().view().store_scheme();
    assert_eq!(scheme, "4+2".parse().ok());
    cluster
}

impl Gateway {
    async fn start(cluster: &sim::cluster::Cluster, nth: usize) -> Self {
        let clock = Arc::new(GatewayClock {
            cluster: cluster.clock().clone(),
            ahead_ms: AtomicU64::new(0),
        });
        let store = store_of(cluster, nth, clock.clone()).await;
        let service = Run::new(store.clone(), clock.clone(), None, None).with_short_parts();
        Self {
            store,
            service,
            clock,
        }
    }

    /// Returns a signed request whose last byte waits for `last_byte`, if there is one.
    fn request(&self, message: Message, last_byte: Option<oneshot::Receiver<()>>) -> Request<Body> {
        let mut first = Bytes::from(message.body);
        let request = self.service.request(&message.head, first.clone());
        let Some(last_byte) = last_byte else {
            return request;
        };
        let last = first.split_off(first.len() - 1);
        let last = stream::once(async { last_byte.await.map(|()| last) });
        request.map(|_| Body::from_stream(stream::iter([Ok(first)]).chain(last)))
    }
}

impl World {
    async fn run(&mut self, with_forks: bool) -> Checked {
        for nth in 0..DRAWS {
            if with_forks && nth % 20 == 19 {
                self.fork().await?;
            }
            if self.random.chance(40) {
                self.is_skewed = !self.is_skewed;
                self.cluster
                    .set_skew_ms(SKEW_MS * i64::from(self.is_skewed));
                self.steps
                    .push(format!("the clock is ahead: {}", self.is_skewed));
            }
            if self.random.chance(20) {
                let ahead_ms = self.gateways[1]
                    .clock
                    .ahead_ms
                    .fetch_xor(SKEW_MS as u64, Ordering::Relaxed);
                self.steps.push(format!(
                    "the clock of gateway 1 is ahead: {}",
                    ahead_ms == 0
                ));
            }
            if !self.paused.is_empty() && self.random.chance(80) {
                self.continue_paused().await?;
            }
            if self.random.chance(80) {
                self.set_quota().await?;
            }
            if self.rewrites && self.random.chance(60) {
                self.rewrite().await?;
            }
            if self.pasts.is_some() && self.random.chance(250) {
                self.use_history().await?;
            }
            if self.random.chance(20) {
                self.rotate_key().await?;
            }
            if self.cluster.options().coordinators == 1 && self.random.chance(10) {
                self.restore_metadata().await?;
            }

            // A new retention must be in the future for both gateways.
            let now_ms = self.gateways[1].clock.wall_ms();
            for mut step in draw::steps(&mut self.random, &self.state, now_ms) {
                // With the defaults, only bodies above 1 MiB get stripes.
                if self.cluster.options().servers > 0
                    && let Action::Put(noise, _) | Action::Part(_, _, noise) = &mut step.action
                    && noise.1 >= 1024
                {
                    noise.1 += 1 << 20;
                }
                self.take(step).await?;
            }
        }
        while !self.paused.is_empty() {
            self.continue_paused().await?;
        }
        self.finish().await
    }

    /// Takes a step: plainly, with a fault, or only up to its last byte.
    async fn take(&mut self, step: Step) -> Checked {
        self.before_removal(&step, false).await?;
        // A date that is still ahead when a request begins may be past after a jump of the clock.
        let has_date = matches!(step.action, Action::Put(_, Some(_)) | Action::Retain { .. });
        let has_body = step
            .message(&self.state)
            .is_some_and(|message| !message.body.is_empty());
        if has_body && !has_date && self.paused.len() < MAX_PAUSED && self.random.chance(250) {
            self.steps.push(format!("pauses: {step:?}"));
            let (last_byte, waiting) = oneshot::channel();
            let response = self.send(&step, Some(waiting));
            // waits: in simulated time, until the request has asked for its last byte.
            sleep(Duration::from_millis(100)).await;
            self.paused.push(Paused {
                step,
                last_byte,
                response,
            });
            return Ok(());
        }

        // DeleteBucket first aborts the uploads one by one, so a fault can leave some of them.
        if self.random.chance(60) && !matches!(step.action, Action::DeleteBucket) {
            let response = self.send(&step, None);
            let response = self.disturb(response).await?;
            return self.evaluate(&step, response, true).await;
        }
        let mut response = self.send(&step, None).await.unwrap();
        if matches!(response, Response::Unknown(_)) && matches!(step.action, Action::Put(..)) {
            // A gateway refuses a put once if it has decided with old settings.
            response = self.send(&step, None).await.unwrap();
        }
        self.evaluate(&step, response, false).await
    }

    async fn continue_paused(&mut self) -> Checked {
        let nth = self.random.below(self.paused.len() as u64) as usize;
        let paused = self.paused.remove(nth);
        if self.random.chance(850) {
            self.steps.push("sends its last byte:".into());
            // The request may have been refused already.
            paused.last_byte.send(()).ok();
        } else {
            self.steps.push("hangs up:".into());
            drop(paused.last_byte);
        }
        let response = paused.response.await.unwrap();
        self.evaluate(&paused.step, response, true).await
    }

    fn send(&self, step: &Step, last_byte: Option<oneshot::Receiver<()>>) -> JoinHandle<Response> {
        let Some(message) = step.message(&self.state) else {
            let objects = self.cluster.gateway(step.gateway).unwrap();
            return tokio::spawn(send_native(objects, step.clone()));
        };
        let gateway = &self.gateways[step.gateway];
        let (router, request) = (
            gateway.service.router.clone(),
            gateway.request(message, last_byte),
        );
        tokio::spawn(async move {
            let (head, body) = router.oneshot(request).await.unwrap().into_parts();
            let body = to_bytes(body, usize::MAX).await.unwrap();
            let text = format!("{} {}", head.status, String::from_utf8_lossy(&body));
            match head.status.as_u16() {
                500.. => Response::Unknown(text),
                ..300 if !text.contains("<Error>") => Response::Success,
                _ => Response::Refused(text),
            }
        })
    }

    /// Causes a fault during a request, and then repairs the cluster.
    async fn disturb(&mut self, response: JoinHandle<Response>) -> Checked<Response> {
        // waits: in simulated time, for a random moment of the request.
        sleep(Duration::from_millis(self.random.below(15))).await;
        let machines = self.cluster.power().all();
        let (who, other) = (*self.random.pick(&machines), *self.random.pick(&machines));
        let fault = self.random.below(7);
        match fault {
            0 => self.cluster.power_cut(),
            1..3 => self.cluster.cut(&[who]),
            3..5 => self.cluster.kill(who),
            _ => self.cluster.network().set_cut(who, other, true),
        }
        self.steps
            .push(format!("fault {fault} of {who:?} and {other:?} during:"));
        // waits: in simulated time, as long as the fault lasts.
        sleep(Duration::from_millis(
            *self.random.pick(&[10, 1000, 13_000]),
        ))
        .await;

        self.cluster.network().mend();
        self.restart().await?;
        let response = response.await.unwrap();
        // waits: in simulated time, until late changes are decided and all leases are open again.
        sleep(SETTLE).await;
        Ok(response)
    }

    /// Starts the processes that are down, and connects to their gateways again.
    async fn restart(&mut self) -> Checked {
        let down = self.cluster.down();
        self.cluster
            .restart()
            .await
            .map_err(|error| error.to_string())?;
        for nth in 0..GATEWAYS {
            if down.contains(&self.cluster.options().gateway_process(nth)) {
                self.paused.retain(|paused| paused.step.gateway != nth);
                self.gateways[nth] = Gateway::start(&self.cluster, nth).await;
            }
        }
        Ok(())
    }

    /// Compares the store with the model after a step, and continues from what it finds.
    async fn evaluate(&mut self, step: &Step, response: Response, is_disturbed: bool) -> Checked {
        self.steps.push(format!("{step:?} -> {response:?}"));
        let effect = step.effect(&self.state, &self.contents);
        let observed = state::observe(&self.gateways[0].store).await;
        let observed = observed.map_err(|error| format!("the store cannot be listed: {error}"))?;
        // The commit was at most a minute ago.
        let end = self.cluster.clock().wall_ms() + DAY_MS;
        let (masked, created) = state::mask_new(&observed, &self.state, end - 60_000..end + 1);

        let is_unchanged = observed == self.state;
        let is_done = effect.as_ref().is_some_and(|effect| effect.state == masked);
        let is_due = !is_disturbed && effect.as_ref().is_some_and(|effect| !effect.is_optional);
        let problem = match (&response, &effect) {
            (_, None) if !is_unchanged => "changed the store, which it must not",
            (Response::Success, Some(_)) if !is_done => "succeeded with another effect",
            (Response::Refused(_), _) if !is_unchanged => "was refused, but changed the store",
            (Response::Unknown(_), _) if !is_unchanged && !is_done => "had another effect",
            (Response::Refused(_) | Response::Unknown(_), _) if is_due => "failed without a cause",
            _ => "",
        };
        if !problem.is_empty() {
            let expected = effect.map(|effect| effect.state);
            self.steps.push(format!("  before: {:?}", self.state));
            self.steps
                .push(format!("expected: {expected:?}\n   found: {masked:?}"));
            return Err(format!("{:?} {problem}", step.action));
        }

        self.state = observed;
        self.check_salts().await?;
        self.replay_feeds().await?;
        if let (Some(owner), Some(effect)) = (created, effect) {
            self.contents.insert(owner, effect.bytes);
            if let Owner::Version(_) = owner {
                let version = self.state[step.bucket].keys[step.key][0].clone();
                self.read(step.bucket, step.key, &version).await?;
            }
        }
        Ok(())
    }

    /// Fails if two stored contents of the run were encrypted with the same salt.
    async fn check_salts(&mut self) -> Checked {
        use meta::{Table, Tables};

        let tables = checks::tables(&self.cluster).await?;
        for (body, row) in tables.scan(Table::Envelopes, &[], &[], usize::MAX).unwrap() {
            let encoding = Encoding::from(domain::codec::decode::<EncodingRow>(&row).unwrap());
            let Some(salt) = encoding.envelope.map(|envelope| envelope.salt) else {
                continue;
            };
            let first = self
                .salts
                .entry(salt)
                .or_insert((body.clone(), row.clone()));
            // Changing an object's redundancy copies the ciphertext together with its salt, so that
            // is allowed.
            if first.0 != body && !(self.rewrites && first.1 == row) {
                return Err("two bodies have the same salt".into());
            }
        }
        Ok(())
    }

    /// Reads a version whole, by a range and by its parts.
    async fn read(&mut self, bucket: Name, key: Name, version: &Version) -> Checked {
        let bytes = &self.contents[&Owner::Version(version.at)];
        let user = draw::owner(&self.state[bucket]);
        let get = format!("{user} GET /{bucket}/{key}?versionId={}", version.id());
        let mut reads = vec![(get.clone(), &bytes[..])];
        if !bytes.is_empty() {
            let range = draw::range(&mut self.random, bytes.len() as u64);
            let head = format!("{get} range:bytes={}-{}", range.start, range.end - 1);
            reads.push((head, &bytes[range.start as usize..range.end as usize]));
        }

        for (head, expected) in reads {
            let service = &self.random.pick(&self.gateways).service;
            let response = service
                .router
                .clone()
                .oneshot(service.request(&head, Bytes::new()));
            let (found, body) = response.await.unwrap().into_parts();
            let body = to_bytes(body, usize::MAX).await;
            if !found.status.is_success() || !body.is_ok_and(|body| body == expected) {
                return Err(format!(
                    "{head}: {}, without the bytes that were stored",
                    found.status
                ));
            }
        }
        self.read_parts(&get, bytes).await
    }

    /// Checks that the parts are consecutive ranges, however the version was written.
    async fn read_parts(&self, get: &str, bytes: &[u8]) -> Checked {
        let service = &self.gateways[0].service;
        let mut joined = Vec::new();
        for number in 1.. {
            let head = format!("{get}&partNumber={number}");
            let request = service.request(&head, Bytes::new());
            let response = service.router.clone().oneshot(request).await.unwrap();
            let (found, body) = response.into_parts();
            let header = |name: &str| found.headers.get(name)?.to_str().ok();

            let start = joined.len();
            joined.extend(to_bytes(body, usize::MAX).await.unwrap_or_default());
            let range = (joined.len() > start)
                .then(|| format!("bytes {start}-{}/{}", joined.len() - 1, bytes.len()));
            let status: u16 = if range.is_some() { 206 } else { 200 };
            if found.status != status || header("content-range") != range.as_deref() {
                return Err(format!("{head}: expected {range:?}, found {found:?}"));
            }
            if header("x-amz-mp-parts-count").is_none_or(|count| count.parse() == Ok(number)) {
                break;
            }
        }
        if joined != bytes {
            return Err(format!("{get}: its parts have other bytes"));
        }
        Ok(())
    }

    /// Reads and deletes everything that can be deleted, and waits until its space has returned.
    async fn finish(&mut self) -> Checked {
        for (name, bucket) in self.state.clone() {
            for (key, version) in bucket
                .versions()
                .filter(|(_, version)| version.size.is_some())
            {
                self.read(name, key, version).await?;
            }
            for step in draw::removal(name, &bucket) {
                self.before_removal(&step, true).await?;
                let response = self.send(&step, None).await.unwrap();
                self.evaluate(&step, response, false).await?;
            }
        }

        self.until_collected().await?;
        if !self.forks.is_empty() {
            for fork in std::mem::take(&mut self.forks) {
                self.check_fork(&fork).await?;
                self.remove_fork(&fork).await;
            }
            self.until_collected().await?;
        }
        if self.pasts.is_some() {
            simtest::repair_run::fsck_agrees(&self.cluster).await?;
        }
        // Garbage collection must not have taken the chunks of the locked versions.
        for (name, bucket) in self.state.clone() {
            for (key, version) in bucket
                .versions()
                .filter(|(_, version)| version.size.is_some())
            {
                self.read(name, key, version).await?;
            }
        }
        Ok(())
    }

    async fn until_collected(&self) -> Checked {
        let mut space = Ok(());
        for _ in 0..20 {
            // waits: in simulated time, for garbage collection.
            sleep(SETTLE).await;
            space = self.check_space().await;
            if space.is_ok() {
                break;
            }
        }
        space
    }

    async fn check_space(&self) -> Checked {
        use meta::{Table, Tables};

        checks::sound(&self.cluster, &mut Default::default()).await?;
        checks::no_orphans(&self.cluster).await?;
        let tables = checks::tables(&self.cluster).await?;
        for table in [Table::Trash, Table::Garbage, Table::Uploads] {
            if tables.count(table) != Ok(0) {
                return Err(format!("the table {} does not become empty", table.name()));
            }
        }
        if self.state.is_empty() && self.forks.is_empty() {
            checks::empty(&self.cluster).await?;
        }
        Ok(())
    }
}

/// Takes a step as the native API does.
async fn send_native(objects: objects::Objects, step: Step) -> Response {
    let name = object_name(step.bucket, step.key);
    let outcome = if let Action::NativePut(noise) = step.action {
        let request = PutRequest {
            name,
            length: Some(noise.1 as u64),
            content_type: "a/b".into(),
            user_metadata: Vec::new(),
            when: Precondition::default(),
            keep: Default::default(),
            accepts_store_scheme: false,
            write_quorum: None,
            chunk_mode: None,
            make_bucket: false,
        };
        let body = stream::iter([Ok::<_, String>(Bytes::from(noise.bytes()))]);
        objects.put(request, body).await.map(drop)
    } else {
        objects.delete(&name, Precondition::default()).await
    };
    match outcome {
        Ok(()) => Response::Success,
        Err(error @ (ObjectError::NotFound | ObjectError::Refused(_))) => {
            Response::Refused(error.to_string())
        }
        Err(error) => Response::Unknown(error.to_string()),
    }
}
