//! The model: who may do what, and what it changes.

use std::ops::Range;

use iam::access::lock::{Mode, Retention};
use s3::model::{VersionId, Versioning};

use super::members::Member;
use super::state::{Bucket, Contents, NEW, Name, Owner, Part, State, Upload, Version};

/// A request of a user about a bucket, or about a key in it.
#[derive(Clone, Debug)]
pub struct Step {
    /// The account.
    pub user: Name,
    /// The user within it that signs the request, if the account does not.
    pub member: Option<Member>,
    pub gateway: usize,
    pub bucket: Name,
    pub key: Name,
    /// The encryption algorithm that a put, a copy or the beginning of an upload asks for. If a
    /// step that sets the default encryption has one, it also blocks SSE-C.
    pub sse: Option<Name>,
    pub action: Action,
}

/// Random bytes: their seed and their length. An odd seed gives compressible text.
#[derive(Clone, Copy, Debug)]
pub struct Noise(pub u64, pub usize);

/// The current version of a key in a bucket.
pub type Source = (Name, Name);

#[derive(Clone, Debug)]
pub enum Action {
    CreateBucket {
        has_lock: bool,
    },
    DeleteBucket,
    SetVersioning(Versioning),
    SetLock(Option<Mode>),
    Share(bool),
    Encrypt(bool),
    Put(Noise, Option<Retention>),
    NativePut(Noise),
    NativeDelete,
    Copy(Source),
    Delete {
        version: Option<VersionId>,
        /// The size that this version must have.
        if_size: Option<u64>,
        bypass: bool,
        in_batch: bool,
    },
    Tag(VersionId, String),
    Retain {
        version: VersionId,
        retention: Retention,
        bypass: bool,
    },
    Hold(VersionId, bool),
    Begin,
    Part(u64, u16, Noise),
    CopyPart(u64, u16, Source, Option<Range<u64>>),
    Complete(u64, Vec<(u16, String)>),
    Abort(u64),
}

/// The result of a step that the model allows.
#[derive(Debug)]
pub struct Effect {
    pub state: State,
    /// The bytes of the new version or part.
    pub bytes: Vec<u8>,
    /// Whether the store may also refuse the step.
    pub is_optional: bool,
}

impl Noise {
    pub fn bytes(self) -> Vec<u8> {
        let mut state = sim::random::Random::new(self.0).number() | 1;
        let mut bytes = testkit::entropy::random_bytes(&mut state, self.1);
        if self.0 % 2 == 1 {
            // With 16 letters, the text compresses to half of its length. So long objects are still
            // large enough for stripes.
            bytes.iter_mut().for_each(|byte| *byte = b'a' + *byte % 16);
        }
        bytes
    }
}

impl Bucket {
    fn admits(&self, user: Name) -> bool {
        self.owner == user || self.is_shared
    }

    /// Returns whether the bytes and the number of versions are each within the quota, or have not
    /// grown since `before`.
    fn obeys_quota(&self, before: [u64; 2]) -> bool {
        let (now, limits) = (self.usage(), [self.quota.bytes, self.quota.objects]);
        (0..2)
            .all(|nth| now[nth] <= before[nth] || limits[nth].is_none_or(|limit| now[nth] <= limit))
    }

    fn version(&mut self, key: Name, id: VersionId) -> Option<&mut Version> {
        self.keys
            .get_mut(key)?
            .iter_mut()
            .find(|version| version.id() == id)
    }

    /// Removes a version if it exists. Returns `None` if it is locked.
    fn remove(&mut self, key: Name, id: VersionId, bypass: bool) -> Option<()> {
        let Some(version) = self.version(key, id) else {
            return Some(());
        };
        let mode = version.retention.map(|retention| retention.mode);
        if version.is_held || mode.is_some_and(|mode| mode == Mode::Compliance || !bypass) {
            return None;
        }
        self.keys.get_mut(key)?.retain(|version| version.id() != id);
        self.keys.retain(|_, versions| !versions.is_empty());
        Some(())
    }

    /// Gives a key the object that it had, or none. Returns `None` if a rule forbids that.
    pub fn restore(&mut self, key: Name, then: Option<&Version>) -> Option<()> {
        let mut old = self.keys.get(key).into_iter().flatten().skip(1);
        require(
            self.versioning != Versioning::Suspended
                || old.all(|version| version.has_id || version.size.is_none()),
        )?;
        let (Some(then), before) = (then, self.usage()) else {
            return self.write(key, None, None);
        };

        self.write(key, then.size, then.retention)?;
        let new = &mut self.keys.get_mut(key)?[0];
        new.is_held = then.is_held;
        new.is_encrypted = then.is_encrypted || self.is_encrypted;
        new.tag.clone_from(&then.tag);
        require(self.obeys_quota(before))
    }

    /// Writes a version. Without a size, deletes the key.
    fn write(&mut self, key: Name, size: Option<u64>, own: Option<Retention>) -> Option<()> {
        if self.versioning != Versioning::Enabled {
            self.remove(key, VersionId::Null, false)?;
        }
        if size.is_none() && self.versioning == Versioning::Never {
            return Some(());
        }
        let until_ms = NEW;
        let default = size.and(self.default);
        let version = Version {
            at: NEW,
            has_id: self.versioning == Versioning::Enabled,
            size,
            retention: own.or(default.map(|mode| Retention { mode, until_ms })),
            ..Version::default()
        };
        self.keys.entry(key).or_default().insert(0, version);
        Some(())
    }
}

impl Step {
    /// Returns what the step changes in `state`, or `None` if it must change nothing.
    pub fn effect(&self, state: &State, contents: &Contents) -> Option<Effect> {
        require(self.is_within_policies(state))?;
        let mut effect = Effect {
            state: state.clone(),
            bytes: self.bytes(state, contents)?,
            is_optional: false,
        };
        match (&self.action, effect.state.get_mut(self.bucket)) {
            (Action::CreateBucket { has_lock }, None) => {
                let versioning = [Versioning::Never, Versioning::Enabled][usize::from(*has_lock)];
                let bucket = Bucket {
                    owner: self.user.into(),
                    has_lock: *has_lock,
                    ignores_public_acls: true,
                    versioning,
                    ..Bucket::default()
                };
                effect.state.insert(self.bucket, bucket);
            }
            (Action::DeleteBucket, Some(bucket)) => {
                require(bucket.owner == self.user && bucket.keys.is_empty())?;
                effect.state.remove(self.bucket);
            }
            (
                Action::SetVersioning(_)
                | Action::SetLock(_)
                | Action::Share(_)
                | Action::Encrypt(_),
                Some(bucket),
            ) => {
                self.change_settings(bucket)?;
            }
            (Action::CreateBucket { .. }, Some(_)) | (_, None) => return None,
            (_, Some(bucket)) => {
                // The native API has no users: its keys are those of the operator.
                let is_native = matches!(self.action, Action::NativePut(_) | Action::NativeDelete);
                // As in AWS, the account that began an upload can always abort it.
                let is_own = |id| {
                    bucket.uploads.get(id).is_some_and(|upload| {
                        self.member.is_none() && upload.initiator == self.user
                    })
                };
                let aborts_own = matches!(&self.action, Action::Abort(id) if is_own(id));
                require(is_native || aborts_own || bucket.admits(self.user))?;
                effect.is_optional = self.is_optional(bucket);
                let before = bucket.usage();
                let size = effect.bytes.len() as u64;
                self.change_objects(bucket, size, self.copies_encrypted(state))?;
                require(bucket.obeys_quota(before))?;
            }
        }
        Some(effect)
    }

    /// Returns whether the step copies from an encrypted object.
    fn copies_encrypted(&self, state: &State) -> bool {
        let (Action::Copy((bucket, key)) | Action::CopyPart(_, _, (bucket, key), _)) = &self.action
        else {
            return false;
        };
        let source = state.get(bucket).and_then(|bucket| bucket.current(key));
        source.is_some_and(|version| version.is_encrypted)
    }

    /// Returns the bytes that the step writes, or `None` if the user cannot get them.
    fn bytes(&self, state: &State, contents: &Contents) -> Option<Vec<u8>> {
        let source = |(bucket, key): &Source| {
            let bucket = state
                .get(bucket)
                .filter(|bucket| bucket.admits(self.user))?;
            contents.get(&Owner::Version(bucket.current(key)?.at))
        };
        Some(match &self.action {
            Action::Put(noise, _) | Action::NativePut(noise) | Action::Part(_, _, noise) => {
                noise.bytes()
            }
            Action::Copy(from) | Action::CopyPart(_, _, from, None) => source(from)?.clone(),
            Action::CopyPart(_, _, from, Some(range)) => {
                let range = range.start as usize..range.end as usize;
                source(from)?.get(range)?.to_vec()
            }
            Action::Complete(id, parts) => {
                let upload = state.get(self.bucket)?.uploads.get(id)?;
                let mut bytes = Vec::new();
                for (number, etag) in parts {
                    require(upload.parts.get(number)?.etag == *etag)?;
                    bytes.extend(&contents[&Owner::Part(*id, *number)]);
                }
                bytes
            }
            _ => Vec::new(),
        })
    }

    fn change_settings(&self, bucket: &mut Bucket) -> Option<()> {
        require(bucket.owner == self.user)?;
        match self.action {
            Action::SetVersioning(versioning) => bucket.versioning = versioning,
            Action::SetLock(default) => (bucket.has_lock, bucket.default) = (true, default),
            Action::Encrypt(is_encrypted) => {
                bucket.is_encrypted = is_encrypted;
                bucket.blocks_client_keys = is_encrypted && self.sse.is_some();
            }
            Action::Share(is_shared) => bucket.is_shared = is_shared,
            _ => unreachable!("{self:?} changes no setting"),
        }
        require(!bucket.has_lock || bucket.versioning == Versioning::Enabled)
    }

    /// Returns whether the store may either accept or refuse the step. A stricter retention mode
    /// needs the governance bypass only while the wall clock says that the retention lasts.
    fn is_optional(&self, bucket: &mut Bucket) -> bool {
        let Action::Retain {
            version, retention, ..
        } = self.action
        else {
            return false;
        };
        let old = bucket
            .version(self.key, version)
            .and_then(|version| version.retention);
        old.is_some_and(|old| old.mode != retention.mode)
    }

    fn change_objects(&self, bucket: &mut Bucket, size: u64, copies_encrypted: bool) -> Option<()> {
        let (key, has_lock) = (self.key, bucket.has_lock);
        let is_encrypted = match &self.action {
            Action::Part(id, ..) | Action::CopyPart(id, ..) | Action::Complete(id, _) => {
                let is_encrypted = bucket.uploads.get(id)?.is_encrypted;
                require(is_encrypted || !bucket.is_encrypted && !copies_encrypted)?;
                is_encrypted
            }
            Action::NativePut(_) => bucket.is_encrypted,
            _ => bucket.is_encrypted || self.sse.is_some() || copies_encrypted,
        };
        match &self.action {
            Action::Put(_, retention) => {
                require(has_lock || retention.is_none())?;
                bucket.write(key, Some(size), *retention)?;
            }
            Action::NativePut(_) | Action::Copy(_) => bucket.write(key, Some(size), None)?,
            Action::NativeDelete => {
                bucket.current(key)?;
                bucket.write(key, None, None)?;
            }
            Action::Delete {
                version,
                if_size,
                bypass,
                ..
            } => match version {
                Some(id) => {
                    let size = bucket.version(key, *id).map(|version| version.size);
                    require(if_size.is_none() || size.is_none_or(|size| size == *if_size))?;
                    bucket.remove(key, *id, *bypass)?;
                }
                None => bucket.write(key, None, None)?,
            },
            Action::Tag(id, _) | Action::Hold(id, _) | Action::Retain { version: id, .. } => {
                let version = bucket
                    .version(key, *id)
                    .filter(|version| version.size.is_some())?;
                self.change_version(version, has_lock)?;
            }
            Action::Begin => {
                let (id, parts) = Default::default();
                bucket.uploads.insert(
                    NEW,
                    Upload {
                        id,
                        initiator: self.initiator(),
                        key,
                        is_encrypted,
                        parts,
                    },
                );
            }
            Action::Part(id, number, _) | Action::CopyPart(id, number, ..) => {
                let (at, etag) = (NEW, String::new());
                let parts = &mut bucket.uploads.get_mut(id)?.parts;
                parts.insert(*number, Part { at, size, etag });
            }
            Action::Complete(id, _) => {
                bucket.uploads.remove(id)?;
                bucket.write(key, Some(size), None)?;
            }
            Action::Abort(id) => drop(bucket.uploads.remove(id)?),
            _ => unreachable!("{self:?} changes no object"),
        }
        let versions = bucket.keys.get_mut(key).into_iter().flatten();
        for new in versions.filter(|version| version.at == NEW && version.size.is_some()) {
            new.is_encrypted = is_encrypted;
        }
        Some(())
    }

    fn change_version(&self, version: &mut Version, has_lock: bool) -> Option<()> {
        match &self.action {
            Action::Tag(_, tag) => version.tag = Some(tag.clone()),
            Action::Hold(_, is_held) => {
                require(has_lock)?;
                version.is_held = *is_held;
            }
            Action::Retain {
                retention, bypass, ..
            } => {
                let is_allowed = version.retention.is_none_or(|old| {
                    let is_softer =
                        (old.mode, retention.mode) == (Mode::Compliance, Mode::Governance);
                    let is_weaker = is_softer || retention.until_ms < old.until_ms;
                    !is_weaker || (*bypass && old.mode == Mode::Governance)
                });
                require(has_lock && is_allowed)?;
                version.retention = Some(*retention);
            }
            _ => unreachable!("{self:?} changes no version"),
        }
        Some(())
    }
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}
