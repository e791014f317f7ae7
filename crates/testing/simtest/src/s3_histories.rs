//! Runs concurrent S3 clients against one bucket, and searches for an order of their requests that
//! explains all responses.
//!
//! The clients write, tag, share and copy two objects, begin multipart uploads, and delete and
//! create the bucket. Some requests are signed with an access key that was created, or got a new
//! secret, a moment earlier on another server. The clients never repeat a request, and without a
//! fault every request must get a definite response.
//!
//! A third of the seeds have three servers, and the others have one. In the last round on three
//! servers, one server is cut off or killed.

mod model;
mod requests;

use std::cell::Cell;
use std::time::Duration;

use admin_api::endpoints::PUT_ACCESS_KEY;
use admin_api::keys::NewAccessKey;
use futures_util::future::{join_all, try_join_all};
use sim::cluster::Cluster;
use sim::options::Options;
use sim::process_id::ProcessId::Server;
use sim::random::Random;
use tokio::time::{sleep, timeout};

use self::model::{Event, Key, Model, Request, Response};
use crate::notes::Notes;
use crate::repair_run::text;
use crate::server_client::ServerClient;

const MAX_ROUNDS: u64 = 6;
const CLIENTS: usize = 4;

/// The requests of a client in one round. The model can order at most 63 steps at once, and a copy
/// has two.
const REQUESTS: usize = 7;

/// A client gives up after this time, which is longer than a server waits for the access keys.
const PATIENCE: Duration = Duration::from_secs(12);

/// Runs the simulation of a seed. Returns a description of the first error.
pub(crate) async fn run(seed: u64, notes: &mut Notes) -> Result<(), String> {
    let mut random = Random::new(seed);
    let servers = if seed.is_multiple_of(3) { 3 } else { 1 };
    let options = Options {
        disk_time: Duration::from_millis(random.below(2)),
        ..Options::servers(seed, servers)
    };
    let cluster = Cluster::start(options).await.map_err(text)?;
    let roots: Vec<_> = (0..servers)
        .map(|nth| ServerClient::new(&cluster, nth))
        .collect();
    try_join_all(roots.iter().map(ServerClient::until_serving)).await?;
    cluster.network().set_jitter(*random.pick(&[0, 3]));
    let store = Store {
        cluster,
        roots,
        counter: Cell::new(0),
    };

    let mut model = Model::default();
    let create = store.send(&store.roots[0], Request::CreateBucket).await;
    model.settle(&[create])?;
    let rounds = 1 + random.below(MAX_ROUNDS);
    for round in 1..=rounds {
        let has_fault = servers > 1 && round == rounds;
        if has_fault {
            notes.counts.faults += 1;
            notes.add(store.cause_fault(&mut random));
        }
        let mix = *random.pick(&[Mix::Objects, Mix::Objects, Mix::Buckets]);
        // A fault soon ends the requests of a client, so new keys must be more frequent then.
        let new_keys = if has_fault { 700 } else { 150 };
        let clients = (0..CLIENTS).map(|_| store.run_client(mix, new_keys, random.fork()));
        let events = join_all(clients).await.concat();

        for event in &events {
            notes.counts.operations += 1;
            notes.counts.acknowledged += u64::from(event.response == Response::Done);
            notes.add(event.to_string());
        }
        let mut unknown = events.iter().filter(|event| event.is_unknown());
        notes.counts.unknown += unknown.clone().count() as u64;
        if !has_fault && let Some(event) = unknown.next() {
            return Err(format!("failed without a fault: {event}"));
        }
        model.settle(&events)?;
    }
    Ok(())
}

/// The kind of requests that prevails in a round.
#[derive(Clone, Copy)]
enum Mix {
    Objects,
    Buckets,
}

struct Store {
    cluster: Cluster,
    /// A client with the root key for each server.
    roots: Vec<ServerClient>,
    counter: Cell<u64>,
}

impl Store {
    /// Returns a number that is greater than all earlier ones. These numbers order the requests and
    /// responses, and make contents, tags and secrets unique.
    fn next_number(&self) -> u64 {
        self.counter.replace(self.counter.get() + 1)
    }

    fn any_server(&self, random: &mut Random) -> usize {
        random.below(self.roots.len() as u64) as usize
    }

    /// Cuts a server off, or kills it. Returns a line for the trace.
    fn cause_fault(&self, random: &mut Random) -> String {
        let nth = self.any_server(random);
        if random.chance(300) {
            self.cluster.kill(Server(nth));
            return format!("fault: {} is killed", Server(nth));
        }
        for other in (0..self.roots.len()).filter(|other| *other != nth) {
            let network = self.cluster.network();
            network.set_cut(Server(nth), Server(other), true);
        }
        format!("fault: {} is cut off", Server(nth))
    }

    /// Sends random requests, one after the other. Of a thousand, `new_keys` are signed with new
    /// credentials.
    async fn run_client(&self, mix: Mix, new_keys: u64, mut random: Random) -> Vec<Event> {
        let mut key_id = format!("key-{}", self.next_number());
        let mut events = Vec::new();
        for _ in 0..REQUESTS {
            sleep(Duration::from_millis(random.below(3))).await;
            let request = self.draw(mix, &mut random);
            let server = self.any_server(&mut random);

            let mut signer = None;
            if random.chance(new_keys) {
                match self.put_key(&key_id, &mut random).await {
                    Some(secret) => {
                        let client =
                            ServerClient::with_key(&self.cluster, server, &key_id, &secret);
                        signer = Some(client);
                    }
                    // The change may still take effect, and would then replace a later secret.
                    None => key_id = format!("key-{}", self.next_number()),
                }
            }

            let client = signer.as_ref().unwrap_or(&self.roots[server]);
            let event = self.send(client, request).await;
            let is_unknown = event.is_unknown();
            events.push(event);
            // Each request without a response multiplies the orders that the model must try.
            if is_unknown {
                break;
            }
        }
        events
    }

    /// Creates an access key, or changes its secret. Returns the secret, if that was acknowledged.
    async fn put_key(&self, id: &str, random: &mut Random) -> Option<String> {
        let key = NewAccessKey {
            id: id.into(),
            secret: format!("secret-{:024}", self.next_number()),
            user: "admin".into(),
        };
        let admin = self.roots[self.any_server(random)].admin();
        let response = timeout(PATIENCE, admin.send(&PUT_ACCESS_KEY, &key)).await;
        matches!(response, Ok(Ok(_))).then_some(key.secret)
    }

    async fn send(&self, client: &ServerClient, request: Request) -> Event {
        let begun = self.next_number();
        let response = timeout(PATIENCE, requests::send(client.s3(), request)).await;
        Event {
            begun,
            ended: self.next_number(),
            request,
            response: response.unwrap_or_else(|_| Response::Unknown("no response".into())),
        }
    }

    fn draw(&self, mix: Mix, random: &mut Random) -> Request {
        let mut any_key = || *random.pick(&[Key::A, Key::A, Key::B]);
        let key = any_key();
        let target = any_key();
        let bucket_share = match mix {
            Mix::Objects => 100,
            Mix::Buckets => 850,
        };
        if random.chance(bucket_share) {
            return match random.below(16) {
                0..6 => Request::CreateBucket,
                6..10 => Request::DeleteBucket,
                10 => Request::BeginUpload,
                11 => Request::ListUploads,
                12 => Request::ListObjects,
                13 => Request::Put(key, self.next_number()),
                _ => Request::Delete(key),
            };
        }
        match random.below(16) {
            0..5 => Request::Put(key, self.next_number()),
            5..8 => Request::Copy(key, target),
            8 => Request::SetTag(key, Some(self.next_number())),
            9 => Request::SetTag(key, None),
            10 => Request::SetPublic(key, random.chance(700)),
            11 => Request::Get(key),
            12 => Request::GetTag(key),
            13 => Request::GetPublic(key),
            14 => Request::Delete(key),
            _ => Request::CreateBucket,
        }
    }
}
