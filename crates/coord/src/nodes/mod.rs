//! The data nodes: whether they answer, and with the right directory.

pub(crate) mod heartbeat;
pub(crate) mod identity;
