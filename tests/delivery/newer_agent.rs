//! Sends an aggregator the bytes that an agent from a future release might send.

use std::time::Duration;

use bytes::BufMut as _;
use prost::Message as _;
use tiercel_proto::capability;
use tiercel_proto::v1::{self, forward_request, forward_response, item};
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Pki, Scratch, WebhookReceiver, metric_sum, wait_for,
};
use tiercel_tls::{ClientTls, Credentials, Role};
use tonic::codec::{BufferSettings, Codec, EncodeBuf, Encoder};
use tonic::{Code, Request, Status};
use tonic_prost::ProstDecoder;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Field 100, containing an empty message.
const UNKNOWN_FIELD: &[u8] = &[0xa2, 0x06, 0x00];
const UNKNOWN_ENUM_VALUE: i32 = 100;

/// Sends requests that are already encoded.
struct RawRequests;

impl Codec for RawRequests {
    type Encode = Vec<u8>;
    type Decode = v1::ForwardResponse;
    type Encoder = Self;
    type Decoder = ProstDecoder<v1::ForwardResponse>;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::default())
    }
}

impl Encoder for RawRequests {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, request: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&request);
        Ok(())
    }
}

/// Returns requests with an unknown message, response, item and response action, and three alerts.
fn requests() -> Vec<Vec<u8>> {
    let hello = v1::Hello {
        agent_version: "99.0.0".to_owned(),
        spool_id: vec![7; 16].into(),
        capabilities: vec!["unknown".to_owned()],
        ..v1::Hello::default()
    };
    let alert = |rule: &str, response| {
        Some(item::Kind::Alert(v1::Alert {
            rule: rule.to_owned(),
            response,
            ..v1::Alert::default()
        }))
    };
    let batch = |first_sequence, items: [Option<item::Kind>; 2]| {
        Some(forward_request::Kind::Batch(v1::Batch {
            spool_id: vec![7; 16].into(),
            generation: 1,
            first_sequence,
            items: items.map(|kind| v1::Item { kind }).into(),
            ..v1::Batch::default()
        }))
    };
    let record = v1::ResponseRecord {
        action: UNKNOWN_ENUM_VALUE,
        outcome: v1::ResponseOutcome::Applied.into(),
        requester: Some(v1::response_record::Requester::PolicyRule("A".to_owned())),
        ..v1::ResponseRecord::default()
    };

    let kinds = [
        Some(forward_request::Kind::Hello(hello)),
        Some(forward_request::Kind::Heartbeat(v1::Heartbeat::default())),
        None,
        Some(forward_request::Kind::Response(v1::AgentResponse::default())),
        batch(1, [alert("A", None), None]),
        batch(3, [alert("B", Some(Box::new(record))), alert("C", None)]),
    ];
    let encode = |kind| {
        [
            v1::ForwardRequest { kind }.encode_to_vec(),
            UNKNOWN_FIELD.to_vec(),
        ]
        .concat()
    };
    kinds.map(encode).into()
}

/// Sends [`requests`] to a method, and returns all of its responses.
async fn call(
    tls: &ClientTls,
    cluster: &Cluster,
    method: &str,
) -> anyhow::Result<Vec<forward_response::Kind>> {
    let address = cluster.ingest_addresses()[0].to_string();
    let mut client = tonic::client::Grpc::new(tls.connect(&address, Some("localhost")).await?);
    client.ready().await?;

    let request = Request::new(tokio_stream::iter(requests()));
    let path = format!("/tiercel.v1.Ingest/{method}").parse()?;
    let mut stream = client
        .streaming(request, path, RawRequests)
        .await?
        .into_inner();
    let mut responses = Vec::new();
    while let Some(response) = stream.message().await? {
        responses.extend(response.kind);
    }
    Ok(responses)
}

#[test]
fn unknown_messages_are_counted_and_do_not_affect_alerts() {
    let scratch = Scratch::new("newer-agent").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 1,
        webhook_url: receiver.url(),
        rate_per_minute: 60,
    };
    let cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
    let files = pki.issue(Role::Agent, "web-1").unwrap();
    let tls = ClientTls::new(&Credentials::load(files, Role::Agent).unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();

    let responses = runtime.block_on(call(&tls, &cluster, "Forward")).unwrap();
    let [
        forward_response::Kind::Members(members),
        ..,
        forward_response::Kind::Ack(ack),
    ] = &responses[..]
    else {
        panic!("unexpected responses: {responses:?}");
    };
    assert_eq!(members.capabilities, capability::supported());
    assert_eq!(ack.sequence, 4);
    wait_for("the alerts", TIMEOUT, || {
        let history = cluster.history(0).ok()?;
        let is_stored = |rule: &str| history.iter().any(|alert| alert["rule"] == rule);
        ["A", "B", "C"].into_iter().all(is_stored).then_some(())
    })
    .unwrap();

    let error = runtime
        .block_on(call(&tls, &cluster, "Unknown"))
        .unwrap_err();
    assert_eq!(
        error.downcast::<Status>().unwrap().code(),
        Code::Unimplemented
    );
    let metrics = cluster.metrics(0).unwrap();
    assert_eq!(
        metric_sum(&metrics, "tiercel_aggregator_ingest_unknown_messages_total"),
        5
    );

    wait_for("a warning about the agent's release", TIMEOUT, || {
        let report = cluster.get(0, "/api/v1/cluster/doctor").ok()?;
        report["warnings"]
            .to_string()
            .find("1 agent is not running release")
    })
    .unwrap();
}
