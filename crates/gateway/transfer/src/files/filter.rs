//! `--exclude` and `--include`, with the rules of `aws s3 sync`.
//!
//! A pattern is compared with the whole name below the source, and `*` also matches slashes. The
//! last pattern that matches decides. A name that none matches is included.

use glob::Pattern;

/// The patterns in their order, each with `true` for `--include` and `false` for `--exclude`.
#[derive(Clone, Debug, Default)]
pub struct Filter(Vec<(Pattern, bool)>);

impl Filter {
    /// Adds a pattern. Refuses patterns in the syntax of rsync or git that would silently match
    /// nothing here.
    pub fn push(&mut self, text: &str, includes: bool) -> Result<(), String> {
        if text.is_empty() || text.starts_with('/') || text.starts_with("./") || text.ends_with('/')
        {
            return Err(format!(
                "the pattern {text:?} matches no file: expected names below the source, such as \
                 'logs/*' or '*.tmp'"
            ));
        }
        // Collapse repeated `*`, because the glob library gives `**` a special meaning.
        let mut chars: Vec<_> = text.chars().collect();
        chars.dedup_by(|next, last| *next == '*' && *last == '*');
        let pattern = Pattern::new(&String::from_iter(chars));
        let pattern =
            pattern.map_err(|error| format!("invalid pattern {text:?}: {}", error.msg))?;
        self.0.push((pattern, includes));
        Ok(())
    }

    /// Returns whether the filter has no pattern.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn admits(&self, name: &[u8]) -> bool {
        let name = String::from_utf8_lossy(name);
        let last = self.0.iter().rfind(|(pattern, _)| pattern.matches(&name));
        last.is_none_or(|(_, includes)| *includes)
    }

    /// Returns `true` only if no name that begins with `folder` is included.
    pub(super) fn excludes_all(&self, folder: &[u8]) -> bool {
        let folder = String::from_utf8_lossy(folder);
        let mut last = self.0.iter().rev().take_while(|(_, includes)| !includes);
        last.any(|(pattern, _)| pattern.as_str().ends_with('*') && pattern.matches(&folder))
    }

    pub(super) fn patterns(&self) -> impl Iterator<Item = (&str, bool)> {
        self.0
            .iter()
            .map(|(pattern, includes)| (pattern.as_str(), *includes))
    }

    pub(super) fn matching(&self, name: &[u8]) -> impl Iterator<Item = &str> {
        let name = String::from_utf8_lossy(name);
        let all = self.0.iter().map(|(pattern, _)| pattern);
        all.filter(move |pattern| pattern.matches(&name))
            .map(Pattern::as_str)
    }

    /// Returns `REST` if a pattern `--exclude '*/REST'` would exclude this name in any subfolder,
    /// but the name is included because it is at the top level.
    pub(super) fn misses_top_level(&self, name: &[u8]) -> Option<&str> {
        if self.is_empty() || !self.admits(name) {
            return None;
        }
        let name = String::from_utf8_lossy(name);
        let below = format!("/{name}");
        let last_first = self.0.iter().rev();
        last_first
            .take_while(|(pattern, _)| !pattern.matches(&name))
            .filter(|(pattern, includes)| !includes && pattern.matches(&below))
            .filter_map(|(pattern, _)| pattern.as_str().strip_prefix("*/"))
            // `*/*` and `*/*/*` are the usual way to limit the depth.
            .find(|rest| rest.contains(|character| !"*/".contains(character)))
    }

    /// Returns an `--exclude` pattern that matches only this folder's name, and so does not exclude
    /// the folder's contents.
    pub(super) fn names_folder(&self, folder: &str) -> Option<&str> {
        let is_name = |text: &str| {
            let above = folder.strip_suffix(text.trim_start_matches("*/"));
            above.is_some_and(|above| above.is_empty() || above.ends_with('/'))
        };
        let has_contents = |text| {
            self.patterns()
                .any(|(other, _)| other.strip_suffix("/*") == Some(text))
        };
        let excluding = self.0.iter().filter(|(_, includes)| !includes);
        excluding
            .map(|(pattern, _)| (pattern.as_str(), pattern.matches(folder)))
            .find(|&(text, matches)| (matches || is_name(text)) && !has_contents(text))
            .map(|(text, _)| text)
    }

    /// Returns whether the ending of the `nth` pattern shows that it matches no name which an
    /// earlier `--exclude` matches. An example is `*.tmp` after `--exclude *.log`.
    pub(super) fn is_other_extension(&self, nth: usize) -> bool {
        let ending = |pattern: &Pattern| {
            let literal = pattern.as_str().rsplit(['*', '?', ']']).next();
            literal.unwrap_or_default().to_string()
        };
        let own = ending(&self.0[nth].0);
        let earlier = self.0[..nth].iter().filter(|(_, includes)| !includes);
        earlier
            .map(|(pattern, _)| ending(pattern))
            .all(|other| !other.ends_with(&own) && !own.ends_with(&other))
    }

    /// Returns the first pattern if it is an `--include`. That has no effect, because all names are
    /// included by default, although the user probably means "only these". The pattern is not
    /// returned if a later `--exclude` covers it, because that is how rsync users write an
    /// exception.
    pub(super) fn lone_include(&self) -> Option<&str> {
        let (text, includes) = self.patterns().next()?;
        (includes && self.admits(text.as_bytes())).then_some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_matching_pattern_decides() {
        #[rustfmt::skip]
        let table = [
            // patterns       name        admitted  all of a/ is excluded
            ("-*.log",        "a/b.log",  false,    false),
            ("-* +*.jpg",     "a/b.jpg",  true,     false),
            ("+*.jpg -*",     "a/b.jpg",  false,    true),
            ("-a",            "a/b",      true,     false),
            ("-a/**",         "a/.b/c",   false,    true),
            ("-**/b",         "b",        true,     false),
            ("-[!b]?ü",       "a/ü",      false,    false),
        ];
        for (patterns, name, is_admitted, is_pruned) in table {
            let mut filter = Filter::default();
            for word in patterns.split(' ') {
                filter.push(&word[1..], word.starts_with('+')).unwrap();
            }
            assert_eq!(filter.admits(name.as_bytes()), is_admitted, "{patterns}");
            assert_eq!(filter.excludes_all(b"a/"), is_pruned, "{patterns}");
        }
        for pattern in ["", "/a", "./a", "a/", "[a"] {
            assert!(Filter::default().push(pattern, false).is_err(), "{pattern}");
        }
    }
}
