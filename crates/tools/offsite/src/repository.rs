//! The points and notes of a target, and the lists of the chunks that points need.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use api::AdminError;
use domain::ChunkId;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::context::Context;
use crate::format::{MAX_RECORD_BYTES, NOTES, Name, Note, PACKS, POINTS, Point, listed_ids};
use crate::keys::{self, TargetKey};
use crate::packs::{self, PackFiles, Packs, SMALL_READS};

/// An open target.
pub struct Repository {
    pub(crate) context: Context,
    pub(crate) key: TargetKey,
    /// The points that have not expired, without their field `backup`.
    pub points: BTreeMap<Name, Point>,
    pub(crate) notes: BTreeMap<Name, Note>,
    /// All files of points and of notes with their sizes, damaged ones too.
    pub(crate) point_files: BTreeMap<Name, u64>,
    pub(crate) note_files: BTreeMap<Name, u64>,
}

/// The state of the chunks that a point and its bases list, from good to bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Listed {
    Sound,
    /// Some are only in retired or damaged packs, and can still be read.
    Weak,
    Lost,
    /// A list or a base is lost.
    Unknown,
}

impl Repository {
    /// Reads the points of an existing target.
    pub async fn open(context: Context) -> Result<Self> {
        let empty = || AdminError::NotFound("the target has no backup; is it mounted?".into());
        let key = TargetKey::find(&context).await?.ok_or_else(empty)?;
        Self::with_key(context, key).await
    }

    pub(crate) async fn with_key(context: Context, key: TargetKey) -> Result<Self> {
        let mut this = Self {
            note_files: packs::list(&context, NOTES).await?,
            point_files: packs::list(&context, POINTS).await?,
            context,
            key,
            points: BTreeMap::new(),
            notes: BTreeMap::new(),
        };
        this.notes = this.read_all(NOTES, &this.note_files, |note| note).await?;
        let short = |point| Point {
            backup: String::new(),
            ..point
        };
        this.points = this.read_all(POINTS, &this.point_files, short).await?;
        let first = this.next_note().first_point;
        this.points.retain(|name, _| name.number >= first);
        Ok(this)
    }

    /// Returns the newest point that has no change after this time.
    pub fn point_at(&self, time_ms: u64) -> Option<Name> {
        let found = self
            .points
            .iter()
            .rfind(|(_, point)| point.time_ms <= time_ms);
        found.map(|(name, _)| *name)
    }

    /// Returns whether the last check of a point has passed. `None` if it had none.
    pub fn has_passed(&self, point: Name) -> Option<bool> {
        let last = self
            .notes
            .values()
            .rfind(|note| note.checked == Some(point));
        last.map(|note| note.failure.is_none())
    }

    /// Returns the point of the last check, and the damage that this check has found.
    pub fn last_damage(&self) -> Option<(Name, &str)> {
        let last = self.notes.values().rfind(|note| note.checked.is_some())?;
        last.checked.zip(last.problem.as_deref())
    }

    /// Returns the bytes of all packs.
    pub async fn size(&self) -> Result<u64> {
        Ok(packs::list(&self.context, PACKS).await?.values().sum())
    }

    /// Names the files of keys, points and notes that are damaged or missing.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = self.lost_points();
        let notes = self.next_note().first_note..self.next_note_number();
        problems.extend(lost(NOTES, notes, &self.note_files, &self.notes));
        let used: BTreeSet<_> = self.points.values().map(|point| &point.key_id).collect();
        let given: BTreeSet<_> = self.context.keys.iter().map(|key| key.id()).collect();
        let bad = given
            .iter()
            .filter(|id| used.contains(id) && !self.key.stored.contains(id));
        problems.extend(bad.map(|id| format!("{} is missing or damaged", keys::path(id))));
        problems
    }

    pub(crate) fn lost_points(&self) -> Vec<String> {
        let expected = self.next_note().first_point..self.next_point_number();
        lost(POINTS, expected, &self.point_files, &self.points)
    }

    pub(crate) async fn packs(&self) -> Result<Packs> {
        let notes = self.notes.values();
        let retired = notes.flat_map(|note| note.retired.iter().map(|name| (*name, note.time_ms)));
        let files = PackFiles {
            context: self.context.clone(),
            key: self.key.clone(),
        };
        Packs::load(files, &retired.collect()).await
    }

    /// Returns `false` if another process has checked or pruned, or the target was exchanged.
    pub(crate) async fn is_current(&self) -> Result<bool> {
        let newest = self.points.keys().next_back().map(|name| name.path(POINTS));
        for path in self
            .key
            .stored
            .iter()
            .map(|id| keys::path(id))
            .chain(newest)
        {
            if self.context.target.get(&path, 0..1).await?.is_none() {
                return Ok(false);
            }
        }
        Ok(packs::list(&self.context, NOTES).await? == self.note_files)
    }

    pub(crate) fn next_point_number(&self) -> u64 {
        let checked = self.notes.values().flat_map(|note| &note.checked);
        let last = self.point_files.keys().chain(checked).max();
        last.map_or(1, |name| name.number + 1)
            .max(self.next_note().first_point)
    }

    pub(crate) fn next_note_number(&self) -> u64 {
        let named = self.points.values().map(|point| point.last_note);
        let last = self
            .note_files
            .keys()
            .map(|name| name.number)
            .chain(named)
            .max();
        last.unwrap_or(0).saturating_add(1)
    }

    /// Returns a note that repeats what has expired, so that older notes can be deleted.
    pub(crate) fn next_note(&self) -> Note {
        let highest = |field: fn(&Note) -> u64| self.notes.values().map(field).max();
        Note {
            time_ms: self.context.clock.wall_ms(),
            anchor: highest(|note| note.anchor).unwrap_or(0),
            first_point: highest(|note| note.first_point).unwrap_or(1),
            first_note: highest(|note| note.first_note).unwrap_or(1),
            ..Note::default()
        }
    }

    pub(crate) async fn add_note(&mut self, note: Note) -> Result<()> {
        let (name, size) = self.write(NOTES, self.next_note_number(), &note).await?;
        self.note_files.insert(name, size);
        self.notes.insert(name, note);
        Ok(())
    }

    pub(crate) async fn add_point(&mut self, mut point: Point) -> Result<Name> {
        let (name, size) = self.write(POINTS, self.next_point_number(), &point).await?;
        point.backup = String::new();
        self.point_files.insert(name, size);
        self.points.insert(name, point);
        Ok(name)
    }

    /// Reads all fields of a point.
    pub(crate) async fn whole_point(&self, name: Name) -> Result<Point> {
        let size = self.point_files.get(&name).copied().unwrap_or(0);
        let point = self.read(&name.path(POINTS), size).await?;
        point.with_context(|| format!("{} is missing or damaged", name.path(POINTS)))
    }

    /// Returns a point and its bases as far as they exist, oldest first.
    pub(crate) fn chain(&self, newest: Name) -> Vec<Name> {
        let base = |name: &Name| self.points.get(name)?.base.filter(|base| base < name);
        let all = std::iter::successors(Some(newest), base);
        let mut chain: Vec<_> = all.filter(|name| self.points.contains_key(name)).collect();
        chain.reverse();
        chain
    }

    /// Marks exactly the chunks that these points list. Bases must come first.
    pub(crate) async fn mark(
        &self,
        packs: &Packs,
        points: &[Name],
    ) -> Result<BTreeMap<Name, Listed>> {
        packs.index.clear_marks();
        let own = stream::iter(points).map(|name| mark_lists(packs, &self.points[name]));
        let mut own = own.buffered(SMALL_READS).zip(stream::iter(points));
        let mut states = BTreeMap::new();
        while let Some((state, name)) = own.next().await {
            let of_base = |base| states.get(&base).copied().unwrap_or(Listed::Unknown);
            let inherited = self.points[name].base.map_or(Listed::Sound, of_base);
            states.insert(*name, inherited.max(state?));
            self.context.say(format!(
                "reading lists: {} of {}",
                states.len(),
                points.len()
            ));
        }
        Ok(states)
    }

    async fn write(
        &self,
        folder: &str,
        number: u64,
        value: &impl Serialize,
    ) -> Result<(Name, u64)> {
        let name = Name {
            number,
            random: self.context.entropy.u128(),
        };
        let path = name.path(folder);
        let file = self.key.cipher(&path).seal_document(value);
        let size = file.len() as u64;
        let is_valid = size <= MAX_RECORD_BYTES && Name::of_path(&path).is_some();
        anyhow::ensure!(is_valid, "{path} would exceed the limits of the format");
        self.context.target.put(&path, file).await?;
        Ok((name, size))
    }

    async fn read<T: DeserializeOwned>(&self, path: &str, size: u64) -> Result<Option<T>> {
        if !(1..=MAX_RECORD_BYTES).contains(&size) {
            return Ok(None);
        }
        let file = self.context.target.get(path, 0..size).await?;
        Ok(file.and_then(|file| self.key.cipher(path).open_document(&file)))
    }

    async fn read_all<T: DeserializeOwned>(
        &self,
        folder: &str,
        files: &BTreeMap<Name, u64>,
        keep: fn(T) -> T,
    ) -> Result<BTreeMap<Name, T>> {
        let reads = stream::iter(files.iter().enumerate()).map(async |(nth, (name, size))| {
            self.context
                .say(format!("reading {folder}: {nth} of {}", files.len()));
            let read = self.read(&name.path(folder), *size).await?;
            anyhow::Ok(read.map(|value| (*name, keep(value))))
        });
        let all: Vec<_> = reads.buffered(SMALL_READS).try_collect().await?;
        Ok(all.into_iter().flatten().collect())
    }
}

async fn mark_lists(packs: &Packs, point: &Point) -> Result<Listed> {
    let mut state = Listed::Sound;
    for text in &point.lists {
        let own: ChunkId = text.parse()?;
        let Some(list) = packs.read_any(&own).await? else {
            state = Listed::Unknown;
            continue;
        };
        for id in listed_ids(&list).chain([own]) {
            packs.index.mark(&id);
            if state < Listed::Lost && !packs.has_sound(&id) {
                state = if packs.has(&id).await? {
                    Listed::Weak
                } else {
                    Listed::Lost
                };
            }
        }
    }
    Ok(state)
}

/// Names the damaged files among the `expected` numbers, and the first missing ones.
fn lost<T>(
    folder: &str,
    expected: std::ops::Range<u64>,
    files: &BTreeMap<Name, u64>,
    intact: &BTreeMap<Name, T>,
) -> Vec<String> {
    let damaged = files
        .keys()
        .filter(|name| expected.contains(&name.number) && !intact.contains_key(name));
    let mut lost: Vec<_> = damaged
        .map(|name| format!("{} is damaged", name.path(folder)))
        .collect();
    let present: BTreeSet<_> = files.keys().map(|name| name.number).collect();
    let missing = expected
        .filter(|number| !present.contains(number))
        .take(100);
    lost.extend(missing.map(|number| format!("{folder}/{number:010}-* is missing")));
    lost
}
