//! No message of an agent changes anything about another node.
//!
//! | message | what the intruder tries |
//! |---|---|
//! | `Hello` | the spool ID and the boot ID of the victim |
//! | `Batch` | the next IDs of the victim, for an alert with its host name and for a skipped range |
//! | `Heartbeat` | the digests of the victim's rules, and a failed component |
//! | `Rules` | its own advice under these digests |
//! | `Activity` | to add commands to the incident of the victim |
//! | `Response` | to answer a request to the victim |
//! | `Goodbye` | to have the victim listed as stopped |
//! | `RenewCertificate` | a certificate with the name of the victim |
//!
//! The REST API has one more request, that for joining: see `lifetime::certificates` in `tests/`.

use rcgen::{CertificateParams, DnType, KeyPair, SanType};
use tiercel_proto::description_sha256;
use tiercel_proto::v1::forward_request::Kind;
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_proto::v1::{self};
use tiercel_state::{AgentState, State};
use tiercel_tls::{ClientTls, Role};

use crate::agent::{Agent, Answer, alert};
use crate::bench::{Bench, run, wait_until};

/// The host of the alerts of [`Agent::send`].
const VICTIM: &str = "web-1";

const VICTIM_RULES: &[u8] = b"true advice";

/// Describes what the state has about the victim: its entry, its rules and its incidents.
fn about_victim(state: &State) -> String {
    let agent = state.agents().get(VICTIM).unwrap();
    let rules = state
        .rule_sets()
        .get(&agent.report.rules_description_sha256);
    let incidents = Vec::from_iter(state.incidents().filter(|it| {
        let mut hosts = it.places.iter().map(|place| &*place.hostname);
        &*it.sender.name == VICTIM || hosts.any(|host| host == VICTIM)
    }));

    assert_eq!((incidents.len(), rules.is_some()), (1, true));
    format!("{agent:?}\n{rules:?}\n{incidents:?}")
}

/// Returns forged messages of every kind that an agent can send on its stream. They use the IDs and
/// other values of the victim wherever an intruder can copy them.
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
        components: vec![v1::Component {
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
        Kind::Goodbye(v1::Goodbye {}),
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
fn no_message_of_the_stream_changes_another_node() {
    run(async {
        let mut bench = Bench::new(1);
        bench.offline_after = std::time::Duration::from_secs(600);
        bench.start_all().await;
        let id = bench.leader().await;
        let cluster = bench.node(id).cluster.clone();

        let mut victim = Agent::connect(&bench, id, VICTIM).await.unwrap();
        victim.boot("victim").await;
        victim.send_rules("abc", VICTIM_RULES).await;
        assert_eq!(victim.send(1, &["Shell"]).await, Answer::Ack(1));
        let is_known = |state: &State| {
            let digest = &state.agents().get(VICTIM)?.report.rules_description_sha256;
            state.rule_sets().get(digest).map(drop)
        };
        wait_until("the victim to be known", || cluster.read(is_known)).await;
        let before = cluster.read(about_victim);

        // Each intruder sends an alert with the host name of the victim, and then the first `count`
        // forged messages. Once the state shows the intruder as stopped, the cluster has also
        // processed everything that the intruder sent before its goodbye.
        let messages = forged_messages();
        for count in 1..=messages.len() {
            let name = format!("intruder-{count}");
            let mut intruder = Agent::connect(&bench, id, &name).await.unwrap();
            assert_eq!(intruder.send(1, &["Shell"]).await, Answer::Ack(1));
            intruder.beat().await;
            let state_of = || cluster.read(|state| state.agents().get(&name).map(|it| it.state));
            wait_until("the intruder to be listed", state_of).await;

            for message in &messages[..count] {
                intruder.request(message.clone()).await;
            }
            intruder.leave().await;
            let has_stopped = || state_of().filter(|state| *state == AgentState::Stopped);
            wait_until("the goodbye", has_stopped).await;

            let last = &messages[count - 1];
            assert_eq!(cluster.read(about_victim), before, "after {last:?}");
        }

        // The next alert of the victim is stored, and not taken for one that the cluster has.
        let accepted = || cluster.read(|state| state.counters().accepted);
        let accepted_before = accepted();
        assert_eq!(victim.send(2, &["Miner"]).await, Answer::Ack(2));
        assert_eq!(accepted(), accepted_before + 1);
    });
}

#[test]
fn renewed_certificate_has_the_name_of_the_previous_one() {
    run(async {
        let mut bench = Bench::new(1);
        bench.start_all().await;
        let id = bench.leader().await;

        let mut wanted = CertificateParams::default();
        let uri = format!("spiffe://tiercel/agent/{VICTIM}");
        wanted.subject_alt_names = vec![SanType::URI(uri.try_into().unwrap())];
        wanted.distinguished_name.push(DnType::CommonName, VICTIM);
        let signing_request = wanted
            .serialize_request(&KeyPair::generate().unwrap())
            .unwrap();

        let tls = ClientTls::new(&bench.credentials(Role::Agent, "intruder"));
        let channel = tls.connect(bench.ingest_address(id), None).await.unwrap();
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
        assert!(description.contains("intruder") && !description.contains(VICTIM));
    });
}

#[test]
fn expired_certificate_of_a_node_does_not_displace_its_connection() {
    run(async {
        let mut bench = Bench::new(1);
        bench.start_all().await;
        let id = bench.leader().await;
        let mut victim = Agent::connect(&bench, id, VICTIM).await.unwrap();
        assert_eq!(victim.send(1, &["Shell"]).await, Answer::Ack(1));

        // One name may have 128 connections, and a further one displaces the oldest. A thief opens
        // 140 with an expired certificate of the victim, which must not displace the victim's
        // connection. The error "has expired" for a request shows that the member has accepted the
        // thief's connection itself.
        let thief = ClientTls::new(&bench.expired_credentials(VICTIM));
        let mut clients = Vec::new();
        for _ in 0..140 {
            let channel = thief.connect(bench.ingest_address(id), None).await.unwrap();
            let mut client = IngestClient::new(channel);
            let refusal = client.forward(tokio_stream::empty()).await.unwrap_err();
            assert!(refusal.message().contains("has expired"), "{refusal}");
            clients.push(client);
        }

        assert_eq!(victim.send(2, &["Miner"]).await, Answer::Ack(2));
    });
}
