//! Restores and recoveries keep the secrets and the credentials of a store as they were.

use std::path::Path;

use admin_api::endpoints::requests::Nothing;
use admin_api::endpoints::{ACCESS_KEYS, STATUS, URL_KEYS};
use admin_api::keys::credentials::{ROTATE, Rotated};
use admin_api::recovery::offsite::KeyFile;
use bootstrap::BackupKey;
use client::Http;
use membership::secret::fingerprint;
use membership::secret_proof::Prover;
use sim::configs::ROOT_PASSWORD;

use super::*;

#[test]
fn new_servers_keep_a_passphrase_unstretched_and_so_the_backup_key() {
    for shape in [ONE, THREE] {
        on_one_thread(Box::pin(async move {
            let site = Site::start(1, shape).await.unwrap();
            let passphrase = Secret::new("the passphrase of an old store").unwrap();
            change_to_plain_secret(&site, &passphrase).await;
            let store = Box::pin(BackedUp::of(site, 1)).await;
            let site = &store.site;
            let key = BackupKey::derive(&passphrase).id();
            assert_eq!(store.far.context.keys[0].id(), key);

            store.replace_machines().await;
            pass(15 * SECOND).await;
            let mut command = store.command(0, "");
            command.point = store.later;
            command.expect(Outcome::Restored).await;
            store.assert_at(Moment::Later, site.running()).await;
            expect(site, 0, "kvfs cluster resume", 0, "").await;

            let order = OperatorRequest::Add("second".into());
            let file: KeyFile = StoreClient(site.clients[0].admin())
                .order(&order)
                .await
                .unwrap();
            assert_eq!(BackupKey::from_hex(&file.key).unwrap().id(), key);
            store.far.run_once().await.unwrap();
        }))
    }
}

#[test]
fn recovery_does_not_revive_rotated_credentials() {
    const LEAKED: &str = "an admin token that has leaked";
    on_one_thread(async {
        let store = Box::pin(BackedUp::start(1, Shape::of(&[3]))).await;
        let site = &store.site;
        let http = Http::new(site.cluster.connector(), site.cluster.clock().clone(), None);
        let leaked = HttpAdmin::new(http, vec![Server(0).address()], LEAKED);
        restart_with_token(site, LEAKED).await;
        let prover = Prover::new(&store.secret);
        let rotated: Rotated = prover.call(&leaked, &ROTATE, &Nothing {}).await.unwrap();
        pass(20 * SECOND).await;
        restart_with_token(site, ROOT_PASSWORD).await;

        // The data directory has the server's own copy of the rotation.
        lose_data_dirs(site).await;
        site.switch_all_on();
        pass(15 * SECOND).await;
        expect(site, 0, "kvfs cluster recover", 0, "5 objects").await;
        store.assert_at(Moment::Later, [0]).await;

        restart_with_token(site, LEAKED).await;
        let refused = leaked.fetch(&STATUS).await.err().map(|error| error.kind());
        assert_eq!(refused, Some(AdminErrorKind::Refused));

        restart_with_token(site, ROOT_PASSWORD).await;
        let admin = site.clients[0].admin();
        let revoked = rotated.revoked_access_key.unwrap();
        let access_keys = admin.fetch(&ACCESS_KEYS).await.unwrap();
        assert!(access_keys.iter().all(|key| key.id != revoked));
        let url_keys = admin.fetch(&URL_KEYS).await.unwrap().kids;
        assert_eq!(url_keys.len(), 1);
        assert!(!rotated.revoked_url_keys.contains(&url_keys[0].kid));
    })
}

/// Restarts the first server with this value of `KVFS_ADMIN_TOKEN`.
async fn restart_with_token(site: &Site, token: &str) {
    let token = Secret::new(token).unwrap();
    site.cluster
        .configure(Server(0), |config| config.secrets.admin_token = Some(token));
    site.restart(0).await;
    pass(20 * SECOND).await;
}

/// Makes the store use `passphrase` without key stretching, as a store of an early release does.
async fn change_to_plain_secret(site: &Site, passphrase: &Secret) {
    let path = Path::new(SERVER_DIR).join("server.toml");
    for nth in site.machines.keys() {
        site.cluster.stop(Server(*nth)).await;
        let mut former = None;
        site.cluster.configure(Server(*nth), |config| {
            former = config.secrets.cluster.replace(passphrase.clone());
            config.secrets.old.clone_from(&former);
        });
        let recorded = fingerprint(&former.unwrap());
        let bytes = platform::disk::read(site.files(*nth), &path).unwrap();
        let text = String::from_utf8(bytes).unwrap();
        assert!(text.contains(&recorded), "{text}");
        let text = text.replace(&recorded, &fingerprint(passphrase));
        platform::disk::replace(site.files(*nth), &path, text.as_bytes()).unwrap();
    }
    site.switch_all_on();
    for nth in site.machines.keys() {
        site.clients[*nth].until_serving().await.unwrap();
        let server = Server(*nth);
        site.cluster
            .configure(server, |config| config.secrets.old = None);
    }
    pass(30 * SECOND).await;
}
