//! Tests for revoking agent certificates and for detecting a certificate that two machines share.

use tiercel_certs::SigningRequest;
use tiercel_proto::v1::RenewCertificateRequest;
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_state::{NewRevocation, UserAction};
use tiercel_tls::{ClientTls, Role};
use tonic::Code;

use crate::agent::{Agent, BatchResponse};
use crate::harness::{Harness, ada, run};

async fn renew(harness: &Harness, member_id: u64, name: &str) -> Code {
    let tls = ClientTls::new(&harness.credentials(Role::Agent, name));
    let mut client = IngestClient::new(
        tls.connect(harness.ingest_address(member_id), None)
            .await
            .unwrap(),
    );
    let request = RenewCertificateRequest {
        signing_request: SigningRequest::create().unwrap().request_pem,
    };
    client
        .renew_certificate(request)
        .await
        .map_or_else(|status| status.code(), |_| Code::Ok)
}

#[test]
fn revoked_agent_is_rejected_by_stale_member_and_after_restore() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let leader = harness.leader().await;
        let others: Vec<_> = harness
            .ids()
            .into_iter()
            .filter(|id| *id != leader)
            .collect();
        let (follower, stale) = (others[0], others[1]);

        // Before the revocation, the agent can renew its certificate and send alerts.
        assert_eq!(renew(&harness, stale, "stolen").await, Code::Ok);
        harness.stop(stale).await;
        let mut agent = Agent::connect(&harness, follower, "stolen").await.unwrap();
        assert_eq!(agent.send(1, &["shell"]).await, BatchResponse::Ack(1));

        // The revocation closes the agent's stream and blocks renewal.
        let revocation = NewRevocation {
            role: Role::Agent,
            name: "stolen".into(),
            reason: "".into(),
        };
        let cluster = harness.member(leader).cluster.clone();
        cluster
            .apply_user_action(ada(), UserAction::Revoke(revocation))
            .await
            .unwrap()
            .unwrap();
        assert!(
            agent
                .try_batch_response()
                .await
                .unwrap_err()
                .contains("revoked")
        );
        assert_eq!(
            renew(&harness, follower, "stolen").await,
            Code::PermissionDenied
        );
        let backup = cluster.backup().await.unwrap();
        drop(cluster);

        // The member that missed the revocation runs alone. Without a quorum it can't verify that
        // its revocation list is current, so it must not renew the certificate.
        harness.stop(follower).await;
        harness.stop(leader).await;
        harness.start(stale).await;
        assert_eq!(
            renew(&harness, stale, "stolen").await,
            Code::Unavailable,
            "renewal should require a quorum"
        );
        harness.stop(stale).await;

        // A cluster restored from the backup rejects only the revoked agent.
        harness.restore(leader, &backup).await;
        harness.start(leader).await;
        harness.leader().await;
        let error = Agent::connect(&harness, leader, "stolen").await.err();
        assert_eq!(
            error.map(|status| status.code()),
            Some(Code::PermissionDenied)
        );
        assert_eq!(renew(&harness, leader, "other").await, Code::Ok);
    });
}

/// Two machines use the same certificate, and each connects to a different follower. The leader
/// checks the agents of all members, so it detects that one agent's heartbeats alternate between
/// two connections.
#[test]
fn detects_shared_certificate_across_members() {
    run(async {
        let mut harness = Harness::new(3);
        harness.has_history = true;
        harness.start_all().await;
        let leader = harness.member(harness.leader().await);

        // Start the leader's health checks, which raise an alert about a shared certificate.
        let (history, stop) = (
            leader.history.clone().unwrap(),
            tokio_util::sync::CancellationToken::new(),
        );
        tiercel_aggregator::health::start(
            leader.cluster.clone(),
            history.clone(),
            leader.submitter.parser().clone(),
            stop.clone(),
        );

        // Two machines with different boot IDs connect as web-1, one to each follower.
        let mut machines = Vec::new();
        for follower in harness
            .ids()
            .into_iter()
            .filter(|id| *id != leader.cluster.member_id())
        {
            let agent = Agent::connect(&harness, follower, "web-1").await.unwrap();
            agent.send_hello(&format!("machine {follower}")).await;
            machines.push(agent);
        }
        let query = tiercel_history::Query {
            limit: 10,
            ..Default::default()
        };
        let is_raised = || {
            history
                .backend()
                .query(&query)
                .unwrap()
                .alerts
                .iter()
                .any(|alert| alert.alert_json.contains("two machines are using"))
        };

        // The machines take turns sending heartbeats until the alert is raised.
        for (heartbeats, machine) in machines
            .iter()
            .cycle()
            .enumerate()
            .take_while(|_| !is_raised())
        {
            assert!(heartbeats < 100, "no alert was raised after 100 heartbeats");
            machine.send_heartbeat().await;
            tokio::time::sleep(std::time::Duration::from_millis(700)).await;
        }
        stop.cancel();
    });
}
