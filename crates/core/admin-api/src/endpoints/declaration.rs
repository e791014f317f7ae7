//! An endpoint with the types of its messages.

use std::marker::PhantomData;

use crate::route::Route;

/// An endpoint with the types of its query, its JSON body and its response.
#[derive(Debug)]
pub struct Endpoint<Query, Body, Response> {
    /// Everything but the types.
    pub route: Route,
    pub(super) types: PhantomData<fn(Query, Body) -> Response>,
}
