//! The types of what a server stores or sends as text. Other releases read those texts, so the
//! tests in `kvfs/tests/it/formats` compare the types with fixed examples.

pub use admin::Topic;

pub use super::calls::{Call, Request, StopQuery};
pub use super::inspection::Inspection;
pub use super::layout::Layout;
