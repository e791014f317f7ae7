//! The signatures with which clients prove that they own a secret key.

pub mod form_policy;
pub mod signed_method;
pub mod sigv2;
pub mod sigv4;
