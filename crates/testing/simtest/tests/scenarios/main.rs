//! Scenarios that depend on timeouts, leases, elections or the order of messages.
//!
//! All times are simulated, so the results do not depend on the speed of the machine.

mod admin_api;
mod connections;
mod deletes;
mod elections;
mod fallback;
mod front;
mod hanging_nodes;
mod idle_disks;
mod keys;
mod late_messages;
mod lost_coordinators;
mod moves;
mod old_keys;
mod operations;
mod operator;
mod overheads;
mod overwrites;
mod races;
mod rollbacks;
mod servers;
mod signed_bodies;
mod slow_clients;
mod slow_elections;
mod slow_syncs;
mod stalled_clients;
mod support;
