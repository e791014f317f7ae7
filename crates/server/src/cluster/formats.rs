//! The types that a server stores or sends in a text format. Other releases read these formats, so
//! the tests in `kvfs/tests/it/formats` compare the types with fixed examples.

pub use admin::Topic;

pub use super::calls::{Call, Request, StopQuery};
pub use super::inspection::inspect;
pub use super::server_file::ServerFile;
