//! Startup and shutdown, which are the same for all processes of kvfs.
//!
//! At startup, a process reads and checks its [`settings`], starts [`logging`], and reads or
//! creates its [`secrets`]. It uses [`RealDisk`], [`SystemClock`] and [`SystemEntropy`], which are
//! replaced in simulations. Then a [`server`] accepts requests, over [`tls`] if it has a
//! certificate. They pass the [`access_log`] and the check of the cluster secret ([`peer_layer`])
//! before they reach the process's router. At shutdown, the token of [`shutdown`] tells all tasks
//! to finish. Coordinators encrypt secrets with [`seal`], and backups with [`backup_key`].

pub mod access_log;
pub mod admin_router;
mod admission;
pub mod anonymous;
pub mod audit;
pub mod backup_key;
pub mod bearer;
pub mod browsers;
pub mod checked_body;
pub mod client_file;
mod closing;
pub mod date;
pub mod disk_threads;
pub mod durations;
pub mod file_systems;
pub mod frames;
#[cfg(test)]
mod fuzz;
mod half_close;
mod handshake;
pub mod header_case;
mod heads;
mod interim;
pub mod key_files;
pub mod library_runtime;
pub mod log_queue;
pub mod logging;
pub mod metrics;
pub mod missing_mounts;
pub mod mounts;
pub mod os;
pub mod paced;
pub mod peer_layer;
pub mod ports;
pub mod process;
pub mod proxies;
pub mod real_disk;
pub mod rebinding;
pub mod respond;
pub mod seal;
pub mod secrets;
pub mod server;
pub mod settings;
pub mod shell;
pub mod short_body;
pub mod shutdown;
pub mod sizes;
pub mod system;
pub mod temporary;
pub mod text;
pub mod tls;
#[cfg(feature = "otlp")]
pub mod traces;
pub mod watchdog;

pub use backup_key::BackupKey;
pub use process::{Launch, Process, ProcessError};
pub use real_disk::RealDisk;
pub use secrets::Secret;
pub use system::{SystemClock, SystemEntropy};
