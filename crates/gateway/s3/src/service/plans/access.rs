//! Plans and applies [changes of access](s3_wire::plans::access).

pub(super) mod bucket;
mod bucket_plan;
pub(super) mod holder;
mod holder_plan;
mod public;
pub(super) mod public_objects;
mod statements;
#[cfg(test)]
mod tests;
mod writes;
