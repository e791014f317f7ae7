//! Tests in the simulator: random runs, and scenarios that depend on timeouts, leases, elections or
//! the order of messages. Injected bugs show that these tests can fail.
//!
//! All times are simulated, so the results do not depend on the speed of the machine.

mod accidents;
mod admin_api;
mod bucket_pages;
mod connections;
mod date_header;
mod deletes;
mod durability;
mod elections;
mod fallback;
mod fuzz;
mod hanging_nodes;
mod healing;
mod histories;
mod http_gateway;
mod idle_disks;
mod keys;
mod lab;
mod late_messages;
mod layouts;
mod leaders;
mod lost_coordinators;
mod moves;
mod network;
mod old_keys;
mod one_thread;
mod operations;
mod operator;
mod overheads;
mod overwrites;
mod planted;
mod put_bounds;
mod races;
mod random_runs;
mod random_servers;
mod replays;
mod rollbacks;
mod s3;
mod servers;
mod several;
mod signed_bodies;
mod slow_clients;
mod slow_elections;
mod slow_syncs;
mod snapshots;
mod stalled_clients;
mod support;

/// The allocator of `kvfs`. Simulations allocate a lot, and the system's allocator is slower.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
