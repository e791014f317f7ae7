//! End-to-end tests: the real binary with real clients, under load and faults.
//!
//! Soak tests are ignored by default, and run with `cargo xtask soak`. Scripts in other languages
//! are in `tests/scripts`.

#![expect(
    clippy::too_many_lines,
    reason = "scenarios and tables are read from top to bottom"
)]

mod backups;
mod broker_targets;
mod command_line;
mod compression;
mod coordinators;
mod cutting;
mod daily_tasks;
mod demos;
mod deployment;
mod durability;
mod erasure_coding;
mod failed_requests;
mod faults;
mod files;
mod first_steps;
mod formats;
mod fsck;
mod group;
mod healing;
mod hostile_input;
mod interface;
mod log_queue;
mod mount;
mod native_api;
mod node_backups;
mod offsite;
mod one_key;
mod operators;
mod pages;
mod pre_stop;
mod processes;
mod quotas;
mod real_clients;
mod real_demos;
mod releases;
mod repair;
mod restores;
mod rewrites;
mod risk_plot;
mod roles;
mod s3;
mod s3_data;
mod s3_guards;
mod s3_load;
mod scripts;
mod servers;
mod settings;
mod speed;
mod stalling;
mod stripes;
mod support;
mod throttle;
mod tls;
mod traces;
mod vault;
mod web;
mod websites;
mod wording;
mod workload;
