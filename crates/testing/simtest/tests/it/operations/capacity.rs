//! Compares the usable space that `kvfs status` reports with what really fits.

use admin_api::endpoints::LABEL_NODE;
use admin_api::endpoints::requests::WhichNode;
use client::NativeError;
use domain::registry::NodeLabels;
use http::StatusCode;
use sim::cluster::on_one_thread;
use sim::mounts::{MountFault, used_bytes};
use simtest::site::RESERVE_BYTES;

use super::*;

const OBJECT_BYTES: usize = 256 << 10;

#[test]
fn usable_space_of_three_servers_with_copies() {
    compare(&[1, 1, 1], None, &[12; 3]);
}

#[test]
fn usable_space_of_one_server_with_stripes() {
    compare(&[6], Some("4+2"), &[8; 6]);
}

#[test]
fn usable_space_of_three_servers_with_stripes() {
    compare(&[2, 2, 2], Some("4+2"), &[8; 6]);
}

#[test]
fn usable_space_of_unequal_disks() {
    compare(&[4], None, &[6, 6, 12, 30]);
}

#[test]
fn usable_space_of_unequal_servers() {
    compare(&[2, 2, 3], Some("4+2"), &[5, 5, 8, 8, 10, 20, 20]);
}

/// Gives the disks this much free space, and puts objects until the first 507.
fn compare(disks: &'static [usize], scheme: Option<&'static str>, free_mib: &'static [u32]) {
    on_one_thread(async {
        let site = start(Shape {
            scheme,
            ..Shape::of(disks)
        })
        .await;
        // Store each chunk in its own file, as for large objects. The files that small chunks share
        // are tiny in the simulator, so their zero padding would distort the used space.
        store_chunks_as_files(&site).await;
        let nodes = site.status(0).await.unwrap().nodes;
        let mut free_spaces = free_mib.iter();
        for (nth, machine) in &site.machines {
            for (path, free_space) in machine.disks.iter().zip(&mut free_spaces) {
                let size = used_bytes(site.files(*nth), path)
                    + RESERVE_BYTES
                    + (u64::from(*free_space) << 20);
                site.mounts(*nth).fail(path, MountFault::Small(size));

                // Set the placement weight explicitly, because a server would round the weights of
                // such small disks to 1.
                let name = Some(format!("{}:{}", Server(*nth), path.display()));
                let node = nodes.iter().find(|node| node.disk == name).unwrap();
                let labels = NodeLabels {
                    weight: Some(*free_space),
                    ..NodeLabels::default()
                };
                let admin = site.clients[0].admin();
                admin
                    .call(&LABEL_NODE, &WhichNode::new(&node.addr), &labels)
                    .await
                    .unwrap();
            }
        }
        pass(3 * SECOND).await;
        let predicted = site.status(0).await.unwrap().space.unwrap().usable_bytes;

        let mut stored = 0;
        loop {
            let key = format!("fill-{stored}");
            let bytes = content(1000 + stored, OBJECT_BYTES);
            match site.clients[0]
                .send(Method::PUT, key.as_bytes(), bytes.into())
                .await
            {
                Ok(_) => stored += OBJECT_BYTES as u64,
                Err(NativeError::Refused { status, .. })
                    if status == StatusCode::INSUFFICIENT_STORAGE =>
                {
                    break;
                }
                Err(error) => panic!("{error}"),
            }
        }
        println!("{disks:?}, {free_mib:?} MiB, {scheme:?}: {predicted} predicted, {stored} stored");
        assert!(predicted.abs_diff(stored) <= stored / 10);

        pass(3 * SECOND).await;
        let left = site.status(0).await.unwrap().space.unwrap().usable_bytes;
        assert!(left <= stored / 20, "{left} bytes are still promised");
    })
}
