//! Chooses the next random S3 requests of a model-based test, based on the buckets and objects that
//! exist.

use domain::usage::Quota;
use iam::access::lock::{Mode, Retention};
use s3::model::Versioning;
use s3_wire::settings::lifecycle::DAY_MS;
use sim::random::Random;

use super::members::MEMBERS;
use super::rules::{Action, Noise, Step};
use super::state::{BUCKETS, Bucket, KEYS, Name, State};
use crate::s3::USERS;

pub const GATEWAYS: usize = 2;

/// Returns one step, or all steps that remove a bucket.
pub fn steps(random: &mut Random, state: &State, now_ms: u64) -> Vec<Step> {
    let name = *random.pick(&BUCKETS);
    let mut step = Step {
        user: random.pick::<Name>(&USERS),
        member: random.chance(300).then(|| *random.pick(&MEMBERS)),
        gateway: random.below(GATEWAYS as u64) as usize,
        bucket: name,
        key: random.pick::<Name>(&KEYS),
        sse: *random.pick(&[None, None, None, None, Some("AES256"), Some("aws:kms")]),
        action: Action::CreateBucket {
            has_lock: random.chance(300),
        },
    };
    let Some(bucket) = state.get(name) else {
        return vec![step];
    };
    if random.chance(40) {
        return removal(name, bucket);
    }
    if !bucket.is_shared && random.chance(850) {
        step.user = owner(bucket);
    }

    // Most random steps are possible in this bucket. If one is not, draw again.
    loop {
        let action = match random.below(10) {
            0..2 => Some(on_settings(random)),
            2..4 => Some(on_key(random, state, now_ms)),
            4..7 => on_version(random, bucket, &mut step.key, now_ms),
            _ => on_upload(random, state, bucket, &mut step.key),
        };
        if let Some(action) = action {
            return vec![Step { action, ..step }];
        }
    }
}

/// Returns the steps with which the owner deletes all versions and then the bucket.
pub fn removal(name: Name, bucket: &Bucket) -> Vec<Step> {
    let deletes = bucket.versions().map(|(key, version)| {
        let delete = Action::Delete {
            version: Some(version.id()),
            if_size: None,
            bypass: true,
            in_batch: false,
        };
        (key, delete)
    });
    let step = |(key, action)| Step {
        user: owner(bucket),
        member: None,
        gateway: 0,
        bucket: name,
        key,
        sse: None,
        action,
    };
    let last = (KEYS[0], Action::DeleteBucket);
    deletes.chain([last]).map(step).collect()
}

pub fn owner(bucket: &Bucket) -> Name {
    USERS
        .into_iter()
        .find(|user| *user == bucket.owner)
        .unwrap()
}

/// Returns limits that are below the usage, or that one of the next writes reaches or just exceeds.
pub fn quota(random: &mut Random, bucket: &Bucket) -> Quota {
    let [bytes, objects] = bucket.usage();
    let bytes = bytes + random.pick(&[0, 700, 1399, 1400, 1724, 3200, 6000]);
    let objects = objects + random.below(4);
    Quota {
        bytes: random.chance(600).then_some(bytes.saturating_sub(700)),
        objects: random.chance(400).then_some(objects.saturating_sub(1)),
    }
}

fn on_settings(random: &mut Random) -> Action {
    match random.below(8) {
        0..2 => Action::SetVersioning(Versioning::Enabled),
        2 => Action::SetVersioning(Versioning::Suspended),
        3 => Action::SetLock(random.chance(700).then(|| mode(random))),
        4..6 => Action::Encrypt(random.chance(600)),
        _ => Action::Share(random.chance(500)),
    }
}

fn on_key(random: &mut Random, state: &State, now_ms: u64) -> Action {
    let source = (*random.pick(&BUCKETS), *random.pick(&KEYS));
    match random.below(10) {
        0 => Action::Put(noise(random), Some(retention(random, now_ms))),
        1..3 => Action::NativePut(noise(random)),
        3 => Action::NativeDelete,
        4..6 if state.contains_key(source.0) => Action::Copy(source),
        6..8 => Action::Delete {
            version: None,
            if_size: None,
            bypass: random.chance(300),
            in_batch: random.chance(700),
        },
        _ => Action::Put(noise(random), None),
    }
}

fn on_version(random: &mut Random, bucket: &Bucket, key: &mut Name, now_ms: u64) -> Option<Action> {
    let (found, version) = any(random, bucket.versions())?;
    let (version, bypass) = (version.id(), random.chance(400));
    *key = found;
    Some(match random.below(8) {
        0..2 => Action::Tag(version, random.below(100).to_string()),
        2..4 => Action::Retain {
            version,
            retention: retention(random, now_ms),
            bypass,
        },
        4 => Action::Hold(version, random.chance(400)),
        _ => Action::Delete {
            version: Some(version),
            if_size: random
                .chance(300)
                .then(|| noise(random).bytes().len() as u64),
            bypass,
            in_batch: random.chance(500),
        },
    })
}

fn on_upload(
    random: &mut Random,
    state: &State,
    bucket: &Bucket,
    key: &mut Name,
) -> Option<Action> {
    let Some((&id, upload)) = any(random, bucket.uploads.iter()).filter(|_| random.chance(900))
    else {
        return Some(Action::Begin);
    };
    *key = upload.key;
    let number = 1 + random.below(3) as u16;
    Some(match random.below(12) {
        0..3 => Action::Part(id, number, noise(random)),
        3..7 => {
            let source = (*random.pick(&BUCKETS), *random.pick(&KEYS));
            let size = state.get(source.0)?.current(source.1)?.size?;
            let range = (size > 0 && random.chance(300)).then(|| range(random, size));
            Action::CopyPart(id, number, source, range)
        }
        7 => Action::Abort(id),
        _ => {
            let parts = upload.parts.iter().filter(|_| random.chance(850));
            let parts: Vec<_> = parts.map(|(nth, part)| (*nth, part.etag.clone())).collect();
            return (!parts.is_empty()).then_some(Action::Complete(id, parts));
        }
    })
}

/// Returns a random, non-empty range within `size` bytes.
pub fn range(random: &mut Random, size: u64) -> std::ops::Range<u64> {
    let start = random.below(size);
    start..start + 1 + random.below(size - start)
}

fn any<T>(random: &mut Random, items: impl Iterator<Item = T>) -> Option<T> {
    let mut items: Vec<T> = items.collect();
    let count = items.len() as u64;
    (count > 0).then(|| items.swap_remove(random.below(count) as usize))
}

/// Returns content of up to five chunks, which is long enough for compression. There are few seeds,
/// so that objects share chunks.
fn noise(random: &mut Random) -> Noise {
    let length = *random.pick(&[0, 1, 700, 1024, 4500]);
    Noise(random.below(8), length)
}

fn mode(random: &mut Random) -> Mode {
    *random.pick(&[Mode::Governance, Mode::Compliance])
}

/// Returns a retention of whole seconds that is longer than the default one.
fn retention(random: &mut Random, now_ms: u64) -> Retention {
    Retention {
        mode: mode(random),
        until_ms: now_ms / 1000 * 1000 + (2 + random.below(5)) * DAY_MS,
    }
}
