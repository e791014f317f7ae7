//! Runs the [moves](domain::moving) of all buckets inside a gateway.
//!
//! In a move, a bucket takes over the versions of another S3 store, its *source*. A version there
//! is an *original*, and a *remote body* is content here that only names its original. To *fetch*
//! is to store these bytes, and to *free* is to delete an original that is safely here.
//!
//! Every gateway fetches. One gateway for each move, its *worker*, also watches and frees the
//! source, and reports why the move does not advance. All progress is in the metadata, so another
//! gateway continues if a *lease*, a gateway's permission to commit, expires.
//!
//! | Module | Contents |
//! |---|---|
//! | `clients` | the client of each source, through which reads of remote bodies go too |
//! | `download` | a client's read of a remote body, and its verification |
//! | `follow` | reads the states of the moves, starts workers, and reports stalls |
//! | `queue` | chooses and claims the bodies that this gateway fetches |
//! | `fetch` | fetches and verifies one body |
//! | `space` | decides whether a body fits on the drives |
//! | `worker` | the duties of a worker, and their schedule |
//! | `survey` | one pass over the source, which frees it and finds what it still has |
//! | `permission` | the operator's permission to free |
//!
//! **Guarantees:** a fetch stores only bytes that a digest of the source or a second read has
//! confirmed. An original is deleted only within seconds after the metadata has allowed it.
//!
//! **Cost:** a store without moves reads their states once after each change of its configuration.
//! A move that is idle or stalled commits nothing.

mod clients;
mod download;
mod failure;
mod fetch;
mod follow;
mod gateway;
mod permission;
mod queue;
mod space;
mod stalls;
mod survey;
mod worker;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use objects::Objects;

pub use self::clients::{Network, SourceClients};
use self::gateway::Gateway;
pub use self::permission::allow_freeing;

/// Works on all moves until the future is dropped.
pub fn run(objects: Objects, clients: Arc<SourceClients>) -> BoxFuture<'static, ()> {
    let gateway = Arc::new(Gateway::new(objects, clients));
    Box::pin(async move {
        tokio::join!(follow::run(gateway.clone()), queue::run(gateway));
    })
}
