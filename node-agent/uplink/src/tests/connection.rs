//! Drives a connection in place of the worker.

use std::sync::{Arc, Barrier, OnceLock};
use std::time::{Duration, Instant};

use tiercel_proto::v1::{self, agent_request, agent_response};
use tiercel_tls::{Credentials, Role};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::fake_aggregator::{Cluster, FakeAggregator, Pki, ResponseMode};
use crate::connection::Connection;
use crate::enrollment::Enrollment;
use crate::messages::{Attempt, ConnectionCommand, ConnectionEvent, WorkerCommand};
use crate::request_handler::{RequestHandler, SharedHandler};

/// Answers a request once the test has reached the barrier too.
#[derive(Debug)]
struct SlowHandler(Barrier);

impl RequestHandler for SlowHandler {
    fn handle(&self, _: agent_request::Kind, _: Instant) -> agent_response::Kind {
        self.0.wait();
        agent_response::Kind::Error(String::new())
    }
}

#[actix::test]
async fn agent_does_not_move_to_another_member_during_a_request() {
    let pki = Pki::new();
    let aggregator =
        FakeAggregator::start(&pki, "a1", &Cluster::default(), ResponseMode::AlwaysAcks);
    let tls = pki.issue(Role::Agent, "web-1");
    let credentials = Credentials::load(tls.clone(), Role::Agent).unwrap();
    let handler = SharedHandler::default();
    let (commands, inbox) = mpsc::channel(8);
    let (worker, mut events) = mpsc::channel(8);
    let connection = Connection {
        credentials: Arc::new(OnceLock::from(credentials)),
        enrollment: Enrollment {
            node_name: "web-1".to_owned(),
            tls,
            configured: None,
        },
        is_certificate_rejected: false,
        server_name: None,
        handler: handler.clone(),
        inbox,
        worker: worker.downgrade(),
    };
    actix::spawn(connection.run());

    let attempt = Attempt(1);
    let connect = ConnectionCommand::Connect {
        attempt,
        address: aggregator.address.clone(),
        hello: v1::Hello::default(),
    };
    commands.send(connect).await.unwrap();
    let mut offers_move_within = async |limit| {
        let address = aggregator.address.clone();
        let probe = ConnectionCommand::Probe { attempt, address };
        commands.send(probe).await.unwrap();
        let offer = async {
            while let Some(WorkerCommand::Connection { event, .. }) = events.recv().await
                && !matches!(event, ConnectionEvent::ProbeSucceeded { .. })
            {}
        };
        timeout(limit, offer).await.is_ok()
    };
    assert!(offers_move_within(Duration::from_secs(20)).await);

    let slow = Arc::new(SlowHandler(Barrier::new(2)));
    handler.handler.set(slow.clone()).unwrap();
    let (stream, mut responses) = mpsc::channel(1);
    let request = v1::AgentRequest {
        kind: Some(agent_request::Kind::Assess(v1::Assess::default())),
        ..v1::AgentRequest::default()
    };
    handler.start(request, &stream);
    let has_offered = offers_move_within(Duration::from_secs(1)).await;
    slow.0.wait();
    assert!(!has_offered);

    responses.recv().await.unwrap();
    // The handler releases its permit only after it has sent the response.
    while !handler.is_idle() {
        sleep(Duration::from_millis(5)).await;
    }
    assert!(offers_move_within(Duration::from_secs(20)).await);
}
