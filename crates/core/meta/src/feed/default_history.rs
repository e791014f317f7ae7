//! The history that new buckets get.
//!
//! It begins in the command that creates the bucket. So it covers the first object, in both APIs.

use domain::BucketName;
use domain::config::{ConfigRow, DEFAULT_HISTORY};
use domain::feed::{Action, Rule};
use domain::level::AUTHOR_LEVEL;
use domain::names::SELF_CHECK_BUCKET;

use crate::machine::{CommandError, Machine};
use crate::tables::Table;

impl Machine<'_> {
    /// Gives a new bucket the default history, if the store has one.
    pub(crate) fn begin_default_history(
        &mut self,
        bucket: &BucketName,
    ) -> Result<(), CommandError> {
        if !self.has_level(AUTHOR_LEVEL)? || bucket.as_str() == SELF_CHECK_BUCKET {
            return Ok(());
        }
        let row: Option<ConfigRow> = self.get(Table::Config, DEFAULT_HISTORY.as_bytes())?;
        let text = row.and_then(|row| serde_json::from_slice::<String>(&row.value.document).ok());
        let Some(seconds) = text.and_then(|text| text.parse::<u64>().ok()) else {
            return Ok(());
        };
        let rule = Rule {
            keep_ms: seconds.saturating_mul(1000),
            keeps_data: true,
            ..Rule::default()
        };
        // A bucket without the history that the operator counts on must not come about.
        self.act(bucket, &Action::Keep(rule))
    }
}
