//! Master keys, which protect the encryption keys of objects, are locked in a sealed Vault, differ
//! between servers, or are lost.

use objects::encryption::MasterKeys;
use sim::cluster::on_one_thread;
use simtest::key_service::master_key;

use super::*;

const ENCRYPTED: Shape = Shape {
    has_vault: true,
    ..THREE
};

#[test]
fn sealed_vault_is_reported_before_the_next_start() {
    on_one_thread(async {
        let site = start(ENCRYPTED).await;
        site.vault.set_sealed(true);
        expect(
            &site,
            0,
            "kvfs cluster check --without server2",
            12,
            "Vault is sealed",
        )
        .await;
        site.vault.set_sealed(false);
        expect(&site, 0, "kvfs cluster check", 0, "").await;

        site.vault.set_sealed(true);
        let doctor = site.clients[1]
            .admin()
            .fetch(&admin_api::endpoints::DOCTOR)
            .await
            .unwrap();
        let sealed = doctor
            .findings
            .iter()
            .filter(|found| found.text.contains("is sealed"));
        assert_eq!(sealed.count(), 3);

        // The servers also check Vault periodically, without any request.
        site.vault.set_sealed(false);
        until(&site, 0, |status| status.warnings.is_empty()).await;
        site.vault.set_sealed(true);
        until_printed(&site, 0, "Vault is sealed").await;
    })
}

#[test]
fn second_server_must_not_stop_while_the_first_lacks_its_key() {
    on_one_thread(async {
        let site = start(ENCRYPTED).await;
        restart_with(&site, 1, master_key(2)).await;
        expect(
            &site,
            0,
            "kvfs cluster check --without server3",
            12,
            "server2 is not ready",
        )
        .await;
        expect(&site, 0, "kvfs cluster check --without server2", 0, "").await;
        expect(&site, 1, "kvfs kms give-up", 4, "server1 has a master key").await;

        restart_with(&site, 2, MasterKeys::default()).await;
        expect(&site, 0, "kvfs cluster check --without server1", 11, "").await;
        until_printed(&site, 0, "interrupted if server1 stops").await;
    })
}

#[test]
fn nothing_is_wrapped_with_a_key_that_another_server_lacks() {
    for other in [master_key(2), MasterKeys::default()] {
        on_one_thread(async {
            let site = start(Shape::of(&[1, 1])).await;
            restart_with(&site, 0, master_key(1)).await;
            restart_with(&site, 1, other).await;
            until_printed(&site, 0, "server2 lacks the master key of server1").await;
            expect(&site, 0, "kvfs kms create first", 5, "server2 lacks").await;

            restart_with(&site, 1, master_key(1)).await;
            expect(&site, 0, "kvfs kms create first", 0, "").await;
            until(&site, 0, |status| status.warnings.is_empty()).await;
        })
    }
}

#[test]
fn recovery_gives_up_a_lost_master_key_only_with_force() {
    for other in [MasterKeys::default(), master_key(2)] {
        on_one_thread(async {
            let site = start(Shape {
                disks: &[2],
                ..ENCRYPTED
            })
            .await;
            lose_data_dirs(&site).await;
            restart_with(&site, 0, other.clone()).await;
            expect(&site, 0, "kvfs cluster recover", 4, "master key").await;
            expect(&site, 0, "kvfs cluster recover --force", 0, "default/1").await;
            site.clients[0].until_serving().await.unwrap();
            put(&site, 0, 5..6).await;
            until_warning(&site, 0, WarningCode::KeyLost).await;

            // The key is found again.
            let found = master_key(1);
            let both = other.all().chain(found.all()).map(Vec::from).collect();
            restart_with(&site, 0, MasterKeys::unwrapped(both).unwrap()).await;
            read(&site, 0, 0..6).await;
            until(&site, 0, |status| status.warnings.is_empty()).await;
        })
    }
}

#[test]
fn status_names_the_way_on_without_the_master_key() {
    on_one_thread(async {
        let site = start(Shape {
            disks: &[2],
            ..ENCRYPTED
        })
        .await;
        restart_with(&site, 0, MasterKeys::default()).await;
        follow(&site, 0, WarningCode::ServerUnready).await;
        site.clients[0].until_serving().await.unwrap();
        put(&site, 0, 5..6).await;
        read(&site, 0, 5..6).await;
    })
}

#[test]
fn recovery_beside_a_sealed_vault_gives_no_key_up() {
    on_one_thread(async {
        let site = start(Shape {
            disks: &[2],
            ..ENCRYPTED
        })
        .await;
        lose_data_dirs(&site).await;
        site.vault.set_sealed(true);
        site.switch_on(0);
        pass(15 * SECOND).await;
        expect(
            &site,
            0,
            "kvfs cluster recover --force",
            5,
            "Vault is sealed",
        )
        .await;
        site.vault.set_sealed(false);
        expect(&site, 0, "kvfs cluster recover", 0, "recovered;").await;
        site.clients[0].until_serving().await.unwrap();
        read(&site, 0, 0..5).await;
    })
}

pub(super) async fn restart_with(site: &Site, server: usize, keys: MasterKeys) {
    site.use_key_file(server, keys);
    site.restart(server).await;
    pass(25 * SECOND).await;
}
