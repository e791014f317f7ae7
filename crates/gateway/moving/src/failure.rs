//! Why a step of a move has failed, and what the status says about that.

use domain::change::Refusal;
use domain::moving::{MoveRefusal, SourceError, Stall};
use objects::ObjectError;
use transfer::source::shortened;

/// The reason why a step has failed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Failure {
    /// The step is no longer wanted as it was planned. Its next attempt finds the new state.
    Outdated,
    /// The content does not fit on the drives.
    NoSpace,
    Source(SourceError),
    Store(ObjectError),
}

pub(crate) type Result<T> = std::result::Result<T, Failure>;

impl From<SourceError> for Failure {
    fn from(error: SourceError) -> Self {
        Self::Source(error)
    }
}

impl From<ObjectError> for Failure {
    fn from(error: ObjectError) -> Self {
        match error {
            ObjectError::Source(error) => Self::Source(error),
            ObjectError::TooSlow(slow) => {
                Self::Source(SourceError::Unreachable(format!("it is too slow: {slow}")))
            }
            ObjectError::NotFound
            | ObjectError::Refused(
                Refusal::Changed
                | Refusal::LeaseGone
                | Refusal::Move(
                    MoveRefusal::NotRemote | MoveRefusal::NotFetched | MoveRefusal::NoMove,
                ),
            ) => Self::Outdated,
            error => Self::Store(error),
        }
    }
}

impl Failure {
    /// Returns what the status shows if this failure lasts. The queue reports a lack of space for a
    /// whole pass, and the metadata counts lost originals.
    pub fn stall(&self) -> Option<Stall> {
        match self {
            Self::Outdated | Self::NoSpace | Self::Source(SourceError::Lost(_)) => None,
            Self::Source(error) => Some(Stall::Source(error.clone())),
            Self::Store(error) => Some(Stall::Store(shortened(&error.to_string()))),
        }
    }
}

#[cfg(test)]
mod tests {
    use domain::moving::MAX_TEXT_BYTES;

    use super::*;

    #[test]
    fn only_a_fault_becomes_a_stall() {
        let stall = |error| Failure::from(error).stall();
        let fetched = ObjectError::Refused(Refusal::Move(MoveRefusal::NotRemote));
        assert_eq!(stall(fetched), None);
        assert_eq!(
            stall(ObjectError::Source(SourceError::Corrupt)),
            Some(Stall::Source(SourceError::Corrupt))
        );

        // The metadata refuses a longer text.
        let long = stall(ObjectError::NotReady("ä".repeat(MAX_TEXT_BYTES)));
        assert!(matches!(long, Some(Stall::Store(text)) if text.len() <= MAX_TEXT_BYTES));
    }
}
