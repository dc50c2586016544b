//! A revoked certificate cannot be renewed, and stays revoked.

use tiercel_certs::SigningRequest;
use tiercel_proto::v1::RenewCertificateRequest;
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_state::{NewRevocation, UserAction};
use tiercel_tls::{ClientTls, Role};
use tonic::Code;

use crate::agent::{Agent, Answer};
use crate::bench::{Bench, ada, run};

async fn renew(bench: &Bench, node: u64, name: &str) -> Code {
    let tls = ClientTls::new(&bench.credentials(Role::Agent, name));
    let mut client =
        IngestClient::new(tls.connect(bench.ingest_address(node), None).await.unwrap());
    let request = RenewCertificateRequest {
        signing_request: SigningRequest::create().unwrap().request_pem,
    };
    client
        .renew_certificate(request)
        .await
        .map_or_else(|status| status.code(), |_| Code::Ok)
}

/// The certificate of the agent `stolen` is revoked while the member `away` is off. `renew` asks a
/// member for a new certificate for an agent, and returns the gRPC status.
#[test]
fn revoked_agent_is_refused_by_a_member_that_was_away_and_after_a_restore() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let leader = bench.leader().await;
        let others: Vec<_> = bench.ids().into_iter().filter(|id| *id != leader).collect();
        let (follower, away) = (others[0], others[1]);

        // Before its revocation, the agent `stolen` can renew its certificate and send alerts.
        assert_eq!(renew(&bench, away, "stolen").await, Code::Ok);
        bench.stop(away).await;
        let mut open = Agent::connect(&bench, follower, "stolen").await.unwrap();
        assert_eq!(open.send(1, &["shell"]).await, Answer::Ack(1));

        // The revocation ends the open stream of the agent, and prevents a renewal.
        let revocation = NewRevocation {
            role: Role::Agent,
            name: "stolen".into(),
            reason: "".into(),
        };
        let cluster = bench.node(leader).cluster.clone();
        cluster
            .apply_user_action(ada(), UserAction::Revoke(revocation))
            .await
            .unwrap()
            .unwrap();
        assert!(open.try_answer().await.unwrap_err().contains("revoked"));
        assert_eq!(
            renew(&bench, follower, "stolen").await,
            Code::PermissionDenied
        );
        let backup = cluster.backup().await.unwrap();
        drop(cluster);

        // The member that missed the revocation runs alone. Without a quorum it cannot know whether
        // its list of revocations is current, so it must not renew the certificate.
        bench.stop(follower).await;
        bench.stop(leader).await;
        bench.start(away).await;
        assert_eq!(
            renew(&bench, away, "stolen").await,
            Code::Unavailable,
            "it cannot know"
        );
        bench.stop(away).await;

        // A cluster that is restored from the backup refuses this agent, but no other.
        bench.restore(leader, &backup).await;
        bench.start(leader).await;
        bench.leader().await;
        let refused = Agent::connect(&bench, leader, "stolen").await.err();
        assert_eq!(
            refused.map(|status| status.code()),
            Some(Code::PermissionDenied)
        );
        assert_eq!(renew(&bench, leader, "other").await, Code::Ok);
    });
}

/// Each follower sees only one of the two machines. The leader checks the agents of all members, so
/// it notices that the heartbeats of one agent alternate between two connections.
#[test]
fn one_certificate_on_two_machines_at_different_members_raises_an_alert() {
    run(async {
        let mut bench = Bench::new(3);
        bench.has_history = true;
        bench.start_all().await;
        let leader = bench.node(bench.leader().await);

        // Start the health checks of the leader, which raise the alert.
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
        for follower in bench
            .ids()
            .into_iter()
            .filter(|id| *id != leader.cluster.node())
        {
            let agent = Agent::connect(&bench, follower, "web-1").await.unwrap();
            agent.boot(&format!("machine {follower}")).await;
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
                .any(|it| it.alert_json.contains("two machines use"))
        };

        // The machines send heartbeats in turn until the alert is raised. The test fails if 100
        // heartbeats are not enough.
        for (beats, machine) in machines
            .iter()
            .cycle()
            .enumerate()
            .take_while(|_| !is_raised())
        {
            assert!(beats < 100, "no alert");
            machine.beat().await;
            tokio::time::sleep(std::time::Duration::from_millis(700)).await;
        }
        stop.cancel();
    });
}
