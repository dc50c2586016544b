//! The bodies of requests and responses, with their deadlines and their charges in the ledger.

use std::future::Future as _;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes};
use http_body_util::BodyExt as _;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use tokio::time::{Sleep, sleep};

use crate::ledger::{Account, Charge};
use crate::limits::{Limits, Protocol};

/// The reason why the body of a request could not be read.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error("the body is larger than {bytes_max} bytes")]
    TooLarge { bytes_max: usize },
    #[error("the body was not received within {0:?}")]
    Timeout(Duration),
    /// The client has disconnected, or has violated the protocol.
    #[error("failed to read the body: {0}")]
    Incomplete(String),
}

/// Reads the whole body of a request that a [`Server`](crate::Server) has received.
///
/// Handlers must use this function instead of the extractors of axum, which keep every piece of a
/// body separately. A client that sends single bytes would occupy much more than it is charged.
pub async fn read_body(mut body: Body, bytes_max: usize) -> Result<Vec<u8>, BodyError> {
    let mut blocks = Blocks::default();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| match error.into_inner().downcast() {
            Ok(error) => *error,
            Err(error) => BodyError::Incomplete(error.to_string()),
        })?;

        let data = frame.data_ref().map_or(&[][..], |data| data);
        if blocks.len() + data.len() > bytes_max {
            return Err(BodyError::TooLarge { bytes_max });
        }
        blocks.extend(data);
    }
    Ok(blocks.into_vec())
}

/// The size of the blocks in which a large body is collected.
const BLOCK_BYTES: usize = 16 << 10;

/// The part of a body that has arrived.
///
/// The body is kept in blocks of equal size, which the allocator can reuse at once. A single
/// growing vector would occupy several times what the client is charged, because the allocator
/// keeps each buffer that the vector has outgrown.
#[derive(Debug, Default)]
struct Blocks {
    /// Each of these blocks has [`BLOCK_BYTES`].
    full: Vec<Vec<u8>>,
    last: Vec<u8>,
}

impl Blocks {
    fn len(&self) -> usize {
        self.full.len() * BLOCK_BYTES + self.last.len()
    }

    fn extend(&mut self, mut data: &[u8]) {
        while let Some((fitting, rest)) = data.split_at_checked(BLOCK_BYTES - self.last.len()) {
            let mut block = mem::replace(&mut self.last, Vec::with_capacity(BLOCK_BYTES));
            block.reserve_exact(fitting.len());
            block.extend_from_slice(fitting);
            self.full.push(block);
            data = rest;
        }
        self.last.extend_from_slice(data);
    }

    fn into_vec(mut self) -> Vec<u8> {
        if self.full.is_empty() {
            return self.last;
        }
        self.full.push(self.last);
        self.full.concat()
    }
}

/// While a body arrives, hyper's read buffer grows up to the limit for headers. Its outgrown
/// copies, the pieces on their way to the handler and the free part of the last block occupy memory
/// too. Together they take up to this multiple of the received bytes, or of that limit.
const READ_BUFFERS_FACTOR: usize = 4;

/// The body of a request, as the router sees it.
pub(crate) struct RequestBody {
    inner: Incoming,
    progress: Progress,
    /// The charge for the received bytes. The server keeps it until the handler has responded.
    charge: Arc<Charge>,
    /// The most that is charged for a message that a client has announced but not sent yet. The
    /// gRPC service rejects larger messages anyway, so announcing one must not evict other clients.
    announced_bytes_max: usize,
    /// The size up to which the read buffer of the connection grows.
    read_buffer_bytes_max: usize,
    timeout: Duration,
    /// The deadline starts when the server first has to wait for the client.
    deadline: Option<Pin<Box<Sleep>>>,
    on_timeout: Box<dyn Fn() + Send + Sync>,
}

/// How much of a body has arrived.
enum Progress {
    /// The number of bytes of a body that the handler reads as a whole.
    Whole(usize),
    Grpc(GrpcMessage),
}

impl RequestBody {
    pub(crate) fn new(
        inner: Incoming,
        limits: &Limits,
        charge: Arc<Charge>,
        on_timeout: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let progress = match limits.protocol {
            Protocol::Http { .. } => Progress::Whole(0),
            Protocol::Grpc { .. } => Progress::Grpc(GrpcMessage::default()),
        };
        Self {
            inner,
            progress,
            charge,
            announced_bytes_max: limits.buffered_bytes_max / 8,
            read_buffer_bytes_max: limits.headers_bytes_max as usize,
            timeout: limits.body_timeout,
            deadline: None,
            on_timeout: Box::new(on_timeout),
        }
    }

    fn record(&mut self, data: &[u8]) {
        match &mut self.progress {
            Progress::Whole(received) => {
                *received += data.len();
                let read_buffer = (*received).min(self.read_buffer_bytes_max);
                self.charge
                    .set(*received + READ_BUFFERS_FACTOR * read_buffer);
            }
            Progress::Grpc(message) => {
                if message.advance(data) {
                    self.deadline = None;
                }

                // tonic allocates the whole message as soon as it knows the length.
                let announced = message.announced().min(self.announced_bytes_max);
                self.charge.set(announced.max(message.received));
            }
        }
    }

    /// Completes when the client has taken too long.
    fn poll_deadline(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // A stream of gRPC may be idle between two messages for any time.
        if matches!(&self.progress, Progress::Grpc(message) if message.received == 0) {
            return Poll::Pending;
        }

        let timeout = self.timeout;
        let deadline = self
            .deadline
            .get_or_insert_with(|| Box::pin(sleep(timeout)));
        deadline.as_mut().poll(context)
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.inner).poll_frame(context) else {
            ready!(self.poll_deadline(context));
            (self.on_timeout)();
            return Poll::Ready(Some(Err(BodyError::Timeout(self.timeout).into())));
        };

        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            self.record(data);
        }
        Poll::Ready(frame.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// Each message of gRPC begins with a flag for compression and its length in four bytes.
const GRPC_PREFIX_BYTES: usize = 5;

/// The part of a gRPC message that has arrived.
#[derive(Debug, Default)]
struct GrpcMessage {
    /// The number of bytes, including those of the prefix.
    received: usize,
    prefix: [u8; GRPC_PREFIX_BYTES],
}

impl GrpcMessage {
    /// Follows the stream through further bytes. Returns whether a message has ended in them.
    fn advance(&mut self, mut data: &[u8]) -> bool {
        let mut has_ended = false;
        while !data.is_empty() {
            let count = data.len().min(self.missing());
            if self.received < GRPC_PREFIX_BYTES {
                self.prefix[self.received..][..count].copy_from_slice(&data[..count]);
            }
            self.received += count;
            data = &data[count..];

            if self.missing() == 0 {
                self.received = 0;
                has_ended = true;
            }
        }
        has_ended
    }

    /// Returns the size of the message with its prefix, or 0 while the prefix is incomplete.
    fn announced(&self) -> usize {
        if self.received < GRPC_PREFIX_BYTES {
            return 0;
        }

        let [_, length @ ..] = self.prefix;
        GRPC_PREFIX_BYTES + u32::from_be_bytes(length) as usize
    }

    /// Returns how many bytes the prefix still lacks or, once it is complete, the message.
    fn missing(&self) -> usize {
        self.announced().max(GRPC_PREFIX_BYTES) - self.received
    }
}

/// The body of a response, whose pieces are charged until hyper has sent them.
pub(crate) struct ResponseBody {
    pub(crate) inner: Body,
    pub(crate) account: Arc<Account>,
    /// The most that one piece is charged. Without this cap, a backup that exceeds the memory limit
    /// of the listener could never be downloaded.
    pub(crate) charge_max: usize,
    /// The charge for the request itself, which lasts as long as its response.
    pub(crate) _request: Charge,
}

/// A piece of a response, which hyper drops when it has written it to the connection.
struct ChargedBytes {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ResponseBody {
    fn charge(&self, bytes: Bytes) -> Bytes {
        let _charge = Charge::new(self.account.clone(), bytes.len().min(self.charge_max));
        Bytes::from_owner(ChargedBytes { bytes, _charge })
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(context)?);
        Poll::Ready(frame.map(|frame| Ok(frame.map_data(|bytes| self.charge(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_contain_the_body_however_it_is_cut() {
        let body: Vec<u8> = (0..=250).cycle().take(3 * BLOCK_BYTES).collect();

        for size in [1, 1000, BLOCK_BYTES, 2 * BLOCK_BYTES + 1] {
            let mut blocks = Blocks::default();
            for piece in body.chunks(size) {
                blocks.extend(piece);
            }
            assert_eq!(blocks.len(), body.len(), "{size}");
            assert!(blocks.into_vec() == body, "{size}");
        }
    }

    #[test]
    fn messages_of_grpc_are_found_however_the_stream_is_cut() {
        // The messages have 2, 0 and 256 bytes, and only 3 bytes of the last one have arrived.
        let stream = [0, 0, 0, 0, 2, 7, 7, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 7, 7, 7];

        for size in 1..=stream.len() {
            let mut message = GrpcMessage::default();
            let mut position = 0;
            for piece in stream.chunks(size) {
                let range = position + 1..=position + piece.len();
                let has_end = range.contains(&7) || range.contains(&12);
                assert_eq!(message.advance(piece), has_end, "{size} at {position}");
                position += piece.len();
            }
            assert_eq!((message.received, message.missing()), (8, 253), "{size}");
        }
    }
}
