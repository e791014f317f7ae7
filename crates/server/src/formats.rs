//! The types that a server stores or sends in a text format. Other releases read these formats, so
//! the tests in `kvfs/tests/it/formats` compare the types with fixed examples.

pub use admin::Topic;

pub use crate::identity::inspection::inspect;
pub use crate::identity::server_file::ServerFile;
pub use crate::peers::calls::{Call, Request, StopQuery};
