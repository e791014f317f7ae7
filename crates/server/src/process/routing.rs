//! Sends each request of a listener to the service that its path names.

pub mod deferred;
pub mod in_memory;
pub mod metrics_route;
pub mod minio_health;
pub mod paths;
