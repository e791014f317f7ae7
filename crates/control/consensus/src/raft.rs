//! The state machine and the network for openraft, and the detection of faults that openraft does
//! not notice.

pub(crate) mod divergence;
pub(crate) mod leadership;
pub(crate) mod machine;
pub(crate) mod metrics;
pub(crate) mod network;
pub(crate) mod peer;
pub(crate) mod read_ahead;
pub(crate) mod regression;
pub(crate) mod running;
pub(crate) mod shared_history;
pub(crate) mod slow_syncs;
pub(crate) mod stall;
mod throttle;
pub(crate) mod transfer;
pub(crate) mod transport;

pub use leadership::Leadership;
pub use regression::RegressionCause;
pub use transport::{Alone, Transport, Unreachable};
