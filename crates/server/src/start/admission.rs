//! Lets the servers that a MinIO command line lists form and join their cluster with only the root
//! key, which is the administrator's access key.
//!
//! `membership::admission` has the protocol, and ADR 182 has the reasons. A listed server that
//! lacks the cluster secret waits as a [`newcomer`]. It gets the secret from the leader
//! ([`sponsor`]), or from the first listed server if all servers are empty ([`forming`]). After
//! that, it starts like any server that was given the secret.

mod forming;
pub mod newcomer;
pub mod presence;
pub mod sponsor;

/// Advice for adding a server by hand, which works whenever admission by the root key fails.
const MANUAL_STEPS: &str = "To add the server by hand, run `kvfs cluster secret` on a running \
    server, and restart the waiting server with that value in KVFS_CLUSTER_SECRET. If `kvfs \
    status` then reports empty disks, accept them with the command that it prints";
