//! A real aggregator's listeners reject peers without a valid certificate and log the reason.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, SystemTime};

use tiercel_certs::{Ca, Request, Validity};
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_proto::v1::{self, forward_request, forward_response, item};
use tiercel_tests::harness::{Cluster, ClusterSetup, Pki, Scratch, wait_for};
use tiercel_tls::{ClientTls, Credentials, Role, TlsFiles};
use tokio::runtime::Runtime;
use tokio_stream::StreamExt;

const LOG_TIMEOUT: Duration = Duration::from_secs(15);

/// A single aggregator and a PKI for issuing valid and invalid certificates.
struct Fixture {
    scratch: Scratch,
    pki: Pki,
    cluster: Cluster,
    runtime: Runtime,
}

impl Fixture {
    fn new(name: &str) -> Self {
        let scratch = Scratch::new(name).unwrap();
        let pki = Pki::create(&scratch.join("pki")).unwrap();
        let setup = ClusterSetup {
            members: 1,
            webhook_url: "http://127.0.0.1:9/".to_owned(),
            rate_per_minute: 60,
        };
        let cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
        Self {
            scratch,
            pki,
            cluster,
            runtime: Runtime::new().unwrap(),
        }
    }

    fn ca_file(&self) -> std::path::PathBuf {
        self.scratch.join("pki/ca.pem")
    }

    fn ingest_address(&self) -> SocketAddr {
        self.cluster.ingest_addresses()[0]
    }

    /// Issues a certificate from `ca` and saves it in `directory`. A client that uses the returned
    /// files still trusts the cluster CA, so any rejection comes from the aggregator.
    fn issue_certificate(
        &self,
        ca: &Ca,
        directory: &str,
        role: Role,
        name: &str,
        validity: Validity,
    ) -> TlsFiles {
        let request = Request {
            role,
            name: name.to_owned(),
            dns_names: vec![],
            addresses: vec![],
            validity,
        };
        let files = ca
            .issue(&request)
            .unwrap()
            .save(&self.scratch.join(directory), role, name)
            .unwrap();
        TlsFiles {
            ca: self.ca_file(),
            certificate: files.certificate,
            key: files.key,
        }
    }

    /// Sends an alert and checks that the aggregator rejects it and logs `reason`.
    #[track_caller]
    fn check_rejected(&self, client: &ClientTls, reason: &str) {
        let lines_before = self.log_lines().len();
        let result = self
            .runtime
            .block_on(send_alert(client, self.ingest_address()));
        assert!(
            result.is_err(),
            "the alert should have been rejected: {reason}"
        );
        self.check_logged(lines_before, reason);
    }

    /// Checks that exactly one new rejection was logged, with the peer address and `reason`.
    #[track_caller]
    fn check_logged(&self, lines_before: usize, reason: &str) {
        let rejections = wait_for(&format!("a log line with {reason:?}"), LOG_TIMEOUT, || {
            let lines = self.log_lines().split_off(lines_before);
            let rejections: Vec<_> = lines
                .into_iter()
                .filter(|line| line.contains("rejected connection"))
                .collect();
            (!rejections.is_empty()).then_some(rejections)
        })
        .unwrap_or_else(|error| panic!("{error}{}", self.cluster.member(0).daemon().log_tail()));
        assert_eq!(rejections.len(), 1, "{rejections:?}");
        let line = &rejections[0];
        assert!(line.contains("WARN"), "{line}");
        assert!(line.contains("127.0.0.1:"), "{line}");
        assert!(line.contains(reason), "expected {reason:?} in {line:?}");
    }

    fn log_lines(&self) -> Vec<String> {
        self.cluster
            .member(0)
            .daemon()
            .log()
            .lines()
            .map(str::to_owned)
            .collect()
    }
}

fn client_tls(files: TlsFiles, role: Role) -> ClientTls {
    ClientTls::new(&Credentials::load(files, role).unwrap())
}

/// Sends one alert as the first item of an arbitrary spool, and waits for its ack.
pub(super) async fn send_alert(client: &ClientTls, address: SocketAddr) -> anyhow::Result<v1::Ack> {
    let channel = client
        .connect(&address.to_string(), Some("localhost"))
        .await?;
    let alert = v1::Alert {
        rule: "Test".to_owned(),
        priority: 4,
        source: "syscall".to_owned(),
        ..Default::default()
    };
    let batch = v1::Batch {
        spool_id: vec![7; 16].into(),
        generation: 1,
        lane: 1,
        first_sequence: 1,
        previous_time_unix_nanos: None,
        final_sequence: None,
        items: vec![v1::Item {
            kind: Some(item::Kind::Alert(alert)),
        }],
    };
    let request = v1::ForwardRequest {
        kind: Some(forward_request::Kind::Batch(batch)),
    };
    // Keep the stream open until the response arrives.
    let requests = tokio_stream::once(request).chain(tokio_stream::pending());
    let mut responses = IngestClient::new(channel)
        .forward(requests)
        .await?
        .into_inner();
    loop {
        match responses
            .message()
            .await?
            .and_then(|response| response.kind)
        {
            Some(forward_response::Kind::Ack(ack)) => return Ok(ack),
            // Skip the member list, which the aggregator sends after each membership change.
            Some(forward_response::Kind::Members(_)) => {}
            other => anyhow::bail!("expected an ack, got {other:?}"),
        }
    }
}

#[test]
fn ingest_requires_valid_agent_certificate() {
    let fixture = Fixture::new("tls-ingest");
    let now = SystemTime::now();
    let cluster_ca = Ca::load(&fixture.scratch.join("pki")).unwrap();
    let untrusted_ca = Ca::create("tiercel", Validity::days(now, 1)).unwrap();
    let valid = Validity::days(now, 1);

    // Try the wrong role, an untrusted CA with the same name as ours, an expired certificate and no
    // certificate.
    let wrong_role = client_tls(
        fixture.pki.issue(Role::Client, "ops").unwrap(),
        Role::Client,
    );
    fixture.check_rejected(
        &wrong_role,
        "certificate for spiffe://tiercel/client/admin/ops has the wrong role, expected agent",
    );
    let untrusted = client_tls(
        fixture.issue_certificate(&untrusted_ca, "untrusted", Role::Agent, "web-1", valid),
        Role::Agent,
    );
    fixture.check_rejected(&untrusted, "certificate was issued by an unknown CA");
    let days_ago = 3;
    let expired_validity = Validity::expired(now, days_ago);
    let expired = client_tls(
        fixture.issue_certificate(
            &cluster_ca,
            "expired",
            Role::Agent,
            "web-1",
            expired_validity,
        ),
        Role::Agent,
    );

    // An expired certificate passes the handshake so that it can be renewed, but it can't be used
    // to send alerts.
    let result = fixture
        .runtime
        .block_on(send_alert(&expired, fixture.ingest_address()));
    let reason = format!("{:#}", result.unwrap_err());
    assert!(reason.contains("certificate expired at"), "{reason}");

    let anonymous = ClientTls::anonymous(&fixture.ca_file()).unwrap();
    fixture.check_rejected(&anonymous, "no certificate presented");

    // Plain HTTP/2 and HTTP/1.1 are rejected too.
    for greeting in [
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        "POST / HTTP/1.1\r\nHost: aggregator\r\n\r\n",
    ] {
        let lines_before = fixture.log_lines().len();
        let mut socket = TcpStream::connect(fixture.ingest_address()).unwrap();
        socket.write_all(greeting.as_bytes()).unwrap();
        fixture.check_logged(lines_before, "peer does not use TLS");
    }
    assert_eq!(
        fixture.cluster.get(0, "/api/v1/counters").unwrap()["accepted"],
        0
    );

    // The same alert is accepted with a valid certificate.
    let agent = client_tls(
        fixture.pki.issue(Role::Agent, "web-1").unwrap(),
        Role::Agent,
    );
    let ack = fixture
        .runtime
        .block_on(send_alert(&agent, fixture.ingest_address()))
        .unwrap();
    assert_eq!(ack.sequence, 1);
    assert_eq!(
        fixture.cluster.get(0, "/api/v1/counters").unwrap()["accepted"],
        1
    );
}

#[test]
fn raft_listener_rejects_agents() {
    let fixture = Fixture::new("tls-raft");
    let agent = client_tls(
        fixture.pki.issue(Role::Agent, "web-1").unwrap(),
        Role::Agent,
    );
    let lines_before = fixture.log_lines().len();
    let raft = raft_address(&fixture.scratch.join("aggregator-1/aggregator.yaml"));
    let connection = fixture
        .runtime
        .block_on(agent.connect(&raft, Some("localhost")));
    assert!(connection.is_err(), "an agent was accepted as a member");
    fixture.check_logged(
        lines_before,
        "certificate for spiffe://tiercel/agent/web-1 has the wrong role, expected aggregator",
    );
}

fn raft_address(config: &Path) -> String {
    let config: serde_json::Value =
        serde_json::from_str(&std::fs::read_to_string(config).unwrap()).unwrap();
    config["listen"]["raft"].as_str().unwrap().to_owned()
}
