//! The stored state of two background checks of the metadata: the comparison of the tables between
//! Raft members, and the trial restore of a backup.

use serde::{Deserialize, Serialize};

/// A position among the rows of all tables. The default is the first row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowCursor {
    /// An index into `meta::Table::ALL`.
    pub table: u8,
    /// The first key that has not been read yet.
    pub key: Vec<u8>,
    /// Number of rows that were read.
    pub rows: u64,
    /// Number of steps in which these rows were read.
    pub steps: u64,
}

/// The record of a successful restore test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreTestRow {
    /// Wall clock at the end of the test.
    pub worked_ms: u64,
    /// The duration of the test, including its pauses.
    pub took_ms: u64,
    /// Identifies what the test ran with: the program, the generation of the metadata (which grows
    /// with every restore), and the secrets.
    pub setup: String,
    /// The revision of the access keys and the configuration at the time of the test. It grows with
    /// every change of them.
    pub keys_revision: u64,
}

/// What a server tells the others about its restore test, so that a new leader need not repeat it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestoreTestNews {
    /// A test is running with this [`RestoreTestRow::setup`].
    Running(String),
    /// A test has passed after its server had lost the leadership.
    Passed(RestoreTestRow),
}
