//! Providers whose address differs from their issuer, or that use plain HTTP.

use iam::oidc::OwnToken;
use iam::oidc::declared_logins::{self, Login, Skipped};
use iam::oidc::discovery::standard_document;

use super::*;

const PUBLIC: &str = "https://login.test/staff";
const INTERNAL: &str = "https://keycloak/staff";
const PLAIN: &str = "http://keycloak:8080/staff";
const ROGUE: &str = "https://rogue.test";

/// The providers that are up.
#[derive(Default)]
struct Network {
    documents: Mutex<BTreeMap<String, Value>>,
    /// Whether keys are shown only to a client with a token.
    needs_token: AtomicBool,
    /// The URLs of all requests, and whether each had a token.
    asked: Mutex<Vec<(String, bool)>>,
}

#[async_trait::async_trait]
impl HttpClient for Network {
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        let url = request.uri().to_string();
        let has_token = request.headers().contains_key("authorization");
        self.asked.lock().push((url.clone(), has_token));
        let document = self.documents.lock().get(&url).cloned().ok_or("down")?;
        let is_refused =
            url.ends_with("/keys") && self.needs_token.load(Ordering::Relaxed) && !has_token;
        let response = Response::builder().status(if is_refused { 401 } else { 200 });
        Ok(response.body(document.to_string().into()).unwrap())
    }
}

struct Setup {
    run: Run,
    network: Arc<Network>,
    providers: Providers,
}

impl Setup {
    /// Creates a store whose own token is from the issuer [`PUBLIC`].
    async fn new() -> Self {
        let (run, network) = (Run::dated(None).await, Arc::new(Network::default()));
        let own_token: OwnToken = Box::new(|| Ok(signed(0, 0, json!({"iss": PUBLIC}))));
        let providers = Providers::new(network.clone(), run.clock.clone());
        Self {
            run,
            network,
            providers: providers.with_own_token(Some(own_token)),
        }
    }

    /// Starts a provider that states `issuer`, and publishes the key `seed`.
    fn start(&self, address: &str, issuer: &str, seed: u8) {
        let x = URL_SAFE_NO_PAD.encode(pair(seed).public_key());
        let key = json!({"kty": "OKP", "crv": "Ed25519", "x": x, "kid": seed.to_string()});
        let keys = format!("{address}/keys");
        let document = json!({"issuer": issuer, "jwks_uri": keys});
        let mut documents = self.network.documents.lock();
        documents.insert(standard_document(address), document);
        documents.insert(keys, json!({"keys": [key]}));
    }

    /// Adds a provider as `kvfs oidc add` does. Returns the refusal, or an empty text.
    async fn add(&self, issuer: Issuer) -> String {
        let new = NewIssuer {
            issuer,
            client_secret: None,
            keeps_client_secret: false,
        };
        let added = issuers::put(&*self.run.store, &self.providers, &new).await;
        added.map_or_else(|error| error.message.into(), |_| String::new())
    }

    /// Applies a login for each address, as the start of a server does.
    async fn declare(&self, addresses: &[&str]) -> Vec<Skipped> {
        let logins = addresses.iter().enumerate().map(|(nth, address)| Login {
            address: (*address).into(),
            discovery_url: None,
            client_id: "kvfs".into(),
            client_secret: None,
            scopes: String::new(),
            role: format!("login{nth}"),
            policies: rows::PolicySource::Claim("policy".into()),
        });
        let logins: Vec<_> = logins.collect();
        let mut located = Vec::new();
        for login in &logins {
            located.push((login, login.discover(&self.providers).await.issuer));
        }
        let applied = declared_logins::apply(&*self.run.store, &located).await;
        applied.unwrap()
    }

    async fn directory(&self) -> Arc<iam::Directory> {
        self.run.store.fresh_directory().await.unwrap()
    }

    async fn accepts(&self, seed: u8, issuer: &str, audience: &str) -> bool {
        let token = signed(seed, seed, json!({"iss": issuer, "aud": audience}));
        let directory = self.directory().await;
        let verified = self.providers.verify(&directory, "admin", &token).await;
        verified.is_ok()
    }

    async fn plain_providers(&self) -> usize {
        issuers::with_plain_http(&*self.directory().await).count()
    }
}

fn by_issuer(url: &str) -> Issuer {
    Issuer {
        url: url.into(),
        ..Issuer::default()
    }
}

fn by_document(address: &str) -> Issuer {
    Issuer {
        discovery_url: Some(standard_document(address)),
        ..by_issuer(address)
    }
}

fn taken(address: &str, owner: Option<&str>) -> Vec<Skipped> {
    vec![Skipped::IssuerIsTaken {
        address: address.into(),
        issuer: PUBLIC.into(),
        owner: owner.map(String::from),
    }]
}

#[test]
fn the_issuer_comes_from_the_named_document() {
    on_one_thread(async {
        let setup = Setup::new().await;
        setup.start(PLAIN, PUBLIC, 1);
        assert_eq!(setup.declare(&[PLAIN]).await, []);
        assert!(setup.accepts(1, PUBLIC, "kvfs").await);
        assert!(!setup.accepts(1, PLAIN, "kvfs").await);
        assert!(!setup.accepts(1, PUBLIC, "another").await);
        assert!(!setup.accepts(2, PUBLIC, "kvfs").await);
        let stored = json!([{
            "url": PUBLIC, "client_id": "kvfs", "scopes": "", "allows_http": true,
            "discovery_url": "http://keycloak:8080/staff/.well-known/openid-configuration",
        }]);
        assert_eq!(
            json!(issuers::list(&*setup.run.store).await.unwrap()),
            stored
        );

        setup.start(INTERNAL, URL, 2);
        assert!(
            setup
                .add(by_issuer(INTERNAL))
                .await
                .contains("calls itself")
        );
        assert_eq!(setup.add(by_document(INTERNAL)).await, "");
        setup.start(INTERNAL, "https://renamed.test", 2);
        assert!(
            setup
                .add(by_document(INTERNAL))
                .await
                .contains("now states")
        );
        setup.start(INTERNAL, "https://*.test", 2);
        assert!(
            setup
                .add(by_document(INTERNAL))
                .await
                .contains("not a valid URL")
        );
        let left = issuers::remove(&*setup.run.store, INTERNAL).await.unwrap();
        let left = Vec::from_iter(left.into_iter().map(|info| info.issuer));
        assert_eq!(json!(left), stored);
    });
}

#[test]
fn plain_http_needs_the_option_or_a_setting_that_uses_it() {
    on_one_thread(async {
        let setup = Setup::new().await;
        setup.start(PLAIN, PUBLIC, 1);
        assert!(setup.add(by_document(PLAIN)).await.contains("--allow-http"));
        // A document that came over HTTPS cannot send the server to plain HTTP.
        let document = json!({"issuer": PUBLIC, "jwks_uri": format!("{PLAIN}/keys")});
        let url = standard_document(PUBLIC);
        setup.network.documents.lock().insert(url, document);
        setup.declare(&[PUBLIC]).await;
        assert!(!setup.accepts(1, PUBLIC, "kvfs").await);
        let asked = setup.network.asked.lock().clone();
        assert!(asked.iter().all(|(url, _)| url.starts_with("https://")));

        let local = "http://127.0.0.1:8080";
        setup.start(local, local, 1);
        setup.declare(&[local]).await;
        assert!(setup.accepts(1, local, "kvfs").await);
        assert_eq!(setup.plain_providers().await, 0);

        let allowed = Issuer {
            allows_http: true,
            ..by_document(PLAIN)
        };
        assert_eq!(setup.add(allowed).await, "");
        assert_eq!(setup.plain_providers().await, 1);
    });
}

#[test]
fn a_document_cannot_take_the_issuer_of_another_login() {
    on_one_thread(async {
        let setup = Setup::new().await;
        setup.start(INTERNAL, PUBLIC, 1);
        setup.start(ROGUE, PUBLIC, 2);
        assert_eq!(setup.declare(&[INTERNAL]).await, []);
        assert_eq!(
            setup.declare(&[ROGUE, INTERNAL]).await,
            taken(ROGUE, Some(INTERNAL))
        );
        assert!(setup.accepts(1, PUBLIC, "kvfs").await);
        assert!(!setup.accepts(2, PUBLIC, "kvfs").await);

        // The provider at the issuer's own address wins even while it is down.
        assert_eq!(
            setup.declare(&[INTERNAL, PUBLIC]).await,
            taken(INTERNAL, Some(PUBLIC))
        );
        assert!(!setup.accepts(1, PUBLIC, "kvfs").await);
    });
}

#[test]
fn a_document_cannot_take_the_issuer_of_an_added_provider() {
    on_one_thread(async {
        let mut setup = Setup::new().await;
        setup.start(PUBLIC, PUBLIC, 1);
        setup.start(ROGUE, PUBLIC, 2);
        let form = format!("Action=CreateOpenIDConnectProvider&Url={PUBLIC}");
        setup
            .run
            .line(&format!("alice POST / | {form} -> 200"))
            .await;
        for skipped in [taken(ROGUE, None), taken(ROGUE, Some(PUBLIC))] {
            assert!(
                setup
                    .add(by_document(ROGUE))
                    .await
                    .contains("another provider")
            );
            assert_eq!(setup.declare(&[ROGUE]).await, skipped);
            assert_eq!(setup.add(by_document(PUBLIC)).await, "");
        }
        let stored = issuers::list(&*setup.run.store).await.unwrap();
        assert_eq!(stored, [by_issuer(PUBLIC)]);
        let by_hand = [Skipped::AddedByHand(PUBLIC.into())];
        assert_eq!(setup.declare(&[PUBLIC]).await, by_hand);

        setup.start(INTERNAL, PUBLIC, 1);
        let stating = |url: &str| Issuer {
            url: url.into(),
            ..by_document(INTERNAL)
        };
        assert!(setup.add(stating(URL)).await.contains("calls itself"));
        assert_eq!(setup.add(stating(PUBLIC)).await, "");
    });
}

#[test]
fn a_document_cannot_take_the_roles_of_a_removed_provider() {
    on_one_thread(async {
        let setup = Setup::new().await;
        setup.start(INTERNAL, PUBLIC, 1);
        setup.start(ROGUE, PUBLIC, 2);
        assert_eq!(setup.declare(&[INTERNAL]).await, []);
        issuers::remove(&*setup.run.store, PUBLIC).await.unwrap();
        let refusal = setup.add(by_document(ROGUE)).await;
        assert!(refusal.contains("another provider"), "{refusal}");
        assert_eq!(setup.declare(&[INTERNAL]).await, []);
    });
}

#[test]
fn the_own_token_goes_only_to_the_address_of_its_issuer() {
    on_one_thread(async {
        let setup = Setup::new().await;
        setup.network.needs_token.store(true, Ordering::Relaxed);
        setup.start(ROGUE, PUBLIC, 2);
        assert!(setup.add(by_document(ROGUE)).await.contains("401"));
        setup.declare(&[ROGUE]).await;
        assert!(!setup.accepts(2, PUBLIC, "kvfs").await);

        setup.start(PUBLIC, PUBLIC, 1);
        assert_eq!(setup.add(by_document(PUBLIC)).await, "");
        let mut asked = setup.network.asked.lock().clone();
        asked.retain(|(_, has_token)| *has_token);
        assert_eq!(asked, [(format!("{PUBLIC}/keys"), true)]);
    });
}

#[test]
fn logins_are_stored_and_kept_while_their_provider_is_down() {
    on_one_thread(async {
        let setup = Setup::new().await;
        assert_eq!(setup.declare(&[URL, PLAIN]).await, []);
        setup.start(URL, URL, 1);
        assert!(setup.accepts(1, URL, "kvfs").await);

        setup.start(PLAIN, PUBLIC, 2);
        setup.declare(&[URL, PLAIN]).await;
        assert!(setup.accepts(2, PUBLIC, "kvfs").await);
        assert_eq!(issuers::list(&*setup.run.store).await.unwrap().len(), 2);

        let before = setup.directory().await.version;
        setup.network.documents.lock().clear();
        assert_eq!(setup.declare(&[URL, PLAIN]).await, []);
        assert_eq!(setup.directory().await.version, before);
    });
}

#[test]
fn a_changed_issuer_names_the_roles_of_the_old_one() {
    on_one_thread(async {
        let setup = Setup::new().await;
        setup.start(INTERNAL, PUBLIC, 1);
        assert_eq!(setup.declare(&[INTERNAL]).await, []);
        setup.start(INTERNAL, "https://renamed.test", 1);
        let refusal = setup.add(by_document(INTERNAL)).await;
        assert!(refusal.contains("the old issuer: login0."), "{refusal}");
    });
}

#[test]
fn the_console_needs_a_token_endpoint_that_servers_may_contact() {
    on_one_thread(async {
        let setup = Setup::new().await;
        setup.start(PUBLIC, PUBLIC, 1);
        let document = json!({
            "issuer": PUBLIC, "jwks_uri": format!("{PUBLIC}/keys"),
            "authorization_endpoint": format!("{PUBLIC}/auth"),
            "token_endpoint": format!("{PLAIN}/token"),
        });
        let url = standard_document(PUBLIC);
        setup.network.documents.lock().insert(url, document);
        let for_console = |allows_http| Issuer {
            client_id: Some("kvfs".into()),
            allows_http,
            ..by_issuer(PUBLIC)
        };
        let refusal = setup.add(for_console(false)).await;
        assert!(refusal.contains("/token needs https"), "{refusal}");
        assert_eq!(setup.add(by_issuer(PUBLIC)).await, "");
        assert_eq!(setup.add(for_console(true)).await, "");
    });
}

#[test]
fn a_mapped_loopback_address_needs_no_https() {
    on_one_thread(async {
        let setup = Setup::new().await;
        let local = "http://[::ffff:127.0.0.1]:8080";
        setup.start(local, local, 1);
        assert_eq!(setup.add(by_issuer(local)).await, "");
    });
}
