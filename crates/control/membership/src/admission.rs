//! The protocol with which a cluster hands its secret to a server that has only the root key.
//!
//! The servers of a MinIO command line share nothing but a list of addresses and the root key. A
//! listed server without the cluster secret, a *newcomer*, cannot take part in mutual TLS, so it
//! serves this protocol in plain HTTP on its cluster port. The other side is its *sponsor*: the
//! leader of the cluster, or the first listed server while a new cluster forms.
//!
//! ```text
//! sponsor                                newcomer
//!    ── Describe ───────────────────────►
//!    ◄─────────────────── Description ───
//!    ── Exchange: SPAKE2 message A ─────►
//!    ◄──── SPAKE2 message B, and proof ──   the proof derives from the session key
//!    ── Admit: the cluster secret ──────►   encrypted with the session key
//! ```
//!
//! SPAKE2 is a password-authenticated key exchange. Both sides get the same session key only if
//! they have the same password, which here is the root key. Somebody who records the messages
//! cannot test passwords against them, and somebody who plays one side can test only one password
//! in each exchange. The listed address of the newcomer is an input of the exchange, so an attacker
//! cannot relay the messages to another newcomer.
//!
//! The sponsor opens every connection. A server that has the secret does not serve this protocol,
//! so nobody can ask a cluster for its secret.
//!
//! Source: Abdalla & Pointcheval, "Simple Password-Based Encrypted Key Exchange Protocols", 2005.

pub mod rules;

use std::time::Duration;

use bootstrap::Secret;
use bootstrap::seal::{Purpose, Sealer};
use client::{Http, HttpRequest};
use domain::config::root_key_hash;
use domain::secret::Sealed;
use http::Method;
use platform::Entropy;
use rand_core::{CryptoRng, RngCore};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use spake2::{Ed25519Group, Identity, Password, Spake2};

/// The path on the cluster port of a newcomer.
pub const PATH: &str = "/v1/servers/admission";

/// Maximum length of a request or a response. The real ones have a few hundred bytes.
pub const MAX_MESSAGE_BYTES: usize = 16 << 10;

/// The root password that MinIO uses if none is set.
pub const DEFAULT_PASSWORD: &str = "minioadmin";

/// Time in which a newcomer must respond, as for gossip.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The identity of side A in the key exchange.
const SPONSOR: &[u8] = b"kvfs sponsor";

/// The names under which the two messages are encrypted. They differ, so that neither message can
/// be replayed as the other.
const PROOF: &str = "admission: proof";
const SECRET: &str = "admission: cluster secret";

/// A request to a newcomer.
#[derive(Serialize, Deserialize)]
pub enum Request {
    /// Asks for a [`Description`].
    Describe,
    /// Begins a key exchange. The response is an [`ExchangeResponse`].
    Exchange(Vec<u8>),
    /// Hands over the cluster secret, encrypted with the key of the last exchange.
    Admit(Sealed),
    /// Says why the newcomer is not admitted. Anyone could send this request, so it has only a
    /// fixed reason and no free text that would end up in the newcomer's log.
    Refuse(Refusal),
}

/// What a newcomer tells every caller. None of it depends on the root key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Description {
    /// A hash of the addresses in its command line.
    pub list_hash: String,
    /// Whether one of its drives has data of a store.
    pub has_data: bool,
    /// Whether each of its drives is a file system of its own.
    pub has_dedicated_drives: bool,
}

/// The newcomer's half of a key exchange.
#[derive(Serialize, Deserialize)]
pub struct ExchangeResponse {
    message: Vec<u8>,
    proof: Sealed,
}

/// The reason why a sponsor does not admit a newcomer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Refusal {
    /// The key exchange has failed.
    WrongRootKey,
    /// The store has no enabled root key.
    NoRootKey,
    /// The root password is [`DEFAULT_PASSWORD`].
    DefaultPassword,
    /// A server has `KVFS_CLUSTER_SECRET` set. The operator then manages the secret, and the
    /// cluster does not hand it out.
    SecretIsSet,
    /// A bucket has a strict history, which keeps replaced objects even against the holder of the
    /// root key. With the cluster secret, that holder could end the history.
    StrictHistory,
    /// The newcomer's drives seem not to be mounted, so it would write to its system disk.
    DrivesNotMounted,
}

impl Refusal {
    /// Returns the cause, as a clause that can follow "because".
    pub fn cause(self) -> &'static str {
        match self {
            Self::WrongRootKey => "its root user or root password differs from that of the cluster",
            Self::NoRootKey => "the root key of the cluster is disabled or was removed",
            Self::DefaultPassword => "the root password of the cluster is the public default",
            Self::SecretIsSet => "KVFS_CLUSTER_SECRET is set on a server of the cluster",
            Self::StrictHistory => {
                "a bucket has a strict history, which the root password must not be able to end"
            }
            Self::DrivesNotMounted => {
                "its drives do not seem to be mounted: unlike the drives of the leader, they are \
                 not separate file systems"
            }
        }
    }
}

/// The root key, as the password of a key exchange.
pub struct RootKey(Password);

impl RootKey {
    /// Combines the root user and the root password.
    pub fn new(user: &str, password: &[u8]) -> Self {
        Self(Password::new(root_key_hash(user, password)))
    }

    /// Responds to [`Request::Exchange`] as the newcomer with this listed address. Returns `None`
    /// if the message is malformed.
    pub fn respond(
        &self,
        address: &str,
        message: &[u8],
        entropy: &dyn Entropy,
    ) -> Option<(SessionKey, ExchangeResponse)> {
        let (exchange, own_message) = Spake2::<Ed25519Group>::start_b_with_rng(
            &self.0,
            &Identity::new(SPONSOR),
            &Identity::new(address.as_bytes()),
            Random(entropy),
        );
        let key = SessionKey::new(&exchange.finish(message).ok()?);
        let response = ExchangeResponse {
            message: own_message,
            proof: key.0.seal(entropy, Purpose::Config, PROOF, &[]).ok()?,
        };
        Some((key, response))
    }
}

/// The result of one key exchange.
pub struct SessionKey(Sealer);

impl SessionKey {
    fn new(bytes: &[u8]) -> Self {
        Self(Sealer::new([bytes]))
    }

    /// Decrypts the secret of [`Request::Admit`]. Success proves that the sponsor has the root key.
    pub fn open(&self, sealed: &Sealed) -> Option<Secret> {
        let bytes = self.0.open(Purpose::Config, SECRET, sealed).ok()?;
        Secret::new(std::str::from_utf8(&bytes).ok()?).ok()
    }
}

/// The result of [`Newcomer::authenticate`].
pub enum Authentication {
    /// The newcomer has the same root key.
    Proven(SessionKey),
    /// The newcomer has another root key, or has used another listed address as its own in the
    /// exchange.
    Failed,
    /// The newcomer did not take part in the exchange.
    NoResponse,
}

/// A client for the newcomer at a listed address.
pub struct Newcomer<'a> {
    /// Connects without TLS, and signs nothing.
    pub http: &'a Http,
    /// The address of its cluster port, as it is listed.
    pub address: &'a str,
    /// The source of keys and nonces.
    pub entropy: &'a dyn Entropy,
}

impl Newcomer<'_> {
    /// Returns its description, or `None` if no newcomer responds at the address.
    pub async fn describe(&self) -> Option<Description> {
        self.send(&Request::Describe).await
    }

    /// Runs a key exchange. Each call lets the other side test one password.
    pub async fn authenticate(&self, root: &RootKey) -> Authentication {
        let (exchange, message) = Spake2::<Ed25519Group>::start_a_with_rng(
            &root.0,
            &Identity::new(SPONSOR),
            &Identity::new(self.address.as_bytes()),
            Random(self.entropy),
        );
        let request = Request::Exchange(message);
        let Some(response) = self.send::<ExchangeResponse>(&request).await else {
            return Authentication::NoResponse;
        };
        let Ok(bytes) = exchange.finish(&response.message) else {
            return Authentication::Failed;
        };

        let key = SessionKey::new(&bytes);
        match key.0.open(Purpose::Config, PROOF, &response.proof) {
            Ok(_) => Authentication::Proven(key),
            Err(_) => Authentication::Failed,
        }
    }

    /// Sends the cluster secret. Errors are ignored: if the request is lost, the newcomer keeps
    /// waiting, and the sponsor tries again later.
    pub async fn admit(&self, key: &SessionKey, secret: &Secret) {
        let sealed = key
            .0
            .seal(self.entropy, Purpose::Config, SECRET, secret.expose())
            .expect("a sealer with a key can seal a short secret");
        self.send::<()>(&Request::Admit(sealed)).await;
    }

    /// Tells the newcomer why it is not admitted, so that its log can name the cause.
    pub async fn refuse(&self, refusal: Refusal) {
        self.send::<()>(&Request::Refuse(refusal)).await;
    }

    /// Returns `None` for any failure, because all callers simply try again later.
    async fn send<T: DeserializeOwned>(&self, request: &Request) -> Option<T> {
        let request = HttpRequest::new(Method::POST, PATH)
            .header("content-type", "application/json")
            .body(serde_json::to_vec(request).ok()?)
            .max_reply_bytes(MAX_MESSAGE_BYTES);
        let sent = tokio::time::timeout(TIMEOUT, self.http.send(self.address, &request));
        let reply = sent.await.ok()?.ok()?;
        if !reply.status.is_success() {
            return None;
        }
        serde_json::from_slice(&reply.body).ok()
    }
}

/// Lets the library take its random numbers from the process, or from the simulator.
struct Random<'a>(&'a dyn Entropy);

impl CryptoRng for Random<'_> {}

impl RngCore for Random<'_> {
    fn next_u32(&mut self) -> u32 {
        rand_core::impls::next_u32_via_fill(self)
    }

    fn next_u64(&mut self) -> u64 {
        self.0.u64()
    }

    fn fill_bytes(&mut self, out: &mut [u8]) {
        self.0.fill(out);
    }

    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), rand_core::Error> {
        self.0.fill(out);
        Ok(())
    }
}
