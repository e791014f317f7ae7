//! Groups of coordinators: failures, partitions, replacements and backups.

mod backups;
mod commits;
mod failover;
mod linear;
mod lost;
mod partitions;
mod race;
mod registers;
mod restarts;
mod unauthenticated;
