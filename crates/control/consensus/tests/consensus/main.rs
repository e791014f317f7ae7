//! Tests the group through its public interface, with crashes, faults and restarts, both in a real
//! directory and on a simulated disk that loses unsynced writes.

mod absences;
mod bulk_deletes;
mod change_logs;
mod common;
mod crashes;
mod damage;
mod disk_full;
mod divergence;
mod faults;
mod group_commit;
mod hand_overs;
mod hangs;
mod large_tables;
mod leader_restore;
mod levels;
mod reads;
mod restarts;
mod restores;
mod rollbacks;
mod several;
mod slow_network;
mod test_cluster;
