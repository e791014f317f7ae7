//! Random requests to the gateway, and the conversion of their responses for the model.

use std::time::Duration;

use api::conditions::ReadPart;
use bytes::Bytes;
use domain::change::{Precondition, Refusal};
use domain::record::ObjectName;
use domain::{BucketName, ObjectKey};
use futures_util::{Stream, TryStreamExt, stream};
use objects::{GetRequest, ObjectError, Objects, PutRequest};
use sim::random::Random;

use crate::contents::Contents;
use crate::model::{Asked, Key, Model, Outcome, Version, etag_of, short, show};

/// Bucket of all objects.
pub const BUCKET: &str = "sim";

/// A request that was chosen but not sent yet.
#[derive(Clone, Debug)]
pub struct Request {
    /// Key of the object.
    pub key: Key,
    /// Delay after the start of its batch.
    pub after: Duration,
    /// Time after which the client disconnects, if it does.
    pub disconnect_after: Option<Duration>,
    /// The operation.
    pub what: What,
}

/// The operation of a request.
#[derive(Clone, Debug)]
pub enum What {
    /// Stores an object.
    Put(Put),
    /// Deletes an object.
    Delete(Precondition),
    /// Reads an object or a part of it.
    Get {
        /// The part.
        part: ReadPart,
        /// The read quorum: the number of copies that the gateway must read and find equal.
        quorum: u8,
        /// Pause of the reader after each piece.
        pause: Duration,
    },
    /// Reads the metadata of an object.
    Head,
}

/// A put whose body arrives in pieces.
#[derive(Clone, Debug)]
pub struct Put {
    bytes: Bytes,
    etag: String,
    when: Precondition,
    /// Size of the pieces in bytes.
    piece_bytes: usize,
    /// Pause before each piece.
    pause: Duration,
    /// Whether the request contains the length.
    announced: bool,
    /// Number of the piece at which the connection breaks.
    breaks_at: Option<usize>,
}

/// The response to a request.
#[derive(Clone, Debug)]
pub struct ClientResponse {
    /// The response in the form of the model.
    pub outcome: Outcome,
    /// An error that is only allowed while there is a fault.
    pub trouble: Option<String>,
}

impl Request {
    /// Returns a random request for one of `keys`. If `slow` is set, it takes seconds, so that
    /// other requests overlap with it.
    pub fn draw(
        random: &mut Random,
        keys: &[Key],
        contents: &Contents,
        model: &Model,
        slow: bool,
    ) -> Self {
        let key = random.pick(keys).clone();
        let what = match random.below(100) {
            0..45 => What::Put(Put::draw(random, &key, contents, model, slow)),
            45..60 => What::Delete(precondition(random, &key, contents, model, 150)),
            60..90 => What::Get {
                part: part(random, contents),
                quorum: if random.chance(100) { 2 } else { 1 },
                pause: if slow {
                    Duration::from_millis(random.below(4000))
                } else {
                    Duration::ZERO
                },
            },
            _ => What::Head,
        };

        let disconnect_after = random
            .chance(15)
            .then(|| random.below(if slow { 5000 } else { 20 }));
        let disconnect_after = disconnect_after.map(Duration::from_millis);
        Self {
            key,
            after: Duration::ZERO,
            disconnect_after,
            what,
        }
    }

    /// Returns a request that reads the whole object.
    pub fn whole(key: Key) -> Self {
        Self::plain(
            key,
            What::Get {
                part: ReadPart::Whole,
                quorum: 1,
                pause: Duration::ZERO,
            },
        )
    }

    /// Returns an unconditional delete.
    pub fn delete(key: Key) -> Self {
        Self::plain(key, What::Delete(Precondition::default()))
    }

    /// Returns a delete of an object, and a slow put of the same bytes some seconds later. So its
    /// chunks become garbage and are needed again while they are being deleted. Returns nothing if
    /// no object has more than one chunk.
    pub fn rebirth(
        random: &mut Random,
        keys: &[Key],
        contents: &Contents,
        model: &Model,
    ) -> Vec<Self> {
        let versions = |key: &Key| {
            model
                .states(key)
                .into_iter()
                .flatten()
                .next()
                .map(|version| (key.clone(), version))
        };

        let long = |version: &Version| version.bytes.len() > contents.chunk_bytes();
        let candidates: Vec<_> = model
            .keys()
            .filter_map(versions)
            .filter(|(_, version)| long(version))
            .collect();
        if candidates.is_empty() {
            return Vec::new();
        }
        let (key, version) = random.pick(&candidates).clone();
        let pieces = version.bytes.len().div_ceil(contents.chunk_bytes()) as u64;
        let put = Put {
            etag: version.etag,
            when: Precondition::default(),
            piece_bytes: contents.chunk_bytes(),
            pause: Duration::from_millis((2000 + random.below(10_000)) / pieces),
            announced: true,
            breaks_at: None,
            bytes: version.bytes,
        };

        let after = Duration::from_millis(random.below(9000));
        let put = Self {
            after,
            ..Self::plain(random.pick(keys).clone(), What::Put(put))
        };

        vec![Self::delete(key), put]
    }

    fn plain(key: Key, what: What) -> Self {
        Self {
            key,
            after: Duration::ZERO,
            disconnect_after: None,
            what,
        }
    }

    /// Returns the request in the form of the model.
    pub fn asked(&self) -> Asked {
        match &self.what {
            What::Put(put) => Asked::Put {
                bytes: put.bytes.clone(),
                etag: put.etag.clone(),
                when: put.when.clone(),
            },
            What::Delete(when) => Asked::Delete { when: when.clone() },
            What::Get { .. } | What::Head => Asked::Look,
        }
    }

    /// Sends the request. Returns an error if the response is wrong whatever the state of the
    /// store, for example if it acknowledges an incomplete body.
    pub async fn make(&self, objects: &Objects) -> Result<ClientResponse, String> {
        let made = async {
            match &self.what {
                What::Put(put) => put.make(objects, name(&self.key)).await,
                What::Delete(when) => Ok(deleted(
                    objects.delete(&name(&self.key), when.clone()).await,
                )),
                What::Get {
                    part,
                    quorum,
                    pause,
                } => get(objects, name(&self.key), *part, *quorum, *pause).await,
                What::Head => Ok(match objects.head(&name(&self.key)).await {
                    Ok(head) => ClientResponse::plain(seen(&head, None)),
                    Err(error) => not_seen(error),
                }),
            }
        };

        match self.disconnect_after {
            None => made.await,
            Some(disconnect_after) => {
                let gone = ClientResponse::plain(Outcome::Unknown);
                tokio::time::timeout(disconnect_after, made)
                    .await
                    .unwrap_or(Ok(gone))
            }
        }
    }
}

impl std::fmt::Display for Request {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} ", String::from_utf8_lossy(&self.key))?;
        match &self.what {
            What::Put(Put {
                bytes,
                etag,
                when,
                piece_bytes,
                pause,
                breaks_at,
                ..
            }) => {
                write!(
                    f,
                    "put {} bytes {} {}in pieces of {piece_bytes}",
                    bytes.len(),
                    short(etag),
                    show(when)
                )?;
                write!(f, " every {pause:?}")?;
                breaks_at.map_or(Ok(()), |piece| write!(f, ", breaks at {piece}"))
            }
            What::Delete(when) => write!(f, "delete {}", show(when)),
            What::Get {
                part,
                quorum,
                pause,
            } => write!(f, "get {part:?} of {quorum} copies, pause {pause:?}"),
            What::Head => write!(f, "head"),
        }?;

        self.disconnect_after
            .map_or(Ok(()), |after| write!(f, ", disconnects after {after:?}"))
    }
}

impl ClientResponse {
    fn plain(outcome: Outcome) -> Self {
        Self {
            outcome,
            trouble: None,
        }
    }

    fn trouble(outcome: Outcome, error: &ObjectError) -> Self {
        Self {
            outcome,
            trouble: Some(error.to_string()),
        }
    }
}

impl Put {
    fn draw(
        random: &mut Random,
        key: &Key,
        contents: &Contents,
        model: &Model,
        slow: bool,
    ) -> Self {
        let bytes = contents.draw(random);
        let piece_bytes = *random.pick(&[
            usize::MAX,
            contents.chunk_bytes(),
            contents.chunk_bytes() / 2 + 7,
        ]);
        let pause = if slow {
            let most_ms = *random.pick(&[1000, 3000, 3000, 20_000]);
            Duration::from_millis(random.below(most_ms))
        } else {
            Duration::ZERO
        };

        let pieces = bytes.len() / piece_bytes.min(bytes.len().max(1)) + 1;
        Self {
            etag: etag_of(&bytes, contents.chunk_bytes()),
            when: precondition(random, key, contents, model, 200),
            piece_bytes,
            pause,
            announced: random.chance(700),
            breaks_at: random
                .chance(60)
                .then(|| random.below(pieces as u64) as usize),
            bytes,
        }
    }

    async fn make(&self, objects: &Objects, name: ObjectName) -> Result<ClientResponse, String> {
        let request = PutRequest {
            name,
            length: self.announced.then_some(self.bytes.len() as u64),
            content_type: "application/octet-stream".into(),
            user_metadata: Vec::new(),
            when: self.when.clone(),
            keep: Default::default(),
            accepts_store_scheme: false,
            write_quorum: None,
            chunk_mode: None,
            make_bucket: true,
        };

        match objects.put(request, Box::pin(self.body())).await {
            Ok(_) if self.breaks_at.is_some() && !self.bytes.is_empty() => {
                Err("a put was acknowledged although its body was incomplete".into())
            }
            Ok(done) if (done.size, &done.etag) != (self.bytes.len() as u64, &self.etag) => {
                Err(format!(
                    "a put of {} bytes, {}, returned {done:?}",
                    self.bytes.len(),
                    self.etag
                ))
            }
            Ok(done) => Ok(ClientResponse::plain(Outcome::Put(done.revision))),
            Err(ObjectError::BodyBroken(_)) if self.breaks_at.is_some() => {
                Ok(ClientResponse::plain(Outcome::Nothing))
            }
            Err(error) => Ok(refused(error)),
        }
    }

    /// Returns the body as a stream of pieces, with pauses and possibly an error.
    fn body(&self) -> impl Stream<Item = Result<Bytes, String>> + Send + use<> {
        let (pause, breaks_at) = (self.pause, self.breaks_at);
        stream::unfold(
            (self.bytes.clone(), self.piece_bytes, 0),
            move |(mut rest, piece_bytes, nth)| async move {
                if breaks_at == Some(nth) {
                    return Some((
                        Err("the connection broke".into()),
                        (Bytes::new(), piece_bytes, nth + 1),
                    ));
                }
                if rest.is_empty() {
                    return None;
                }
                if !pause.is_zero() {
                    tokio::time::sleep(pause).await;
                }
                let piece = rest.split_to(piece_bytes.min(rest.len()));
                Some((Ok(piece), (rest, piece_bytes, nth + 1)))
            },
        )
    }
}

async fn get(
    objects: &Objects,
    name: ObjectName,
    part: ReadPart,
    quorum: u8,
    pause: Duration,
) -> Result<ClientResponse, String> {
    let reader = match objects
        .open(GetRequest {
            name,
            read_quorum: quorum,
        })
        .await
    {
        Ok(reader) => reader,
        Err(error) => return Ok(not_seen(error)),
    };

    let head = reader.head();
    let Some(range) = part.of(head.row.size) else {
        return Ok(ClientResponse::plain(seen(&head, None)));
    };
    let read = async {
        let mut body = reader.read(range.clone()).await?;
        let mut bytes = Vec::new();
        while let Some(piece) = body.try_next().await? {
            bytes.extend_from_slice(&piece);
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
        }
        Ok(bytes)
    };

    match read.await {
        Ok(bytes) if bytes.len() as u64 != range.end - range.start => {
            Err(format!("read {} bytes of {range:?}", bytes.len()))
        }
        Ok(bytes) => Ok(ClientResponse::plain(seen(
            &head,
            Some((range, bytes.into())),
        ))),
        // A read that requires two good copies may fail, because the simulation may have damaged
        // all but one.
        Err(ObjectError::Read(_)) if quorum > 1 => Ok(ClientResponse::plain(seen(&head, None))),
        // The metadata was read even though the data was not, so let the model check the metadata.
        Err(error) => Ok(ClientResponse::trouble(seen(&head, None), &error)),
    }
}

fn seen(head: &objects::ObjectHead, part: Option<(std::ops::Range<u64>, Bytes)>) -> Outcome {
    Outcome::Seen {
        size: head.row.size,
        etag: head.row.etag.clone(),
        revision: head.row.revision,
        part,
    }
}

fn not_seen(error: ObjectError) -> ClientResponse {
    match error {
        ObjectError::NotFound => ClientResponse::plain(Outcome::Absent),
        error => ClientResponse::trouble(Outcome::Nothing, &error),
    }
}

fn deleted(outcome: Result<(), ObjectError>) -> ClientResponse {
    match outcome {
        Ok(()) => ClientResponse::plain(Outcome::Deleted),
        Err(ObjectError::NotFound) => ClientResponse::plain(Outcome::Absent),
        Err(error) => refused(error),
    }
}

/// Converts the error of a change: rejected, certainly without effect, or unknown.
fn refused(error: ObjectError) -> ClientResponse {
    match error {
        ObjectError::Refused(Refusal::Precondition { etag }) => {
            ClientResponse::plain(Outcome::Refused(etag))
        }
        ObjectError::Meta(
            api::MetaError::OutcomeUnknown { .. } | api::MetaError::Failed { .. },
        ) => ClientResponse::trouble(Outcome::Unknown, &error),
        error => ClientResponse::trouble(Outcome::Nothing, &error),
    }
}

/// Returns a random precondition, which may be true or false. Usually there is none.
fn precondition(
    random: &mut Random,
    key: &Key,
    contents: &Contents,
    model: &Model,
    per_mille: u64,
) -> Precondition {
    if !random.chance(per_mille) {
        return Precondition::default();
    }
    let tags = |random: &mut Random| {
        let states: Vec<_> = model.states(key).into_iter().flatten().collect();
        if states.is_empty() || random.chance(200) {
            vec![etag_of(&contents.draw(random), contents.chunk_bytes())]
        } else {
            vec![random.pick(&states).etag.clone()]
        }
    };

    match random.below(4) {
        0 => Precondition {
            if_none_match: Some(vec![]),
            ..Default::default()
        },
        1 => Precondition {
            if_match: Some(vec![]),
            ..Default::default()
        },
        2 => Precondition {
            if_none_match: Some(tags(random)),
            ..Default::default()
        },
        _ => Precondition {
            if_match: Some(tags(random)),
            ..Default::default()
        },
    }
}

fn part(random: &mut Random, contents: &Contents) -> ReadPart {
    let bound = 3 * contents.chunk_bytes() as u64;
    match random.below(10) {
        0 => ReadPart::Last(random.below(bound)),
        1 => ReadPart::From(random.below(bound), None),
        2 | 3 => {
            let first = random.below(bound);
            ReadPart::From(first, Some(first + random.below(bound)))
        }
        _ => ReadPart::Whole,
    }
}

/// Returns the name of the object with this key.
pub fn name(key: &[u8]) -> ObjectName {
    ObjectName {
        bucket: bucket(),
        key: ObjectKey::parse(key).expect("generated keys are short and not empty"),
    }
}

/// Returns the name of the bucket.
pub fn bucket() -> BucketName {
    BucketName::parse(BUCKET).expect("a valid name")
}

/// Returns a put without conditions and with default settings.
pub fn put_request(key: &[u8], length: Option<u64>) -> PutRequest {
    PutRequest {
        name: name(key),
        length,
        content_type: "text/plain".into(),
        user_metadata: vec![],
        when: Precondition::default(),
        keep: Default::default(),
        accepts_store_scheme: false,
        write_quorum: None,
        chunk_mode: None,
        make_bucket: true,
    }
}

/// Stores an object.
pub async fn put_bytes(objects: &Objects, key: &[u8], bytes: &[u8]) -> Result<(), ObjectError> {
    let body = stream::iter([Ok::<_, String>(Bytes::copy_from_slice(bytes))]);
    let request = put_request(key, Some(bytes.len() as u64));
    objects.put(request, body).await.map(drop)
}

/// Reads an object.
pub async fn get_bytes(objects: &Objects, key: &[u8]) -> Result<Vec<u8>, ObjectError> {
    let request = GetRequest {
        name: name(key),
        read_quorum: 1,
    };
    let reader = objects.open(request).await?;
    let size = reader.head().row.size;
    let body = reader.read(0..size).await?;
    let pieces: Vec<Bytes> = body.try_collect().await?;
    Ok(pieces.concat())
}
