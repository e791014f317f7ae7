//! The responses of a bucket that executes one request at a time.
//!
//! A copy takes two steps: it reads its source, and later writes its target. A copy of an object
//! onto itself must still find the same content in its second step, because it would otherwise undo
//! a put.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::model::final_states;

/// The key of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    A,
    B,
}

/// A request. Contents and the values of tags are numbers.
#[derive(Clone, Copy, Debug)]
pub enum Request {
    CreateBucket,
    DeleteBucket,
    ListObjects,
    BeginUpload,
    ListUploads,
    /// Writes an object that has this number as its content and as its tag.
    Put(Key, u64),
    Get(Key),
    Delete(Key),
    /// Copies the content and the tag from the first key to the second.
    Copy(Key, Key),
    SetTag(Key, Option<u64>),
    GetTag(Key),
    /// Sets the ACL `public-read` or `private`.
    SetPublic(Key, bool),
    GetPublic(Key),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    Done,
    Content(u64),
    Tag(Option<u64>),
    Public(bool),
    Keys(Vec<Key>),
    Uploads(usize),
    /// The request was refused with this S3 error code.
    Refused(String),
    /// A put was authorized with outdated settings of the bucket, and has had no effect.
    SendAgain,
    /// The request may or may not take effect, even later. The value is the error.
    Unknown(String),
}

/// A request and its response. `begun` and `ended` are values of a counter that only increases.
#[derive(Clone, Debug)]
pub struct Event {
    pub begun: u64,
    pub ended: u64,
    pub request: Request,
    pub response: Response,
}

impl Event {
    pub fn is_unknown(&self) -> bool {
        matches!(self.response, Response::Unknown(_))
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..{}: ", self.begun, self.ended)?;
        write!(f, "{:?} -> {:?}", self.request, self.response)
    }
}

/// The states that the store can be in.
pub struct Model(BTreeSet<State>);

impl Default for Model {
    fn default() -> Self {
        Self([State::default()].into())
    }
}

impl Model {
    /// Adds completed requests. Returns an error if no order of them explains the responses.
    pub fn settle(&mut self, events: &[Event]) -> Result<(), String> {
        let after = self.after(events);
        if after.is_empty() {
            return Err(self.explain(events));
        }
        self.0 = after;
        Ok(())
    }

    fn after(&self, events: &[Event]) -> BTreeSet<State> {
        let mut steps = Vec::new();
        for event in events {
            if let Request::Copy(source, _) = event.request {
                steps.push((event, Some(source)));
            }
            steps.push((event, None));
        }
        let span = |event: &Event| {
            let ended = if event.is_unknown() {
                u64::MAX
            } else {
                event.ended
            };
            event.begun..ended
        };
        let spans: Vec<_> = steps.iter().map(|(event, _)| span(event)).collect();
        final_states(&self.0, &spans, |state, nth| match steps[nth] {
            (event, Some(source)) => vec![state.with_source(event, source)],
            (event, None) => state.after(event),
        })
    }

    /// Names the first response that no order explains, even if the requests that were still
    /// running at that time may have had any result.
    fn explain(&self, events: &[Event]) -> String {
        let mut events = events.to_vec();
        events.sort_by_key(|event| event.ended);
        let is_wrong = |last: &&Event| {
            let mut begun = events.clone();
            begun.retain(|event| event.begun < last.ended);
            for event in begun.iter_mut().filter(|event| event.ended > last.ended) {
                event.response = Response::Unknown(String::new());
            }
            self.after(&begun).is_empty()
        };
        let wrong = events.iter().find(is_wrong);
        let wrong = wrong.expect("the search up to the last response covers all events");
        format!("no order explains {wrong}\n  before: {:?}", self.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Object {
    content: u64,
    tag: Option<u64>,
    is_public: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Bucket {
    objects: BTreeMap<Key, Object>,
    uploads: usize,
}

/// A result, or the S3 error code of a refusal.
type Refusable<T> = Result<T, &'static str>;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    bucket: Option<Bucket>,
    /// What each running copy has read, by the start of its request.
    sources: BTreeMap<u64, Refusable<Object>>,
}

impl State {
    /// Returns the state after a copy has read its source.
    fn with_source(&self, copy: &Event, source: Key) -> Self {
        let mut next = self.clone();
        let found = next.object(source).map(|object| *object);
        next.sources.insert(copy.begun, found);
        next
    }

    /// Returns the possible states after `event`. Returns none if its response would be wrong.
    fn after(&self, event: &Event) -> Vec<Self> {
        let mut unchanged = self.clone();
        let source = unchanged.sources.remove(&event.begun);
        if matches!(event.request, Request::Copy(..)) && source.is_none() {
            return Vec::new();
        }

        let mut changed = unchanged.clone();
        let right = changed.execute(event.request, source);
        let right = right.unwrap_or_else(|code| Response::Refused(code.into()));
        match &event.response {
            Response::Unknown(_) => vec![unchanged, changed],
            Response::SendAgain => vec![unchanged],
            response if *response == right => vec![changed],
            _ => Vec::new(),
        }
    }

    fn execute(
        &mut self,
        request: Request,
        source: Option<Refusable<Object>>,
    ) -> Refusable<Response> {
        match request {
            // The owner of an existing bucket gets a success too.
            Request::CreateBucket => _ = self.bucket.get_or_insert_default(),
            Request::DeleteBucket if self.bucket()?.objects.is_empty() => self.bucket = None,
            Request::DeleteBucket => return Err("BucketNotEmpty"),
            Request::ListObjects => {
                let keys = self.bucket()?.objects.keys();
                return Ok(Response::Keys(keys.copied().collect()));
            }
            Request::BeginUpload => self.bucket()?.uploads += 1,
            Request::ListUploads => return Ok(Response::Uploads(self.bucket()?.uploads)),
            Request::Put(key, number) => self.put(key, number, Some(number))?,
            Request::Get(key) => return Ok(Response::Content(self.object(key)?.content)),
            Request::Delete(key) => _ = self.bucket()?.objects.remove(&key),
            Request::Copy(from, to) => {
                let source = source.expect("a copy reads its source first")?;
                if from == to && self.object(to)?.content != source.content {
                    return Err("the copy must read its source again");
                }
                self.put(to, source.content, source.tag)?;
            }
            Request::SetTag(key, tag) => self.object(key)?.tag = tag,
            Request::GetTag(key) => return Ok(Response::Tag(self.object(key)?.tag)),
            Request::SetPublic(key, is_public) => self.object(key)?.is_public = is_public,
            Request::GetPublic(key) => return Ok(Response::Public(self.object(key)?.is_public)),
        }
        Ok(Response::Done)
    }

    fn put(&mut self, key: Key, content: u64, tag: Option<u64>) -> Refusable<()> {
        let object = Object {
            content,
            tag,
            is_public: false,
        };
        self.bucket()?.objects.insert(key, object);
        Ok(())
    }

    fn bucket(&mut self) -> Refusable<&mut Bucket> {
        self.bucket.as_mut().ok_or("NoSuchBucket")
    }

    fn object(&mut self, key: Key) -> Refusable<&mut Object> {
        self.bucket()?.objects.get_mut(&key).ok_or("NoSuchKey")
    }
}
