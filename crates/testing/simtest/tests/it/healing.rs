//! Repair in the simulator, and an exhaustive check of its protocol.

mod devices;
mod many_disks;
mod model;
mod planted;
