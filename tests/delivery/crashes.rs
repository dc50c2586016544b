//! Plants crashes in the real binaries. An input that contains `panic-in-SITE` or
//! `overflow-in-SITE` triggers one at the `tiercel_panic::plant` call with that name.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Daemon, Host, Pki, Scratch, WebhookReceiver,
    free_address, post, wait_for,
};
use tiercel_tls::Role;

const TIMEOUT: Duration = Duration::from_secs(180);

const OMITTED: &str = "omitted because of an internal error";

const AUDIT_RULE: &str = "- {rule: Read, desc: d, source: k8s_audit, condition: ka.verb = get, \
     output: read %ka.user.name, priority: WARNING}";

/// A cluster that sends notifications to `chat` and every alert to `archive`.
struct Lab {
    cluster: Cluster,
    chat: WebhookReceiver,
    archive: WebhookReceiver,
    pki: Pki,
    scratch: Scratch,
}

impl Lab {
    fn start(members: u64) -> Self {
        Daemon::enable_planted_crashes();
        let scratch = Scratch::new("crashes").unwrap();
        let pki = Pki::create(&scratch.join("pki")).unwrap();
        let [chat, archive] = [(); 2].map(|()| WebhookReceiver::start().unwrap());

        let setup = ClusterSetup {
            members,
            webhook_url: chat.url(),
            rate_per_minute: 1_000,
        };
        let grouped = json!({"matchers": ["hostname = grouped"], "group_by": ["hostname"], "group_wait": "2s"});
        let threaded = json!({"matchers": ["hostname = threaded"], "incidents": true});
        let fatal = json!({"matchers": ["rule = Fatal"], "receiver": "panic-in-actor"});
        let settings = json!({
            "route": {"receiver": "chat", "routes": [grouped, threaded, fatal]},
            "receivers": [
                {"name": "panic-in-actor", "webhook": {"url": chat.url()}},
                {"name": "chat", "webhook": {"url": chat.url(), "timeout": "3s"}},
                {"name": "archive", "mode": "archive", "webhook": {"url": archive.url()}},
            ],
        });
        let hosts = Vec::from_iter((0..members).map(|_| Host::loopback()));
        let directory = scratch.join("cluster");
        let cluster = Cluster::start_on(&hosts, &directory, &pki, &setup, &settings).unwrap();
        Self {
            cluster,
            chat,
            archive,
            pki,
            scratch,
        }
    }

    /// Posts one alert for each rule and output, all in one request.
    fn post(&self, hostname: &str, alerts: &[(&str, &str)]) {
        let alerts = alerts.iter().map(|(rule, output)| {
            json!({
                "rule": rule,
                "output": output,
                "hostname": hostname,
                "priority": "Warning",
                "output_fields": {"origin.kind": "service", "origin.name": "nginx"},
            })
        });
        assert_eq!(self.cluster.post_alert(0, &alerts.collect()).unwrap(), 200);
    }

    fn get(&self, path: &str) -> String {
        match self.cluster.fetch(0, &format!("/api/v1/{path}")) {
            Ok(body) => String::from_utf8(body).unwrap(),
            Err(error) => format!("{error:#}"),
        }
    }

    fn logs(&self) -> String {
        let members = 0..self.cluster.len();
        members
            .map(|index| self.cluster.member(index).daemon().log())
            .collect()
    }

    /// Waits until `read` returns all of the `expected` strings. Like systemd, restarts any member
    /// that exits in the meantime.
    #[track_caller]
    fn expect(&mut self, read: impl Fn(&Self) -> String, expected: &[&str]) {
        let found = wait_for("the expected text", TIMEOUT, || {
            for index in 0..self.cluster.len() {
                let member = self.cluster.member_mut(index);
                if !member.is_running() {
                    member.restart().unwrap();
                }
            }
            let text = read(self);
            let has_all = expected.iter().all(|part| text.contains(part));
            has_all.then_some(())
        });
        assert!(found.is_ok(), "expected {expected:?} in {}", read(self));
    }

    fn start_agent(&self, name: &str, rules: &[&str]) -> (Agent, SocketAddr) {
        let write = |(index, text)| self.scratch.write(&format!("{index}.yaml"), text).unwrap();
        let tls = self.pki.issue(Role::Agent, name).unwrap();
        let setup = AgentSetup {
            rules: rules.iter().copied().enumerate().map(write).collect(),
            scope: Value::Null,
            uplink: Some((self.cluster.ingest_addresses(), tls)),
        };
        let webhook = free_address().unwrap();
        let agent = Agent::start_with(&self.scratch.join(name), &setup, |config| {
            config["node"]["name"] = name.into();
            config["capture"] = json!({"source": "none"});
            config["kubernetes_audit"] = json!({"webhook": {"listen": webhook}});
        });
        (agent.unwrap(), webhook)
    }

    /// Posts a group with one alert that crashes every renderer, and checks that only that alert is
    /// held back.
    fn check_rendering_crash(&mut self, trigger: &str) {
        let alerts = [("A", "first text"), ("B", trigger), ("C", "last text")];
        self.post("grouped", &alerts);

        self.expect(chat, &["first text", "B: 1 on", "last text"]);
        self.expect(archive, &["first text", "Failed to archive", "last text"]);
        let history = self.cluster.history(0).unwrap();
        let culprit = history.iter().find(|alert| alert["rule"] == "B").unwrap();
        let id = culprit["id"].as_str().unwrap();
        assert!(self.logs().contains(&format!("render alert {id}")));

        let dead_letters = |lab: &Self| lab.get("dead-letters");
        self.expect(dead_letters, &[r#""chat""#, r#""archive""#, id]);
        let listed = dead_letters(self);
        assert!(listed.contains(r#""total":2"#), "{listed}");
    }
}

fn bodies(receiver: &WebhookReceiver) -> String {
    let deliveries = receiver.deliveries().into_iter();
    Value::from_iter(deliveries.map(|delivery| delivery.body)).to_string()
}

fn chat(lab: &Lab) -> String {
    bodies(&lab.chat)
}

fn archive(lab: &Lab) -> String {
    bodies(&lab.archive)
}

fn doctor(lab: &Lab) -> String {
    lab.get("cluster/doctor")
}

#[test]
fn panic_in_a_member_fails_only_its_item() {
    let mut lab = Lab::start(3);

    let outputs = ["panic-in-export", "panic-in-ingest", "panic-in-redaction"];
    for (rule, output) in ["Export", "Ingest", "Redaction"].into_iter().zip(outputs) {
        lab.post("web-1", &[(rule, output)]);
    }
    lab.expect(chat, &["panic-in-export", "Ingest", "Redaction (omitted"]);
    let export = lab.get("alerts/export?format=csv&columns=rule,output");
    assert_eq!(export.matches(OMITTED).count(), 3, "{export}");

    for path in [
        "status?panic-in-request",
        "alerts?condition=panic-in-search",
    ] {
        assert!(lab.get(path).contains("500 Internal"), "{}", lab.get(path));
    }
    let config = json!({"text": "# panic-in-config", "dry_run": true});
    let error = lab.cluster.post(0, "/api/v1/config", &config).unwrap_err();
    assert!(error.to_string().contains("internal error"), "{error}");

    let metrics = |lab: &Lab| lab.cluster.metrics(0).unwrap();
    lab.expect(metrics, &["tiercel_aggregator_panics_total 6"]);

    lab.check_rendering_crash("panic-in-rendering");

    // A reply refers to the first alert in its thread.
    lab.post("threaded", &[("First", "panic-in-rendering")]);
    lab.expect(chat, &["could not be sent here"]);
    lab.post("threaded", &[("Second", "reply text")]);
    lab.expect(chat, &["reply text", r#""reply":true"#]);

    lab.expect(doctor, &["panics", "internal error (panic at"]);
    lab.expect(chat, &["component degraded", "please report this bug"]);
    assert_eq!(lab.logs().matches("aggregator started").count(), 3);
}

#[test]
fn alert_that_keeps_killing_members_is_dead_lettered_alone() {
    let mut lab = Lab::start(3);

    lab.check_rendering_crash("overflow-in-rendering");

    lab.expect(doctor, &["restarts", "crashed or was killed"]);
    lab.expect(chat, &["component degraded", "crashed or was killed"]);
    println!("{} crashes", lab.logs().matches("stack overflow").count());
}

#[test]
fn panic_in_the_state_or_an_actor_aborts() {
    for rule in ["panic-in-state", "Fatal"] {
        let mut lab = Lab::start(1);

        // The member may abort before it responds.
        let alert = json!({"rule": rule, "priority": "Warning"});
        let response = lab.cluster.post_alert(0, &alert);

        let member = lab.cluster.member_mut(0);
        let exit = wait_for("an exit", TIMEOUT, || (!member.is_running()).then_some(()));
        assert!(
            exit.is_ok(),
            "{rule}: {response:?}
{}",
            lab.logs()
        );
        assert!(lab.logs().contains("aborting after a panic"));
    }
}

#[test]
fn panic_in_an_agent_fails_only_its_item() {
    let mut lab = Lab::start(1);
    let (mut agent, webhook) = lab.start_agent("web-1", &["[]", AUDIT_RULE]);
    agent.terminate().unwrap();
    lab.scratch.write("0.yaml", "# panic-in-rules").unwrap();
    agent.restart().unwrap();
    let log = agent.daemon().log();
    assert!(log.contains("0.yaml:1:1"), "{log}");

    let users = ["before", "panic-in-audit", "panic-in-output", "after"];
    let event = |user| json!({"kind": "Event", "verb": "get", "user": {"username": user}});
    let (status, _) = post(webhook, "/k8s-audit", &users.map(event).into()).unwrap();
    assert_eq!(status, 200);
    lab.expect(archive, &["read before", "Read (omitted", "read after"]);

    lab.expect(|lab| lab.get("agents"), &[r#""state":"connected""#]);
    let request = json!({"text": "panic-in-agent-request"});
    let search = lab.cluster.post(0, "/api/v1/activity/search", &request);
    let search = search.unwrap().to_string();
    assert!(search.contains("internal error (panic at"), "{search}");

    let (_rejected, _) = lab.start_agent("panic-in-session", &[AUDIT_RULE]);
    lab.expect(Lab::logs, &["message from panic-in-session"]);

    lab.expect(chat, &["agent web-1", "please report this bug"]);
    // The rule loader panics twice more while it looks for the file at fault.
    let metrics = |_: &Lab| agent.metrics().unwrap();
    lab.expect(metrics, &["tiercel_agent_panics_total 6"]);
    assert!(agent.is_running());
    assert_eq!(lab.logs().matches("aggregator started").count(), 1);
}

#[test]
fn agent_that_keeps_restarting_is_reported() {
    let mut lab = Lab::start(1);
    let (mut agent, _) = lab.start_agent("web-1", &[AUDIT_RULE]);

    for _ in 0..3 {
        agent.kill().unwrap();
        agent.restart().unwrap();
    }

    lab.expect(doctor, &["crashes of 1 agent, including web-1: crashed"]);
    lab.expect(chat, &["agent web-1", "crashed or was killed 3 times"]);
}
