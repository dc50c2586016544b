//! Drives the worker in place of the connection.

use std::sync::{Arc, Barrier};
use std::time::Instant;

use tiercel_proto::v1::{self, agent_request, agent_response};
use tokio::sync::{mpsc, oneshot};

use super::delivery::{Setup, wait_until};
use crate::messages::{Attempt, ConnectionCommand, ConnectionEvent, WorkerCommand};
use crate::request_handler::RequestHandler;
use crate::spool::Spool;
use crate::worker::Worker;

/// Answers a request once the test has reached the barrier too.
#[derive(Debug)]
struct SlowHandler(Barrier);

impl RequestHandler for SlowHandler {
    fn handle(&self, _: agent_request::Kind, _: Instant) -> agent_response::Kind {
        self.0.wait();
        agent_response::Kind::Error(String::new())
    }
}

async fn next_connect(commands: &mut mpsc::Receiver<ConnectionCommand>) -> (Attempt, String) {
    loop {
        if let ConnectionCommand::Connect {
            attempt, address, ..
        } = commands.recv().await.unwrap()
        {
            return (attempt, address);
        }
    }
}

#[actix::test]
async fn agent_does_not_move_to_another_member_during_a_request() {
    let setup = Setup::new();
    let config = setup.config(&["first:1"]);
    let spool = Spool::open(config.spool.clone()).unwrap();
    let (to_worker, inbox) = mpsc::channel(8);
    let (_alerts, bulk) = mpsc::channel(8);
    let (connection, mut commands) = mpsc::channel(8);
    let worker = Worker::new(spool, None, &config, inbox, bulk, connection);
    let handler = worker.handler();
    actix::spawn(worker.run());

    let (attempt, _) = next_connect(&mut commands).await;
    let report = async |event| {
        let command = WorkerCommand::Connection { attempt, event };
        to_worker.send(command).await.unwrap();

        // Wait until the worker has handled the event.
        let (done, synced) = oneshot::channel();
        to_worker.send(WorkerCommand::Sync(done)).await.unwrap();
        synced.await.unwrap();
    };
    let probed = |address: &str| ConnectionEvent::ProbeSucceeded {
        address: address.to_owned(),
    };
    let name = "web-1".to_owned();
    report(ConnectionEvent::Connected { name }).await;

    let slow = Arc::new(SlowHandler(Barrier::new(2)));
    handler.handler.set(slow.clone()).unwrap();
    let (stream, mut responses) = mpsc::channel(1);
    let request = v1::AgentRequest {
        kind: Some(agent_request::Kind::Assess(v1::Assess::default())),
        ..v1::AgentRequest::default()
    };
    handler.start(request, &stream);
    report(probed("during:1")).await;

    slow.0.wait();
    responses.recv().await.unwrap();
    wait_until("the end of the request", || handler.is_idle()).await;
    report(probed("after:1")).await;

    let (_, address) = next_connect(&mut commands).await;
    assert_eq!(address, "after:1");
}
