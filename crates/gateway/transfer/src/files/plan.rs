//! Lists both sides of a copy, and decides what is copied, replaced, deleted and left out.
//!
//! Each side is a local directory or a folder in a bucket. An entry is *surplus* if only the
//! destination has it. A *folder marker* is an empty object whose key ends with a slash.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::directory::{ancestors, is_file_name};
use super::walk::{OF_STORE, Occupant};
use super::{Contents, CopyReport, Entry, Filter, Location, Side, Store, blocking};
use crate::error::{Result, TransferError};

/// The choices of the user.
#[derive(Clone, Default)]
pub struct Rules {
    /// Excluded names are neither copied nor deleted.
    pub filter: Filter,
    /// Whether nothing at the destination is replaced.
    pub keeps_existing: bool,
    /// Whether entries that only the destination has are deleted.
    pub deletes: bool,
    /// Whether each original is deleted when its copy is durable.
    pub moves: bool,
}

/// The work of a copy.
pub struct Plan {
    pub(super) store: Store,
    pub(super) rules: Rules,
    pub(super) items: Vec<Item>,
    /// Surplus files and empty directories that block the path of a new file.
    pub(super) conflicts: Vec<Item>,
    /// The other entries that only the destination has.
    pub(super) surplus: Vec<Item>,
    /// Folder markers that a move deletes from the source, and that get no object at the
    /// destination.
    pub(super) markers: Vec<Item>,
    /// The report so far, with the entries that are left out or cannot be copied.
    pub(super) report: CopyReport,
    /// Warnings about the arguments, to show before the run.
    pub warnings: BTreeSet<String>,
    /// The warnings which mean that a run would delete what the filter was meant to keep. For
    /// example, `--exclude logs` does not protect the files below `logs/`.
    pub rejected_arguments: BTreeSet<String>,
    /// The patterns that have matched a name.
    pub(super) matched: BTreeSet<String>,
}

/// A file or an object to work on. For a delete, both locations are the same.
pub(super) struct Item {
    pub from: Location,
    pub to: Location,
    pub entry: Entry,
    /// What is at the destination.
    pub present: Option<Entry>,
}

/// Says whether a new local file can be created at its path.
enum Place {
    Free,
    Taken,
    /// The path is free once these empty directories are removed.
    Emptied(Vec<Vec<u8>>),
    OfStore,
}

impl Plan {
    /// Returns a plan without work.
    pub fn new(store: Store, rules: Rules) -> Self {
        Self {
            store,
            rules,
            items: Vec::new(),
            conflicts: Vec::new(),
            surplus: Vec::new(),
            markers: Vec::new(),
            report: CopyReport::default(),
            warnings: BTreeSet::new(),
            rejected_arguments: BTreeSet::new(),
            matched: BTreeSet::new(),
        }
    }

    /// Adds one file. The filter sees the last part of its name.
    pub fn add_file(&mut self, from: Location, to: Location) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let entry = from.entry(&self.store).await?;
            let last = from.name.rsplit(|byte| *byte == b'/').next();
            let last = last.unwrap_or_default();
            self.note_matches(last);
            self.review(last, self.rules.moves);
            if !self.rules.filter.admits(last) {
                self.report.excluded += 1;
                return Ok(());
            }
            // If the destination cannot be read, plan to write it. The write then reports the
            // error.
            let present = match to.side.directory() {
                None => to.entry(&self.store).await.ok(),
                Some(_) => None,
            };
            self.items.push(Item {
                from,
                to,
                entry,
                present,
            });
            Ok(())
        })
    }

    /// Adds everything below a directory or a folder. Returns whether there is anything to copy.
    pub fn add_folder(&mut self, from: Side, to: Side) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            for directory in [&from, &to].into_iter().filter_map(Side::directory) {
                directory.refuse_store()?;
            }
            let [from, to] = [from, to].map(Arc::new);
            let (source, mut present) = tokio::try_join!(
                from.list(&self.store, &self.rules.filter),
                self.list_destination(&to)
            )?;
            let found = |plan: &Self| {
                plan.items.len()
                    + plan.markers.len()
                    + (plan.report.failed + plan.report.excluded) as usize
            };
            let before = found(self);

            for side in [&source, &present] {
                for name in side
                    .entries
                    .keys()
                    .chain(side.skipped.keys())
                    .chain(&side.empty)
                {
                    self.note_matches(name);
                }
            }
            self.note_omissions(&from, &source);
            if self.rules.deletes {
                if to.directory().is_some() {
                    present
                        .problems
                        .drain(..)
                        .for_each(|problem| self.report.problem(problem));
                }
                self.plan_deletes(&to, &source, &present);
                self.refuse_empty_source(&from, &source)?;
            }
            for (name, entry) in &source.entries {
                let item = Item {
                    from: from.at(name),
                    to: to.at(name),
                    entry: entry.clone(),
                    present: present.entries.remove(name),
                };
                self.review(name, self.rules.moves && !is_folder_marker(name, entry));
                self.admit(item, &source);
            }
            Ok(found(self) > before)
        })
    }

    /// Compares the files with their destinations, after all `sources` were added.
    pub fn complete(mut self, sources: usize) -> BoxFuture<'static, Result<Self>> {
        Box::pin(blocking(move || {
            if sources > 1 {
                self.refuse_collisions()?;
            }
            let mut places = self.places();
            // A run deletes nothing if the plan has a problem. The surplus files that block new
            // files then stay, so check the paths again.
            if self.report.failed > 0 || places.iter().any(Result::is_err) {
                self.surplus.append(&mut self.conflicts);
                places = self.places();
            }
            for (item, place) in take(&mut self.items).into_iter().zip(places) {
                self.settle(item, place);
            }
            self.settle_markers();
            self.review_patterns();
            Ok(self)
        }))
    }

    /// Returns whether nothing would be written.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty() && self.markers.is_empty()
    }

    /// Returns whether the destination already has a file that would be written.
    pub fn replaces_files(&self) -> bool {
        self.items.iter().any(|item| item.present.is_some())
    }

    /// Returns the size of each file in the source.
    pub fn sizes(&self) -> impl Iterator<Item = u64> {
        self.items.iter().map(|item| item.entry.bytes)
    }

    /// Returns the size of each file that is to be deleted at the destination.
    pub fn surplus_sizes(&self) -> impl Iterator<Item = u64> {
        self.conflicts
            .iter()
            .chain(&self.surplus)
            .map(|item| item.entry.bytes)
    }

    async fn list_destination(&self, side: &Side) -> Result<Contents> {
        let deletes = self.rules.deletes;
        if side
            .directory()
            .is_some_and(|local| !deletes || local.is_missing())
        {
            return Ok(Contents::default());
        }
        match side.list(&self.store, &self.rules.filter).await {
            Err(error) if error.is_not_found() => Ok(Contents::default()),
            // Without the permission to list the destination, treat it as empty, and copy
            // everything.
            Err(error) if !deletes && error.is_one_of(&[client::ErrorCode::AccessDenied]) => {
                Ok(Contents::default())
            }
            listed => listed,
        }
    }

    fn note_omissions(&mut self, from: &Arc<Side>, source: &Contents) {
        let filter = &self.rules.filter;
        for problem in &source.problems {
            self.report.problem(problem.clone());
        }
        for (name, reason) in &source.skipped {
            // A skipped entry may be a directory with included names below it, so report it unless
            // all of those are excluded.
            if filter.admits(name) || !filter.excludes_all(&as_folder(name)) {
                self.report.skipped += 1;
                self.report.leave_out(&from.at(name), reason);
            }
        }
        for name in source.empty.iter().filter(|name| filter.admits(name)) {
            self.report
                .leave_out(&from.at(name), "it is an empty directory");
        }
    }

    /// Adds an entry of the source, or notes why it is not copied.
    fn admit(&mut self, item: Item, source: &Contents) {
        let Item { from, to, .. } = &item;
        let name = &from.name[..];
        let filter = &self.rules.filter;
        let is_local = to.side.directory().is_some();
        let is_valid = if is_local {
            is_file_name(name)
        } else {
            !to.key().is_empty()
        };
        if !filter.admits(name) {
            self.report.excluded += 1;
        } else if is_valid
            && is_local
            && source
                .files_below(&as_folder(name))
                .any(|below| filter.admits(below))
        {
            self.report
                .problem(format!("{from}: a folder has the same name"));
        } else if is_valid {
            self.items.push(item);
        } else if !is_folder_marker(name, &item.entry) {
            self.report
                .problem(format!("{from}: its key is not a valid file name"));
        } else if self.rules.moves {
            self.markers.push(item);
        } else if source.files_below(name).next().is_none() {
            self.report.leave_out(from, "it is an empty folder");
        }
    }

    fn plan_deletes(&mut self, to: &Arc<Side>, source: &Contents, present: &Contents) {
        let is_local = to.directory().is_some();
        for (name, entry) in &present.entries {
            // Do not delete below a skipped entry such as a link, because the source's contents
            // there were not listed.
            let is_unknown = ancestors(name)
                .chain([&name[..]])
                .any(|above| source.skipped.contains_key(above));
            if source.entries.contains_key(name)
                || is_unknown
                || !self.rules.filter.admits(name)
                || is_folder_marker(name, entry) && source.below(name).next().is_some()
            {
                continue;
            }
            self.review(name, !is_folder_marker(name, entry));
            let is_in_the_way = source.files_below(&as_folder(name)).next().is_some()
                || ancestors(name).any(|above| source.entries.contains_key(above));
            let list = if is_local && is_in_the_way {
                &mut self.conflicts
            } else {
                &mut self.surplus
            };
            list.push(Item::to_delete(to.at(name), entry.clone()));
        }
    }

    /// Fails if a run with an empty source would delete files, so that a typo or an unmounted disk
    /// does not empty the destination.
    fn refuse_empty_source(&self, from: &Arc<Side>, source: &Contents) -> Result<()> {
        let filter = &self.rules.filter;
        let apart = source
            .files_below(b"")
            .next()
            .map_or("", |_| " apart from excluded files");
        if !source.files_below(b"").any(|name| filter.admits(name))
            && self.surplus_sizes().next().is_some()
            && source.problems.is_empty()
        {
            // `rm -r` has no filters, and would delete the excluded objects too.
            let advice = if filter.is_empty() {
                "to empty a folder, use `kvfs rm -r`"
            } else {
                "if that is right, delete the last files by name"
            };
            return Err(TransferError::Invalid(format!(
                "{} is empty{apart}, so nothing was deleted; {advice}",
                from.at(b"")
            )));
        }
        Ok(())
    }

    fn refuse_collisions(&self) -> Result<()> {
        let refuse = |why| {
            Err(TransferError::Invalid(format!(
                "{why}, so nothing was changed"
            )))
        };
        let mut origins = BTreeMap::new();
        for Item { from, to, .. } in &self.items {
            if let Some(other) = origins.insert(to.marked(), from) {
                return refuse(format!("{other} and {from} would both become {to}"));
            }
        }
        let mut moved = BTreeSet::new();
        for Item { from, .. } in &self.items {
            if self.rules.moves && !moved.insert(from.marked()) {
                return refuse(format!("{from} would be moved twice"));
            }
            if let Some(other) = origins.get(&from.marked()) {
                return refuse(format!("{other} would replace the source {from}"));
            }
        }
        Ok(())
    }

    /// Checks the destination path of each item. This does blocking I/O.
    fn places(&self) -> Vec<Result<Place>> {
        let removed = self.conflicts.iter().map(|item| &item.to.name).collect();
        self.items
            .iter()
            .map(|item| self.place_of(item, &removed))
            .collect()
    }

    /// Checks the local path of a new file. `removed` are the files that are deleted before the
    /// copies.
    fn place_of(&self, item: &Item, removed: &BTreeSet<&Vec<u8>>) -> Result<Place> {
        let to = &item.to;
        let Some(directory) = to.side.directory() else {
            return Ok(item.present.as_ref().map_or(Place::Free, |_| Place::Taken));
        };
        let refuse = |why: String| Err(TransferError::Invalid(why));
        match directory.occupant(&to.name)? {
            Occupant::Nothing => Ok(Place::Free),
            Occupant::Store => Ok(Place::OfStore),
            Occupant::Above(name) if removed.contains(&name) => Ok(Place::Free),
            Occupant::Above(name) => refuse(format!(
                "{} is a file or a symbolic link; expected a directory",
                directory.show(&name)
            )),
            Occupant::File => Ok(Place::Taken),
            _ if self.rules.keeps_existing => Ok(Place::Taken),
            // Do not move into a device or a pipe. It keeps no copy, so deleting the original would
            // lose the data.
            Occupant::Special if directory.is_stream(&to.name) && !self.rules.moves => {
                Ok(Place::Free)
            }
            Occupant::Special => refuse(format!("{to} is a device or a pipe; expected a file")),
            Occupant::Directory => {
                let inside = directory.list(&as_folder(&to.name), &Filter::default())?;
                let is_emptied = inside.entries.keys().all(|name| removed.contains(name));
                if is_emptied && inside.skipped.is_empty() && inside.problems.is_empty() {
                    return Ok(Place::Emptied(inside.empty));
                }
                refuse(format!(
                    "{to} is a directory that is not empty; expected a file"
                ))
            }
        }
    }

    /// Drops each folder marker from the plan whose directory cannot be created, so that the marker
    /// stays in the source. This does blocking I/O.
    fn settle_markers(&mut self) {
        if self.markers.is_empty() {
            return;
        }
        let files: BTreeSet<_> = self.items.iter().map(|item| item.to.marked()).collect();
        self.markers.retain(|Item { from, to, .. }| {
            let Some(directory) = to.side.directory() else {
                return true;
            };
            let is_taken =
                ancestors(&to.name).any(|above| files.contains(&to.side.at(above).marked()));
            match directory.occupant(&to.name) {
                Ok(Occupant::Store) => self.report.leave_out(from, OF_STORE),
                Ok(Occupant::Nothing | Occupant::Directory) if !is_taken => return true,
                Ok(_) => self.report.problem(format!(
                    "{from}: a file or a symbolic link is in the way of {to}"
                )),
                Err(error) => self.report.problem(format!("{from}: {error}")),
            }
            false
        });
    }

    fn settle(&mut self, mut item: Item, place: Result<Place>) {
        let from = &item.from;
        match place {
            Err(error) => return self.report.problem(format!("{from}: {error}")),
            Ok(Place::OfStore) => return self.report.leave_out(from, OF_STORE),
            Ok(Place::Taken) if self.rules.keeps_existing => {
                return self.report.keep_existing(from);
            }
            Ok(Place::Taken) => item.present = item.present.or(Some(Entry::default())),
            Ok(Place::Free) => {}
            Ok(Place::Emptied(folders)) => {
                let folders = folders.iter().map(|name| item.to.side.at(name));
                self.conflicts
                    .extend(folders.map(|folder| Item::to_delete(folder, Entry::default())));
            }
        }
        self.items.push(item);
    }
}

impl Item {
    fn to_delete(location: Location, entry: Entry) -> Self {
        Self {
            from: location.clone(),
            to: location,
            entry,
            present: None,
        }
    }
}

impl Contents {
    fn below(&self, folder: &[u8]) -> impl Iterator<Item = (&Vec<u8>, &Entry)> {
        let rest = self.entries.range(folder.to_vec()..);
        rest.take_while(move |(name, _)| name.starts_with(folder))
    }

    fn files_below(&self, folder: &[u8]) -> impl Iterator<Item = &Vec<u8>> {
        let files = self
            .below(folder)
            .filter(|(name, entry)| !is_folder_marker(name, entry));
        files.map(|(name, _)| name)
    }
}

fn as_folder(name: &[u8]) -> Vec<u8> {
    [name, b"/"].concat()
}

fn is_folder_marker(name: &[u8], entry: &Entry) -> bool {
    entry.bytes == 0 && name.last().is_none_or(|byte| *byte == b'/')
}
