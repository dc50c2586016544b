//! gRPC message framing for streams that are idle most of the time.
//!
//! tonic gives each stream a read buffer and a write buffer, which grow to the size of the largest
//! message and never shrink. Here, each message has its own buffer, so an idle stream has none.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use bytes::{BufMut as _, Bytes};
use futures::{Stream, StreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use prost::Message;
use tonic::Status;

/// Each message starts with a one-byte compression flag and a four-byte length.
const PREFIX_BYTES: usize = 5;
const UNCOMPRESSED: u8 = 0;

/// Reads the messages in a request body.
pub(crate) struct MessageReader {
    body: Body,
    message_bytes_max: usize,
    /// The unread part of the last chunk of the body.
    chunk: Bytes,
    /// The part of the next message that has arrived, including its prefix.
    partial: Vec<u8>,
}

impl MessageReader {
    pub(crate) fn new(body: Body, message_bytes_max: usize) -> Self {
        Self {
            body,
            message_bytes_max,
            chunk: Bytes::new(),
            partial: Vec::new(),
        }
    }

    /// Returns the next encoded message, or `None` at the end of the body. This method is cancel
    /// safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if !self.fill(PREFIX_BYTES).await? {
            return Ok(None);
        }
        let bytes = self.announced_bytes()?;
        self.fill(PREFIX_BYTES + bytes).await?;

        let buffer = Bytes::from(std::mem::take(&mut self.partial));
        Ok(Some(buffer.slice(PREFIX_BYTES..)))
    }

    /// Reads until `partial` has `bytes` bytes. Returns false if the body ends between messages.
    async fn fill(&mut self, bytes: usize) -> Result<bool, Status> {
        self.partial
            .reserve_exact(bytes.saturating_sub(self.partial.len()));

        while self.partial.len() < bytes {
            if self.chunk.is_empty() {
                self.chunk = match self.body.frame().await {
                    Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
                    Some(Err(error)) => return Err(Status::from_error(error.into_inner())),
                    None if self.partial.is_empty() => return Ok(false),
                    None => return Err(Status::invalid_argument("message is incomplete")),
                };
            }

            // Unlike `advance`, `split_to` releases the chunk's buffer along with its last byte.
            let count = self.chunk.len().min(bytes - self.partial.len());
            self.partial.extend_from_slice(&self.chunk.split_to(count));
        }
        Ok(true)
    }

    fn announced_bytes(&self) -> Result<usize, Status> {
        let Some(&[UNCOMPRESSED, length @ ..]) = self.partial.first_chunk::<PREFIX_BYTES>() else {
            return Err(Status::unimplemented("compression is not supported"));
        };

        let bytes = u32::from_be_bytes(length) as usize;
        if bytes > self.message_bytes_max {
            let limit = self.message_bytes_max;
            return Err(Status::out_of_range(format!(
                "message has {bytes} bytes, but the limit is {limit}"
            )));
        }
        Ok(bytes)
    }
}

/// Decodes a message. Its `bytes` fields are copies, so they can't keep the buffer alive.
pub(crate) fn decode<M: Message + Default>(encoded: &[u8]) -> Result<M, Status> {
    M::decode(encoded).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Returns a response that streams `messages` up to the first error.
pub(crate) fn respond<M: Message + 'static>(
    messages: impl Stream<Item = Result<M, Status>> + Send + 'static,
) -> Response {
    // hyper drops the body after the first trailers.
    let frames = messages
        .map(|message| match message {
            Ok(message) => Frame::data(encode(&message)),
            Err(status) => trailers(&status),
        })
        .chain(stream::once(async { trailers(&Status::ok("")) }))
        .map(Ok::<_, Infallible>);

    let body = Body::new(StreamBody::new(frames));
    ([(CONTENT_TYPE, "application/grpc")], body).into_response()
}

fn encode(message: &impl Message) -> Bytes {
    let bytes = message.encoded_len();
    let mut buffer = Vec::with_capacity(PREFIX_BYTES + bytes);
    buffer.put_u8(UNCOMPRESSED);
    buffer.put_u32(u32::try_from(bytes).expect("responses are smaller than 4 GiB"));
    message
        .encode(&mut buffer)
        .expect("a vector grows as needed");
    buffer.into()
}

fn trailers(status: &Status) -> Frame<Bytes> {
    let mut headers = HeaderMap::new();
    status
        .add_header(&mut headers)
        .expect("tonic escapes the message and details");
    Frame::trailers(headers)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use futures::channel::mpsc;
    use tonic::Code;

    use super::*;

    const LIMIT: usize = 1 << 20;

    fn open_stream() -> (mpsc::UnboundedSender<Bytes>, MessageReader) {
        let (sender, chunks) = mpsc::unbounded();
        let body = Body::from_stream(chunks.map(Ok::<_, Infallible>));
        (sender, MessageReader::new(body, LIMIT))
    }

    /// Returns the next message if it is complete, and cancels the read otherwise.
    fn try_next(reader: &mut MessageReader) -> Option<Bytes> {
        Some(decode(&reader.next().now_or_never()?.unwrap()?).unwrap())
    }

    #[test]
    fn reassembles_messages_for_any_chunk_size() {
        let messages = ["first", "", "third"].map(Bytes::from);
        let encoded = messages.each_ref().map(encode).concat();

        for size in 1..=encoded.len() {
            let (sender, mut reader) = open_stream();
            let mut received = Vec::new();
            for chunk in encoded.chunks(size) {
                sender
                    .unbounded_send(Bytes::copy_from_slice(chunk))
                    .unwrap();
                received.extend(std::iter::from_fn(|| try_next(&mut reader)));
            }
            assert_eq!(received, messages, "{size}");
        }
    }

    #[test]
    fn idle_stream_holds_no_buffer() {
        let (sender, mut reader) = open_stream();
        let chunk = encode(&Bytes::from(vec![7; 500_000]));
        sender.unbounded_send(chunk.clone()).unwrap();

        let message = try_next(&mut reader).unwrap();

        assert!(chunk.is_unique());
        assert_eq!((message.len(), reader.partial.capacity()), (500_000, 0));
    }

    #[test]
    fn invalid_framing_is_an_error() {
        for (body, code) in [
            (vec![0, 0, 0x10, 0, 1], Code::OutOfRange),
            (vec![1, 0, 0, 0, 0], Code::Unimplemented),
            (vec![0, 0, 0, 0, 1], Code::InvalidArgument),
            (vec![0, 0], Code::InvalidArgument),
        ] {
            let mut reader = MessageReader::new(body.into(), LIMIT);
            let result = reader.next().now_or_never().unwrap();
            assert_eq!(result.unwrap_err().code(), code);
        }
    }
}
