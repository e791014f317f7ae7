//! Who has made a change of an object.
//!
//! A gateway sends the [`Author`] with each change. The state machine stores each author once, and
//! writes only its [`AuthorId`] into the version, the delete marker and the entry of the bucket's
//! change feed. Authors are never changed or removed, and they are in the same tables as the rows
//! that name them. So an id keeps its meaning in every backup and after every recovery.

use serde::{Deserialize, Serialize};

use crate::optional::optional_fields;

/// A store with this many authors records no further user or role, so that an id takes at most
/// three bytes. The changes of such a user or role succeed, and have no author.
pub const MAX_AUTHORS: u32 = 2_000_000;

/// The share of one account: the maximum number of its users and roles among the authors. Accounts
/// create these themselves, whereas only the administrator can add any other kind of author.
pub const MAX_AUTHORS_OF_ACCOUNT: u32 = 50_000;

/// The origin of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Author {
    /// A client of S3.
    Client(Principal),
    /// A client of S3 that imports the objects of another store.
    Import(Principal),
    /// A client of the native API, which has no users.
    NativeApi,
    /// A lifecycle rule of this site.
    Lifecycle,
    /// Another site that replicates the bucket to this one.
    OtherSite,
    /// This site, which has written a key again so that other sites follow its rollback.
    Rollback,
}

impl Author {
    /// Returns the user or role, if the author is one.
    pub fn member(&self) -> Option<&Member> {
        match self {
            Self::Client(Principal::User(member) | Principal::Role(member))
            | Self::Import(Principal::User(member) | Principal::Role(member)) => Some(member),
            _ => None,
        }
    }
}

/// The identity of a client. It differs from that of every later owner of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Principal {
    /// A client without a signature.
    Anonymous,
    /// An account other than that of the administrator, with one of its own keys.
    Account {
        /// Its name.
        name: String,
        /// The revision of the access keys at which an earlier account with this name was last
        /// removed, or 0.
        since: u64,
    },
    /// A user within an account.
    User(Member),
    /// A role within an account.
    Role(Member),
    /// The account of the administrator, which cannot be removed, with one of its own keys.
    Administrator,
}

/// A user or a role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The name of its account.
    pub account: String,
    /// Its unique id, which a new name does not change.
    pub id: String,
    /// Its name at the time of the change.
    pub name: String,
}

/// The number of an author in one store, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AuthorId(pub u32);

optional_fields! {
    /// The optional fields at the end of the row of a version, or of a change in a feed. They are
    /// stored, but never sent as a part of their row, so gateways of every level can read the row.
    #[derive(Copy)]
    pub struct RowFields {
        /// Who has written the version or made the change.
        Author => author: AuthorId,
    }
}
