//! Receives and sends long chunks on dedicated connections, without copying them in memory (see
//! [`api::bulk`]).

use std::io::{self, ErrorKind};

use api::bulk::{BulkResponse, Operation, Outcome, Request};
use api::chunk_store::{ChunkError, ChunkPart, ChunkStore};
use api::frames::{FrameError, Frames};
use bootstrap::access_log::{AccessLog, LoggedResponse};
use bootstrap::frames::{IDLE_LIMIT, SEND_WITHIN, send};
use bytes::{Buf, Bytes, BytesMut};
use platform::pages::Incoming;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::connection::{About, logged};
use crate::node::Node;
use crate::wire::status_and_code;

/// Buffer space for reading a request. It is small because body bytes that arrive in the same read
/// must be copied.
const REQUEST_BYTES: usize = 512;

/// Handles one request after the other until the other side closes the connection, or `route` finds
/// no node for a request.
pub(crate) async fn serve<R: DeserializeOwned>(
    route: impl Fn(R) -> Option<(Node, Request)>,
    log: Option<&AccessLog>,
    mut connection: impl AsyncRead + AsyncWrite + Unpin,
    (mut received, mut sent): (Frames, Frames),
    shutdown: CancellationToken,
) -> Result<(), FrameError> {
    let mut input = BytesMut::new();
    loop {
        let Some(record) = received.decode::<R>(&mut input)? else {
            input.reserve(REQUEST_BYTES);
            let read = tokio::select! {
                read = connection.read_buf(&mut input) => read,
                () = shutdown.cancelled() => return Ok(()),
                () = sleep(IDLE_LIMIT) => return Ok(()),
            };
            match read {
                Ok(1..) => continue,
                _ => return Ok(()),
            }
        };

        let Some((node, request)) = route(record) else {
            return Ok(());
        };
        let length = request.operation.body_bytes();
        let length = length.ok_or(FrameError::TooLong(usize::MAX))?;
        let body = Body {
            connection: &mut connection,
            early: &mut input,
            length,
        };
        let (response, bytes): (BulkResponse, Bytes) =
            match respond_to(&node, log, request, body).await {
                Ok((outcome, bytes)) => (Ok(outcome), bytes),
                // Receiving the body has failed. Close the connection, because the rest of the body
                // may still arrive, and would be misread as a request.
                Err(ChunkError::Unreachable { .. }) => return Ok(()),
                Err(error) => (Err(error), Bytes::new()),
            };
        let mut frame = Vec::new();
        sent.encode(&response, &mut frame);
        let all = Buf::chain(frame.as_slice(), bytes);
        if send(&mut connection, all).await.is_err() {
            return Ok(());
        }
    }
}

/// The chunk bytes that follow a request on the connection.
struct Body<'a, C> {
    connection: &'a mut C,
    /// Bytes that were read together with the request.
    early: &'a mut BytesMut,
    length: usize,
}

impl<C: AsyncRead + Unpin> Body<'_, C> {
    /// Receives all bytes.
    async fn receive(self) -> io::Result<Bytes> {
        let mut body = Incoming::new(self.length, self.early)?;
        while !body.missing().is_empty() {
            let read = timeout(SEND_WITHIN, self.connection.read(body.missing())).await??;
            if read == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            body.add(read);
        }
        Ok(body.finish())
    }

    /// Receives and discards the body. This is necessary because the sender reads the response only
    /// after it has sent the whole body.
    async fn skip(mut self) -> io::Result<()> {
        const STEP: usize = 64 << 10;
        self.length -= self.early.split_to(self.early.len().min(self.length)).len();
        while self.length > 0 {
            let step = Body {
                connection: &mut *self.connection,
                early: &mut *self.early,
                length: self.length.min(STEP),
            };
            self.length -= step.receive().await?.len();
        }
        Ok(())
    }
}

/// Handles one request, and logs it like a request over HTTP. Returns the bytes that follow the
/// response as well.
async fn respond_to(
    node: &Node,
    log: Option<&AccessLog>,
    request: Request,
    body: Body<'_, impl AsyncRead + Unpin>,
) -> Result<(Outcome, Bytes), ChunkError> {
    let about = match &request.operation {
        Operation::Put { id, .. } => About::put(*id),
        Operation::Get { id, .. } => About::get(*id),
    };
    let work = async {
        match request.operation {
            Operation::Put { id, crc, .. } => {
                let share = match node.reserve(body.length as u64) {
                    Ok(share) => share,
                    Err(error) => {
                        body.skip().await.map_err(broken)?;
                        return Err(error);
                    }
                };
                let bytes = body.receive().await.map_err(broken)?;
                let stored = node.put_reserved(id, crc, bytes, share).await?;
                Ok((Outcome::Stored(stored), Bytes::new()))
            }
            Operation::Get { id, crc, range } => {
                let part = match range {
                    Some(range) => node.get_range(id, crc, range).await?,
                    None => whole(node.get(id, Some(crc)).await?),
                };
                let outcome = Outcome::Part {
                    length: part.bytes.len() as u32,
                    before: part.before,
                    after: part.after,
                };
                Ok((outcome, part.bytes))
            }
        }
    };
    logged(log, request.request_id, about, work, describe).await
}

/// Wraps a whole chunk in the type that describes a part of a chunk.
fn whole(bytes: Bytes) -> ChunkPart {
    ChunkPart {
        bytes,
        before: domain::Crc32c(0),
        after: domain::Crc32c(0),
    }
}

/// Returns the error for a body that was not received completely. It ends the connection.
fn broken(error: io::Error) -> ChunkError {
    ChunkError::Unreachable {
        reason: format!("the connection was lost during a put: {error}"),
    }
}

fn describe(result: &Result<(Outcome, Bytes), ChunkError>) -> LoggedResponse {
    let (status, bytes) = match result {
        Ok((Outcome::Stored(stored), _)) if !stored.present => (201, 0),
        Ok((_, bytes)) => (200, bytes.len() as u64),
        Err(error) => (status_and_code(error).0.as_u16(), 0),
    };
    LoggedResponse {
        status,
        bytes,
        ..LoggedResponse::default()
    }
}
