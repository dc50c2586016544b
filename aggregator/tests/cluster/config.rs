//! The shared configuration changes on all members at once, whoever changes it.

use std::path::Path;

use reqwest::{Client, StatusCode};
use serde_json::{Value, json};
use tiercel_tls::ClientRole;

use crate::agent::{Agent, Answer};
use crate::api::{client, serve};
use crate::bench::{Bench, run, wait_until};

/// Writes the configuration file of a node. It sends all alerts to a file named `receiver`.
fn write(bench: &Bench, node: u64, receiver: &str) {
    let folder = bench.config_file(node).parent().unwrap().join(receiver);

    // A node keeps copies of its configuration in `data_dir`. The default is the directory of an
    // installed aggregator, whose copies the test would overwrite.
    let data_dir = format!("data_dir: {}\n", bench.data(node).display());
    std::fs::write(
        bench.config_file(node),
        config(receiver, &folder) + &data_dir,
    )
    .unwrap();
}

fn config(receiver: &str, path: &Path) -> String {
    format!(
        "tls: {{ca_file: a, cert_file: b, key_file: c}}
rate_limit: {{per_minute: 100000, burst: 100000}}
route: {{receiver: {receiver}}}
receivers: [{{name: {receiver}, mode: notify, file: {{path: {}}}}}]
",
        path.display()
    )
}

/// Waits until all running nodes use a version with this receiver, and returns its number.
async fn agreed(bench: &Bench, nodes: &[u64], receiver: &str) -> u64 {
    wait_until(receiver, || {
        let versions = nodes.iter().map(|node| {
            let current = bench.node(*node).config();
            (
                current.status().version,
                current.get().router.root.receiver.to_string(),
            )
        });
        let versions: Vec<_> = versions.collect();
        let (version, used) = versions[0].clone();
        (version > 0 && used == receiver && versions.iter().all(|other| *other == versions[0]))
            .then_some(version)
    })
    .await
}

async fn started(receiver: &str) -> (Bench, u64, u64) {
    let mut bench = Bench::new(3);
    bench.has_history = true;
    for id in bench.ids() {
        write(&bench, id, receiver);
        bench.start_with_file(id).await;
    }
    let leader = bench.settle().await;
    assert_eq!(agreed(&bench, &bench.ids(), receiver).await, 1);

    // The first file that a member reports never replaces the current version. So an edit counts
    // only after the member has reported the file with which it started.
    for id in bench.ids() {
        let cluster = &bench.node(id).cluster;
        let reported_file = || cluster.read(|state| state.config().file_of(id));
        wait_until("the member to report its file", reported_file).await;
    }

    let follower = bench.ids().into_iter().find(|id| *id != leader).unwrap();
    (bench, leader, follower)
}

async fn post(client: &Client, url: &str, text: &str, dry_run: bool) -> (StatusCode, Value) {
    let body = json!({"text": text, "file": "new.yaml", "dry_run": dry_run});
    let response = client
        .post(format!("{url}/api/v1/config"))
        .json(&body)
        .send()
        .await
        .unwrap();
    (response.status(), response.json().await.unwrap())
}

/// Three members start with the same configuration file, which becomes version 1. Then the
/// configuration is changed through files and through the API, and all members must follow.
#[test]
fn members_use_the_latest_change_of_a_file_or_user() {
    run(async {
        let (mut bench, leader, follower) = started("first").await;
        let all = bench.ids();

        // Each configuration is named after its receiver. `write` replaces the file of a member,
        // and `agreed` waits until all members use a configuration and returns its version.
        // Editing the file of one member creates version 2 on all members.
        write(&bench, follower, "second");
        assert_eq!(agreed(&bench, &all, "second").await, 2);

        // The same edit on another member creates no further version.
        write(&bench, leader, "second");

        // A faulty file, whose route names the receiver `zecond`, changes nothing and says why. The
        // name is in line 3, column 19.
        let faulty = std::fs::read_to_string(bench.config_file(follower))
            .unwrap()
            .replace("{receiver: s", "{receiver: z");
        std::fs::write(bench.config_file(follower), faulty).unwrap();
        let errors = || {
            Some(bench.node(follower).config().status().file_errors.clone())
                .filter(|it| !it.is_empty())
        };
        let errors = wait_until("the error", errors).await;
        assert!(
            errors[0].contains(".yaml:3:19: unknown receiver `zecond`"),
            "{errors:?}"
        );
        assert_eq!(agreed(&bench, &all, "second").await, 2);
        write(&bench, follower, "second");

        // `post` sends a text to the API as the file `new.yaml`. A text with a misspelt receiver is
        // rejected. A dry run stays at version 2 and only lists the changes, which begin with the
        // receiver that would be removed. The valid text then becomes version 3.
        let dry_run = true;
        let for_real = false;
        let directory = tempfile::tempdir().unwrap();
        let url = serve(&bench, follower);
        let admin = client(&bench, ClientRole::Admin, "ada");
        let third = config("third", &directory.path().join("third"));
        let (status, error) = post(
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
        let (_, change) = post(&admin, &url, &third, dry_run).await;
        assert_eq!(
            (change["version"].as_u64(), change["changes"][0].as_str()),
            (Some(2), Some("receivers[second]"))
        );
        post(&admin, &url, &third, for_real).await;
        assert_eq!(agreed(&bench, &all, "third").await, 3);

        // A member that was off and still has an earlier file adopts the version of the cluster.
        // Its file is only marked as outdated.
        let late = all
            .iter()
            .copied()
            .find(|id| ![leader, follower].contains(id))
            .unwrap();
        bench.stop(late).await;
        write(&bench, late, "second");
        bench.start_with_file(late).await;
        assert_eq!(agreed(&bench, &all, "third").await, 3);
        wait_until("its file", || {
            bench
                .node(late)
                .cluster
                .read(|state| state.config().is_outdated(late))
                .then_some(())
        })
        .await;

        // A rollback applies the text of an earlier version.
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
        post(&admin, &url, second["text"].as_str().unwrap(), for_real).await;
        assert_eq!(agreed(&bench, &all, "second").await, 4);

        // The versions are listed with their authors, the newest first. Versions 4 and 3 came from
        // ada through the API, 2 from the follower's file, and 1 from the leader's.
        let versions = get("/api/v1/config/versions").await;
        let authors: Vec<_> = versions["versions"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it["author"].as_str().unwrap())
            .collect();
        let file_of = |node: u64| format!("member aggregator-{node}");
        assert_eq!(
            authors,
            ["ada", "ada", &file_of(follower), &file_of(leader)]
        );
        let audit = get("/api/v1/audit").await;
        assert_eq!(audit["entries"][0]["action"], "apply configuration");
        bench.agreed_state().await;
    });
}

/// The configuration changes while alerts arrive. Each alert must be notified exactly once, to the
/// receiver of either the old or the new version.
#[test]
fn each_alert_is_notified_by_one_version() {
    /// Alerts in each batch.
    const BATCH: u64 = 10;
    run(async {
        // Three members start with a configuration that sends all alerts to the receiver `before`.
        // `write` edits the file of a follower, so that the receiver is `after` instead.
        let (bench, leader, follower) = started("before").await;
        write(&bench, follower, "after");
        let mut agent = Agent::connect(&bench, leader, "web-1").await.unwrap();

        // Send alerts while the change spreads, and ten more batches once the leader uses it. Each
        // alert has its own rule, so none is suppressed as a duplicate.
        let mut sent = 0;
        let mut batches_left = 10;
        while batches_left > 0 {
            let rules: Vec<String> = (0..BATCH)
                .map(|number| format!("rule {}", sent + number))
                .collect();
            let rules: Vec<&str> = rules.iter().map(String::as_str).collect();
            assert_eq!(
                agent.send(sent + 1, &rules).await,
                Answer::Ack(sent + BATCH)
            );
            sent += BATCH;
            let leader_has_switched =
                &*bench.node(leader).config().get().router.root.receiver == "after";
            if leader_has_switched {
                batches_left -= 1;
            }
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
        wait_until("all deliveries", || {
            (bench.node(leader).cluster.counters().delivered == sent).then_some(())
        })
        .await;

        // Each receiver writes to a file with its name. Returns the rules of the alerts in that
        // file.
        let rules = |receiver: &str| -> Vec<String> {
            let text = std::fs::read_to_string(bench.config_file(leader).with_file_name(receiver))
                .unwrap();
            let rule = |line: &str| {
                serde_json::from_str::<Value>(line).unwrap()["rule"]
                    .as_str()
                    .unwrap()
                    .to_owned()
            };
            text.lines().map(rule).collect()
        };
        let (before, after) = (rules("before"), rules("after"));
        assert!(!before.is_empty() && !after.is_empty());
        let mut all = [before, after].concat();
        all.sort();
        let mut expected: Vec<_> = (0..sent).map(|number| format!("rule {number}")).collect();
        expected.sort();
        assert_eq!(all, expected, "each alert once, in one of both files");
    });
}
