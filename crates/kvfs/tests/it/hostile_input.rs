//! Hostile and broken clients: wrong requests, damaged records, and slow or silent connections.

mod crowd;
mod flood;
mod fuzz;
mod hostile;
mod idle;
mod internal_requests;
mod limits;
mod not_http;
mod requests;
pub mod wire;
