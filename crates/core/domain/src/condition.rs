//! Conditions for changes: the ETags that an object must or must not have.

use serde::{Deserialize, Serialize};

/// A condition for a change of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Precondition {
    /// The object must exist. Unless the list is empty (`*`), it must have one of these
    /// ETags.
    pub if_match: Option<Vec<String>>,
    /// The object must not exist if the list is empty (`*`). Otherwise it must not have one of
    /// these ETags.
    pub if_none_match: Option<Vec<String>>,
}

impl Precondition {
    /// Returns whether an object with the ETag `etag` satisfies the condition. `etag` is
    /// `None` if there is no object.
    pub fn holds(&self, etag: Option<&str>) -> bool {
        let hits = |tags: &[String]| {
            etag.is_some_and(|etag| tags.is_empty() || tags.iter().any(|tag| tag == etag))
        };
        self.if_match.as_deref().is_none_or(hits)
            && !self.if_none_match.as_deref().is_some_and(hits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preconditions() {
        let tags = |list: &[&str]| Some(list.iter().map(|tag| tag.to_string()).collect::<Vec<_>>());
        // (case, if_match, if_none_match, current, holds)
        #[rustfmt::skip]
        let table = [
            ("none", None, None, Some("a"), true),
            ("match any, absent", tags(&[]), None, None, false),
            ("match any, present", tags(&[]), None, Some("a"), true),
            ("match one of two", tags(&["b", "a"]), None, Some("a"), true),
            ("match none of them", tags(&["b"]), None, Some("a"), false),
            ("create only, absent", None, tags(&[]), None, true),
            ("create only, present", None, tags(&[]), Some("a"), false),
            ("not this one, this one", None, tags(&["a"]), Some("a"), false),
            ("not this one, another", None, tags(&["b"]), Some("a"), true),
            ("not this one, absent", None, tags(&["b"]), None, true),
        ];
        for (case, if_match, if_none_match, current, holds) in table {
            assert_eq!(
                Precondition {
                    if_match,
                    if_none_match
                }
                .holds(current),
                holds,
                "{case}"
            );
        }
    }
}
