//! The documents of *plans*: changes that the server works out and applies for the console and for
//! the commands, so that both make each decision with the same code.
//!
//! A client sends `PUT /BUCKET?kvfs-plan&name=NAME` with JSON, and gets JSON back. A plan about
//! users has no bucket. The server keeps no state between requests, so the client shows the plan,
//! asks for confirmation, and then sends back what is to be applied.

pub mod access;
pub mod restore;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The parameter that selects the operation.
pub const PARAMETER: &str = "kvfs-plan";

/// Maximum size of a request, in bytes.
pub const MAX_REQUEST_BYTES: usize = 1 << 20;

/// A request that works out a plan, or applies a part of one.
pub trait PlanRequest: Serialize + DeserializeOwned {
    /// The value of the parameter `name`.
    const NAME: &'static str;

    /// The document of a successful response.
    type Response: Serialize + DeserializeOwned;
}

/// Asks whether the server has plans. A command sends it if it would otherwise change something
/// before its first plan.
#[derive(Serialize, Deserialize)]
pub struct Probe {}

impl PlanRequest for Probe {
    const NAME: &'static str = "probe";
    type Response = Self;
}
