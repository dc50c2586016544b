//! Nodes that vanish, and members that are far apart.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tiercel_tests::harness::{Network, Scratch, post, skip};

use super::site::Site;

/// Half of the round trip between distant members.
const ONE_WAY: Duration = Duration::from_millis(150);

#[test]
fn node_that_vanishes_is_a_warning_and_an_agent_that_is_killed_or_frozen_pages() {
    if let Some(why) = Network::missing_requirement() {
        return skip("nodes that vanish", &why);
    }
    // A network without hosts gives this test a firewall of its own.
    let scratch = Scratch::new("vanish").unwrap();
    let _network = Network::create(0, scratch.path()).unwrap();
    let Some(mut site) = Site::start(1, json!({"agents": {"offline_after": "45s"}})) else {
        return;
    };
    for name in ["vanished", "killed", "frozen"] {
        site.add_agent(name);
    }

    // The firewall drops all packets on the connection of the agent `vanished`, so the member does
    // not even see that the connection is closed.
    let pid = site.machine("vanished").daemon().pid();
    let ingest = site.address("m1", "ingest");
    site.run(&format!(
        "port=$(ss -Htnp dst {ingest} | awk '/pid={pid},/ {{ sub(/.*:/, \"\", $4); print $4 }}')
         nft \"add table inet test; add chain inet test in {{ type filter hook input priority 0; }}
              add rule inet test in tcp sport $port drop; add rule inet test in tcp dport $port drop\""
    ));
    site.discard("vanished");
    site.discard("killed");
    site.machine("frozen").daemon().pause().unwrap();

    thread::sleep(Duration::from_secs(35));
    let alerts = "tiercelctl alerts list --rule 'Tiercel internal*' -o json |
        jq -r '.. | objects | select(.rule and .hostname) | [.hostname, .priority, .rule] | join(\" \")' | sort -u";
    site.expect(
        alerts,
        "frozen Critical Tiercel internal: agent offline\n\
         killed Critical Tiercel internal: agent offline\n\
         vanished Warning Tiercel internal: node unreachable\n",
    );
}

/// Listens for connections, and passes their data to `target` and back with a delay.
fn start_distant_link(target: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            if let Ok(server) = TcpStream::connect(target) {
                pass_late(client.try_clone().unwrap(), server.try_clone().unwrap());
                pass_late(server, client);
            }
        }
    });
    address
}

fn pass_late(mut from: TcpStream, mut to: TcpStream) {
    let (sender, in_transit) = mpsc::sync_channel(1_024);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            drop(sender.send((Instant::now() + ONE_WAY, buffer[..length].to_vec())));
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
fn doctor_names_the_timeouts_with_which_distant_members_work() {
    let Some(mut site) = Site::prepare(3, Value::Null) else {
        return;
    };
    let mut founders = site.machine("m1").config["cluster"]["members"].clone();
    for (index, member) in site.members.iter().enumerate() {
        founders[index]["raft"] = json!(start_distant_link(site.address(member, "raft")));
    }
    for member in site.members.clone() {
        site.machine(&member).config["cluster"]["members"] = founders.clone();
        site.machine(&member).switch_on();
    }

    // No member claims to be ready while nothing can be stored.
    let advice = site.expect(
        "! tiercelctl cluster doctor",
        "`cluster.heartbeat_interval: ",
    );
    for member in &site.members {
        let input = site.address(member, "http_input");
        site.expect(
            &format!("curl -s -w ' %{{http_code}}' http://{input}/readyz"),
            " 503",
        );
    }

    let keys = regex::Regex::new(r"heartbeat_interval: (\w+)`.*min: (\w+), max: (\w+)").unwrap();
    let (_, [heartbeat, min, max]) = keys.captures(&advice).unwrap().extract();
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
