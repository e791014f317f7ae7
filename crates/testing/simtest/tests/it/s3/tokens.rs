//! OIDC tokens against a provider in memory, and fuzz tests of all that IAM and STS parse.

use admin_api::keys::sign_on::{Issuer, NewIssuer};
use api::http_client::HttpClient;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use iam::oidc::Providers;
use iam::oidc::issuers;
use iam::{Identities, credentials, rows};
use platform::sync::Mutex;
use serde_json::Value;
use testkit::fuzz::{damage, edit, spell};
use testkit::fuzz_target;

use super::*;

mod claims;
mod internal;

const URL: &str = "https://id.test";

/// A provider that publishes one key, and records its requests.
#[derive(Default)]
struct Provider {
    /// The seed of the key, which is also its id.
    key: AtomicU64,
    is_down: AtomicBool,
    asked: Mutex<Vec<String>>,
}

#[async_trait::async_trait]
impl HttpClient for Provider {
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        self.asked.lock().push(request.uri().to_string());
        if self.is_down.load(Ordering::Relaxed) {
            return Err("down".into());
        }
        let seed = self.key.load(Ordering::Relaxed) as u8;
        let x = URL_SAFE_NO_PAD.encode(pair(seed).public_key());
        let body = match request.uri().path() {
            "/keys" => json!({"keys": [
                {"kty": "OKP", "crv": "Ed25519", "x": x, "kid": seed.to_string()},
                {"kty": "oct", "k": URL_SAFE_NO_PAD.encode("known"), "kid": "hmac"},
            ]}),
            _ => json!({"issuer": URL, "jwks_uri": format!("{URL}/keys")}),
        };
        Ok(Response::new(body.to_string().into()))
    }
}

pub fn providers(clock: Arc<dyn Clock>) -> Arc<Providers> {
    Arc::new(Providers::new(Arc::new(Provider::default()), clock))
}

fn pair(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

fn jwt(header: Value, changes: Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let mut claims = json!({"iss": URL, "aud": "kvfs", "sub": "ann", "exp": NOW + 9000});
    claims["groups"] = json!(["a", "staff"]);
    for (name, value) in changes.as_object().unwrap() {
        claims[name] = value.clone();
    }
    let text = [header, claims]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(sign(text.as_bytes())))
}

/// Returns a token that names the key `id`, and is signed with the key `seed`.
fn signed(id: u8, seed: u8, changes: Value) -> String {
    let header = json!({"alg": "EdDSA", "kid": id.to_string()});
    jwt(header, changes, |text| {
        pair(seed).sign(text).as_ref().to_vec()
    })
}

/// Returns a store with a provider and a role for its group `staff`.
async fn store() -> (Run, Arc<Store>) {
    let mut run = Run::dated(None).await;
    let store = run.store.clone();
    let issuer = Issuer {
        url: URL.into(),
        ..Issuer::default()
    };
    let new = NewIssuer {
        issuer,
        client_secret: None,
        keeps_client_secret: false,
    };
    issuers::put(&*store, &providers(run.clock.clone()), &new)
        .await
        .unwrap();

    let trust = |condition| {
        json!({"Statement": {
            "Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity", "Condition": condition,
            "Principal": {"Federated": "arn:aws:iam::alice:oidc-provider/id.test"},
        }})
    };
    let role = "Action=CreateRole&RoleName=r&AssumeRolePolicyDocument";
    let home = "arn:aws:s3:::docs/${jwt:sub}/*";
    let home = json!({"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": home}});
    let provider = "Action=CreateOpenIDConnectProvider&ClientIDList.member.1=kvfs&Url";
    let in_staff = |operator: &str| trust(json!({operator: {"id.test:groups": "staff"}}));
    let (all, any) = (
        in_staff("ForAllValues:StringEquals"),
        in_staff("ForAnyValue:StringEquals"),
    );
    for line in [
        format!("{provider}={URL} -> 200"),
        format!("{provider}=https://other.test -> 200"),
        format!("{role}={} -> 400 needs~a~Condition", trust(json!({}))),
        format!("{role}={all} -> 400 needs~a~Condition"),
        format!("{role}={any} -> 200"),
        format!("Action=PutRolePolicy&RoleName=r&PolicyName=p&PolicyDocument={home} -> 200"),
    ] {
        run.line(&format!("alice POST / | {line}")).await;
    }
    run.line("alice PUT /docs -> 200").await;
    (run, store)
}

fn assume(token: &str, expected: &str) -> String {
    format!(
        "- POST / | Action=AssumeRoleWithWebIdentity&RoleArn=arn:aws:iam::alice:role/r\
         &WebIdentityToken={token} -> {expected}"
    )
}

const ISSUED: &str = "200 id=<AccessKeyId> secret=<SecretAccessKey> token=<SessionToken>";

#[test]
fn only_valid_tokens_of_known_issuers_assume_a_role() {
    on_one_thread(async {
        let (mut run, store) = store().await;
        let with = |changes| signed(0, 0, changes);
        let (good, other) = (with(json!({})), with(json!({"sub": "ben"})));
        let altered = format!(
            "{}.{}",
            other.rsplit_once('.').unwrap().0,
            good.rsplit_once('.').unwrap().1
        );
        let hmac = |text: &[u8]| domain::sigv4::hmac(b"known", text).to_vec();
        #[rustfmt::skip]
        let table = [
            (with(json!({"exp": NOW})),                          "400 ExpiredTokenException"),
            (with(json!({"exp": null})),                         "400 InvalidIdentityToken"),
            (with(json!({"nbf": NOW + 61})),                     "400 not~valid~yet"),
            (with(json!({"aud": "another"})),                    "400 audience"),
            (with(json!({"sub": ""})),                           "400 subject"),
            (with(json!({"iss": "https://other.test"})),         "400 is~unknown"),
            (with(json!({"iss": "http://id.test"})),             "400 is~unknown"),
            (with(json!({"groups": ["guests"]})),                "403 AccessDenied"),
            (with(json!({"groups": []})),                        "403 AccessDenied"),
            (signed(0, 1, json!({})),                            "400 has~signed"),
            (altered,                                            "400 has~signed"),
            (jwt(json!({"alg": "none"}), json!({}), |_| vec![]), "400 InvalidIdentityToken"),
            (jwt(json!({"alg": "HS256", "kid": "hmac"}), json!({}), hmac), "400 has~signed"),
            (with(json!({"aud": ["x", "kvfs"], "nbf": NOW + 5})), ISSUED),
        ];
        for (token, expected) in table {
            run.line(&assume(&token, expected)).await;
        }
        run.line("$id/$secret/$token PUT /docs/ann/a | x -> 200")
            .await;
        run.line("$id/$secret/$token PUT /docs/ben/a | x -> 403")
            .await;
        issuers::remove(&*store, URL).await.unwrap();
        run.line("$id/$secret/$token GET /docs/ann/a -> 400 InvalidToken")
            .await;
    });
}

#[test]
fn a_claim_names_only_policies_of_minio_and_of_the_account() {
    on_one_thread(async {
        let (mut run, _) = store().await;
        let trust = json!({"Statement": {
            "Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity",
            "Condition": {"StringEquals": {"id.test:aud": "kvfs"}},
            "Principal": {"Federated": "arn:aws:iam::alice:oidc-provider/id.test"},
        }});
        let denial =
            json!({"Statement": {"Effect": "Deny", "Action": "s3:PutObject", "Resource": "*"}});
        for form in [
            "DeleteRolePolicy&RoleName=r&PolicyName=p".to_string(),
            "DeleteRole&RoleName=r".to_string(),
            format!(
                "CreateRole&RoleName=r&KvfsPolicyClaim=policy&AssumeRolePolicyDocument={trust}"
            ),
            format!("CreatePolicy&PolicyName=frozen&PolicyDocument={denial}"),
        ] {
            run.line(&format!("alice POST / | Action={form} -> 200"))
                .await;
        }

        let with = |claim: Value| signed(0, 0, json!({"policy": claim}));
        for name in [
            "",
            "KvfsOperator",
            "aws/kvfsoperator",
            "IAMFullAccess",
            "ReadWrite",
            "Frozen",
        ] {
            run.line(&assume(&with(json!(name)), "403 names~no~policy"))
                .await;
        }
        for (claim, put, get) in [
            (json!(["staff", "readwrite"]), 200, 200),
            (json!("readonly"), 403, 200),
            (json!("writeonly"), 200, 403),
            (json!("readwrite, frozen"), 403, 200),
        ] {
            run.line(&assume(&with(claim), ISSUED)).await;
            run.line(&format!("$id/$secret/$token PUT /docs/a | x -> {put}"))
                .await;
            run.line(&format!("$id/$secret/$token GET /docs/a -> {get}"))
                .await;
        }
        run.line(
            "alice POST / | Action=DeletePolicy&PolicyArn=arn:aws:iam::alice:policy/frozen -> 200",
        )
        .await;
        run.line("$id/$secret/$token PUT /docs/a | x -> 400 InvalidToken")
            .await;
    });
}

#[test]
fn a_stored_trust_policy_sees_further_claims_only_after_it_is_saved_again() {
    on_one_thread(async {
        let (mut run, store) = store().await;
        let condition = json!({"StringEquals": {"id.test:realm.roles": "staff"}});
        let trust = json!({"Statement": {
            "Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity", "Condition": condition,
            "Principal": {"Federated": "arn:aws:iam::alice:oidc-provider/id.test"},
        }});
        // This is all that release 9fb3279 stores for a role.
        let role = json!({
            "kind": "Role", "id": "AROA1", "name": "old", "path": "/", "created_ms": 0,
            "revocations": 0,
            "role": {"trust": trust.to_string(), "description": "", "max_session_s": 3600},
        });
        let row = rows::row(rows::path("alice", "entity", "AROA1"), &role, None);
        iam::change(&*store, |_| Ok((vec![row.clone()], ())))
            .await
            .unwrap();

        let line = |claims, expected| {
            assume(&signed(0, 0, claims), expected).replace("role/r", "role/old")
        };
        let flat = json!({"realm.roles": "staff"});
        let nested = json!({"realm": {"roles": ["staff"]}});
        let for_others = json!({"realm.roles": "staff", "aud": "account", "azp": "kvfs"});
        let save = format!("UpdateAssumeRolePolicy&RoleName=old&PolicyDocument={trust}");
        for (action, expected) in [
            ("UpdateRole&RoleName=old&Description=x", "403 AccessDenied"),
            (&save, "200"),
        ] {
            run.line(&format!("alice POST / | Action={action} -> 200"))
                .await;
            run.line(&line(flat.clone(), "200")).await;
            run.line(&line(nested.clone(), expected)).await;
            run.line(&line(for_others.clone(), expected)).await;
        }
    });
}

#[test]
fn keys_are_fetched_rarely_and_kept_while_the_provider_is_down() {
    on_one_thread(async {
        let (run, store) = store().await;
        let provider = Arc::new(Provider::default());
        let providers = Providers::new(provider.clone(), run.clock.clone());
        let directory = store.directory();
        let accepts = async |key, changes| {
            providers
                .verify(&directory, "alice", &signed(key, key, changes))
                .await
                .is_ok()
        };
        let pass = |seconds: u64| run.pass_ms(seconds * 1000);

        assert!(!accepts(0, json!({"iss": "https://other.test"})).await);
        assert!(
            provider.asked.lock().is_empty(),
            "only the operator adds issuers"
        );
        assert!(accepts(0, json!({})).await);
        provider.key.store(1, Ordering::Relaxed);
        assert!(!accepts(1, json!({})).await);
        assert_eq!(provider.asked.lock().len(), 2);
        pass(60);
        assert!(accepts(1, json!({})).await && !accepts(0, json!({})).await);

        provider.key.store(2, Ordering::Relaxed);
        provider.is_down.store(true, Ordering::Relaxed);
        pass(3600);
        assert!(accepts(1, json!({})).await);
        provider.is_down.store(false, Ordering::Relaxed);
        pass(60);
        assert!(!accepts(1, json!({})).await, "the key was withdrawn");
    });
}

#[test]
fn fetched_keys_end_with_their_issuer() {
    on_one_thread(async {
        let (run, store) = store().await;
        let provider = Arc::new(Provider::default());
        let providers = Providers::new(provider.clone(), run.clock.clone());
        let accepts = async |key: u8| {
            let directory = store.fresh_directory().await.unwrap();
            let token = signed(key, key, json!({}));
            providers.verify(&directory, "alice", &token).await.is_ok()
        };
        let new = NewIssuer {
            issuer: issuers::list(&*store).await.unwrap().remove(0),
            client_secret: None,
            keeps_client_secret: false,
        };
        assert!(accepts(0).await);

        for (key, is_down) in [(1_u8, false), (2, true)] {
            issuers::remove(&*store, URL).await.unwrap();
            provider.key.store(key.into(), Ordering::Relaxed);
            issuers::put(&*store, &providers, &new).await.unwrap();
            provider.is_down.store(is_down, Ordering::Relaxed);
            assert!(!accepts(key - 1).await);
            assert_eq!(accepts(key).await, !is_down);
        }
    });
}

mod fuzz {
    use std::panic::AssertUnwindSafe;

    use super::*;

    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap()
    }

    #[test]
    fn no_changed_token_is_accepted() {
        let runtime = runtime();
        let _context = runtime.enter();
        let (mut run, store) = runtime.block_on(store());
        let jwt = signed(0, 0, json!({}));
        runtime.block_on(run.line(&assume(&jwt, ISSUED)));
        let all = AssertUnwindSafe((&runtime, providers(run.clock.clone()), store, run.values));
        fuzz_target!(|input: &[u8]| {
            let (runtime, providers, store, values) = &*all;
            let changed =
                |text: &str| String::from_utf8_lossy(&damage(text.as_bytes(), input)).into_owned();
            let token = changed(&values["token"]);
            let found = credentials::identify(&**store, &values["id"], Some(&token), 0);
            assert_eq!(found.is_ok(), token == values["token"], "{token}");
            let token = changed(&jwt);
            let found = runtime.block_on(providers.verify(&store.directory(), "alice", &token));
            assert_eq!(found.is_ok(), token.trim() == jwt, "{token}");
        });
    }

    #[test]
    fn no_unsigned_token_is_accepted() {
        let runtime = runtime();
        let _context = runtime.enter();
        let (run, store) = runtime.block_on(store());
        let all = AssertUnwindSafe((&runtime, providers(run.clock.clone()), store));
        let header = r#"{|"alg"|:|"EdDSA"|,|"kid"|:|"0"|}"#;
        let claims = r#"{|"iss"|:|"https://id.test"|,|"aud"|:|"kvfs"|,|"exp"|:|9999999999|}"#;
        #[rustfmt::skip]
        let words = [
            "\"none\"", "\"HS256\"", "\"ES512\"", "\"hmac\"", "\"crit\"", "\"jwk\"", "[", "{", "\"",
            ":", ",", "null", "\"$serde_json::private::RawValue\"",
        ];
        fuzz_target!(|input: &[u8]| {
            let (runtime, providers, store) = &*all;
            let (first, second) = input.split_at(input.len() / 2);
            let part = |sample, input| URL_SAFE_NO_PAD.encode(edit(sample, input, &words));
            let token = format!("{}.{}.", part(header, first), part(claims, second));
            let found = runtime.block_on(providers.verify(&store.directory(), "alice", &token));
            assert!(found.is_err(), "{token}");
        });
    }

    #[test]
    fn no_form_causes_a_server_error() {
        let runtime = runtime();
        let _context = runtime.enter();
        let all = AssertUnwindSafe((runtime.block_on(store()).0, &runtime));
        #[rustfmt::skip]
        let words = [
            "&UserName=ann", "&GroupName=g", "&RoleName=r", "&PolicyName=p", "&Path=/a/", "&Marker=", "&MaxItems=1",
            "&PolicyArn=arn:aws:iam::alice:policy/p", "&VersionId=v1", "&Tags.member.1.Key=", "&Status=Inactive",
            r#"&PolicyDocument={"Statement":{"Effect":"Allow","Action":"*","Resource":"*"}}"#,
            r#"&Policy={"Statement":{"Effect":"Deny","NotAction":"s3:?","Resource":"arn:aws:s3:::${"#, r#"}"}}"#,
            "&RoleArn=arn:aws:iam::alice:role/r", "&DurationSeconds=", "&NewUserName=", "900", "%", "%ff", "+",
        ];
        fuzz_target!(|input: &[u8]| {
            let (nth, input) = input.split_first().unwrap_or((&0, &[]));
            let (run, runtime) = &*all;
            let actions = iam::actions::ALL;
            let action = actions[usize::from(*nth) % actions.len()].name;
            let form = [
                format!("Action={action}").into_bytes(),
                spell(input, &words),
            ]
            .concat();
            let response = runtime.block_on(
                run.router
                    .clone()
                    .oneshot(run.request("alice POST /", form)),
            );
            assert!(!response.unwrap().status().is_server_error());
        });
    }
}
