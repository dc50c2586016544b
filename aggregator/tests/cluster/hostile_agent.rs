//! Checks that nothing an agent sends can affect another node.
//!
//! | Message | Attack |
//! |---|---|
//! | `Hello` | Claim the victim's spool ID and boot ID |
//! | `Batch` | Use the victim's next IDs for a spoofed alert and a skipped range |
//! | `Heartbeat` | Report the victim's rule digests and a failed component |
//! | `Rules` | Upload forged rule descriptions under those digests |
//! | `Activity` | Add commands to the victim's incident |
//! | `Response` | Respond to a request meant for the victim |
//! | `Goodbye` | Get the victim listed as stopped |
//! | `RenewCertificate` | Obtain a certificate in the victim's name |
//!
//! Enrollment uses the REST API and is covered by `lifetime::certificates` in `tests/`.

use rcgen::{CertificateParams, DnType, KeyPair, SanType};
use tiercel_proto::description_sha256;
use tiercel_proto::v1::forward_request::Kind;
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_proto::v1::{self};
use tiercel_state::{AgentState, State};
use tiercel_tls::{ClientTls, Role};

use crate::agent::{Agent, BatchResponse, alert};
use crate::harness::{Harness, run, wait_until};

/// The hostname in alerts sent by [`Agent::send`].
const VICTIM: &str = "web-1";

const VICTIM_RULES: &[u8] = b"true advice";

/// Dumps the victim's agent entry, rules and incidents.
fn dump_victim(state: &State) -> String {
    let agent = state.agents().get(VICTIM).unwrap();
    let rules = state
        .rule_sets()
        .get(&agent.report.rules_description_sha256);
    let incidents = Vec::from_iter(state.incidents().filter(|incident| {
        let mut hosts = incident
            .locations
            .iter()
            .map(|location| &*location.hostname);
        &*incident.sender.name == VICTIM || hosts.any(|host| host == VICTIM)
    }));

    assert_eq!((incidents.len(), rules.is_some()), (1, true));
    format!("{agent:?}\n{rules:?}\n{incidents:?}")
}

/// Returns forged messages of every kind that an agent can send on its stream, using the victim's
/// IDs and other values wherever an attacker could copy them.
fn forged_messages() -> Vec<Kind> {
    let mut spool = [0; 16];
    spool[..VICTIM.len()].copy_from_slice(VICTIM.as_bytes());
    let hello = v1::Hello {
        spool_id: spool.to_vec().into(),
        generation: 1,
        boot_id: "victim".to_owned(),
        ..v1::Hello::default()
    };
    let batch = |kind| v1::Batch {
        spool_id: spool.to_vec().into(),
        generation: 1,
        lane: 1,
        first_sequence: 2,
        items: vec![v1::Item { kind: Some(kind) }],
        ..v1::Batch::default()
    };
    let skipped = v1::SkippedRange {
        count: 1_000,
        reason: "evicted".to_owned(),
        ..v1::SkippedRange::default()
    };
    let heartbeat = v1::Heartbeat {
        rules_sha256: "abc".to_owned(),
        rules_description_sha256: description_sha256(VICTIM_RULES),
        checks: vec![v1::Check {
            subject: String::new(),
            name: "identity".to_owned(),
            has_failed: true,
            reason: VICTIM.to_owned(),
            since_unix_millis: 1,
        }],
        ..v1::Heartbeat::default()
    };
    let description = b"false advice".to_vec().into();

    let messages = vec![
        Kind::Hello(hello),
        Kind::Batch(batch(v1::item::Kind::Alert((&alert("Shell")).into()))),
        Kind::Batch(batch(v1::item::Kind::SkippedRange(skipped))),
        Kind::Heartbeat(heartbeat),
        Kind::Rules(v1::Rules { description }),
        Kind::Activity(v1::Activity {
            hostname: VICTIM.to_owned(),
            ..v1::Activity::default()
        }),
        Kind::Response(v1::AgentResponse { id: 1, kind: None }),
        Kind::Goodbye(v1::Goodbye::default()),
    ];

    // This pattern stops compiling when the protocol gets a new kind of message. Add a forged
    // message of that kind to the list above.
    let (Kind::Hello(_)
    | Kind::Batch(_)
    | Kind::Heartbeat(_)
    | Kind::Rules(_)
    | Kind::Activity(_)
    | Kind::Response(_)
    | Kind::Goodbye(_)) = &messages[0];
    messages
}

#[test]
fn forged_messages_do_not_affect_another_node() {
    run(async {
        let mut harness = Harness::new(1);
        harness.offline_after = std::time::Duration::from_secs(600);
        harness.start_all().await;
        let id = harness.leader().await;
        let cluster = harness.member(id).cluster.clone();

        let mut victim = Agent::connect(&harness, id, VICTIM).await.unwrap();
        victim.send_hello("victim").await;
        victim.send_rules("abc", VICTIM_RULES).await;
        assert_eq!(victim.send(1, &["Shell"]).await, BatchResponse::Ack(1));
        let is_registered = |state: &State| {
            let digest = &state.agents().get(VICTIM)?.report.rules_description_sha256;
            state.rule_sets().get(digest).map(drop)
        };
        wait_until("the victim to be registered", || {
            cluster.read(is_registered)
        })
        .await;
        let before = cluster.read(dump_victim);

        // Each attacker sends an alert with the victim's hostname, followed by the first `count`
        // forged messages. Once the attacker is listed as stopped, everything that it sent before
        // its goodbye has been processed.
        let messages = forged_messages();
        for count in 1..=messages.len() {
            let name = format!("attacker-{count}");
            let mut attacker = Agent::connect(&harness, id, &name).await.unwrap();
            assert_eq!(attacker.send(1, &["Shell"]).await, BatchResponse::Ack(1));
            attacker.send_heartbeat().await;
            let attacker_state =
                || cluster.read(|state| state.agents().get(&name).map(|agent| agent.state));
            wait_until("the attacker to be registered", attacker_state).await;

            for message in &messages[..count] {
                attacker.send_message(message.clone()).await;
            }
            attacker.shut_down().await;
            let has_stopped = || attacker_state().filter(|state| *state == AgentState::Stopped);
            wait_until("the goodbye", has_stopped).await;

            let last = &messages[count - 1];
            assert_eq!(cluster.read(dump_victim), before, "after {last:?}");
        }

        // The victim's next alert is stored, not mistaken for a retransmission.
        let accepted = || cluster.read(|state| state.counters().accepted);
        let accepted_before = accepted();
        assert_eq!(victim.send(2, &["Miner"]).await, BatchResponse::Ack(2));
        assert_eq!(accepted(), accepted_before + 1);
    });
}

#[test]
fn renewal_cannot_change_the_certificate_name() {
    run(async {
        let mut harness = Harness::new(1);
        harness.start_all().await;
        let id = harness.leader().await;

        let mut params = CertificateParams::default();
        let uri = format!("spiffe://tiercel/agent/{VICTIM}");
        params.subject_alt_names = vec![SanType::URI(uri.try_into().unwrap())];
        params.distinguished_name.push(DnType::CommonName, VICTIM);
        let signing_request = params
            .serialize_request(&KeyPair::generate().unwrap())
            .unwrap();

        let tls = ClientTls::new(&harness.credentials(Role::Agent, "attacker"));
        let channel = tls.connect(harness.ingest_address(id), None).await.unwrap();
        let request = v1::RenewCertificateRequest {
            signing_request: signing_request.pem().unwrap(),
        };
        let mut client = IngestClient::new(channel);
        let renewed = client
            .renew_certificate(request)
            .await
            .unwrap()
            .into_inner();

        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, renewed.certificate).unwrap();
        let description = format!("{:?}", tiercel_certs::inspect(file.path()).unwrap());
        assert!(description.contains("attacker") && !description.contains(VICTIM));
    });
}

#[test]
fn expired_certificate_cannot_evict_a_live_connection() {
    run(async {
        let mut harness = Harness::new(1);
        harness.start_all().await;
        let id = harness.leader().await;
        let mut victim = Agent::connect(&harness, id, VICTIM).await.unwrap();
        assert_eq!(victim.send(1, &["Shell"]).await, BatchResponse::Ack(1));

        // A member allows 128 connections per agent name, and then evicts the oldest. An attacker
        // opens 140 connections with an expired certificate in the victim's name. These must not
        // evict the victim's connection. The error message shows that the member accepted each
        // connection and rejected only the request.
        let attacker = ClientTls::new(&harness.expired_credentials(VICTIM));
        let mut clients = Vec::new();
        for _ in 0..140 {
            let channel = attacker
                .connect(harness.ingest_address(id), None)
                .await
                .unwrap();
            let mut client = IngestClient::new(channel);
            let error = client.forward(tokio_stream::empty()).await.unwrap_err();
            assert!(error.message().contains("certificate expired"), "{error}");
            clients.push(client);
        }

        assert_eq!(victim.send(2, &["Miner"]).await, BatchResponse::Ack(2));
    });
}
