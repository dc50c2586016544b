//! Request and response bodies with timeouts and memory accounting. The memory that a body occupies
//! is *charged* to the client's connection (see [`Charge`]).

use std::future::Future as _;
use std::io::{self, BufRead, Read};
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::request::Parts;
use http_body_util::BodyExt as _;
use hyper::body::{Body as HttpBody, Buf as _, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::{Sleep, sleep, timeout};

use crate::ledger::{Account, Charge};
use crate::limits::{Limits, Protocol};
use crate::unread::UnreadData;

/// An error reading a request body.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error("request body is larger than {bytes_max} bytes")]
    TooLarge { bytes_max: usize },
    #[error("request body was not received within {0:?}")]
    Timeout(Duration),
    /// The client disconnected or violated the protocol.
    #[error("failed to read request body: {0}")]
    Incomplete(String),
}

/// Reads the entire body of a request received by a [`Server`](crate::Server).
///
/// Handlers must use this function instead of axum's extractors. The extractors store each chunk
/// separately, so a client that sends one byte at a time would use far more memory than it is
/// charged for.
pub async fn read_body(mut body: Body, bytes_max: usize) -> Result<Vec<u8>, BodyError> {
    let mut blocks = Blocks::default();
    while let Some(data) = next_data(&mut body).await? {
        if blocks.len() + data.len() > bytes_max {
            return Err(BodyError::TooLarge { bytes_max });
        }
        blocks.extend(&data);
    }
    Ok(blocks.into_vec())
}

/// Returns the next nonempty chunk of a body, or `None` at its end.
async fn next_data(body: &mut Body) -> Result<Option<Bytes>, BodyError> {
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| match error.into_inner().downcast() {
            Ok(error) => *error,
            Err(error) => BodyError::Incomplete(error.to_string()),
        })?;
        if let Some(data) = frame.into_data().ok().filter(|data| !data.is_empty()) {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// Reads a request body of any size on a blocking thread. Its I/O errors wrap a [`BodyError`].
#[derive(Debug)]
pub struct BodyReader {
    unread: Bytes,
    body: Body,
    runtime: Handle,
}

impl BodyReader {
    /// Waits until the whole body or its first `buffered_bytes` have arrived. The client is charged
    /// only for that much.
    pub async fn new(
        request: &Parts,
        mut body: Body,
        buffered_bytes: usize,
    ) -> Result<Self, BodyError> {
        let mut blocks = Blocks::default();
        while blocks.len() < buffered_bytes
            && let Some(data) = next_data(&mut body).await?
        {
            blocks.extend(&data);
        }

        if let Some(Streaming(is_streaming)) = request.extensions.get() {
            is_streaming.store(true, Ordering::Relaxed);
        }
        Ok(Self {
            unread: blocks.into_vec().into(),
            body,
            runtime: Handle::current(),
        })
    }
}

impl BufRead for BodyReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.unread.is_empty() {
            let data = self.runtime.block_on(next_data(&mut self.body));
            self.unread = data.map_err(io::Error::other)?.unwrap_or_default();
        }
        Ok(&self.unread)
    }

    fn consume(&mut self, count: usize) {
        self.unread.advance(count);
    }
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}

/// Whether the handler has stopped keeping the body data that it receives.
#[derive(Debug, Clone, Default)]
pub(crate) struct Streaming(Arc<AtomicBool>);

/// How long a response waits for the rest of a request body that the handler didn't read.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads and discards the rest of an HTTP/2 request body. Otherwise, hyper would reset the stream
/// after the response. RFC 9113 allows that, but some clients, including curl 7.88, report the reset
/// instead of the response.
pub(crate) async fn discard(mut body: Incoming) {
    let read_to_end = async { while let Some(Ok(_)) = body.frame().await {} };
    timeout(DISCARD_TIMEOUT, read_to_end).await.ok();
}

/// The block size for buffering large bodies.
const BLOCK_BYTES: usize = 16 << 10;

/// A buffer for a partially received body.
///
/// It uses fixed-size blocks, which the allocator can reuse immediately. A single growing vector
/// would use several times the memory that the client is charged for, because the allocator retains
/// every outgrown buffer.
#[derive(Debug, Default)]
struct Blocks {
    /// Blocks of exactly [`BLOCK_BYTES`] bytes.
    full: Vec<Vec<u8>>,
    last: Vec<u8>,
}

impl Blocks {
    fn len(&self) -> usize {
        self.full.len() * BLOCK_BYTES + self.last.len()
    }

    fn extend(&mut self, mut data: &[u8]) {
        while let Some((head, rest)) = data.split_at_checked(BLOCK_BYTES - self.last.len()) {
            let mut block = mem::replace(&mut self.last, Vec::with_capacity(BLOCK_BYTES));
            block.reserve_exact(head.len());
            block.extend_from_slice(head);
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

/// The estimated overhead of receiving a request body, as a multiple of the size of hyper's read
/// buffer. The overhead consists of the read buffer itself, the allocations left behind as it
/// grows, chunks in transit to the handler, and unused space in the last block.
const READ_OVERHEAD_FACTOR: usize = 4;

/// The request body passed to the router.
pub(crate) struct RequestBody {
    /// Shared with the connection, which may [`discard`] what the handler leaves unread.
    inner: Arc<Mutex<Incoming>>,
    progress: Progress,
    /// The charge for the bytes received so far. The server holds it until the handler responds.
    charge: Arc<Charge>,
    pub(crate) streaming: Streaming,
    unread: Option<UnreadData>,
    /// The maximum charge for a gRPC message whose length prefix has arrived, but whose content
    /// hasn't. Without this cap, a client could get others evicted by announcing a huge message
    /// that the gRPC service would reject anyway.
    announced_bytes_max: usize,
    /// The maximum size of the connection's read buffer.
    read_buffer_bytes_max: usize,
    timeout: Duration,
    /// Expires `timeout` after the server first has to wait for the client.
    deadline: Option<Pin<Box<Sleep>>>,
    on_timeout: Box<dyn Fn() + Send + Sync>,
}

/// How much of a body has arrived.
enum Progress {
    /// The bytes received so far for a body that the handler buffers in full.
    Buffered(usize),
    Grpc(GrpcMessage),
}

impl RequestBody {
    pub(crate) fn new(
        inner: Arc<Mutex<Incoming>>,
        limits: &Limits,
        charge: Arc<Charge>,
        unread: Option<UnreadData>,
        on_timeout: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let progress = match limits.protocol {
            Protocol::Http { .. } => Progress::Buffered(0),
            Protocol::Grpc { .. } => Progress::Grpc(GrpcMessage::default()),
        };
        Self {
            inner,
            progress,
            charge,
            streaming: Streaming::default(),
            unread,
            announced_bytes_max: limits.buffered_bytes_max / 8,
            read_buffer_bytes_max: limits.headers_bytes_max as usize,
            timeout: limits.body_timeout,
            deadline: None,
            on_timeout: Box::new(on_timeout),
        }
    }

    fn record(&mut self, data: &[u8]) {
        if let Some(unread) = &self.unread {
            unread.release(data.len());
        }

        match &mut self.progress {
            Progress::Buffered(_) if self.streaming.0.load(Ordering::Relaxed) => {}
            Progress::Buffered(received) => {
                *received += data.len();
                let read_buffer_bytes = (*received).min(self.read_buffer_bytes_max);
                self.charge
                    .set(*received + READ_OVERHEAD_FACTOR * read_buffer_bytes);
            }
            Progress::Grpc(message) => {
                if message.advance(data) {
                    self.deadline = None;
                }

                // The handler allocates the whole message as soon as it knows the length.
                let announced = message.announced_len().min(self.announced_bytes_max);
                self.charge.set(announced.max(message.received));
            }
        }
    }

    /// Completes when the client has taken too long.
    fn poll_deadline(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // A gRPC stream may be idle between messages indefinitely.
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
        let polled = Pin::new(&mut *self.inner.lock()).poll_frame(context);
        let Poll::Ready(frame) = polled else {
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
        self.inner.lock().is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.lock().size_hint()
    }
}

/// Each gRPC message starts with a one-byte compression flag and a four-byte length.
const GRPC_PREFIX_BYTES: usize = 5;

/// Tracks a partially received gRPC message.
#[derive(Debug, Default)]
struct GrpcMessage {
    /// The bytes received so far, including the prefix.
    received: usize,
    prefix: [u8; GRPC_PREFIX_BYTES],
}

impl GrpcMessage {
    /// Consumes `data` and returns whether it completed at least one message.
    fn advance(&mut self, mut data: &[u8]) -> bool {
        let mut completed = false;
        while !data.is_empty() {
            let count = data.len().min(self.remaining());
            if self.received < GRPC_PREFIX_BYTES {
                self.prefix[self.received..][..count].copy_from_slice(&data[..count]);
            }
            self.received += count;
            data = &data[count..];

            if self.remaining() == 0 {
                self.received = 0;
                completed = true;
            }
        }
        completed
    }

    /// Returns the message size including the prefix, or 0 if the prefix is incomplete.
    fn announced_len(&self) -> usize {
        if self.received < GRPC_PREFIX_BYTES {
            return 0;
        }

        let [_, length @ ..] = self.prefix;
        GRPC_PREFIX_BYTES + u32::from_be_bytes(length) as usize
    }

    /// Returns the number of bytes needed to complete the prefix or, after that, the message.
    fn remaining(&self) -> usize {
        self.announced_len().max(GRPC_PREFIX_BYTES) - self.received
    }
}

/// A response body whose chunks are charged until hyper has sent them.
pub(crate) struct ResponseBody {
    pub(crate) inner: Body,
    pub(crate) account: Arc<Account>,
    /// The maximum charge per chunk. Without this cap, a backup larger than the listener's memory
    /// limit could never be downloaded.
    pub(crate) charge_max: usize,
    /// Held for the lifetime of the response.
    pub(crate) _request_charge: Charge,
}

/// A response chunk, which hyper drops after writing it to the connection.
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
        let poll = || Pin::new(&mut self.inner).poll_frame(context);
        let poll = tiercel_panic::contain("response body", poll).map_err(axum::Error::new)?;
        let frame = ready!(poll?);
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
    fn reassembles_body_for_any_chunk_size() {
        let body: Vec<u8> = (0..=250).cycle().take(3 * BLOCK_BYTES).collect();

        for size in [1, 1000, BLOCK_BYTES, 2 * BLOCK_BYTES + 1] {
            let mut blocks = Blocks::default();
            for chunk in body.chunks(size) {
                blocks.extend(chunk);
            }
            assert_eq!(blocks.len(), body.len(), "{size}");
            assert!(blocks.into_vec() == body, "{size}");
        }
    }

    #[test]
    fn finds_grpc_message_boundaries_for_any_chunk_size() {
        // Messages of 2, 0 and 256 bytes. Only 3 bytes of the last one have arrived.
        let stream = [0, 0, 0, 0, 2, 7, 7, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 7, 7, 7];

        for size in 1..=stream.len() {
            let mut message = GrpcMessage::default();
            let mut position = 0;
            for chunk in stream.chunks(size) {
                let range = position + 1..=position + chunk.len();
                let has_boundary = range.contains(&7) || range.contains(&12);
                assert_eq!(message.advance(chunk), has_boundary, "{size} at {position}");
                position += chunk.len();
            }
            assert_eq!((message.received, message.remaining()), (8, 253), "{size}");
        }
    }
}
