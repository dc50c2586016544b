//! `ingest.proto` requests that carry pre-encoded alerts. They are wire-compatible with
//! `ForwardRequest` and `Batch`.

use anyhow::Context as _;
use hyper::http::uri::PathAndQuery;
use tiercel_proto::v1;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

/// Holds a `Hello`, a batch or a heartbeat.
#[derive(prost::Message)]
pub(crate) struct EncodedRequest {
    #[prost(message, optional, tag = "1")]
    pub(crate) hello: Option<v1::Hello>,
    #[prost(message, optional, tag = "2")]
    pub(crate) batch: Option<EncodedBatch>,
    #[prost(message, optional, boxed, tag = "3")]
    pub(crate) heartbeat: Option<Box<v1::Heartbeat>>,
}

#[derive(prost::Message)]
pub(crate) struct EncodedBatch {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) spool_id: Vec<u8>,
    #[prost(uint32, tag = "2")]
    pub(crate) generation: u32,
    #[prost(uint32, tag = "3")]
    pub(crate) lane: u32,
    #[prost(uint64, tag = "4")]
    pub(crate) first_sequence: u64,
    /// Encoded `Item` messages.
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub(crate) items: Vec<prost::bytes::Bytes>,
}

/// Calls `Ingest.Forward` and returns the response stream.
pub(crate) async fn forward(
    channel: Channel,
    requests: mpsc::Receiver<EncodedRequest>,
) -> anyhow::Result<Streaming<v1::ForwardResponse>> {
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.context("failed to connect")?;

    let request = tonic::Request::new(ReceiverStream::new(requests));
    let path = PathAndQuery::from_static("/tiercel.v1.Ingest/Forward");
    let response = client
        .streaming(request, path, ProstCodec::default())
        .await?;
    Ok(response.into_inner())
}
