//! In-memory implementations of traits, fault injectors, and conformance suites. Only tests use
//! this crate.
pub mod chunk_suite;
pub mod fuzz;
pub mod mem_chunk_store;
pub mod moving;

pub use meta::mem_tables;
pub use simio::{clock, entropy, sim_disk};
