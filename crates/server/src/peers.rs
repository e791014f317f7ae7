//! How a server reaches the other servers and the Raft leader, and what it knows about them.

pub mod calls;
pub mod leader;
pub mod links;
pub mod network;
pub mod rows;
pub mod voting;
