//! The binary, from outside: raw requests to a real `kvfs up`, and the command line as a person
//! types it.

#![expect(
    clippy::too_many_lines,
    reason = "scenarios and tables are read from top to bottom"
)]

mod backups;
mod command_line;
mod cutting;
mod daily_tasks;
mod demos;
mod failed_requests;
mod formats;
mod fsck;
mod group;
mod interface;
mod log_queue;
mod native_api;
mod node_backups;
mod one_key;
mod operators;
mod pre_stop;
mod processes;
mod quotas;
mod real_clients;
mod repair;
mod restores;
mod rewrites;
mod roles;
mod s3_data;
mod s3_guards;
mod settings;
mod stripes;
mod support;
mod tls;
mod traces;
mod vault;
mod websites;
