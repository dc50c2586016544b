//! End-to-end API tests for sessions, permissions, audit log attribution and event streams.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use reqwest::{Client, Response, StatusCode};
use serde_json::{Value, json};
use tiercel_aggregator::ingest::MemorySpool;
use tiercel_aggregator_config::ApiProxy;
use tiercel_api::{Api, Authenticator, StreamPermits};
use tiercel_tls::{ClientRole, ClientTls, Role};

use crate::agent::{Agent, BatchResponse};
use crate::harness::{Harness, run};

/// Serves a member's API and returns its URL. The member must have history enabled.
pub(crate) fn serve(harness: &Harness, member_id: u64) -> String {
    let cluster = Arc::new(harness.member(member_id).cluster.clone());
    let history = harness.member(member_id).history.clone().unwrap();
    let api = Api {
        notes: Arc::default(),
        member_name: format!("aggregator-{member_id}").into(),
        view: cluster.clone(),
        receivers: Arc::new(harness.member(member_id).config().clone()),
        operations: cluster,
        agents: Arc::new(harness.member(member_id).submitter.agent_requests().clone()),
        history,
        config: harness
            .member(member_id)
            .submitter
            .parser()
            .config()
            .clone(),
        alert_store: Arc::new(MemorySpool::start(
            harness.member(member_id).submitter.clone(),
        )),
        inputs: Arc::default(),
        auth: Arc::new(Authenticator::new(Vec::new(), ApiProxy::default())),
        agent_ca: None,
        cluster_keys: None,
        secrets: tiercel_aggregator_config::SecretFiles::new(
            &harness.config_file(member_id).with_extension("d"),
        ),
        streams: StreamPermits::default(),
    };
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let credentials = harness.credentials(Role::Aggregator, "api");
    tiercel_api::serve(listener, &credentials, api).unwrap();
    url
}

pub(crate) fn client(harness: &Harness, role: ClientRole, name: &str) -> Client {
    let tls = ClientTls::new(&harness.client_credentials(role, name));
    Client::builder()
        .tls_backend_preconfigured(tls.web_config())
        .build()
        .unwrap()
}

#[test]
fn session_is_valid_on_every_member_until_revoked() {
    run(async {
        let mut harness = Harness::new(3);
        harness.has_history = true;
        harness.start_all().await;

        // Each member serves the API, and an admin creates the user ada.
        let urls: Vec<String> = harness
            .ids()
            .into_iter()
            .map(|id| format!("{}/api/v1", serve(&harness, id)))
            .collect();
        let admin = client(&harness, ClientRole::Admin, "root");

        // Without a valid session, this client is identified by its certificate name, `browser`.
        let browser = client(&harness, ClientRole::Viewer, "browser");
        let user = json!({"name": "ada", "role": "analyst", "password": "correct horse battery"});
        assert_eq!(
            admin
                .post(format!("{}/users", urls[0]))
                .json(&user)
                .send()
                .await
                .unwrap()
                .status(),
            StatusCode::OK
        );

        // Logs in as ada and returns the session cookie.
        let log_in = async |url: &str| {
            let login = json!({"name": "ada", "password": "correct horse battery"});
            let response = browser
                .post(format!("{url}/session"))
                .json(&login)
                .send()
                .await
                .unwrap();
            assert_eq!(response.status(), StatusCode::OK);
            response.headers()["set-cookie"]
                .to_str()
                .unwrap()
                .split(';')
                .next()
                .unwrap()
                .to_owned()
        };

        let logged_in_as = async |url: &str, session: &str| -> Value {
            let response = browser
                .get(format!("{url}/session"))
                .header("cookie", session)
                .send()
                .await
                .unwrap();
            response.json::<Value>().await.unwrap()["name"].take()
        };

        let names_on_all_members = async |session: &str| {
            harness.converged_state().await;
            [
                logged_in_as(&urls[0], session).await,
                logged_in_as(&urls[1], session).await,
                logged_in_as(&urls[2], session).await,
            ]
        };

        // A session created on one member is valid on all of them.
        let session = log_in(&urls[0]).await;
        for url in &urls {
            assert_eq!(
                logged_in_as(url, &session).await,
                "ada",
                "the session should be valid on every member immediately"
            );
        }

        // Logging out everywhere from a second session revokes the first one too.
        let second_session = log_in(&urls[1]).await;
        let log_out = browser
            .delete(format!("{}/session?everywhere=true", urls[2]))
            .header("cookie", &second_session);
        assert_eq!(log_out.send().await.unwrap().status(), StatusCode::OK);
        assert_eq!(
            names_on_all_members(&session).await,
            ["browser"; 3],
            "the client should fall back to its certificate"
        );

        // Disabling the user also revokes the session on every member.
        let session = log_in(&urls[2]).await;
        let disable = admin
            .patch(format!("{}/users/ada", urls[1]))
            .json(&json!({"disabled": true}));
        assert_eq!(disable.send().await.unwrap().status(), StatusCode::OK);
        assert_eq!(names_on_all_members(&session).await, ["browser"; 3]);
    });
}

/// A viewer and an analyst send changes to a follower, authenticating with client certificates.
#[test]
fn changes_are_authorized_and_attributed_to_the_caller() {
    run(async {
        let mut harness = Harness::new(3);
        harness.has_history = true;
        harness.start_all().await;
        let leader = harness.leader().await;
        let follower = harness.ids().into_iter().find(|id| *id != leader).unwrap();
        let url = serve(&harness, follower);
        let viewer = client(&harness, ClientRole::Viewer, "vera");
        let analyst = client(&harness, ClientRole::Analyst, "ada");

        // A viewer can't change anything.
        let silence = json!({"matchers": ["rule = x"], "endsAt": "2999-01-01T00:00:00Z", "createdBy": "vera"});
        for (path, body) in [
            ("/api/v2/silences", &silence),
            (
                "/api/v1/incidents/decisions",
                &json!({"incidents": [{"id": "0-0-1-1"}], "action": "acknowledge"}),
            ),
            (
                "/api/v1/cluster/members",
                &json!({"name": "four", "raft": "four:1", "ingest": "four:2"}),
            ),
        ] {
            let response = viewer
                .post(format!("{url}{path}"))
                .json(body)
                .send()
                .await
                .unwrap();
            assert_eq!(response.status(), StatusCode::FORBIDDEN, "{path}");
        }

        // An analyst can create the silence. Its author is ada, even though the request body says
        // vera.
        let response = analyst
            .post(format!("{url}/api/v2/silences"))
            .json(&silence)
            .send()
            .await
            .unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        let created: Value = response.json().await.unwrap();

        // Both the silence and the latest audit log entry are attributed to ada.
        let get = async |path: &str| -> Value {
            viewer
                .get(format!("{url}{path}"))
                .send()
                .await
                .unwrap()
                .json()
                .await
                .unwrap()
        };
        assert_eq!(get("/api/v2/silences").await[0]["createdBy"], "ada");
        let audit = get("/api/v1/audit").await;
        let latest = &audit["entries"][0];
        assert_eq!(
            latest["author"],
            json!({"kind": "certificate", "name": "ada"})
        );
        assert_eq!(
            (&latest["action"], &latest["object"]),
            (&json!("create silence"), &created["silenceID"])
        );
    });
}

/// Reads server-sent events until it finds one called `name`. Returns its data and the last event
/// ID seen.
async fn next_event(stream: &mut Response, name: &str) -> (Value, String) {
    let (mut text, mut id) = (String::new(), String::new());
    loop {
        let chunk = tokio::time::timeout(Duration::from_secs(40), stream.chunk())
            .await
            .unwrap()
            .unwrap()
            .unwrap();
        text.push_str(std::str::from_utf8(&chunk).unwrap());

        // A blank line terminates an event. Keep any partial event for the next chunk.
        let (complete, rest) = text.rsplit_once("\n\n").unwrap_or(("", &text));
        let mut data = None;
        for event in complete.split("\n\n") {
            let field = |name: &str| {
                event
                    .lines()
                    .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
            };
            id = field("id").map_or(id, str::to_owned);
            data = data.or_else(|| {
                (field("event") == Some(name))
                    .then(|| serde_json::from_str(field("data").unwrap()).unwrap())
            });
        }
        if let Some(data) = data {
            return (data, id);
        }
        text = rest.to_owned();
    }
}

/// Findings and event IDs are the same on all members, so a client can switch between followers at
/// any time.
#[test]
fn findings_and_streams_continue_on_another_member() {
    run(async {
        let mut harness = Harness::new(3);
        harness.has_history = true;
        harness.start_all().await;
        let leader = harness.settle().await;
        let followers: Vec<_> = harness
            .ids()
            .into_iter()
            .filter(|id| *id != leader)
            .collect();
        let [url_a, url_b] = [serve(&harness, followers[0]), serve(&harness, followers[1])];
        let analyst = client(&harness, ClientRole::Analyst, "ada");
        let get = async |url: &str, path: &str| -> Value {
            analyst
                .get(format!("{url}{path}"))
                .send()
                .await
                .unwrap()
                .json()
                .await
                .unwrap()
        };

        // Open an event stream on one follower, starting at the current position.
        let start = get(&url_a, "/api/v1/findings").await;
        let mut stream = analyst
            .get(format!(
                "{url_a}/api/v1/stream?after={}",
                start["head"].as_str().unwrap()
            ))
            .send()
            .await
            .unwrap();

        // Three alerts create two findings. The stream delivers the first alert, and the other
        // follower lists both findings, starting with `noise` because it has two alerts.
        let mut agent = Agent::connect(&harness, leader, "web-1").await.unwrap();
        assert_eq!(
            agent.send(1, &["shell", "noise", "noise"]).await,
            BatchResponse::Ack(3)
        );
        let (alert, _) = next_event(&mut stream, "alert").await;
        assert_eq!(alert["rule"], "shell");
        let open = get(&url_b, "/api/v1/findings?status=open&sort=alerts").await;
        assert_eq!(
            (&open["total"], &open["findings"][0]["alerts"]),
            (&json!(2), &json!(2)),
            "{open}"
        );

        // A resolution on one follower shows up on the other and in the stream.
        let incident = &open["findings"][0]["incident"]["id"];
        let decision = json!({"incidents": [{"id": incident}], "action": "resolve", "classification": "benign", "note": "backup"});
        let response = analyst
            .post(format!("{url_a}/api/v1/incidents/decisions"))
            .json(&decision)
            .send()
            .await
            .unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        let resolved = get(&url_b, "/api/v1/incidents?status=resolved").await;
        assert_eq!(
            (&resolved["total"], &resolved["incidents"][0]["assignee"]),
            (&json!(1), &json!("ada"))
        );

        let id = loop {
            let (incident, id) = next_event(&mut stream, "incident").await;
            if incident["status"] == "resolved" {
                break id;
            }
        };

        // After the leader fails, resume the stream on the other member from the last event ID.
        harness.kill(leader);
        let new_leader = harness.settle().await;
        let mut agent = Agent::connect(&harness, new_leader, "web-2").await.unwrap();
        assert_eq!(
            agent.send(1, &["after failover"]).await,
            BatchResponse::Ack(1)
        );
        let stream = analyst
            .get(format!("{url_b}/api/v1/stream"))
            .header("last-event-id", id)
            .send();
        let (alert, _) = next_event(&mut stream.await.unwrap(), "alert").await;
        assert_eq!(
            alert["rule"], "after failover",
            "earlier events should not be replayed"
        );
    });
}
