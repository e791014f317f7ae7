//! The cluster in one process: what it must survive, and whether these tests would notice if it did
//! not.

mod durability;
mod healing;
mod leaders;
mod one_thread;
mod planted;
mod servers;
mod several;
mod stories;
