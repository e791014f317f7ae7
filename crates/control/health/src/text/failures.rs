//! Says which further failure the store would survive.
//!
//! That question has two sides, because a store can stop without losing anything. With one of
//! three servers down, three copies survive the loss of a second server, but the metadata then has
//! no majority. So the first sentence is about the data, and the second is about the clients.

use admin_api::status::ClusterStatus;
use admin_api::status::data_health::HealthCode;
use admin_api::status::servers::{Loss, ServerRole};
use api::log_replica::LogReplicaState;
use domain::plural::counted;

use super::figures::some_of;
use crate::assess::hardware::{Weakness, disks_may_fail, is_up, shared_devices};

/// Returns the sentence about the data and, if clients have full access now, the one about clients.
pub(super) fn describe(
    status: &ClusterStatus,
    code: HealthCode,
    has_full_access: bool,
) -> Vec<String> {
    let only = match (code, disks_may_fail(status)) {
        (HealthCode::Unprotected, _) => "all data in the store is lost if its disk fails",
        (HealthCode::Unreadable, None | Some(0)) => {
            "kvfs promises nothing while data is unreadable, so assume that another failure can \
             lose more"
        }
        (_, None) => "what the store would survive is not known until kvfs has checked its disks",
        (_, Some(disks)) => {
            let mut sentences = vec![of_data(status, disks)];
            if status.servers.is_empty() {
                sentences.extend(of_coordinators(status));
            } else if has_full_access {
                sentences.push(of_clients(status, disks));
            }
            return sentences;
        }
    };
    vec![only.into()]
}

/// Says why a store in which no copy is missing is at risk all the same.
pub(super) fn weakness(weakness: &Weakness) -> String {
    match weakness {
        Weakness::SharedDevice => "copies of the same data share one physical device".into(),
        Weakness::SingleCopy => "some data is stored without a second copy".into(),
        Weakness::NeededServers(names) => {
            let servers: Vec<_> = names.iter().map(|name| server(name)).collect();
            format!(
                "the loss of {} can make objects unreadable",
                servers.join(" or ")
            )
        }
    }
}

fn of_data(status: &ClusterStatus, disks: u32) -> String {
    let more = if status.nodes.iter().all(|node| is_up(status, node)) {
        ""
    } else {
        " more"
    };
    let survives = match disks {
        // Servers on one machine can keep their disks on the same physical device. The store then
        // survives the loss of any one server, but not of that device.
        0 if shared_devices(status).is_some() => {
            return "data can be lost if one physical device fails".into();
        }
        0 => return format!("data can be lost if one{more} disk or its server fails"),
        1 => format!("the data survives the loss of any one{more} disk"),
        _ => format!("the data survives the loss of any {disks}{more} disks"),
    };

    let needed = names(status, |loss| !loss.failure_forecast.has_all_data);
    if status.servers.len() == 1 {
        format!("{survives}, but not of the whole server")
    } else if status.losses.is_empty() {
        survives
    } else if needed.is_empty() {
        format!("{survives}, or of {}", any_server(status))
    } else {
        format!("{survives}, but not of {}", some_of(&needed, "or"))
    }
}

fn of_clients(status: &ClusterStatus, disks: u32) -> String {
    let needed = names(status, |loss| !loss.failure_forecast.goes_on());
    let mut sentence = if status.servers.len() == 1 {
        "clients are interrupted if the server stops".into()
    } else if status.losses.is_empty() {
        "it is not known yet whether a server can stop without interrupting clients".into()
    } else if needed.is_empty() {
        format!("clients can continue if {} stops", any_server(status))
    } else {
        format!(
            "clients are interrupted if {} stops",
            some_of(&needed, "or")
        )
    };
    if disks > 0 && status.uploads_survive_a_disk == Some(false) {
        sentence += ", and uploads can stop if a disk fails";
    }

    // If Raft has only one voter, that server has the only live copy of the metadata.
    let voter = status
        .servers
        .iter()
        .find(|server| server.role == ServerRole::Leader);
    if let Some((log_replicas, voter)) = status.log_replicas.as_ref().zip(voter) {
        let recovery = match log_replicas.state {
            LogReplicaState::OneDevice => return sentence,
            LogReplicaState::OtherServer | LogReplicaState::OtherDevice => {
                "a recovery needs the cluster secret"
            }
            _ if status.backup_age_seconds.is_none() => "the store cannot be recovered",
            LogReplicaState::Off | LogReplicaState::Degraded => {
                "a recovery loses the newest changes"
            }
        };
        sentence += &format!("; if {} loses its data directory, {recovery}", voter.name);
    }
    sentence
}

fn of_coordinators(status: &ClusterStatus) -> Option<String> {
    Some(match status.data.coordinators_may_fail? {
        0 => "clients are interrupted if a coordinator that votes stops".into(),
        spare => format!(
            "the metadata stays available without any {}",
            counted(u64::from(spare), "coordinator")
        ),
    })
}

fn any_server(status: &ClusterStatus) -> String {
    let more = if status.servers.iter().all(|server| server.is_up) {
        ""
    } else {
        " more"
    };
    let domain = if status.losses.iter().any(|loss| loss.is_domain) {
        " or failure domain"
    } else {
        ""
    };
    format!("any one{more} server{domain}")
}

/// Names the servers and failure domains whose simulated loss satisfies `has_effect`.
fn names(status: &ClusterStatus, has_effect: impl Fn(&Loss) -> bool) -> Vec<String> {
    let found = status.losses.iter().filter(|loss| has_effect(loss));
    let name = |loss: &Loss| {
        if loss.is_domain {
            format!("failure domain {}", loss.name)
        } else {
            server(&loss.name)
        }
    };
    found.map(name).collect()
}

/// Returns "server a" for the name `a`, but "server1" for the name `server1`.
fn server(name: &str) -> String {
    if name.starts_with("server") {
        name.into()
    } else {
        format!("server {name}")
    }
}
