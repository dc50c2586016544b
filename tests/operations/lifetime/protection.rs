//! Hosts that lose their protection, or never had it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use tiercel_tests::harness::{Network, Scratch, skip, wait_for_success};

use super::site::Site;

/// Covers listing the nodes, five times `offline_after`, and batching the notifications.
const REPORT_TIMEOUT: Duration = Duration::from_secs(400);

/// A Kubernetes API server that serves only Node objects, one per page.
#[derive(Clone, Default)]
struct Nodes(Arc<Mutex<BTreeMap<String, Value>>>);

impl Nodes {
    /// Starts the server, and a cluster that uses it.
    fn start_site(&self) -> Option<Site> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let nodes = self.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                nodes.respond(&stream);
            }
        });

        let mut site = Site::prepare(1, json!({"agents": {"offline_after": "45s"}}))?;
        let (ca_file, token_file) = (site.path("trusted.pem"), site.path("kubernetes-token"));
        fs::write(&token_file, "unused").unwrap();
        site.machine("m1").config["agent_ca"]["kubernetes"] = json!({
            "service_account": "tiercel/agent",
            "url": url,
            "ca_file": ca_file,
            "token_file": token_file,
        });
        site.start_members();
        Some(site)
    }

    fn set(&self, name: &str, labels: &Value) {
        let metadata =
            json!({"name": name, "labels": labels, "creationTimestamp": "2020-01-01T00:00:00Z"});
        let node = json!({"metadata": metadata});
        self.0.lock().unwrap().insert(name.to_owned(), node);
    }

    fn delete(&self, name: &str) {
        self.0.lock().unwrap().remove(name);
    }

    fn respond(&self, mut stream: &TcpStream) -> Option<()> {
        let lines = BufReader::new(stream).lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let path = head.first()?.split(' ').nth(1)?;

        let nodes = self.0.lock().unwrap();
        let body = match path.split_once("continue=") {
            Some((_, last)) => Some(match nodes.iter().find(|(name, _)| name.as_str() > last) {
                Some((name, node)) => json!({"items": [node], "metadata": {"continue": name}}),
                None => json!({"items": [], "metadata": {}}),
            }),
            None => nodes.get(path.rsplit('/').next()?).cloned(),
        };
        let status = if body.is_some() { 200 } else { 404 };
        let body = body.unwrap_or_default();
        write!(
            stream,
            "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}"
        )
        .ok()
    }
}

fn restart(site: &mut Site, host: &str) {
    site.machine(host).shut_down();
    site.machine(host).power_on();
}

/// Stops the agent in the way that systemd does during a power-off.
fn power_off(site: &mut Site, host: &str) {
    let script = "mount -t tmpfs tmpfs /run; mkdir /run/tiercel-agent
        echo '1 poweroff.target start waiting' > /run/tiercel-agent/jobs; exec \"$@\"";
    site.machine(host).shut_down();
    site.expect_agent(host, "stopped");
    site.machine(host)
        .power_on_with_wrapper(&["unshare", "--mount", "sh", "-ec", script, "sh"]);
    site.expect_agent(host, "connected");
    site.machine(host).shut_down();
}

type Loss = fn(&mut Site, &str);

const LOSSES: [(&str, Loss); 12] = [
    ("killed", |site, host| site.machine(host).cut_power()),
    ("frozen", |site, host| {
        site.machine(host).daemon().pause().unwrap();
    }),
    ("stopped", |site, host| site.machine(host).shut_down()),
    ("powered-off", power_off),
    ("unplugged", Site::unplug),
    ("revoked", |site, host| {
        site.run(&format!("tiercelctl revoke agent {host}"));
    }),
    ("invalid-config", |site, host| {
        site.machine(host).config["no_such_key"] = json!(true);
        restart(site, host);
    }),
    ("no-rules", |site, host| {
        site.machine(host).config["rules"]["overrides"] = json!([{"disable": {"rule": "*"}}]);
        restart(site, host);
    }),
    ("no-events", |site, host| {
        let config = &mut site.machine(host).config;
        config.as_object_mut().unwrap().remove("kubernetes_audit");
        restart(site, host);
    }),
    ("corrupt-certificate", |site, host| {
        site.machine(host).config["uplink"]["tls"]["cert_file"] = json!("/dev/null");
        restart(site, host);
    }),
    ("wrong-ca", |site, host| {
        site.run(&format!("tiercel-certs init --dir {host}/other"));
        let ca_file = site.path(host).join("other/ca.pem");
        site.machine(host).config["uplink"]["tls"]["ca_file"] = json!(ca_file);
        restart(site, host);
    }),
    ("standalone", |site, host| {
        let config = &mut site.machine(host).config;
        config.as_object_mut().unwrap().remove("uplink");
        restart(site, host);
    }),
];

/// Returns the hosts that the cluster has named in a notification above `Notice`.
fn reported_hosts(site: &Site) -> BTreeSet<String> {
    let deliveries = site.receiver.deliveries();
    let text: String = deliveries
        .iter()
        .map(|delivery| &delivery.body)
        .filter(|body| body["tiercel"]["sender"]["kind"] != "agent" && body["priority"] != "Notice")
        .map(Value::to_string)
        .collect();

    text.split(|character: char| !character.is_ascii_lowercase() && character != '-')
        .filter(|word| word.starts_with("plain-") || word.starts_with("silenced-"))
        .map(str::to_owned)
        .collect()
}

/// Checks only what an operator relies on, and not which alert each loss raises.
#[test]
fn every_loss_of_protection_is_reported_and_resolved() {
    if let Some(reason) = Network::missing_requirement() {
        return skip("every_loss_of_protection_is_reported_and_resolved", &reason);
    }
    // Get a network namespace in which this test can set its own firewall rules.
    let scratch = Scratch::new("protection").unwrap();
    let _network = Network::create(0, scratch.path()).unwrap();
    let nodes = Nodes::default();
    let Some(mut site) = nodes.start_site() else {
        return;
    };

    // Each loss hits one host that is silenced and one that isn't.
    site.run(
        "tiercelctl silence add 'hostname =~ silenced-.*' --duration 1h --comment x > silence",
    );
    let mut hosts = Vec::new();
    for (name, loss) in LOSSES {
        for host in [format!("plain-{name}"), format!("silenced-{name}")] {
            site.add_agent(&host);
            hosts.push((site.machine(&host).config.clone(), host, loss));
        }
    }
    site.add_agent("healthy");
    site.run_until("tiercelctl cluster doctor || true", "25 of 25 hosts");

    let node_names = ["plain-agentless-node", "silenced-agentless-node"];
    for name in node_names {
        nodes.set(name, &json!({"kubernetes.io/os": "linux"}));
    }
    for (_, host, loss) in &hosts {
        loss(&mut site, host);
    }

    let mut lost = BTreeSet::from(node_names.map(str::to_owned));
    lost.extend(hosts.iter().map(|(_, host, _)| host.clone()));
    let expect_reports = |site: &Site, expected: &BTreeSet<String>| {
        let has_reports = || {
            let reported = reported_hosts(site);
            ensure!(reported == *expected, "got {reported:?}");
            Ok(())
        };
        wait_for_success("the notifications", REPORT_TIMEOUT, has_reports).unwrap();
    };

    let mut unsilenced = lost.clone();
    unsilenced.retain(|host| !host.starts_with("silenced-"));
    expect_reports(&site, &unsilenced);
    site.expect_warning("26 hosts unprotected");
    site.run_until("tiercelctl cluster doctor || true", "1 of 27 hosts");
    assert_eq!(reported_hosts(&site), unsilenced);

    site.run("tiercelctl silence expire $(< silence)");
    expect_reports(&site, &lost);

    node_names.into_iter().for_each(|name| nodes.delete(name));
    for (config, host, _) in hosts {
        site.machine(&host).cut_power();
        site.machine(&host).config = config;
        if host.ends_with("revoked") {
            site.join(&host);
        } else {
            site.machine(&host).power_on();
        }
    }
    site.run_until("tiercelctl cluster doctor || true", "25 of 25 hosts");
    site.run_until(
        "tiercelctl incidents list --status open --limit 1000 -o json |
         jq -se 'map(select(.origin.kind == \"component\")) | if . == [] then true else error end'",
        "",
    );
}

#[test]
fn labels_exempt_only_nodes_that_never_had_an_agent() {
    let nodes = Nodes::default();
    nodes.set("arm", &json!({"kubernetes.io/arch": "arm64"}));
    nodes.set(
        "fargate",
        &json!({"eks.amazonaws.com/compute-type": "fargate"}),
    );
    nodes.set("monitored", &json!({}));
    nodes.set("windows", &json!({"kubernetes.io/os": "windows"}));
    let Some(mut site) = nodes.start_site() else {
        return;
    };
    site.add_agent("monitored");
    site.expect_agent("arm", "pending");
    site.run_until("tiercelctl cluster doctor || true", "1 of 2 hosts");

    site.machine("monitored").shut_down();
    site.expect_agent("monitored", "stopped");
    for name in ["monitored", "arm"] {
        nodes.set(name, &json!({"tiercel-exempt": "true"}));
    }
    site.run_until("tiercelctl cluster doctor || true", "0 of 1 hosts");
    site.expect_agent("monitored", "stopped");
}

#[test]
fn watchdog_stops_while_nobody_can_be_told() {
    let Some(mut site) = Site::prepare(1, Value::Null) else {
        return;
    };
    let config = &mut site.machine("m1").config;
    let chat = json!({"name": "chat", "slack": {"url": "http://127.0.0.1:1/"}});
    config["receivers"].as_array_mut().unwrap().push(chat);
    config["route"] = json!({"receiver": "chat"});
    config["watchdog"] = json!({"receiver": "hook", "interval": "1s"});
    site.start_members();
    site.expect_notification("watchdog");

    site.add_agent("web");
    site.raise_alert("web", "unheard");
    site.wait("five seconds without a watchdog", || {
        let count = site.receiver.deliveries().len();
        thread::sleep(Duration::from_secs(5));
        ensure!(site.receiver.deliveries().len() == count);
        Ok(())
    });
}
