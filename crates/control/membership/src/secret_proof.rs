//! Proves the cluster secret in a request, without sending it: challenge-response authentication.
//!
//! The client fetches a random *challenge* from the server. Its request then carries a keyed hash
//! of that challenge, the path and the body. The server accepts each challenge once. So whoever has
//! recorded a request can neither repeat it nor change it, even with the admin token.
//!
//! The key is the first of the secret's [`forms`], whichever form the store uses. So a recorded
//! request never makes it cheaper to test guesses of a passphrase.
//!
//! Cost: one more round trip for each request. Limit: responses are not authenticated, and nothing
//! is encrypted. That is the job of TLS.

use std::collections::VecDeque;
use std::time::Duration;

use admin_api::endpoints::Route;
use admin_api::recovery::restore::{CHALLENGE, Proof};
use admin_api::{AdminError, AdminErrorKind};
use axum::body::Bytes;
use bootstrap::Secret;
use client::HttpAdmin;
use domain::ChunkId;
use platform::Entropy;
use platform::sync::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::secret::forms;
use crate::trust::derive;

/// Maximum number of unused challenges. A command has one at a time, and only a caller with the
/// admin token gets any.
const MAX_CHALLENGES: usize = 64;

/// Time in which a request must arrive after its challenge. It allows for a slow upload, and keeps
/// anyone from holding a request back for later.
const VALID_FOR: Duration = Duration::from_secs(120);

/// The client's side.
#[derive(Clone)]
pub struct Prover {
    key: Secret,
}

impl Prover {
    /// Takes the cluster secret as the operator knows it. Stretching a passphrase takes a tenth of
    /// a second, so keep the result.
    pub fn new(given: &Secret) -> Self {
        Self {
            key: forms(given).swap_remove(0),
        }
    }

    /// Returns the proof for a request.
    pub fn prove(&self, challenge: String, route: &Route, body: &[u8]) -> Proof {
        Proof {
            proof: keyed_hash(&self.key, &challenge, route, body),
            challenge,
        }
    }

    /// Sends a request with its proof, and returns the JSON response. `admin` must have the admin
    /// token, and the address of a single server.
    pub async fn send<R: DeserializeOwned>(
        &self,
        admin: &HttpAdmin,
        route: &Route,
        body: Bytes,
    ) -> Result<R, AdminError> {
        let challenge = admin.forward(&CHALLENGE, "", Bytes::new()).await;
        let challenge = decode(&challenge.map_err(of_challenge)?)?;
        let Proof { challenge, proof } = self.prove(challenge, route, &body);
        let query = format!("challenge={challenge}&proof={proof}");
        decode(&admin.forward(route, &query, body).await?)
    }

    /// Does the same as [`Self::send`], with a JSON body.
    pub async fn call<R: DeserializeOwned>(
        &self,
        admin: &HttpAdmin,
        route: &Route,
        body: &impl Serialize,
    ) -> Result<R, AdminError> {
        let body = serde_json::to_vec(body).expect("bodies are JSON");
        self.send(admin, route, body.into()).await
    }
}

/// The server's side. Its challenges are only in memory, so none of them survives a restart.
pub struct Verifier {
    key: Secret,
    unused: Mutex<VecDeque<(String, Instant)>>,
}

impl Verifier {
    /// Takes the first of the [`forms`] of the server's cluster secret.
    pub fn new(key: Secret) -> Self {
        Self {
            key,
            unused: Mutex::default(),
        }
    }

    /// Returns a new challenge.
    pub fn challenge(&self, entropy: &dyn Entropy) -> String {
        let challenge = Secret::generate(entropy).expose_text();
        let mut unused = self.unused.lock();
        if unused.len() == MAX_CHALLENGES {
            unused.pop_front();
        }
        unused.push_back((challenge.clone(), Instant::now()));
        challenge
    }

    /// Checks the proof in the query of a request, and uses up its challenge.
    pub fn verify(&self, route: &Route, query: &str, body: &[u8]) -> Result<(), AdminError> {
        let value = |name: &str| {
            let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
            pairs.find(|(key, _)| *key == name).map(|(_, value)| value)
        };
        let (Some(challenge), Some(proof)) = (value("challenge"), value("proof")) else {
            return Err(AdminError::Refused(
                "this request must prove the cluster secret, so no access key or admin token is \
                 enough"
                    .into(),
            ));
        };

        let issued = {
            let mut unused = self.unused.lock();
            let position = unused.iter().position(|(known, _)| known == challenge);
            position.and_then(|position| unused.remove(position))
        };
        if issued.is_none_or(|(_, at)| at.elapsed() > VALID_FOR) {
            return Err(AdminError::Unavailable(
                "the challenge of this request was used before, has expired, or comes from another \
                 server. Connect to one server directly, without a load balancer"
                    .into(),
            ));
        }

        // The time of this comparison reveals nothing of use, because the challenge is used up.
        if proof != keyed_hash(&self.key, challenge, route, body) {
            return Err(AdminError::Refused(
                "the cluster secret of this command is not that of the server. Give both the same \
                 KVFS_CLUSTER_SECRET"
                    .into(),
            ));
        }
        Ok(())
    }
}

fn keyed_hash(key: &Secret, challenge: &str, route: &Route, body: &[u8]) -> String {
    let body = ChunkId::of(body).to_hex();
    let purpose = format!("proof of the secret\n{}\n{body}\n{challenge}", route.path);
    derive(key, &purpose).expose_text()
}

/// Explains why a server has not issued a challenge.
fn of_challenge(error: AdminError) -> AdminError {
    // The client's usual advice is `kvfs login`, which is of no use for these requests.
    if error.kind() == AdminErrorKind::Refused {
        return AdminError::Refused(
            "the admin token is missing or wrong, and an access key is not enough: run the command \
             on a server, or set KVFS_ADMIN_TOKEN"
                .into(),
        );
    }
    if error.kind() == AdminErrorKind::NotFound {
        return AdminError::Conflict(
            "this command needs `kvfs server`, release 0.9 or later, on all servers".into(),
        );
    }
    error
}

fn decode<R: DeserializeOwned>(json: &[u8]) -> Result<R, AdminError> {
    serde_json::from_slice(json)
        .map_err(|error| AdminError::Unavailable(format!("invalid response: {error}")))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU8, Ordering};

    use admin_api::AdminErrorKind::{Refused, Unavailable};
    use admin_api::recovery::restore::{RESTORE, UPLOAD};

    use super::*;

    #[derive(Default)]
    struct Counter(AtomicU8);

    impl Entropy for Counter {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.fill(self.0.fetch_add(1, Ordering::Relaxed));
        }
    }

    fn secret(digit: &str) -> Secret {
        Secret::new(&digit.repeat(64)).unwrap()
    }

    fn query(key: &Secret, challenge: String) -> String {
        let Proof { challenge, proof } = Prover::new(key).prove(challenge, &RESTORE, b"body");
        format!("challenge={challenge}&proof={proof}")
    }

    #[tokio::test(start_paused = true)]
    async fn proof_holds_only_for_its_secret_and_its_request() {
        let own = secret("a");
        let admin_token = derive(&own, "admin token");
        #[rustfmt::skip]
        let cases = [
            // case               key           route     body    seconds error
            ("the same request",  own.clone(),  &RESTORE, "body", 100,    None),
            ("another secret",    secret("b"),  &RESTORE, "body", 0,      Some(Refused)),
            ("the admin token",   admin_token,  &RESTORE, "body", 0,      Some(Refused)),
            ("another path",      own.clone(),  &UPLOAD,  "body", 0,      Some(Refused)),
            ("another body",      own.clone(),  &RESTORE, "bold", 0,      Some(Refused)),
            ("a late request",    own.clone(),  &RESTORE, "body", 121,    Some(Unavailable)),
        ];
        for (case, key, route, body, seconds, expected) in cases {
            let verifier = Verifier::new(own.clone());
            let query = query(&key, verifier.challenge(&Counter::default()));
            tokio::time::advance(Duration::from_secs(seconds)).await;
            let verified = verifier.verify(route, &query, body.as_bytes());
            assert_eq!(verified.err().map(|error| error.kind()), expected, "{case}");
        }
    }

    #[test]
    fn refused_challenge_advises_the_admin_token_and_no_login() {
        let error = of_challenge(AdminError::Refused("sign in with `kvfs login URL`".into()));
        assert_eq!(error.kind(), Refused);
        let text = error.to_string();
        assert!(
            text.contains("KVFS_ADMIN_TOKEN") && !text.contains("login"),
            "{text}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn recorded_request_cannot_be_repeated() {
        let own = secret("a");
        let verifier = Verifier::new(own.clone());
        let query = query(&own, verifier.challenge(&Counter::default()));
        assert!(!query.contains(&own.expose_text()));

        let restarted = Verifier::new(own);
        assert!(restarted.verify(&RESTORE, &query, b"body").is_err());
        assert!(verifier.verify(&RESTORE, "", b"body").is_err());
        assert!(verifier.verify(&RESTORE, &query, b"body").is_ok());
        assert!(verifier.verify(&RESTORE, &query, b"body").is_err());
    }
}
