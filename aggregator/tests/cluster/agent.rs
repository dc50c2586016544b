//! A fake agent that tests drive message by message.

use std::time::Duration;

use tiercel_alert::{Alert, Priority, Timestamp};
use tiercel_proto::v1;
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_tls::{ClientTls, Role};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::harness::Harness;

/// A connected agent.
pub(crate) struct Agent {
    requests: mpsc::Sender<v1::ForwardRequest>,
    responses: Streaming<v1::ForwardResponse>,
    spool: [u8; 16],
    /// If set, batches are marked as coming from a previous agent run that ended at this sequence
    /// number.
    pub(crate) final_sequence: Option<u64>,
    /// The most recently received member list.
    pub(crate) members: v1::Members,
}

/// The cluster's response to a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BatchResponse {
    /// A quorum has stored all items up to this sequence number.
    Ack(u64),
    /// The agent must retry from sequence number `expected`.
    Retry {
        expected: u64,
        leader: String,
        reason: String,
    },
}

impl Agent {
    /// Connects to a member using a certificate for `name`, which also determines the spool ID.
    pub(crate) async fn connect(
        harness: &Harness,
        member_id: u64,
        name: &str,
    ) -> Result<Self, tonic::Status> {
        let tls = ClientTls::new(&harness.credentials(Role::Agent, name));
        let channel = tls
            .connect(harness.ingest_address(member_id), None)
            .await
            .map_err(|error| tonic::Status::unavailable(error.to_string()))?;

        // The stream starts with a `Hello`. The spool ID is the zero-padded name, so an agent that
        // reconnects under the same name resumes its sequence numbers.
        let (requests, stream) = mpsc::channel(64);
        let mut spool = [0; 16];
        spool[..name.len()].copy_from_slice(name.as_bytes());
        let hello = v1::Hello {
            spool_id: spool.to_vec().into(),
            generation: 1,
            ..v1::Hello::default()
        };
        let hello = v1::ForwardRequest {
            kind: Some(v1::forward_request::Kind::Hello(hello)),
        };
        requests.send(hello).await.unwrap();
        let responses = IngestClient::new(channel)
            .forward(ReceiverStream::new(stream))
            .await?
            .into_inner();
        Ok(Self {
            requests,
            responses,
            spool,
            final_sequence: None,
            members: v1::Members::default(),
        })
    }

    /// Sends alerts with consecutive sequence numbers and returns the response.
    pub(crate) async fn send(&mut self, first_sequence: u64, rules: &[&str]) -> BatchResponse {
        self.submit(first_sequence, rules).await;
        self.batch_response().await
    }

    /// Sends alerts without waiting for the response.
    pub(crate) async fn submit(&mut self, first_sequence: u64, rules: &[&str]) {
        let items = rules.iter().map(|rule| v1::Item {
            kind: Some(v1::item::Kind::Alert((&alert(rule)).into())),
        });
        self.submit_items(first_sequence, items.collect()).await;
    }

    /// Sends a batch of arbitrary items.
    pub(crate) async fn submit_items(&mut self, first_sequence: u64, items: Vec<v1::Item>) {
        let spool_id = self.spool.to_vec().into();
        let batch = v1::Batch {
            spool_id,
            generation: 1,
            lane: 1,
            first_sequence,
            previous_time_unix_nanos: None,
            final_sequence: self.final_sequence,
            items,
        };
        let request = v1::ForwardRequest {
            kind: Some(v1::forward_request::Kind::Batch(batch)),
        };
        self.requests.send(request).await.unwrap();
    }

    /// Waits for the next batch response.
    pub(crate) async fn batch_response(&mut self) -> BatchResponse {
        self.try_batch_response().await.unwrap()
    }

    /// Sends a `Hello` with the given boot ID.
    pub(crate) async fn send_hello(&self, boot_id: &str) {
        let hello = v1::Hello {
            boot_id: boot_id.to_owned(),
            spool_id: vec![1; 16].into(),
            ..v1::Hello::default()
        };
        self.requests
            .send(v1::ForwardRequest {
                kind: Some(v1::forward_request::Kind::Hello(hello)),
            })
            .await
            .unwrap();
    }

    /// Sends an arbitrary message, ignoring the error if the member already closed the stream.
    pub(crate) async fn send_message(&self, kind: v1::forward_request::Kind) {
        let request = v1::ForwardRequest { kind: Some(kind) };
        drop(self.requests.send(request).await);
    }

    pub(crate) async fn send_heartbeat(&self) {
        let heartbeat = v1::Heartbeat {
            capabilities: vec!["io_uring=failed".to_owned()],
            ..v1::Heartbeat::default()
        };
        let kind = v1::forward_request::Kind::Heartbeat(heartbeat);
        self.requests
            .send(v1::ForwardRequest { kind: Some(kind) })
            .await
            .unwrap();
    }

    /// Sends a heartbeat with the given rules digest.
    pub(crate) async fn send_rules_digest(&self, sha256: &str) {
        let heartbeat = v1::Heartbeat {
            rules_sha256: sha256.to_owned(),
            ..v1::Heartbeat::default()
        };
        let kind = v1::forward_request::Kind::Heartbeat(heartbeat);
        self.requests
            .send(v1::ForwardRequest { kind: Some(kind) })
            .await
            .unwrap();
    }

    /// Reports a rules digest, and uploads the rules when the member requests them.
    pub(crate) async fn send_rules(&mut self, sha256: &str, description: &[u8]) {
        let heartbeat = v1::Heartbeat {
            rules_sha256: sha256.to_owned(),
            rules_description_sha256: tiercel_proto::description_sha256(description),
            ..v1::Heartbeat::default()
        };
        self.send_message(v1::forward_request::Kind::Heartbeat(heartbeat))
            .await;
        while !matches!(
            self.next_message().await.unwrap(),
            v1::forward_response::Kind::SendRules(_)
        ) {}
        let kind = v1::forward_request::Kind::Rules(v1::Rules {
            description: description.to_vec().into(),
        });
        self.requests
            .send(v1::ForwardRequest { kind: Some(kind) })
            .await
            .unwrap();
    }

    /// Announces that the node is powering off, and waits for the member to close the stream.
    pub(crate) async fn shut_down(mut self) {
        let cause = v1::goodbye::Cause::PowerOff.into();
        let kind = v1::forward_request::Kind::Goodbye(v1::Goodbye { cause });
        self.send_message(kind).await;
        drop(std::mem::replace(&mut self.requests, mpsc::channel(1).0));
        while let Ok(Some(_)) = self.responses.message().await {}
    }

    /// Waits for the cluster to push a member list that includes `address`.
    pub(crate) async fn wait_for_member(&mut self, address: &str) {
        while !self
            .members
            .addresses
            .iter()
            .any(|member| member == address)
        {
            let response = self.next_message().await.unwrap();
            let v1::forward_response::Kind::Members(members) = response else {
                panic!("unexpected response: {response:?}")
            };
            self.members = members;
        }
    }

    /// Waits for the next batch response, and fails if the stream closes first.
    pub(crate) async fn try_batch_response(&mut self) -> Result<BatchResponse, String> {
        loop {
            match self.next_message().await? {
                v1::forward_response::Kind::Ack(ack) => {
                    return Ok(BatchResponse::Ack(ack.sequence));
                }
                v1::forward_response::Kind::Retry(retry) => {
                    return Ok(BatchResponse::Retry {
                        expected: retry.expected_sequence,
                        leader: retry.leader_address,
                        reason: retry.reason,
                    });
                }
                v1::forward_response::Kind::Members(members) => self.members = members,
                v1::forward_response::Kind::SendRules(_)
                | v1::forward_response::Kind::UseBundle(_)
                | v1::forward_response::Kind::ActivityAck(_)
                | v1::forward_response::Kind::Request(_) => {}
            }
        }
    }

    /// Waits for the next message of any kind.
    pub(crate) async fn next_message(&mut self) -> Result<v1::forward_response::Kind, String> {
        let response =
            tokio::time::timeout(Duration::from_secs(30), self.responses.message()).await;
        let response = response
            .map_err(|_| "timed out waiting for a response".to_owned())?
            .map_err(|status| status.message().to_owned())?;
        response
            .and_then(|response| response.kind)
            .ok_or_else(|| "stream ended".to_owned())
    }
}

pub(crate) fn alert(rule: &str) -> Alert {
    Alert {
        time: Timestamp(1_700_000_000_000_000_000),
        rule: rule.into(),
        priority: Priority::Warning,
        source: "syscall".into(),
        hostname: "web-1".into(),
        output: rule.into(),
        fields: Vec::new(),
        tags: [].into_iter().collect(),
        processes: Vec::new(),
    }
}
