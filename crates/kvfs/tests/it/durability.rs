//! Durability of real files: crashes, syncs, full disks and faults.

mod crash_loop;
mod faults;
mod fsync_trace;
mod full_disk;
mod real_input;
mod start;
