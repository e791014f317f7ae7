//! A simulated disk, clock and source of random numbers, for the lab and for tests.

pub mod clock;
pub mod entropy;
pub mod sim_disk;
