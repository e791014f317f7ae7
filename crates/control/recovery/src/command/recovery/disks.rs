//! Brings the disks that the plan of a recovery names into the new generation.

use admin_api::endpoints::requests::{NodeLoss, WhichNode};
use admin_api::endpoints::{LOSE_NODE, REPLACE_NODE, SERVERS, STATUS};
use admin_api::recovery::RecoveryPlan;
use admin_api::status::NodeInfo;
use anyhow::{Context, Result, ensure};
use client::HttpAdmin;
use domain::member::DiskId;
use domain::view::Health;

/// Succeeds when the new generation uses all working disks of the plan, and returns these disks. It
/// is safe to repeat.
pub async fn accept_disks(admin: &HttpAdmin, plan: &RecoveryPlan) -> Result<Vec<String>> {
    let status = admin.fetch(&STATUS).await?;
    ensure!(
        status.consensus.applied >= plan.first_index,
        "the servers have not started again"
    );
    let find = |address: &String| status.nodes.iter().find(|node| node.addr == *address);

    // Do not wait for a disk that has failed since the plan was made. `kvfs status` later tells the
    // operator what to do about it.
    let mut faulty = Vec::new();
    for server in admin.fetch(&SERVERS).await?.servers {
        let mounts = server
            .mounts
            .iter()
            .filter(|mount| mount.condition.is_faulty());
        faulty.extend(mounts.map(|mount| DiskId::new(&server.name, mount.slot).address()));
    }
    let works = |address: &&String| !faulty.contains(address);
    let working_disks: Vec<_> = plan.disks.iter().filter(works).cloned().collect();
    let names = membership::disk_names::of_nodes(&status.nodes);
    for address in &working_disks {
        let name = names.name_of(address);
        let node = find(address).with_context(|| format!("{name} is not registered"))?;
        if node.lost && node.directory.is_some() {
            // The disk was set back to an older state. Accept it, so that its files are verified
            // and used again.
            admin.send(&REPLACE_NODE, &WhichNode::new(address)).await?;
        }
        ensure!(
            node.health == Health::Up,
            "{name}: {}",
            node.problem.as_deref().unwrap_or("it is not up")
        );
    }
    for node in plan
        .new_disks
        .iter()
        .filter(works)
        .filter_map(find)
        .filter(|node| node.health != Health::Up)
    {
        admin
            .send(&REPLACE_NODE, &WhichNode::new(&node.addr))
            .await?;
    }
    for node in plan
        .missing_disks
        .iter()
        .filter_map(find)
        .filter(|node| node.health != Health::Up)
    {
        admin
            .send(&LOSE_NODE, &NodeLoss::new(&node.addr, false))
            .await?;
    }
    Ok(working_disks)
}

/// Declares the disks lost that have failed or begun to hang since the plan was made, and returns a
/// sentence about each. The store uses such a disk again if it returns.
pub async fn give_up_failed_disks(admin: &HttpAdmin, plan: &RecoveryPlan) -> Result<Vec<String>> {
    let mut faults = Vec::new();
    for server in admin.fetch(&SERVERS).await?.servers {
        for mount in &server.mounts {
            let address = DiskId::new(&server.name, mount.slot).address();
            let is_down = |disk: &NodeInfo| disk.addr == address && disk.health != Health::Up;
            let fault = format!(
                "{}:{} {}",
                server.name,
                mount.path,
                mount.condition.phrase()
            );
            let is_new = mount.condition.is_faulty() && !plan.faulty_disks.contains(&fault);
            if is_new && plan.disks.contains(&address) && server.disks.iter().any(is_down) {
                admin
                    .send(&LOSE_NODE, &NodeLoss::new(&address, false))
                    .await?;
                faults.push(fault);
            }
        }
    }
    Ok(faults)
}
