//! The binaries of earlier releases, from which the upgrade tests start.
//!
//! `.github/workflows/nightly.yml` names their commits, and builds them.

use std::path::PathBuf;

use anyhow::{Context, Result};
use needs::Need;

use crate::support::path_in;

/// The newest published release. Every test of an ordinary upgrade starts from it.
pub const LAST_RELEASE: Release = Release {
    variable: "KVFS_LAST_RELEASE_BIN",
    description: "a kvfs of the release 0.9.0 (commit 7e581831)",
};

/// The newest release beside whose running servers a server of this version must refuse to start.
pub const RELEASE_0_8: Release = Release {
    variable: "KVFS_RELEASE_0_8_BIN",
    description: "a kvfs of the release 0.8.0 (commit 65ff0c23)",
};

/// The first release with `kvfs server`. Its secrets, keys and policies need migrations that the
/// stores of later releases never go through.
pub const RELEASE_0_3: Release = Release {
    variable: "KVFS_OLD_BIN",
    description: "a kvfs of the release 0.3 (commit 9fb3279)",
};

/// A release whose binary is named by an environment variable.
#[derive(Clone, Copy)]
pub struct Release {
    variable: &'static str,
    description: &'static str,
}

impl Release {
    /// Returns the requirement that skips a test if the variable is not set.
    pub fn need(self) -> Need {
        Need::Variable(self.variable, self.description)
    }

    /// Returns an absolute path, because each server runs in a directory of its own.
    pub fn binary(self) -> Result<PathBuf> {
        path_in(self.variable).canonicalize().context(self.variable)
    }
}
