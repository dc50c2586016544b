//! Permissions and authors, from a certificate to the audit log.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use reqwest::{Client, Response, StatusCode};
use serde_json::{Value, json};
use tiercel_aggregator::ingest::MemorySpool;
use tiercel_aggregator_config::ApiProxy;
use tiercel_api::{Api, Authenticator, StreamPermits};
use tiercel_tls::{ClientRole, ClientTls, Role};

use crate::agent::{Agent, Answer};
use crate::bench::{Bench, run};

/// Serves the API of a node, which needs a history, and returns its URL.
pub(crate) fn serve(bench: &Bench, node: u64) -> String {
    let cluster = Arc::new(bench.node(node).cluster.clone());
    let history = bench.node(node).history.clone().unwrap();
    let api = Api {
        notes: Arc::default(),
        node_name: format!("aggregator-{node}").into(),
        view: cluster.clone(),
        operations: cluster,
        agents: Arc::new(bench.node(node).submitter.agent_requests().clone()),
        backend: history.backend(),
        history,
        config: bench.node(node).submitter.parser().config().clone(),
        spool: Arc::new(MemorySpool::start(bench.node(node).submitter.clone())),
        inputs: Arc::default(),
        auth: Arc::new(Authenticator::new(Vec::new(), ApiProxy::default())),
        agent_ca: None,
        cluster_keys: None,
        secrets: tiercel_aggregator_config::SecretFiles::new(
            &bench.config_file(node).with_extension("d"),
        ),
        streams: StreamPermits::default(),
    };
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let credentials = bench.credentials(Role::Aggregator, "api");
    tiercel_api::serve(listener, &credentials, api).unwrap();
    url
}

pub(crate) fn client(bench: &Bench, role: ClientRole, name: &str) -> Client {
    let tls = ClientTls::new(&bench.client(role, name));
    Client::builder()
        .tls_backend_preconfigured(tls.web_config())
        .build()
        .unwrap()
}

#[test]
fn session_is_valid_on_every_member_until_it_ends() {
    run(async {
        let mut bench = Bench::new(3);
        bench.has_history = true;
        bench.start_all().await;

        // Each member serves the API, and an admin creates the user ada.
        let urls: Vec<String> = bench
            .ids()
            .into_iter()
            .map(|id| format!("{}/api/v1", serve(&bench, id)))
            .collect();
        let admin = client(&bench, ClientRole::Admin, "root");

        // Without a valid session, this client is known by the name in its certificate, "browser".
        let browser = client(&bench, ClientRole::Viewer, "browser");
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

        // Logs in as ada, and returns the session cookie.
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

        // Returns the name under which one member knows the sender of this session cookie.
        let logged_in_as = async |url: &str, session: &str| -> Value {
            let shown = browser
                .get(format!("{url}/session"))
                .header("cookie", session)
                .send()
                .await
                .unwrap();
            shown.json::<Value>().await.unwrap()["name"].take()
        };

        // Returns that name for each member, after each has applied all changes.
        let names = async |session: &str| {
            bench.agreed_state().await;
            [
                logged_in_as(&urls[0], session).await,
                logged_in_as(&urls[1], session).await,
                logged_in_as(&urls[2], session).await,
            ]
        };

        // A session from one member is valid on all.
        let session = log_in(&urls[0]).await;
        for url in &urls {
            assert_eq!(
                logged_in_as(url, &session).await,
                "ada",
                "immediately, on every member"
            );
        }

        // Logging out everywhere, from a second session, ends the first session too.
        let other = log_in(&urls[1]).await;
        let log_out = browser
            .delete(format!("{}/session?everywhere=true", urls[2]))
            .header("cookie", &other);
        assert_eq!(log_out.send().await.unwrap().status(), StatusCode::OK);
        assert_eq!(
            names(&session).await,
            ["browser"; 3],
            "only the certificate remains"
        );

        // Disabling the user also ends the session on every member.
        let session = log_in(&urls[2]).await;
        let disable = admin
            .patch(format!("{}/users/ada", urls[1]))
            .json(&json!({"disabled": true}));
        assert_eq!(disable.send().await.unwrap().status(), StatusCode::OK);
        assert_eq!(names(&session).await, ["browser"; 3]);
    });
}

/// A viewer and an analyst send changes to the API of a follower. Their client certificates have
/// their roles and their names, vera and ada.
#[test]
fn changes_need_a_permission_and_have_the_name_of_the_sender() {
    run(async {
        let mut bench = Bench::new(3);
        bench.has_history = true;
        bench.start_all().await;
        let leader = bench.leader().await;
        let follower = bench.ids().into_iter().find(|id| *id != leader).unwrap();
        let url = serve(&bench, follower);
        let viewer = client(&bench, ClientRole::Viewer, "vera");
        let analyst = client(&bench, ClientRole::Analyst, "ada");

        // A viewer may change nothing.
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

        // An analyst may create the silence. Its author is ada, although the body names vera.
        let made = analyst
            .post(format!("{url}/api/v2/silences"))
            .json(&silence)
            .send()
            .await
            .unwrap();
        assert_eq!(made.status(), StatusCode::OK);
        let made: Value = made.json().await.unwrap();

        // Both the silence and the newest entry of the audit log name ada.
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
            (&json!("create silence"), &made["silenceID"])
        );
    });
}

/// Reads server-sent events until one has this name. Returns the data of that event, and the last
/// event ID that was read.
async fn next_event(stream: &mut Response, name: &str) -> (Value, String) {
    let (mut text, mut id) = (String::new(), String::new());
    loop {
        let chunk = tokio::time::timeout(Duration::from_secs(40), stream.chunk())
            .await
            .unwrap()
            .unwrap()
            .unwrap();
        text.push_str(std::str::from_utf8(&chunk).unwrap());

        // An empty line ends an event. The incomplete rest waits for the next chunk.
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

/// An analyst uses the API of both followers, whose URLs are `one` and `other`. Findings and event
/// IDs are the same on all members, so she can switch between them at any time.
#[test]
fn findings_and_streams_continue_on_another_member() {
    run(async {
        let mut bench = Bench::new(3);
        bench.has_history = true;
        bench.start_all().await;
        let leader = bench.settle().await;
        let followers: Vec<_> = bench.ids().into_iter().filter(|id| *id != leader).collect();
        let [one, other] = [serve(&bench, followers[0]), serve(&bench, followers[1])];
        let analyst = client(&bench, ClientRole::Analyst, "ada");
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

        // Open a stream of events on one follower. It begins at `head`, the current position.
        let start = get(&one, "/api/v1/findings").await;
        let mut stream = analyst
            .get(format!(
                "{one}/api/v1/stream?after={}",
                start["head"].as_str().unwrap()
            ))
            .send()
            .await
            .unwrap();

        // Three alerts of the rules `shell` and `noise`, with sequences 1 to 3, make two findings.
        // The stream shows the first alert. The other follower lists both findings, and `noise`
        // comes first with its two alerts.
        let mut agent = Agent::connect(&bench, leader, "web-1").await.unwrap();
        assert_eq!(
            agent.send(1, &["shell", "noise", "noise"]).await,
            Answer::Ack(3)
        );
        let (alert, _) = next_event(&mut stream, "alert").await;
        assert_eq!(alert["rule"], "shell");
        let open = get(&other, "/api/v1/findings?status=open&sort=alerts").await;
        assert_eq!(
            (&open["total"], &open["findings"][0]["alerts"]),
            (&json!(2), &json!(2)),
            "{open}"
        );

        // An incident that is resolved on one follower is resolved on the other, and in the stream.
        let incident = &open["findings"][0]["incident"]["id"];
        let status = json!({"incidents": [{"id": incident}], "action": "resolve", "classification": "benign", "note": "backup"});
        let set = analyst
            .post(format!("{one}/api/v1/incidents/decisions"))
            .json(&status)
            .send()
            .await
            .unwrap();
        assert_eq!(set.status(), StatusCode::OK);
        let resolved = get(&other, "/api/v1/incidents?status=resolved").await;
        assert_eq!(
            (&resolved["total"], &resolved["incidents"][0]["assignee"]),
            (&json!(1), &json!("ada"))
        );

        // `next_event` waits for an event of this type, and also returns the last event ID.
        let id = loop {
            let (incident, id) = next_event(&mut stream, "incident").await;
            if incident["status"] == "resolved" {
                break id;
            }
        };

        // After the leader fails, the stream continues on the other member from the last event ID.
        bench.kill(leader);
        let next = bench.settle().await;
        let mut agent = Agent::connect(&bench, next, "web-2").await.unwrap();
        assert_eq!(agent.send(1, &["after failover"]).await, Answer::Ack(1));
        let stream = analyst
            .get(format!("{other}/api/v1/stream"))
            .header("last-event-id", id)
            .send();
        let (alert, _) = next_event(&mut stream.await.unwrap(), "alert").await;
        assert_eq!(
            alert["rule"], "after failover",
            "earlier events are not sent again"
        );
    });
}
