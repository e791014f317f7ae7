//! A client for the IAM API of the store.

pub(crate) mod permissions;
pub(crate) mod surplus;
pub(crate) mod trust;

use anyhow::{Context, Result};
use client::iam::{Node, Pairs};
use client::{ErrorCode, NativeError, S3};

/// Calls actions with the caller's access key, in the caller's account.
pub(crate) struct Iam {
    pub s3: S3,
    /// Whether [`Self::change`] only records changes instead of making them.
    pub is_dry_run: bool,
    /// The changes that were made, or would be.
    pub changes: Vec<String>,
}

impl Iam {
    pub fn new(s3: S3) -> Self {
        Self {
            s3,
            is_dry_run: false,
            changes: Vec::new(),
        }
    }

    /// Calls an action, and returns its result.
    pub async fn call(&self, action: &str, pairs: Pairs<'_>) -> Result<Node> {
        Ok(self.s3.iam(action, pairs).await?)
    }

    /// Calls an action that reads something. Returns `None` if that does not exist.
    pub async fn find(&self, action: &str, pairs: Pairs<'_>) -> Result<Option<Node>> {
        Ok(self.s3.iam_find(action, pairs).await?)
    }

    /// Returns the members of the list `name` from all pages of the response. The list is empty if
    /// the user, group or role in the request does not exist.
    pub async fn list(&self, action: &str, pairs: Pairs<'_>, name: &str) -> Result<Vec<Node>> {
        Ok(self.s3.iam_list(action, pairs, name).await?)
    }

    /// Records a change, and makes it unless this is a dry run.
    pub async fn change(&mut self, what: String, action: &str, pairs: Pairs<'_>) -> Result<()> {
        if !self.is_dry_run {
            self.call(action, pairs).await.context(what.clone())?;
        }
        self.changes.push(what);
        Ok(())
    }
}

/// Returns whether the store has refused a request with this code.
pub(crate) fn has_code(error: &anyhow::Error, code: ErrorCode) -> bool {
    error
        .downcast_ref::<NativeError>()
        .is_some_and(|error| error.code() == Some(&code))
}
