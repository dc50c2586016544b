//! Injects faults and checks that each one shows up in every health report within a minute, clears
//! once it's fixed, and doesn't cause any alerts to be lost.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, thread};

use anyhow::ensure;
use serde_json::{Value, json};
use tiercel_ports::free_address;
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Host, Pki, Scratch, WebhookReceiver, get, wait_for_success,
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Faults to simulate, each with a substring of the reason that the cluster must report. The suffix
/// of a receiver's URL path selects the fault, except for `refused`, which uses a closed port.
const FAULTS: [(&str, &str); 5] = [
    ("refused", "refused"),
    ("400", "400"),
    ("401", "401"),
    ("500", "500"),
    ("hangs", "time"),
];

#[derive(Default)]
struct Server {
    is_repaired: bool,
    rejects_poison: bool,
    /// Path and rule of each accepted request.
    accepted_requests: Vec<(String, String)>,
}

fn serve(address: SocketAddr, server: &Arc<Mutex<Server>>) {
    let (listener, server) = (TcpListener::bind(address).unwrap(), server.clone());
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let server = server.clone();
            thread::spawn(move || handle_request(&stream, &server));
        }
    });
}

/// Handles one HTTP request to a path such as `/notify-500`. Until the server is repaired, the path
/// suffix selects the fault to simulate: a status code or `hangs`.
fn handle_request(mut stream: &TcpStream, server: &Mutex<Server>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<_> = (&mut reader)
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty())
        .collect();

    // The request line is `POST /PATH HTTP/1.1`.
    let path = head.first()?.split([' ', '/']).nth(2)?;
    let content_length: usize = head
        .iter()
        .find_map(|line| line.strip_prefix("content-length: "))?
        .parse()
        .ok()?;
    let mut body = vec![0; content_length];
    reader.read_exact(&mut body).ok()?;
    let rule = serde_json::from_slice::<Value>(&body).ok()?["rule"]
        .as_str()?
        .to_owned();

    let mut server = server.lock().unwrap();
    let fault = path.split('-').nth(1)?;
    let status = match (server.is_repaired, fault) {
        (true, _) if server.rejects_poison && rule == "Poison" => "400",
        (true, _) => "200",
        (false, fault) => fault,
    };
    if status == "200" {
        server.accepted_requests.push((path.to_owned(), rule));
    }
    drop(server);

    // Hang until the client closes the connection.
    if status == "hangs" {
        return reader.read(&mut [0]).ok().map(drop);
    }
    write!(
        stream,
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"
    )
    .ok()
}

/// Checks that a member reports a component's state consistently in `/readyz`, metrics, status, the
/// receiver list and `cluster doctor` warnings. `reason` is matched as a substring.
fn check_component(
    cluster: &Cluster,
    member: usize,
    name: &str,
    state: &str,
    reason: &str,
) -> anyhow::Result<()> {
    let list = |path: &str, key: &str| {
        anyhow::Ok(cluster.get(member, path)?[key].as_array().unwrap().clone())
    };
    let has_expected_state = |health: &Value| {
        health["state"] == state && health["reason"].as_str().unwrap().contains(reason)
    };

    // The API port's `/readyz` has no details.
    let (status, body) = get(cluster.http_input_addresses()[member], "/readyz")?;
    ensure!(status == 200, "{name}: /readyz returned {status}: {body}");
    let readiness: Value = serde_json::from_str(&body)?;
    let ready = &readiness["checks"][name];
    ensure!(
        ready["state"] == if state == "ok" { "ok" } else { "warn" },
        "{name}: /readyz returned {ready}"
    );

    let metric =
        format!("tiercel_aggregator_component_state{{component=\"{name}\",state=\"{state}\"}} 1");
    ensure!(
        cluster.metrics(member)?.contains(&metric),
        "missing metric {metric}"
    );

    let components = list("/api/v1/status", "components")?;
    ensure!(
        components
            .iter()
            .any(|component| component["name"] == name && has_expected_state(component)),
        "{name}: unexpected status: {components:?}"
    );

    let receivers = list("/api/v1/receivers", "receivers")?;
    let receiver = receivers
        .iter()
        .find(|entry| entry["health"]["name"] == name);
    ensure!(
        !name.starts_with("receiver/")
            || receiver.is_some_and(|entry| has_expected_state(&entry["health"])),
        "{receiver:?}"
    );

    // Warnings start with the component name. Every state except `ok` must produce a warning.
    let warnings = list("/api/v1/cluster/doctor", "warnings")?;
    let warning = warnings
        .iter()
        .filter_map(Value::as_str)
        .find(|warning| warning.starts_with(name));
    ensure!(
        warning.map_or(state == "ok", |text| text.contains(state)
            && text.contains(reason)),
        "{name}: {warnings:?}"
    );
    Ok(())
}

/// Waits until each component reaches its expected state and the cluster has raised an alert about
/// the change. Each entry is (member to query, component name, state, reason substring).
#[track_caller]
fn wait_for_components(cluster: &Cluster, components: &[(usize, String, &str, &str)]) {
    let mut pending: Vec<_> = components.iter().collect();
    let result = wait_for_success("the expected component states", TIMEOUT, || {
        thread::sleep(Duration::from_millis(500));
        let alerts = cluster.history(0)?;
        while let Some((member, name, state, reason)) = pending.last() {
            check_component(cluster, *member, name, state, reason)?;
            let rule = format!(
                "Tiercel internal: component {}",
                state.replace("ok", "recovered")
            );
            let is_raised = alerts.iter().any(|alert| {
                alert["rule"] == rule && alert["output_fields"]["component.name"] == **name
            });
            ensure!(is_raised, "no `{rule}` alert for {name}");
            pending.pop();
        }
        Ok(())
    });
    result.unwrap();
}

#[test]
fn component_failures_are_reported_until_fixed() {
    let scratch = Scratch::new("health").unwrap();
    let server = Arc::<Mutex<Server>>::default();
    let [listening, refusing] = [(); 2].map(|()| free_address().unwrap());
    serve(listening, &server);

    // Create a notification receiver and an archive for each fault, such as `notify-500` and
    // `archive-500`. Archives get every alert. The notification receivers only get alerts for the
    // rules `A`, `Poison`, `D` and `E`.
    let (mut receivers, mut routes, mut faults) = (Vec::new(), Vec::new(), Vec::new());
    for (mode, (fault, reason)) in ["notify", "archive"]
        .into_iter()
        .flat_map(|mode| FAULTS.map(|case| (mode, case)))
    {
        let name = format!("{mode}-{fault}");
        let url = format!(
            "http://{}/{name}",
            if fault == "refused" {
                refusing
            } else {
                listening
            }
        );
        receivers
            .push(json!({"name": name, "mode": mode, "webhook": {"url": url, "timeout": "3s"}}));
        routes.extend(
            (mode == "notify")
                .then(|| json!({"receiver": name, "continue": true, "matchers": ["rule =~ \"A|Poison|D|E\""]})),
        );
        faults.push((format!("receiver/{name}"), reason));
    }
    receivers.push(json!({"name": "hook", "mode": "notify", "file": {"path": "/dev/null"}}));

    // Make backups fail by putting a file where their directory should be.
    let backups = scratch
        .write("backups", "a file instead of a directory")
        .unwrap();
    let settings = json!({
        "receivers": receivers,
        "route": {"receiver": "hook", "routes": routes},
        "backup": {"directory": backups, "interval": "1h"},
    });
    let setup = ClusterSetup {
        members: 3,
        webhook_url: format!("http://{listening}/"),
        rate_per_minute: 600,
    };
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let cluster = Cluster::start_on(
        &vec![Host::loopback(); 3],
        scratch.path(),
        &pki,
        &setup,
        &settings,
    )
    .unwrap();
    let leader = cluster.leader().unwrap();
    let follower = (leader + 1) % 3;
    let post = |rule: &str| {
        let alert =
            json!({"hostname": "web-1", "output": "x", "priority": "Warning", "rule": rule});
        assert_eq!(cluster.post_alert(follower, &alert).unwrap(), 200);
    };

    // Give the receivers some alerts to fail on, then break the follower's configuration with a
    // receiver that is missing a required key.
    ["A", "B", "A", "C"].into_iter().for_each(post);
    let file = scratch.join(&format!("aggregator-{}/shared.yaml", follower + 1));
    let valid = fs::read_to_string(&file).unwrap();
    let mut invalid: Value = serde_json::from_str(&valid).unwrap();
    invalid["receivers"]
        .as_array_mut()
        .unwrap()
        .push(json!({"name": "bucket", "s3": {"region": "eu-west-1"}}));
    fs::write(&file, invalid.to_string()).unwrap();

    // Every fault is reported.
    let mut states: Vec<_> = faults
        .into_iter()
        .map(|(name, reason)| (follower, name, "failed", reason))
        .collect();
    states.push((follower, "config".to_owned(), "degraded", "missing key"));
    states.push((leader, "backups".to_owned(), "failed", "failed to create"));
    wait_for_components(&cluster, &states);

    // Rule A's finding lists every failing `notify-` receiver as undelivered.
    let findings = cluster.get(follower, "/api/v1/findings?rule=A").unwrap();
    assert_eq!(
        findings["findings"][0]["incident"]["undelivered"]
            .as_array()
            .unwrap()
            .len(),
        FAULTS.len(),
        "{findings}"
    );

    // Repair everything; all components return to `ok`.
    *server.lock().unwrap() = Server {
        is_repaired: true,
        ..Server::default()
    };
    serve(refusing, &server);
    fs::write(&file, valid).unwrap();
    fs::remove_file(backups).unwrap();
    wait_for_components(
        &cluster,
        &states
            .into_iter()
            .map(|(member, name, ..)| (member, name, "ok", ""))
            .collect::<Vec<_>>(),
    );

    // Now the server rejects only notifications for the `Poison` rule. After a rejection, the
    // cluster sends a minimal notification as a substitute. The server accepts the substitute, so
    // the full notification is dead-lettered without more retries. The receiver's state is
    // `degraded` rather than `failed`, and the reason includes the resend command.
    server.lock().unwrap().rejects_poison = true;
    ["Poison", "D", "E"].into_iter().for_each(post);
    let check_degraded = || {
        check_component(
            &cluster,
            follower,
            "receiver/notify-400",
            "degraded",
            "dead-letters resend",
        )
    };
    wait_for_success(
        "a notification to be dead-lettered",
        TIMEOUT,
        check_degraded,
    )
    .unwrap();

    // The archive dead-letters the alert too.
    let check_degraded = || {
        check_component(
            &cluster,
            follower,
            "receiver/archive-400",
            "degraded",
            "dead-letters resend --receiver archive-400",
        )
    };
    wait_for_success("an alert to be dead-lettered", TIMEOUT, check_degraded).unwrap();

    // Despite the faults, everything except Poison was delivered. The archives got every alert in
    // order, and the other receivers got the alerts routed to them.
    let accepted_rules = |path: &str| -> Vec<String> {
        let server = server.lock().unwrap();
        let requests = server
            .accepted_requests
            .iter()
            .filter(|(request_path, rule)| {
                request_path == path && !rule.starts_with("Tiercel internal")
            });
        requests.map(|(_, rule)| rule.clone()).collect()
    };
    for (fault, _) in FAULTS {
        let check_delivered = || {
            let rules = accepted_rules(&format!("archive-{fault}"));
            ensure!(
                rules == ["A", "B", "A", "C", "D", "E"],
                "archive-{fault} has {rules:?}"
            );
            let rules = BTreeSet::from_iter(accepted_rules(&format!("notify-{fault}")));
            ensure!(
                rules.iter().eq(["A", "D", "E"]),
                "notify-{fault} has {rules:?}"
            );
            Ok(())
        };
        wait_for_success("all alerts to arrive in order", TIMEOUT, check_delivered).unwrap();
    }

    // The dead-lettered alert can be resent once the server accepts it.
    let poison =
        cluster.get(follower, "/api/v1/alerts?rule=Poison").unwrap()["alerts"][0]["id"].clone();
    let resend = || {
        cluster.post(
            follower,
            "/api/v1/dead-letters/resend",
            &json!({"receiver": "archive-400", "ids": [poison]}),
        )
    };
    assert!(format!("{:#}", resend().unwrap_err()).contains("did not accept"));
    server.lock().unwrap().rejects_poison = false;
    assert_eq!(resend().unwrap()["resent"], 1);
    assert_eq!(accepted_rules("archive-400").last().unwrap(), "Poison");
}

#[test]
fn stuck_thread_is_reported_and_leader_steps_down() {
    if !nix::unistd::geteuid().is_root() {
        return tiercel_skip::skip("pausing another process's threads requires root");
    }
    let scratch = Scratch::new("stuck").unwrap();
    let hook = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 3,
        webhook_url: hook.url(),
        rate_per_minute: 600,
    };
    let cluster = Cluster::start(
        scratch.path(),
        &Pki::create(&scratch.join("pki")).unwrap(),
        &setup,
    )
    .unwrap();

    // Succeeds if the webhook received a notification that mentions both the check `name` and
    // `rule`.
    let check_notified = |name: &str, rule: &str| {
        let is_match =
            |body: &Value| body.to_string().contains(name) && body.to_string().contains(rule);
        ensure!(
            hook.deliveries()
                .iter()
                .any(|delivery| is_match(&delivery.body)),
            "no notification for {name}: {rule}"
        );
        Ok(())
    };

    // Threads to pause on the leader, the checks they run and their components. Linux truncates
    // thread names.
    for (thread, check, name) in [
        ("actix-rt|system", "batcher", "pipeline"),
        ("tiercel-aggrega", "dispatcher", "pipeline"),
        ("history-writer", "history", "history"),
        ("parser", "parser", "parser"),
    ] {
        let stuck = cluster.wait_for_leader(TIMEOUT).unwrap();
        let pause_guard = cluster.member(stuck).daemon().pause_thread(thread).unwrap();

        // Every stuck thread is reported and fails the readiness check. A stuck batcher or
        // dispatcher also makes the leader step down.
        let is_fatal = name == "pipeline";
        // Another member reports the fault, and the webhook is notified.
        let check_reported = || {
            let other = (stuck + 1) % 3;
            let status = cluster.get(other, "/api/v1/status")?;
            let failed = |entry: &Value| entry["name"] == name && entry["state"] == "failed";
            ensure!(
                status["components"].as_array().unwrap().iter().any(failed),
                "{}",
                status["components"]
            );
            let warnings = cluster.get(other, "/api/v1/cluster/doctor")?.to_string();
            ensure!(warnings.contains("no progress"), "{warnings}");
            ensure!(
                !is_fatal || cluster.leader().is_some_and(|leader| leader != stuck),
                "the stuck member is still the leader"
            );
            check_notified(check, "component failed")
        };
        wait_for_success(name, TIMEOUT, check_reported).unwrap();
        assert!(cluster.get(stuck, "/readyz").is_err(), "{name}");
        let metric = format!("component=\"{name}\",state=\"failed\"}} 1");
        assert!(cluster.metrics(stuck).unwrap().contains(&metric), "{name}");

        // The component recovers when its thread resumes.
        drop(pause_guard);
        let check_recovered = || {
            check_component(&cluster, stuck, name, "ok", "")
                .and_then(|()| check_notified(check, "component recovered"))
        };
        wait_for_success(name, TIMEOUT, check_recovered).unwrap();
    }
}

/// The `bucket` archive writes rule A's alerts to an object store in batches of five, and flushes a
/// partial batch after 15 seconds. A webhook mocks the store, so each request is one object.
#[test]
fn archive_flushes_on_batch_size_or_interval() {
    let scratch = Scratch::new("objects").unwrap();
    let store = WebhookReceiver::start().unwrap();
    let bucket =
        json!({"url": store.url(), "bucket": "b", "batch_size": 5, "batch_interval": "15s"});
    let receivers = json!([
        {"name": "hook", "mode": "notify", "file": {"path": "/dev/null"}},
        {"name": "bucket", "gcp_storage": bucket, "matchers": ["rule = A"]},
    ]);
    let setup = ClusterSetup {
        members: 1,
        webhook_url: store.url(),
        rate_per_minute: 600,
    };
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let settings = json!({"receivers": receivers});
    let cluster =
        Cluster::start_on(&[Host::loopback()], scratch.path(), &pki, &setup, &settings).unwrap();
    let post = |rule: &str| {
        let alert =
            json!({"hostname": "web-1", "output": "x", "priority": "Warning", "rule": rule});
        assert_eq!(cluster.post_alert(0, &alert).unwrap(), 200);
    };

    // Returns the number of objects written, or an error unless the archive has processed exactly
    // `expected` alerts.
    let objects_after = |expected: u64| {
        let receivers = cluster.get(0, "/api/v1/receivers")?;
        ensure!(
            receivers["receivers"][1]["archived"] == expected,
            "{receivers}"
        );
        Ok(store.delivery_count())
    };

    // Five alerts fill the first object. The sixth is written after the batch interval. The alert
    // for rule B doesn't satisfy the archive's matchers, but still counts as processed.
    ["A", "A", "A", "A", "A", "A", "B"]
        .into_iter()
        .for_each(post);
    assert_eq!(
        wait_for_success("a full object", TIMEOUT, || objects_after(5)).unwrap(),
        1
    );
    assert_eq!(
        wait_for_success("the interval", TIMEOUT, || objects_after(7)).unwrap(),
        2
    );

    // Resending can't bypass the bucket's matchers.
    let excluded = cluster.get(0, "/api/v1/alerts?rule=B").unwrap()["alerts"][0]["id"].clone();
    let error = cluster
        .post(
            0,
            "/api/v1/dead-letters/resend",
            &json!({"receiver": "bucket", "ids": [excluded]}),
        )
        .unwrap_err();
    assert!(
        format!("{error:#}").contains("the matchers for `bucket` exclude"),
        "{error:#}"
    );
}
