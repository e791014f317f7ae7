//! The method, the path and the permission of an endpoint.

use std::time::Duration;

use http::Method;

use crate::caller::AdminPermission;

/// An endpoint without its types.
#[derive(Debug)]
pub struct Route {
    /// The name of its declaration.
    pub name: &'static str,
    /// What it does.
    pub summary: &'static str,
    /// The request method.
    pub method: Method,
    /// The path, without a query.
    pub path: &'static str,
    /// The process that responds.
    pub by: ServedBy,
    /// The permission that a caller with an access key needs.
    pub needs: AdminPermission,
    /// An example of its body, for errors and the documentation. Empty if it has no body.
    pub example: &'static str,
    /// How long a client waits for the response.
    pub timeout: Duration,
}

/// The process that responds to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    /// The leader. Other coordinators respond with 503, and name it in `X-COORD-LEADER`.
    Leader,
    /// The coordinator that gets the request.
    AnyCoordinator,
    /// The gateway.
    Gateway,
}
