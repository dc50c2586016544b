//! Checks that a shared configuration change reaches all members if its owner made it.

use std::path::{Path, PathBuf};

use reqwest::{Client, StatusCode};
use serde_json::{Value, json};
use tiercel_tls::ClientRole;

use crate::agent::{Agent, BatchResponse};
use crate::api::{client, serve};
use crate::harness::{Harness, run, wait_until};

/// Writes a member's two files. The configuration routes all alerts to `receiver`, which
/// appends them to a file named after the receiver.
fn write_config(harness: &Harness, member: u64, receiver: &str) {
    let output = harness.config_file(member).parent().unwrap().join(receiver);

    // Members keep copies of their configuration in `data_dir`. Override the default so that the
    // test can't clobber an installed aggregator's copies.
    let local = json!({
        "data_dir": harness.data_dir(member),
        "directories": {"outputs": ["/"]},
        "tls": {"ca_file": "a", "cert_file": "b", "key_file": "c"},
        "cluster": {"config_file": shared_file(harness, member)},
    });
    std::fs::write(harness.config_file(member), local.to_string()).unwrap();
    std::fs::write(shared_file(harness, member), config_yaml(receiver, &output)).unwrap();
}

fn shared_file(harness: &Harness, member: u64) -> PathBuf {
    harness.config_file(member).with_extension("shared.yaml")
}

fn config_yaml(receiver: &str, path: &Path) -> String {
    format!(
        "
rate_limit: {{per_minute: 100000, burst: 100000}}
route: {{receiver: {receiver}}}
receivers: [{{name: {receiver}, mode: notify, file: {{path: {}}}}}]
",
        path.display()
    )
}

/// Waits until the members agree on a configuration with this receiver, and returns its version.
async fn wait_for_config(harness: &Harness, members: &[u64], receiver: &str) -> u64 {
    wait_until(receiver, || {
        let versions = members.iter().map(|id| {
            let current = harness.member(*id).config();
            (
                current.status().version,
                current.get().router.root.receiver.to_string(),
            )
        });
        let versions: Vec<_> = versions.collect();
        let (version, active_receiver) = versions[0].clone();
        (version > 0
            && active_receiver == receiver
            && versions.iter().all(|other| *other == versions[0]))
        .then_some(version)
    })
    .await
}

async fn start_cluster(receiver: &str) -> (Harness, u64, u64) {
    let mut harness = Harness::new(3);
    harness.has_history = true;
    for id in harness.ids() {
        write_config(&harness, id, receiver);
        harness.start_with_file(id).await;
    }
    let leader = harness.settle().await;
    assert_eq!(wait_for_config(&harness, &harness.ids(), receiver).await, 1);

    // Each member reports the digest of its configuration file to the cluster. A member's first
    // report never replaces the current version, so wait for it before editing the file.
    for id in harness.ids() {
        let cluster = &harness.member(id).cluster;
        let reported_file = || cluster.read(|state| state.config().file_digest(id));
        wait_until("the member to report its file", reported_file).await;
    }

    let follower = harness.ids().into_iter().find(|id| *id != leader).unwrap();
    (harness, leader, follower)
}

async fn post_config(client: &Client, url: &str, text: &str, dry_run: bool) -> (StatusCode, Value) {
    let body = json!({"text": text, "file": "new.yaml", "dry_run": dry_run});
    let response = client
        .post(format!("{url}/api/v1/config"))
        .json(&body)
        .send()
        .await
        .unwrap();
    (response.status(), response.json().await.unwrap())
}

/// Three members start with the same configuration file, which becomes version 1. The configuration
/// is then changed through the file and, after a change of owner, through the API.
#[test]
fn members_follow_file_and_api_changes() {
    run(async {
        let (mut harness, leader, follower) = start_cluster("first").await;
        let all = harness.ids();

        // Editing one member's file creates version 2 on all members.
        write_config(&harness, follower, "second");
        assert_eq!(wait_for_config(&harness, &all, "second").await, 2);

        // The same edit on another member doesn't create a new version.
        write_config(&harness, leader, "second");

        // A file with a misspelled receiver changes nothing, and the error points to the typo.
        let invalid = std::fs::read_to_string(shared_file(&harness, follower))
            .unwrap()
            .replace("{receiver: s", "{receiver: z");
        std::fs::write(shared_file(&harness, follower), invalid).unwrap();
        let errors = || {
            Some(
                harness
                    .member(follower)
                    .config()
                    .status()
                    .shared_file_errors
                    .clone(),
            )
            .filter(|list| !list.is_empty())
        };
        let errors = wait_until("the error", errors).await;
        assert!(
            errors[0].contains(".yaml:3:19: unknown receiver `zecond`"),
            "{errors:?}"
        );
        assert_eq!(wait_for_config(&harness, &all, "second").await, 2);
        write_config(&harness, follower, "second");

        // A member that restarts with an old file adopts the cluster's version, and the file is
        // flagged as outdated.
        let stale = all
            .iter()
            .copied()
            .find(|id| ![leader, follower].contains(id))
            .unwrap();
        harness.stop(stale).await;
        harness.start_with_file(stale).await;
        assert_eq!(wait_for_config(&harness, &all, "second").await, 2);
        wait_until("the file to be flagged as outdated", || {
            harness
                .member(stale)
                .cluster
                .read(|state| state.config().is_outdated(stale))
                .then_some(())
        })
        .await;

        // The API can't change anything until it becomes the owner, which creates version 3.
        let dry_run = true;
        let for_real = false;
        let directory = tempfile::tempdir().unwrap();
        let url = serve(&harness, follower);
        let admin = client(&harness, ClientRole::Admin, "ada");
        let third = config_yaml("third", &directory.path().join("third"));
        let (status, error) = post_config(&admin, &url, &third, for_real).await;
        assert!(
            status == StatusCode::CONFLICT && error.to_string().contains("shared.yaml"),
            "{error}"
        );
        let set_owner = admin
            .post(format!("{url}/api/v1/config/owner"))
            .json(&json!({"owner": "api"}));
        assert_eq!(set_owner.send().await.unwrap().status(), StatusCode::OK);

        // The API also rejects a misspelled receiver. A dry run only lists the changes, starting
        // with the removed receiver.
        let (status, error) = post_config(
            &admin,
            &url,
            &third.replace("{receiver: t", "{receiver: "),
            for_real,
        )
        .await;
        let message = error["error"]["message"].as_str().unwrap();
        assert!(
            status == StatusCode::BAD_REQUEST && message.contains("new.yaml:3:19"),
            "{message}"
        );
        let (_, change) = post_config(&admin, &url, &third, dry_run).await;
        assert_eq!(
            (change["version"].as_u64(), change["changes"][0].as_str()),
            (Some(3), Some("receivers[second]"))
        );

        // Removing a receiver requires the current version's number.
        for (version, expected) in [
            ("", StatusCode::CONFLICT),
            ("version: 2", StatusCode::CONFLICT),
            ("version: 3", StatusCode::OK),
        ] {
            let text = format!("{version}{third}");
            assert_eq!(post_config(&admin, &url, &text, for_real).await.0, expected);
        }
        assert_eq!(wait_for_config(&harness, &all, "third").await, 4);

        // Roll back by reapplying an earlier version.
        let get = async |path: &str| -> Value {
            admin
                .get(format!("{url}{path}"))
                .send()
                .await
                .unwrap()
                .json()
                .await
                .unwrap()
        };
        let second = get("/api/v1/config?version=2").await;
        let text = format!("version: 4\n{}", second["text"].as_str().unwrap());
        post_config(&admin, &url, &text, for_real).await;
        assert_eq!(wait_for_config(&harness, &all, "second").await, 5);

        // Versions are listed newest first. Versions 5 to 3 came from ada through the API, 2 from
        // the follower's file, and 1 from the leader's.
        let versions = get("/api/v1/config/versions").await;
        let authors: Vec<_> = versions["versions"]
            .as_array()
            .unwrap()
            .iter()
            .map(|version| version["author"].as_str().unwrap())
            .collect();
        let file_author = |id: u64| format!("member aggregator-{id}");
        assert_eq!(
            authors,
            [
                "ada",
                "ada",
                "ada",
                &file_author(follower),
                &file_author(leader)
            ]
        );
        let audit = get("/api/v1/audit").await;
        assert_eq!(audit["entries"][0]["action"], "apply configuration");
        harness.converged_state().await;
    });
}

/// The configuration changes while alerts are arriving. Each alert must be delivered exactly once,
/// to either the old or the new receiver.
#[test]
fn each_alert_is_routed_by_exactly_one_version() {
    const BATCH_SIZE: u64 = 10;
    run(async {
        let (harness, leader, follower) = start_cluster("before").await;
        write_config(&harness, follower, "after");
        let mut agent = Agent::connect(&harness, leader, "web-1").await.unwrap();

        // Send alerts while the change propagates, and ten more batches once the leader has
        // switched. Each alert has its own rule, so none is suppressed as a duplicate.
        let mut sent = 0;
        let mut batches_left = 10;
        while batches_left > 0 {
            let rules: Vec<String> = (0..BATCH_SIZE)
                .map(|number| format!("rule {}", sent + number))
                .collect();
            let rules: Vec<&str> = rules.iter().map(String::as_str).collect();
            assert_eq!(
                agent.send(sent + 1, &rules).await,
                BatchResponse::Ack(sent + BATCH_SIZE)
            );
            sent += BATCH_SIZE;
            let leader_has_switched =
                &*harness.member(leader).config().get().router.root.receiver == "after";
            if leader_has_switched {
                batches_left -= 1;
            }
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
        wait_until("all deliveries", || {
            (harness.member(leader).cluster.counters().delivered == sent).then_some(())
        })
        .await;

        // Each receiver writes to a file named after it.
        let delivered_rules = |receiver: &str| -> Vec<String> {
            let text =
                std::fs::read_to_string(harness.config_file(leader).with_file_name(receiver))
                    .unwrap();
            let rule = |line: &str| {
                serde_json::from_str::<Value>(line).unwrap()["rule"]
                    .as_str()
                    .unwrap()
                    .to_owned()
            };
            text.lines().map(rule).collect()
        };
        let (before, after) = (delivered_rules("before"), delivered_rules("after"));
        assert!(!before.is_empty() && !after.is_empty());
        let mut all = [before, after].concat();
        all.sort();
        let mut expected: Vec<_> = (0..sent).map(|number| format!("rule {number}")).collect();
        expected.sort();
        assert_eq!(all, expected, "each alert should be delivered exactly once");
    });
}
