//! Runs random requests and faults in the simulator, and compares the responses with a model.
//!
//! Example: with three nodes, the power fails at the 29th disk write, during a put of 1,535 bytes.
//! After the restart, all keys are listed and read. If the put was acknowledged, its bytes must be
//! there. If not, either all of them or none may be there.
//!
//! | Module | Contents |
//! |---|---|
//! | [`run_seed`] | Runs one simulation: of servers, or of gateways, coordinators and data nodes |
//! | [`operator`], [`site`] | An operator who changes machines and runs the real commands |
//! | [`accidents`] | Stalls, rollbacks, damage and unadvised commands, and the recoveries after them |
//! | [`snapshots`] | A server that is set back to a snapshot, with or without its memory |
//! | [`layouts`] | `kvfs status`, its advice and data moves, on random sets of nearly full disks |
//! | [`model`] | The correct responses |
//! | [`contents`], [`requests`], [`faults`] | Random objects, requests and faults |
//! | [`checks`] | Checks of the disks and tables |
//! | [`repair_run`] | Simulations of damage that needs repairs |
//! | [`rebuild_run`] | Simulations of a lost disk among many |
//! | [`disk_run`] | Simulations of devices that fail behind the page cache |

pub mod accidents;
pub mod checks;
pub mod contents;
pub mod disk_run;
mod disks;
pub mod faults;
pub mod health;
pub mod key_service;
pub mod layouts;
pub mod metadata_restore;
pub mod model;
pub mod notes;
pub mod operator;
pub mod panics;
pub mod rebuild_run;
pub mod repair_run;
pub mod requests;
pub mod run_seed;
mod s3_histories;
mod scenario;
pub mod server_client;
mod server_scenario;
pub mod site;
pub mod snapshots;
pub mod stopped_host;
