//! The S3 service, on top of the object service.
//!
//! [`service`] handles requests. It parses them with [`s3_wire`], checks their permissions with
//! [`iam`], and executes them in the [`store`]. [`model`] has the values that the service and the
//! store exchange. [`replicas`] is the protocol between sites, [`diagnostics`] explains permissions
//! and refusals to people, and [`website`] serves buckets to browsers.

pub mod diagnostics;
pub mod model;
pub mod replicas;
pub mod service;
pub mod store;
mod subject;
pub mod website;
