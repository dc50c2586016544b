//! An injected fault is shown everywhere within a minute, disappears after its repair, and loses no
//! alert.

#![expect(clippy::unwrap_used, reason = "tests panic on errors")]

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
    Cluster, ClusterSetup, Host, Pki, Scratch, WebhookReceiver, wait_for_success,
};

const LIMIT: Duration = Duration::from_secs(60);

/// Pairs of a fault to simulate and a part of the reason that the cluster must show. The fault is
/// the end of a receiver's URL path, except that `refused` uses a port without a listener.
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
    stored: Vec<(String, String)>,
}

fn serve(address: SocketAddr, server: &Arc<Mutex<Server>>) {
    let (listener, server) = (TcpListener::bind(address).unwrap(), server.clone());
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let server = server.clone();
            thread::spawn(move || answer(&stream, &server));
        }
    });
}

/// Answers one HTTP request to a path such as `/notify-500`. Until the server is repaired, the end
/// of the path is the fault to simulate: a status code, or `hangs`.
fn answer(mut stream: &TcpStream, server: &Mutex<Server>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<_> = (&mut reader)
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty())
        .collect();

    // The first line reads `POST /PATH HTTP/1.1`.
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
        server.stored.push((path.to_owned(), rule));
    }
    drop(server);

    // To hang, wait until the client closes the connection.
    if status == "hangs" {
        return reader.read(&mut [0]).ok().map(drop);
    }
    write!(
        stream,
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"
    )
    .ok()
}

/// Checks that one member shows this state of a component everywhere: in `/readyz`, the metrics,
/// the status, the list of receivers and the warnings of the doctor. `reason` is a part of the
/// reason that it must give.
fn check(
    cluster: &Cluster,
    position: usize,
    name: &str,
    state: &str,
    reason: &str,
) -> anyhow::Result<()> {
    let list = |path: &str, key: &str| {
        anyhow::Ok(
            cluster.get(position, path)?[key]
                .as_array()
                .unwrap()
                .clone(),
        )
    };
    let is_right = |found: &Value| {
        found["state"] == state && found["reason"].as_str().unwrap().contains(reason)
    };

    let ready = &cluster.get(position, "/readyz")?["checks"][name];
    ensure!(
        ready["state"] == if state == "ok" { "ok" } else { "warn" },
        "{name}: /readyz has {ready}"
    );

    let metric =
        format!("tiercel_aggregator_component_state{{component=\"{name}\",state=\"{state}\"}} 1");
    ensure!(cluster.metrics(position)?.contains(&metric), "no {metric}");

    let components = list("/api/v1/status", "components")?;
    ensure!(
        components
            .iter()
            .any(|it| it["name"] == name && is_right(it)),
        "{name}: the status has {components:?}"
    );

    let receivers = list("/api/v1/receivers", "receivers")?;
    let receiver = receivers.iter().find(|it| it["health"]["name"] == name);
    ensure!(
        !name.starts_with("receiver/") || receiver.is_some_and(|it| is_right(&it["health"])),
        "{receiver:?}"
    );

    // A warning starts with the name of its component. Only the state `ok` needs none.
    let warnings = list("/api/v1/cluster/doctor", "warnings")?;
    let warning = warnings
        .iter()
        .filter_map(Value::as_str)
        .find(|warning| warning.starts_with(name));
    ensure!(
        warning.map_or(state == "ok", |it| it.contains(state)
            && it.contains(reason)),
        "{name}: {warnings:?}"
    );
    Ok(())
}

/// Waits until each component has its expected state and an alert about it. A component is given as
/// (member to ask, name, state, part of the reason).
#[track_caller]
fn expect(cluster: &Cluster, components: &[(usize, String, &str, &str)]) {
    let mut pending: Vec<_> = components.iter().collect();
    let all = wait_for_success("the states", LIMIT, || {
        thread::sleep(Duration::from_millis(500));
        let alerts = cluster.history(0)?;
        while let Some((position, name, state, reason)) = pending.last() {
            check(cluster, *position, name, state, reason)?;
            let rule = format!(
                "Tiercel internal: component {}",
                state.replace("ok", "recovered")
            );
            let is_raised = alerts
                .iter()
                .any(|it| it["rule"] == rule && it["output_fields"]["component.name"] == **name);
            ensure!(is_raised, "no alert `{rule}` about {name}");
            pending.pop();
        }
        Ok(())
    });
    all.unwrap();
}

/// A test server plays the receivers. Each entry of `FAULTS` is a way to fail (a refused
/// connection, a status code, or hanging) and a part of the reason that the cluster must show.
/// `check` asserts that a member shows a component with a state and a reason, and `expect` waits
/// for that for several components. `post` sends an alert of the rule with this name.
#[test]
fn fault_of_each_component_is_shown_until_its_repair() {
    let scratch = Scratch::new("health").unwrap();
    let server = Arc::<Mutex<Server>>::default();
    let [listening, refusing] = [(); 2].map(|()| free_address().unwrap());
    serve(listening, &server);

    // For each fault, there is a receiver of notifications and an archive, such as `notify-500` and
    // `archive-500`. The archives get all alerts, and the others only the rules A, Poison, D and E.
    let (mut receivers, mut routes, mut faults) = (Vec::new(), Vec::new(), Vec::new());
    for (mode, (fault, reason)) in ["notify", "archive"]
        .into_iter()
        .flat_map(|mode| FAULTS.map(|it| (mode, it)))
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

    // Backups fail, because a file is in the place of their directory.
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
        webhook: format!("http://{listening}/"),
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

    // Give the receivers alerts to fail on. Then make the configuration of the follower invalid,
    // with a receiver that lacks a required key.
    ["A", "B", "A", "C"].into_iter().for_each(post);
    let file = scratch.join(&format!("aggregator-{}/aggregator.yaml", follower + 1));
    let valid = fs::read_to_string(&file).unwrap();
    let mut invalid: Value = serde_json::from_str(&valid).unwrap();
    invalid["receivers"]
        .as_array_mut()
        .unwrap()
        .push(json!({"name": "bucket", "s3": {"region": "eu-west-1"}}));
    fs::write(&file, invalid.to_string()).unwrap();

    // Each fault is shown. A row has the member to ask, the component, its state and the reason.
    let mut states: Vec<_> = faults
        .into_iter()
        .map(|(name, reason)| (follower, name, "failed", reason))
        .collect();
    states.push((follower, "config".to_owned(), "degraded", "missing key"));
    states.push((leader, "backups".to_owned(), "failed", "failed to create"));
    expect(&cluster, &states);

    // The finding of rule A lists each of the faulty `notify-` receivers as undelivered.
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
    expect(
        &cluster,
        &states
            .into_iter()
            .map(|(position, name, ..)| (position, name, "ok", ""))
            .collect::<Vec<_>>(),
    );

    // Now the server rejects only notifications about the rule Poison. It accepts the minimal
    // notification that the cluster then sends as a substitute, so the full notification fails
    // without further retries. The receiver is only degraded, and the reason names the command that
    // resends the notification.
    server.lock().unwrap().rejects_poison = true;
    ["Poison", "D", "E"].into_iter().for_each(post);
    let degraded = || {
        check(
            &cluster,
            follower,
            "receiver/notify-400",
            "degraded",
            "dead-letters resend",
        )
    };
    wait_for_success("a notification to be given up", LIMIT, degraded).unwrap();

    // The archive gives up the alert too.
    let degraded = || {
        check(
            &cluster,
            follower,
            "receiver/archive-400",
            "degraded",
            "dead-letters resend --receiver archive-400",
        )
    };
    wait_for_success("an alert to be given up", LIMIT, degraded).unwrap();

    // Despite the faults, all alerts except Poison have arrived: each one and in order in the
    // archives, and those of the routed rules at the other receivers.
    let stored = |path: &str| -> Vec<String> {
        let server = server.lock().unwrap();
        let own = server
            .stored
            .iter()
            .filter(|(found, rule)| found == path && !rule.starts_with("Tiercel internal"));
        own.map(|(_, rule)| rule.clone()).collect()
    };
    for (fault, _) in FAULTS {
        let all = || {
            let found = stored(&format!("archive-{fault}"));
            ensure!(
                found == ["A", "B", "A", "C", "D", "E"],
                "archive-{fault} has {found:?}"
            );
            let found = BTreeSet::from_iter(stored(&format!("notify-{fault}")));
            ensure!(
                found.iter().eq(["A", "D", "E"]),
                "notify-{fault} has {found:?}"
            );
            Ok(())
        };
        wait_for_success("all alerts in their order", LIMIT, all).unwrap();
    }

    // The alert that was given up can be sent again, as soon as the server accepts it.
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
    assert_eq!(stored("archive-400").last().unwrap(), "Poison");
}

#[test]
fn stuck_thread_is_shown_and_costs_the_leadership() {
    if !nix::unistd::geteuid().is_root() {
        return tiercel_skip::skip("only root may stop the threads of another process");
    }
    let scratch = Scratch::new("stuck").unwrap();
    let hook = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 3,
        webhook: hook.url(),
        rate_per_minute: 600,
    };
    let cluster = Cluster::start(
        scratch.path(),
        &Pki::create(&scratch.join("pki")).unwrap(),
        &setup,
    )
    .unwrap();

    // Succeeds if the webhook has got an alert of this rule about the component `name`.
    let is_notified = |name: &str, rule: &str| {
        let is_it =
            |body: &Value| body.to_string().contains(name) && body.to_string().contains(rule);
        ensure!(
            hook.deliveries()
                .iter()
                .any(|delivery| is_it(&delivery.body)),
            "nobody was told: {name} {rule}"
        );
        Ok(())
    };

    // Each row has the name of a thread, as Linux truncates it, and the component that it runs. The
    // thread is stopped on the leader.
    for (thread, name) in [
        ("actix-rt|system", "batcher"),
        ("tiercel-aggrega", "dispatcher"),
        ("history-writer", "history"),
    ] {
        let stuck = cluster.wait_for_leader(LIMIT).unwrap();
        let stopped = cluster.node(stuck).daemon().pause_thread(thread).unwrap();

        // A stuck history is only reported. The other faults also cost leadership and readiness.
        let is_fatal = name != "history";
        // Another member shows the fault, and the webhook is told.
        let shown = || {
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
                "it still leads"
            );
            is_notified(name, "component failed")
        };
        wait_for_success(name, LIMIT, shown).unwrap();
        assert_eq!(cluster.get(stuck, "/readyz").is_err(), is_fatal, "{name}");
        let metric = format!("component=\"{name}\",state=\"failed\"}} 1");
        assert!(cluster.metrics(stuck).unwrap().contains(&metric), "{name}");

        // The component recovers when its thread continues.
        drop(stopped);
        let repaired = || {
            check(&cluster, stuck, name, "ok", "")
                .and_then(|()| is_notified(name, "component recovered"))
        };
        wait_for_success(name, LIMIT, repaired).unwrap();
    }
}

/// The archive `bucket` writes the alerts of the rule A to an object store: five in one object, or
/// fewer after 15 s. A webhook plays the store, so each request to it is one object. `post` sends
/// an alert of the rule with this name.
#[test]
fn object_is_written_when_it_is_full_or_its_interval_has_passed() {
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
        webhook: store.url(),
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

    // Once the bucket has processed this many alerts, returns the number of written objects.
    let archived = |expected: u64| {
        let receivers = cluster.get(0, "/api/v1/receivers")?;
        ensure!(
            receivers["receivers"][1]["archived"] == expected,
            "{receivers}"
        );
        Ok(store.deliveries_len())
    };

    // Five alerts fill the first object. The sixth is written after the interval. B does not match,
    // but counts as processed.
    ["A", "A", "A", "A", "A", "A", "B"]
        .into_iter()
        .for_each(post);
    assert_eq!(
        wait_for_success("a full object", LIMIT, || archived(5)).unwrap(),
        1
    );
    assert_eq!(
        wait_for_success("the interval", LIMIT, || archived(7)).unwrap(),
        2
    );

    // An alert that does not match cannot be resent to the bucket either.
    let excluded = cluster.get(0, "/api/v1/alerts?rule=B").unwrap()["alerts"][0]["id"].clone();
    let error = cluster
        .post(
            0,
            "/api/v1/dead-letters/resend",
            &json!({"receiver": "bucket", "ids": [excluded]}),
        )
        .unwrap_err();
    assert!(
        format!("{error:#}").contains("the matchers of `bucket` exclude"),
        "{error:#}"
    );
}
