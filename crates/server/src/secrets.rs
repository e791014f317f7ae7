//! Keeps the keys and credentials of a server in agreement with those of its store.

pub mod credentials;
pub mod master_keys;
pub mod root_key;
pub mod secret_copies;
pub mod seed;
