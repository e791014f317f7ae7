//! The refusal of a command that has too much of something.

use domain::change::Refusal;

pub(crate) fn within(what: &str, found: usize, limit: usize) -> Result<(), Refusal> {
    if found <= limit {
        Ok(())
    } else {
        Err(Refusal::TooMany {
            what: what.into(),
            found: found as u64,
            limit: limit as u64,
        })
    }
}
