//! The results of `kvfs ls`: filters the entries of a listing as they arrive, and prints or ranks
//! those that match. The memory does not depend on the length of the listing.

use std::io::IsTerminal;

use anyhow::{Result, ensure};
use client::native::ListedObject;
use transfer::files::{Labels, Listed};

use super::ranking::{MAX_SORTED, Ranking};
use super::rows::Rows;
use super::search::{Search, Verdict};
use crate::moment::unix_ms;
use crate::output::progress::Progress;
use crate::output::{Output, human};

/// Number of entries between two updates of the progress. It equals one page of a listing.
const PROGRESS_EVERY: u64 = 1000;

/// An entry of a listing.
pub(super) enum Entry {
    Native(ListedObject),
    S3(Listed),
    Folder(String),
}

pub(super) struct Results<'a> {
    search: &'a Search,
    rows: Rows<'a>,
    ranking: Option<Ranking<Entry>>,
    /// `None` until a whole page has been read, so that a short search shows no progress.
    progress: Option<Progress>,
    /// Whether the rows and the progress can get in each other's way.
    is_on_terminal: bool,
    read: u64,
    printed: u64,
    /// Number of objects whose tags and metadata have decided whether they match.
    checked: u64,
    /// Number of objects that could match, but have hidden tags or hidden metadata.
    hidden: u64,
}

impl<'a> Results<'a> {
    pub fn new(search: &'a Search, rows: Rows<'a>) -> Self {
        let capacity = search.limit.unwrap_or(MAX_SORTED);
        Self {
            search,
            rows,
            ranking: search.sort.map(|order| Ranking::new(order, capacity)),
            progress: None,
            is_on_terminal: std::io::stdout().is_terminal(),
            read: 0,
            printed: 0,
            checked: 0,
            hidden: 0,
        }
    }

    pub fn output(&self) -> Output {
        self.rows.output()
    }

    /// Returns whether `--limit` is reached, so that the rest of the listing is not needed.
    pub fn is_full(&self) -> bool {
        self.search.limit == Some(self.printed)
    }

    /// Returns whether it is certain that no entry so far matches.
    pub fn has_no_match(&self) -> bool {
        let ranked = self.ranking.as_ref().map_or(0, Ranking::offered);
        self.printed + ranked + self.hidden == 0
    }

    /// Takes the next entry of the listing.
    pub fn add(&mut self, entry: Entry) -> Result<()> {
        self.read += 1;
        if self.read.is_multiple_of(PROGRESS_EVERY) {
            self.show_progress()?;
        }

        let (key, bytes, modified_ms) = match &entry {
            Entry::Native(object) => {
                let modified_ms = unix_ms(&object.created_at)?;
                (&object.key, Some(object.size), Some(modified_ms))
            }
            Entry::S3(object) => {
                let bytes = (!object.is_marker).then_some(object.bytes);
                (&object.key, bytes, Some(object.modified_ms))
            }
            Entry::Folder(key) => (key, None, None),
        };
        if !self.search.selects(key, bytes, modified_ms) {
            return Ok(());
        }
        if self.search.needs_labels() {
            let Entry::S3(object) = &entry else {
                return Ok(());
            };
            if !self.check(object.labels.as_deref()) {
                return Ok(());
            }
        }

        match (&mut self.ranking, bytes.zip(modified_ms)) {
            (None, _) => return self.print(&entry),
            (Some(ranking), Some((bytes, modified_ms))) => ranking.offer(entry, bytes, modified_ms),
            // A folder has no value to sort by.
            (Some(_), None) => {}
        }
        Ok(())
    }

    /// Removes the progress from the terminal, so that other messages can follow.
    pub fn end_progress(&mut self) {
        if let Some(progress) = self.progress.take() {
            progress.end();
        }
    }

    /// Prints the sorted entries, and says what the result lacks. Call it only after a listing has
    /// succeeded.
    pub fn finish(mut self) -> Result<()> {
        let reason = self.search.why_hidden();
        ensure!(
            self.hidden == 0 || self.checked > 0,
            "no object could be searched, because {reason}"
        );

        let mut matches = 0;
        if let Some(ranking) = self.ranking.take() {
            matches = ranking.offered();
            ranking
                .into_sorted()
                .try_for_each(|entry| self.print(&entry))?;
        }
        self.rows.finish()?;

        if matches > MAX_SORTED && self.search.limit.is_none() {
            eprintln!("note: these are the first {MAX_SORTED} of {matches} objects in this order");
        }
        if self.hidden > 0 {
            eprintln!(
                "warning: more objects may match. {} of {} could not be searched, because {reason}",
                self.hidden,
                self.hidden + self.checked
            );
        }
        Ok(())
    }

    /// Returns whether an object has the wanted tags and metadata, and counts it.
    fn check(&mut self, labels: Option<&Labels>) -> bool {
        let verdict = labels.map_or(Verdict::Hidden, |labels| self.search.compare(labels));
        if verdict == Verdict::Hidden {
            self.hidden += 1;
        } else {
            self.checked += 1;
        }
        verdict == Verdict::Match
    }

    fn show_progress(&mut self) -> Result<()> {
        let is_search = self.search.needs_labels() || self.search.sort.is_some();
        if !is_search && !self.search.has_simple_filter() {
            return Ok(());
        }
        // The progress would overwrite a line of which only a part has reached the terminal.
        self.rows.flush()?;
        let output = self.rows.output();
        let progress = self.progress.get_or_insert_with(|| {
            let progress = Progress::of_text().delayed().unless_json(output);
            if is_search {
                progress
            } else {
                // Scripts that use the simple filters may treat any line on stderr as a problem.
                progress.only_on_terminal()
            }
        });
        progress.show(format_args!("searched {} objects", self.read));
        Ok(())
    }

    fn print(&mut self, entry: &Entry) -> Result<()> {
        self.printed += 1;
        let write = |rows: &mut Rows<'_>| match entry {
            Entry::Native(object) => {
                let details = format!("{:>10}  {}", human(object.size), object.created_at);
                rows.add(object, &details, &object.key)
            }
            Entry::S3(object) => rows.add_listed(object),
            Entry::Folder(key) => rows.add_folder(key),
        };
        match &self.progress {
            Some(progress) if self.is_on_terminal => progress.suspend(|| {
                write(&mut self.rows)?;
                self.rows.flush()
            }),
            _ => write(&mut self.rows),
        }
    }
}
