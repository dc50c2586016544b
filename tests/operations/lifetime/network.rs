//! Nodes that vanish from the network, and high latency between members.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tiercel_tests::harness::{Network, Scratch, post, skip};

use super::site::Site;

const ONE_WAY_DELAY: Duration = Duration::from_millis(150);

#[test]
fn unreachable_node_warns_but_offline_agent_pages() {
    if let Some(reason) = Network::missing_requirement() {
        return skip("unreachable_node_warns_but_offline_agent_pages", &reason);
    }
    // Create a network with no hosts, just to get a network namespace in which this test can set
    // its own firewall rules.
    let scratch = Scratch::new("vanish").unwrap();
    let _network = Network::create(0, scratch.path()).unwrap();
    let Some(mut site) = Site::start(1, json!({"agents": {"offline_after": "45s"}})) else {
        return;
    };
    for name in ["vanished", "killed", "frozen"] {
        site.add_agent(name);
    }

    site.unplug("vanished");
    site.destroy("killed");
    site.machine("frozen").daemon().pause().unwrap();

    thread::sleep(Duration::from_secs(35));
    let alerts = "tiercelctl alerts list --rule 'Tiercel internal*' -o json |
        jq -r '.. | objects | select(.rule and .hostname) | [.hostname, .priority, .rule] | join(\" \")' | sort -u";
    site.run_until(
        alerts,
        "frozen Critical Tiercel internal: agent offline\n\
         killed Critical Tiercel internal: agent offline\n\
         vanished Warning Tiercel internal: node unreachable\n",
    );
}

/// Starts a TCP proxy to `target` that adds latency in both directions.
fn start_latency_proxy(target: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            if let Ok(server) = TcpStream::connect(target) {
                forward_with_delay(client.try_clone().unwrap(), server.try_clone().unwrap());
                forward_with_delay(server, client);
            }
        }
    });
    address
}

fn forward_with_delay(mut from: TcpStream, mut to: TcpStream) {
    let (sender, in_transit) = mpsc::sync_channel(1_024);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            drop(sender.send((Instant::now() + ONE_WAY_DELAY, buffer[..length].to_vec())));
        }
    });

    thread::spawn(move || {
        drop(to.set_nodelay(true));
        for (arrival, bytes) in in_transit {
            thread::sleep(arrival.saturating_duration_since(Instant::now()));
            drop(to.write_all(&bytes));
        }
        drop(to.shutdown(Shutdown::Both));
    });
}

#[test]
fn doctor_suggests_working_timeouts_for_high_latency() {
    let Some(mut site) = Site::prepare(3, Value::Null) else {
        return;
    };
    let mut initial_members = site.machine("m1").config["cluster"]["members"].clone();
    for (index, member) in site.members.iter().enumerate() {
        initial_members[index]["raft"] = json!(start_latency_proxy(site.address(member, "raft")));
    }
    for member in site.members.clone() {
        site.machine(&member).config["cluster"]["members"] = initial_members.clone();
        site.machine(&member).power_on();
    }

    // The latency keeps the cluster from committing writes. `cluster doctor` suggests longer
    // timeouts, and no member reports ready.
    let advice = site.run_until(
        "! tiercelctl cluster doctor",
        "`cluster.heartbeat_interval: ",
    );
    for member in &site.members {
        let input = site.address(member, "http_input");
        site.run_until(
            &format!("curl -s -w ' %{{http_code}}' http://{input}/readyz"),
            " 503",
        );
    }

    let timeouts_pattern =
        regex::Regex::new(r"heartbeat_interval: (\w+)`.*min: (\w+), max: (\w+)").unwrap();
    let (_, [heartbeat, min, max]) = timeouts_pattern.captures(&advice).unwrap().extract();
    for member in site.members.clone() {
        let machine = site.machine(&member);
        machine.cut_power();
        machine.config["cluster"]["heartbeat_interval"] = json!(heartbeat);
        machine.config["cluster"]["election_timeout"] = json!({"min": min, "max": max});
    }
    site.start_members();

    let alert =
        json!({"rule": "Far", "output": "from afar", "priority": "Critical", "source": "syscall"});
    assert_eq!(
        post(site.address("m1", "http_input"), "/", &alert)
            .unwrap()
            .0,
        200
    );
    site.expect_notification("from afar");
}
