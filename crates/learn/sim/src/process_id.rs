//! The names of machines and processes.

use std::fmt;
use std::net::IpAddr;

/// A machine of the cluster, and the process on it. All are counted from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProcessId {
    /// A gateway. Its disk stays empty.
    Gateway(usize),
    /// A coordinator.
    Coordinator(usize),
    /// A data node.
    Node(usize),
    /// A `kvfs server`, which is all three.
    Server(usize),
}

impl ProcessId {
    /// The first gateway, which is the only one in most simulations.
    pub const GATEWAY: Self = Self::Gateway(0);
    /// The first coordinator, which is the only one in most simulations.
    pub const COORDINATOR: Self = Self::Coordinator(0);

    /// Returns the address of its main listener.
    pub fn address(self) -> String {
        let port = match self {
            Self::Gateway(_) => 8000,
            Self::Node(_) => 8080,
            Self::Coordinator(_) | Self::Server(_) => 9000,
        };
        format!("{self}:{port}")
    }

    pub(crate) fn ip(self) -> IpAddr {
        let (kind, nth) = match self {
            Self::Gateway(nth) => (1, nth),
            Self::Coordinator(nth) => (2, nth),
            Self::Node(nth) => (3, nth),
            Self::Server(nth) => (4, nth),
        };
        let [high, low] = (nth as u16 + 1).to_be_bytes();
        [10, kind, high, low].into()
    }
}

impl fmt::Display for ProcessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gateway(0) => f.write_str("gateway"),
            Self::Gateway(nth) => write!(f, "gateway{}", nth + 1),
            Self::Coordinator(nth) => write!(f, "coord{}", nth + 1),
            Self::Server(nth) => write!(f, "server{}", nth + 1),
            Self::Node(nth) => write!(f, "dn{}", nth + 1),
        }
    }
}
