//! Activity and searches with simulated agents: a large fleet, hostile agents, and users with a scope.

#![expect(
    clippy::print_stdout,
    reason = "the tests with a large fleet report what they have measured"
)]

use std::time::{Duration, Instant};

use futures::future::join_all;
use futures::{StreamExt as _, stream};
use reqwest::{Client, StatusCode};
use serde_json::{Value, json};
use tiercel_alert::{Alert, ProcessSummary, Timestamp};
use tiercel_proto::v1::activity_ack::Outcome;
use tiercel_proto::v1::agent_response::Kind as Response;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{self, OriginFields, forward_request, forward_response};
use tiercel_tls::ClientRole;

use crate::agent::{Agent, Answer};
use crate::api::{client, serve};
use crate::bench::{Bench, run, wait_until};

/// A cluster, and the API of its first member.
struct Fleet {
    bench: Bench,
    url: String,
    admin: Client,
}

impl Fleet {
    async fn start(members: u64) -> Self {
        let mut bench = Bench::new(members);
        bench.has_history = true;
        bench.offline_after = Duration::from_hours(1);
        bench.start_all().await;
        Self {
            url: format!("{}/api/v1", serve(&bench, 1)),
            admin: client(&bench, ClientRole::Admin, "root"),
            bench,
        }
    }

    /// Connects agents named `node-NUMBER` to all members in turn, and waits until they are listed.
    async fn connect(&self, count: usize) -> Vec<Agent> {
        let members = self.bench.ids();
        let connect = async |number: usize| {
            let member = members[number % members.len()];
            let agent = Agent::connect(&self.bench, member, &name(number))
                .await
                .unwrap();
            agent.beat().await;
            agent
        };
        let agents = stream::iter(0..count)
            .map(connect)
            .buffered(16)
            .collect()
            .await;

        let cluster = &self.bench.node(1).cluster;
        let are_listed = || {
            cluster
                .read(|state| state.agents().iter().count() == count)
                .then_some(())
        };
        wait_until("the agents to be listed", are_listed).await;
        agents
    }

    /// Creates an analyst with a scope, and returns the cookie of a session.
    async fn analyst(&self, name: &str, scope: &str) -> String {
        let mut user = json!({"name": name, "password": "correct horse battery"});
        let login = self.admin.post(format!("{}/session", self.url)).json(&user);
        (user["role"], user["scope"]) = ("analyst".into(), scope.into());
        let added = self
            .admin
            .post(format!("{}/users", self.url))
            .json(&user)
            .send()
            .await;
        added.unwrap().error_for_status().unwrap();

        let session = login.send().await.unwrap();
        let cookie = session.headers()["set-cookie"].to_str().unwrap();
        cookie.split(';').next().unwrap().to_owned()
    }

    /// Sends a request with a session, or as an admin if the cookie is empty.
    async fn request(&self, cookie: &str, path: &str, body: Option<Value>) -> (StatusCode, Value) {
        let url = format!("{}{path}", self.url);
        let request = match body {
            Some(body) => self.admin.post(url).json(&body),
            None => self.admin.get(url),
        };
        let request = request
            .header("cookie", cookie)
            .header("sec-fetch-site", "same-origin");
        let response = request.send().await.unwrap();
        (response.status(), response.json().await.unwrap())
    }

    async fn search(&self, cookie: &str) -> (StatusCode, Value) {
        let body = json!({"text": "evil.test"});
        self.request(cookie, "/activity/search", Some(body)).await
    }
}

fn name(number: usize) -> String {
    format!("node-{number:03}")
}

fn pod(namespace: &str) -> OriginFields {
    let fields = [("k8s.ns.name", namespace), ("k8s.pod.name", "app-0")];
    OriginFields {
        fields: fields
            .map(|(name, value)| (name.into(), value.into()))
            .into(),
    }
}

fn exec(number: u32, command_line: String) -> v1::JournalEntry {
    v1::JournalEntry {
        time_unix_micros: 1_700_000_000_000_000 + u64::from(number) * 1_000,
        kind: Kind::Exec.into(),
        pid: 1_000 + number,
        command_line,
        ..v1::JournalEntry::default()
    }
}

/// A result with one match in each of these namespaces.
fn matches_in(namespaces: &[&str]) -> Response {
    let origins = namespaces.iter().map(|namespace| v1::OriginMatches {
        origin: Some(pod(namespace)),
        entries: 1,
        first_unix_micros: u64::MAX,
        latest: Some(exec(0, format!("curl evil.test/{namespace}"))),
    });
    Response::JournalMatches(v1::JournalMatches {
        origins: origins.collect(),
        searched_since_unix_micros: 1_700_000_000_000_000,
        ..v1::JournalMatches::default()
    })
}

/// Makes the agent answer each request with the same response. `id_offset` is added to the ID of
/// the request, so with an offset other than 0 the response names the wrong request.
fn answer_always(mut agent: Agent, kind: Option<Response>, id_offset: u64) {
    tokio::spawn(async move {
        loop {
            match agent.response().await {
                Ok(forward_response::Kind::Request(request)) => {
                    let id = request.id + id_offset;
                    let kind = kind.clone();
                    let response = forward_request::Kind::Response(v1::AgentResponse { id, kind });
                    agent.request(response).await;
                }
                Err(error) if error != "no answer" => return,
                Ok(_) | Err(_) => {}
            }
        }
    });
}

/// Sends a warning about a process of an origin, as the first alert of the agent. The agent keeps
/// trying while the cluster defers it.
async fn warn(agent: &mut Agent, origin: &OriginFields) {
    let process = ProcessSummary {
        pid: 1,
        started_at: Timestamp(0),
        exe_path: "/bin/sh".into(),
        command_line: "sh".into(),
        user: "root".into(),
        tree: None,
    };
    let alert = Alert {
        fields: origin.to_alert("").fields,
        processes: vec![process],
        ..crate::agent::alert("Shell")
    };
    let item = v1::Item {
        kind: Some(v1::item::Kind::Alert((&alert).into())),
    };

    for _ in 0..100 {
        agent.submit_items(1, vec![item.clone()]).await;
        if agent.answer().await == Answer::Ack(1) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    panic!("the cluster has deferred the alert a hundred times");
}

/// Sends activity until the cluster no longer defers it, as an agent does.
async fn send(agent: &mut Agent, origin: &OriginFields, entries: Vec<v1::JournalEntry>) -> Outcome {
    let activity = v1::Activity {
        origin: Some(origin.clone()),
        entries,
        hostname: "node-000".to_owned(),
    };
    for _ in 0..100 {
        agent
            .request(forward_request::Kind::Activity(activity.clone()))
            .await;
        let outcome = loop {
            if let forward_response::Kind::ActivityAck(ack) = agent.response().await.unwrap() {
                break ack.outcome();
            }
        };
        if outcome != Outcome::Deferred {
            return outcome;
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    Outcome::Deferred
}

#[test]
fn search_ends_in_time_and_names_the_agents_that_are_missing() {
    check_search(20);
}

#[test]
fn search_of_a_thousand_agents_ends_in_time() {
    check_search(1_000);
}

fn check_search(count: usize) {
    run(async {
        let fleet = Fleet::start(3).await;
        let mut agents = fleet.connect(count).await.into_iter();

        // The first eight agents fail, each in its own way. The hung one never reads its stream.
        let _hung = agents.next();
        agents.next().unwrap().leave().await;
        let processes = Response::RunningProcesses(v1::RunningProcesses::default());
        for (kind, id_offset) in [
            (Some(matches_in(&["shop"])), 7),
            (None, 0),
            (Some(processes), 0),
            (Some(matches_in(&["shop"; 2_000])), 0),
            (Some(Response::Error("x".repeat(50_000))), 0),
            (Some(Response::Error("its journal is disabled".into())), 0),
        ] {
            answer_always(agents.next().unwrap(), kind, id_offset);
        }
        for (number, agent) in agents.enumerate() {
            let namespaces: &[&str] = if number < 3 { &["shop"] } else { &[] };
            answer_always(agent, Some(matches_in(namespaces)), 0);
        }

        let started = Instant::now();
        let (_, found) = fleet.search("").await;
        println!(
            "the search took {:.2?}: {}",
            started.elapsed(),
            found["summary"]
        );
        let searched = count - 8;
        assert_eq!(
            found["summary"],
            format!("on 3 hosts; {searched} of {count} searched, back to 14 November 2023")
        );
        assert_eq!(found["complete"], false);

        let beginnings = [
            "it did not answer in time",
            "its agent is stopped since",
            "it did not answer in time",
            "its answer is empty",
            "its answer does not fit the request",
            "its answer is too large",
            "xxx",
            "its journal is disabled",
        ];
        for (number, beginning) in beginnings.into_iter().enumerate() {
            let missing = &found["missing"][number];
            let reason = missing["reason"].as_str().unwrap();
            assert_eq!(missing["hostname"], name(number));
            assert!(
                reason.starts_with(beginning) && reason.len() < 300,
                "{missing}"
            );
        }
    });
}

#[test]
fn user_with_a_scope_learns_nothing_outside_of_it() {
    run(async {
        let fleet = Fleet::start(1).await;
        let mut agents = fleet.connect(3).await;

        // The workload has pods on two hosts, and so one incident with the activity of both.
        for (number, agent) in agents.iter_mut().enumerate().take(2) {
            warn(agent, &pod("shop")).await;
            let entries = vec![exec(0, format!("typed on {}", name(number)))];
            assert_eq!(send(agent, &pod("shop"), entries).await, Outcome::Stored);
        }
        let (_, list) = fleet.request("", "/incidents?rule=Shell", None).await;
        let incident = format!(
            "/incidents/{}",
            list["incidents"][0]["id"].as_str().unwrap()
        );

        let answers = [
            matches_in(&["shop", "bank"]),
            matches_in(&["bank"]),
            Response::Error("no".into()),
        ];
        for (agent, answer) in agents.into_iter().zip(answers) {
            answer_always(agent, Some(answer), 0);
        }

        // A scope of hosts shows all that these hosts have, and nothing of the others.
        let of_host = fleet.analyst("host", "hostname = node-000").await;
        let (_, found) = fleet.search(&of_host).await;
        let (_, details) = fleet.request(&of_host, &incident, None).await;
        let (_, running) = fleet
            .request(&of_host, &format!("{incident}/processes"), None)
            .await;
        let seen = format!("{found} {details} {running}");
        assert!(seen.contains("on 1 host; 1 of 1 searched") && seen.contains("typed on node-000"));
        assert!(
            !seen.contains("node-001") && !seen.contains("node-002"),
            "{seen}"
        );

        // A scope of namespaces does not even show which hosts there are.
        let of_namespace = fleet.analyst("namespace", "k8s.ns.name = shop").await;
        let (_, found) = fleet.search(&of_namespace).await;
        assert_eq!(
            found["summary"],
            "on 1 host in your scope; which other hosts were searched is outside of it"
        );
        for hidden in ["bank", "node-001", "node-002"] {
            assert!(!found.to_string().contains(hidden), "{found}");
        }

        // Activity has no field `user.name`, so this negated scope would match all activity. The
        // analyst must get none of it instead.
        let of_user = fleet.analyst("user", "not user.name = root").await;
        assert_eq!(fleet.search(&of_user).await.0, StatusCode::FORBIDDEN);
        let (_, details) = fleet.request(&of_user, &incident, None).await;
        assert!(!details.to_string().contains("typed on"), "{details}");
        assert!(
            details["activity"]["gaps"]
                .to_string()
                .contains("your scope tests `user.name`")
        );
    });
}

#[test]
fn activity_is_stored_only_for_an_incident_of_its_sender_and_is_no_alert() {
    run(async {
        let fleet = Fleet::start(1).await;
        let [mut victim, mut intruder] = fleet.connect(2).await.try_into().ok().unwrap();
        let entries = || vec![exec(0, "forged".to_owned())];
        let host = OriginFields::default();
        assert_eq!(
            send(&mut victim, &pod("shop"), entries()).await,
            Outcome::NoIncident
        );

        // The intruder claims the workload and the host name of the victim.
        warn(&mut victim, &pod("shop")).await;
        let cluster = &fleet.bench.node(1).cluster;
        let before = cluster.read(|state| state.counters().clone());
        assert_eq!(
            send(&mut intruder, &pod("shop"), entries()).await,
            Outcome::NoIncident
        );
        assert_eq!(
            send(&mut intruder, &host, entries()).await,
            Outcome::NoIncident
        );

        assert_eq!(
            send(&mut victim, &pod("shop"), entries()).await,
            Outcome::Stored
        );
        let after = cluster.read(|state| state.counters().clone());
        assert_eq!(
            (after.activity, after.accepted, after.routed),
            (1, before.accepted, before.routed)
        );

        let history = fleet.bench.node(1).history.clone().unwrap();
        assert!(tiercel_state::AlertSink::flush(&*history));
        assert_eq!(history.stats().totals.records, before.accepted);
    });
}

/// Each node sends the largest backlog, of 600 entries in four messages. Meanwhile, another node sends
/// one alert after the other. The times are only printed.
#[test]
fn alerts_pass_the_activity_of_a_thousand_incidents() {
    const NODES: usize = 1_000;
    const MESSAGES: u32 = 4;

    run(async {
        let fleet = Fleet::start(3).await;
        let mut agents = fleet.connect(NODES + 1).await;
        let mut alerting = agents.pop().unwrap();
        let host = OriginFields::default();
        stream::iter(&mut agents)
            .for_each_concurrent(64, |agent| warn(agent, &host))
            .await;

        let backlog = async |agent: &mut Agent| {
            for message in 0..MESSAGES {
                let numbers = message * 150..(message + 1) * 150;
                let command = |number| {
                    format!(
                        "tar -czf /tmp/{:x}.tgz {}",
                        rand::random::<u64>(),
                        "dir/".repeat(number % 60)
                    )
                };
                let entries = numbers.map(|number| exec(number, command(number as usize)));
                assert_eq!(send(agent, &host, entries.collect()).await, Outcome::Stored);
            }
        };
        let cluster = &fleet.bench.node(1).cluster;
        let stored = || cluster.read(|state| state.counters().activity);
        let total = NODES as u64 * u64::from(MESSAGES);

        // Each pair is the delay of an ack, and the messages of activity that were stored meanwhile.
        let alerts = async {
            let mut waits = Vec::new();
            while stored() < total {
                let (sequence, before, sent_at) =
                    (waits.len() as u64 + 1, stored(), Instant::now());
                if alerting.send(sequence, &["Miner"]).await == Answer::Ack(sequence) {
                    waits.push((sent_at.elapsed(), stored() - before));
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            waits
        };
        let started = Instant::now();
        let (_, mut waits) = tokio::join!(join_all(agents.iter_mut().map(backlog)), alerts);

        waits.sort_unstable();
        let passed_by = waits.iter().map(|(_, messages)| *messages).max().unwrap();
        println!(
            "{total} messages in {:.1?}; {} alerts meanwhile, acked after {:.1?} (median) and {:.1?} (at most), \
             during which at most {passed_by} messages were stored",
            started.elapsed(),
            waits.len(),
            waits[waits.len() / 2].0,
            waits[waits.len() - 1].0,
        );

        // Alerts must overtake activity. If messages were stored in the order of their arrival, an
        // alert would wait behind about one message of activity from each node.
        assert!(passed_by < NODES as u64 / 2, "{passed_by}");
    });
}
