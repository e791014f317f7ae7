//! The keys that sign URLs, and the access keys of clients.

use domain::secret::{CredentialState, MAX_URL_KEYS, Sealed};
use meta::{Command, Reply, query};
use proptest::prelude::*;

use super::registry::refused;
use super::state_machine::Cluster;

fn keys(cluster: &Cluster) -> Vec<(String, bool)> {
    query::url_keys(&cluster.tables)
        .unwrap()
        .into_iter()
        .map(|(kid, row)| (kid, row.primary))
        .collect()
}

fn put_key(kid: &str, primary: bool) -> Command {
    Command::PutUrlKey {
        kid: kid.into(),
        secret: Sealed(kid.into()),
        primary,
    }
}

fn remove_key(kid: &str) -> Command {
    Command::RemoveUrlKey { kid: kid.into() }
}

#[test]
fn keys_rotate_and_the_first_survives() {
    let mut cluster = Cluster::new();
    let revision = |cluster: &Cluster| {
        query::cluster(&cluster.tables)
            .unwrap()
            .unwrap()
            .keys_revision
    };

    let seed = Command::SeedUrlKey {
        kid: "v1".into(),
        secret: Sealed(vec![1]),
    };

    assert_eq!(cluster.run(seed.clone()), Reply::Done);
    assert_eq!(revision(&cluster), 1);
    refused(cluster.run(remove_key("v1")), "last URL key");
    refused(cluster.run(put_key("v1", false)), "primary URL key");
    assert_eq!(cluster.run(put_key("v2", true)), Reply::Done);
    assert_eq!(keys(&cluster), [("v1".into(), false), ("v2".into(), true)]);
    assert_eq!(
        (cluster.run(seed), revision(&cluster)),
        (Reply::Done, 2),
        "an old setting brings nothing back"
    );
    refused(cluster.run(remove_key("v2")), "primary");
    assert!(matches!(cluster.run(remove_key("v3")), Reply::NoSuch(_)));
    assert_eq!(cluster.run(remove_key("v1")), Reply::Done);
    assert_eq!(
        (keys(&cluster), revision(&cluster)),
        (vec![("v2".into(), true)], 3)
    );
    for bad in ["", "a/b", "a b", &"x".repeat(65)] {
        refused(cluster.run(put_key(bad, false)), "cannot name a key");
    }
    refused(
        cluster.run(Command::PutUrlKey {
            kid: "v4".into(),
            secret: Sealed(vec![0; 5000]),
            primary: false,
        }),
        "4096",
    );
    for number in 1..MAX_URL_KEYS {
        assert_eq!(
            cluster.run(put_key(&format!("k{number}"), false)),
            Reply::Done
        );
    }

    refused(cluster.run(put_key("one-more", true)), "64 URL keys");
    assert_eq!(
        cluster.run(put_key("k1", true)),
        Reply::Done,
        "a known one can still change"
    );
}

#[test]
fn key_is_sealed_again_only_if_unchanged() {
    let mut cluster = Cluster::new();
    cluster.run(put_key("v1", true));
    let created = query::url_keys(&cluster.tables).unwrap()[0].1.created_ms;
    let reseal = |was: &str| Command::ResealUrlKey {
        kid: "v1".into(),
        was: Sealed(was.into()),
        secret: Sealed(vec![9]),
    };

    cluster.run(reseal("other"));
    assert_eq!(
        query::url_keys(&cluster.tables).unwrap()[0].1.secret,
        Sealed("v1".into())
    );
    cluster.run(reseal("v1"));
    let row = query::url_keys(&cluster.tables).unwrap().remove(0).1;
    assert_eq!(
        (row.secret, row.primary, row.created_ms),
        (Sealed(vec![9]), true, created)
    );
}

#[test]
fn credentials_come_and_go() {
    let mut cluster = Cluster::new();
    let put = |key: &str, state| Command::PutCredential {
        access_key: key.into(),
        secret: Sealed(key.into()),
        user: "alice".into(),
        state,
    };

    let remove = |key: &str| Command::RemoveCredential {
        access_key: key.into(),
    };
    assert_eq!(cluster.run(put("B", CredentialState::Active)), Reply::Done);
    assert_eq!(cluster.run(put("A", CredentialState::Active)), Reply::Done);
    assert_eq!(
        cluster.run(put("B", CredentialState::Disabled)),
        Reply::Done
    );
    let page = query::credentials(&cluster.tables, None, 1).unwrap();
    assert_eq!((page.len(), page[0].0.as_str()), (1, "A"));
    let page = query::credentials(&cluster.tables, Some("A"), 9).unwrap();
    assert_eq!(
        (page.len(), page[0].1.state, page[0].1.user.as_str()),
        (1, CredentialState::Disabled, "alice")
    );
    refused(
        cluster.run(put("a:b", CredentialState::Active)),
        "cannot name a key",
    );
    assert_eq!(cluster.run(remove("A")), Reply::Done);
    assert!(matches!(cluster.run(remove("A")), Reply::NoSuch(_)));
    assert!(
        !format!("{:?}", query::credentials(&cluster.tables, None, 9)).contains("66"),
        "no secret is shown"
    );
}

#[test]
fn symbols_in_the_id_of_the_root_key_need_their_level() {
    let put = |id: &str| Command::PutCredential {
        access_key: id.into(),
        secret: Sealed(id.into()),
        user: domain::usage::NATIVE_OWNER.into(),
        state: CredentialState::Active,
    };
    let mut cluster = Cluster::new();
    for id in ["Shop!", "my shop"] {
        assert_eq!(put(id).level(), domain::level::ROOT_KEY_ID_LEVEL);
        assert_eq!(cluster.run(put(id)), Reply::Done);
    }
    assert_eq!(put("a@b").level(), domain::level::KEY_ID_LEVEL);
    refused(cluster.run(put("a,b")), "cannot name a key");
}

proptest! {
    /// After any sequence of commands, exactly one key is primary if any key exists.
    #[test]
    fn one_key_is_always_primary(
        ops in proptest::collection::vec((0u8..4, 0u8..3, any::<bool>()), 1..40),
    ) {
        let mut cluster = Cluster::new();
        let mut ever = false;
        for (key, op, primary) in ops {
            let kid = format!("v{key}");
            match op {
                0 => cluster.run(Command::SeedUrlKey {
                    kid,
                    secret: Sealed(vec![]),
                }),
                1 => cluster.run(put_key(&kid, primary)),
                _ => cluster.run(remove_key(&kid)),
            };
            let keys = keys(&cluster);
            ever |= !keys.is_empty();
            prop_assert_eq!(
                keys.iter().filter(|(_, primary)| *primary).count(),
                usize::from(ever),
                "{:?}",
                keys
            );
        }
    }
}
