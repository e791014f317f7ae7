//! How the servers of a cluster find and trust each other, and which of them vote.
//!
//! The metadata contains no network address of a server, only its name ([`domain::member`]).
//! Servers gossip with each other every second ([`gossip`]), and note who responds where in an
//! [`AddressBook`]. To connect, a server looks the name up there, and checks it against the
//! certificate of the other side ([`trust`]).
//!
//! So addresses can change, even all at once, without a change of the metadata, and a request
//! never reaches the wrong server.
//!
//! Every server has a coordinator, which waits until the leader adds it to the group ([`votes`]).
//!
//! A [`Roster`] is the result of one round of gossip. [`losses`] predicts from it which servers may
//! stop, and the crate `health` derives the warnings about servers and their disks.
//!
//! The decisions of a server are pure functions in this crate, which `server` executes:
//!
//! | Subject | Modules |
//! |---|---|
//! | disks | [`disks`] |
//! | keys | [`secret_form`], [`secret_proof`], [`root_key`], [`command_key`], [`master_keys`] |
//! | the client file | [`credentials`] |
//! | settings of the store | [`defaults`], [`support`], [`rows`] |
//! | joins | [`start`], [`conflicts`], [`admission::rules`], [`generations`], [`settings`] |
//! | upgrades | [`old_servers`] |
//! | recoveries | [`lost_disks`] |
//!
//! Cost: each server sends each other one a small request per second, and one of 10 kB every five
//! seconds. An address book has room for [`MAX_SERVERS`].

mod address_book;
pub mod admission;
pub mod command_key;
pub mod conflicts;
mod connector;
pub mod credentials;
pub mod defaults;
pub mod disk_names;
pub mod disks;
pub mod generation_rules;
pub mod generations;
pub mod gossip;
pub mod latency;
pub mod listing;
pub mod losses;
pub mod lost_disks;
pub mod master_keys;
pub mod old_servers;
mod report;
pub mod root_key;
mod roster;
pub mod rows;
pub mod secret;
pub mod secret_form;
pub mod secret_proof;
pub mod settings;
pub mod start;
pub mod support;
pub mod trust;
pub mod votes;

pub use address_book::{AddressBook, MAX_SERVERS, PeerStatus, Profile};
pub use connector::ByName;
pub use report::{LogEnd, Report};
pub use roster::{Peer, Roster};
