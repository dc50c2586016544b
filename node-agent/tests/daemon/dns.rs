//! Tests DNS capture with real clients, which query dnsmasq in an isolated network namespace.

use std::net::UdpSocket;

use super::*;

const RULES: &str = "
- {rule: Repeated, desc: d, priority: INFO, condition: evt.type = dns_query and dns.name = twice.test and dns.is_repeated = true,
   output: '%proc.name'}
- {rule: Query, desc: d, priority: INFO, condition: evt.type = dns_query, output: '%dns.name %dns.type %dns.server %proc.name'}
- {rule: Answer, desc: d, priority: INFO, condition: evt.type = dns,
   output: '%dns.name %dns.type %dns.rcode %dns.addresses %dns.server %proc.name'}
- {rule: Connection, desc: d, priority: INFO, condition: evt.type = connect and fd.sip = 192.0.2.7 and fd.sport < 10 and fd.sport > 0,
   output: '%fd.sip.name %fd.sport'}
- {rule: Pool, desc: d, priority: INFO, condition: evt.type = connect and fd.sport = 3333 and fd.sip.name endswith .pool.test,
   output: '%fd.sip.name'}
";

/// A script that starts the DNS servers, then runs its arguments as a command. The resolver listens
/// on 127.0.0.53 and ::1, and a server not listed in `resolv.conf` listens on 127.0.0.66. Both
/// resolve names under `.test` to 192.0.2.7, except for `missing.test`.
///
/// As in Docker, queries to 127.0.0.11 are redirected to another port.
const NETWORK: &str = r#"
ip link set lo up
ip address add 192.0.2.7/32 dev lo
ip address add 2001:db8::7/128 dev lo
printf 'nameserver %s\n' ${RESOLVERS:-127.0.0.53} >resolv.conf
mount --bind resolv.conf /etc/resolv.conf
echo 'table ip nat { chain output { type nat hook output priority -100; ip daddr 127.0.0.11 udp dport 53 dnat to 127.0.0.11:5353; }; }' | nft -f -

serve() {
  dnsmasq --conf-file=/dev/null --no-resolv --no-hosts --bind-interfaces --user=root --pid-file="$PWD/$1.pid" \
    --listen-address="$1" --port="$2" --address=/test/192.0.2.7 --address=/missing.test/ \
    --host-record=cdn.test,192.0.2.7,2001:db8::7 --cname=alias.test,cdn.test
}
trap 'kill $(cat ./*.pid); rm -f ./*.pid' EXIT
serve 127.0.0.53 53; serve ::1 53; serve 127.0.0.66 53; serve 127.0.0.11 5353
"$@"
"#;

/// Usage: `connect.py PORT [NAME...]`. Resolves each name, then connects to 192.0.2.7.
const CONNECT: &str = "import socket, sys
for name in sys.argv[2:]: socket.getaddrinfo(name, 0)
socket.socket().connect_ex(('192.0.2.7', int(sys.argv[1])))";

/// Usage: `query.py SERVER LABEL PORT`. Queries `LABEL.test` over an unconnected socket, then
/// connects to 192.0.2.7.
const QUERY: &str = "import socket, sys
server, label, port = sys.argv[1:]
sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
sock.sendto(b'ID\\1\\0\\0\\1' + bytes(6) + bytes([len(label)]) + label.encode() + b'\\4test\\0\\0\\1\\0\\1', (server, 53))
sock.recv(512)
socket.socket().connect_ex(('192.0.2.7', int(port)))";

/// Tries to hide a DNS query: connects a socket to the resolver, uses that socket to send a packet
/// to a different address, and only then sends the query.
const DETOUR: &str = "import socket
sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
sock.connect(('127.0.0.11', 53))
sock.sendto(b'x', ('127.0.0.1', 9))
sock.send(b'ID\\1\\0\\0\\1' + bytes(6) + b'\\6detour\\4test\\0\\0\\1\\0\\1')
sock.recv(512)";

fn start(deployment: Deployment, shell: &mut Shell, extra_config: &str, commands: &str) -> Agent {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("rules.d")).unwrap();
    for (name, text) in [
        ("rules.d/dns.yaml", RULES),
        ("network.sh", NETWORK),
        ("connect.py", CONNECT),
        ("query.py", QUERY),
        ("detour.py", DETOUR),
    ] {
        fs::write(dir.path().join(name), text).unwrap();
    }

    shell.run(&format!(
        "cd {}; PATH=$PATH:/usr/sbin; in_network() {{ unshare --net --mount sh -e network.sh sh -c \"$1\" >/dev/null; }}",
        dir.path().display()
    ));
    Agent::launch(deployment, dir, shell.process.id(), extra_config, commands)
}

/// Returns a rule's alert messages without the timestamp, priority and container.
fn messages(agent: &Agent, rule: &str) -> Vec<String> {
    let message = |alert: &Value| {
        let output = alert["output"].as_str().unwrap();
        let (_, message) = output.split_once("Informational ").unwrap();
        message.split_once(" container_id=").unwrap().0.to_owned()
    };
    agent.alerts_for(rule).iter().map(message).collect()
}

#[track_caller]
fn wait_for_message(agent: &Agent, rule: &str, message: &str) {
    let deadline = Instant::now() + timeout();
    while !messages(agent, rule).iter().any(|seen| seen == message) {
        let seen = messages(agent, rule);
        let log = agent.read("agent.log");
        assert!(
            Instant::now() < deadline,
            "expected `{message}` in {seen:#?}\n{log}"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn attributes_queries_and_answers_to_common_clients() {
    for deployment in deployments() {
        let mut shell = Shell::start();
        let agent = start(deployment, &mut shell, NO_EXTRA_CONFIG, NO_COMMANDS);

        shell.run(
            r#"in_network 'getent ahostsv4 udp.test; getent ahosts alias.test; getent ahostsv4 missing.test
                 RES_OPTIONS=use-vc getent ahosts tcp.test
                 busybox nslookup -type=a busybox.test
                 node -e "require(\"dns\").resolve4(\"node.test\", () => setTimeout(() => {}, 200))"
                 /usr/bin/python3 query.py 127.0.0.53 unconnected 1
                 /usr/bin/python3 detour.py
                 getent ahostsv4 twice.test; busybox nslookup -type=a twice.test'
               RESOLVERS=::1 in_network 'getent ahostsv4 ipv6.test'
               RESOLVERS=127.0.0.11 in_network 'getent ahostsv4 docker.test'
               RESOLVERS=127.0.0.99 in_network 'getent ahostsv4 unanswered.test'"#,
        );

        for answer in [
            "udp.test A NOERROR (192.0.2.7) 127.0.0.53 getent",
            "alias.test A NOERROR (192.0.2.7) 127.0.0.53 getent",
            "alias.test AAAA NOERROR (2001:db8::7) 127.0.0.53 getent",
            "missing.test A NXDOMAIN <NA> 127.0.0.53 getent",
            "tcp.test A NOERROR (192.0.2.7) 127.0.0.53 getent",
            "busybox.test A NOERROR (192.0.2.7) 127.0.0.53 busybox",
            "node.test A NOERROR (192.0.2.7) 127.0.0.53 node",
            "unconnected.test A NOERROR (192.0.2.7) 127.0.0.53 python3",
            "ipv6.test A NOERROR (192.0.2.7) ::1 getent",
            "docker.test A NOERROR (192.0.2.7) 127.0.0.11 getent",
        ] {
            wait_for_message(&agent, "Answer", answer);
        }
        for query in [
            "udp.test A 127.0.0.53 getent",
            // glibc sends these two in one TCP segment.
            "tcp.test A 127.0.0.53 getent",
            "tcp.test AAAA 127.0.0.53 getent",
            "ipv6.test A ::1 getent",
            "docker.test A 127.0.0.11 getent",
            "unanswered.test A 127.0.0.99 getent",
            "detour.test A 127.0.0.11 python3",
            "twice.test A 127.0.0.53 getent",
        ] {
            wait_for_message(&agent, "Query", query);
        }
        wait_for_message(&agent, "Repeated", "busybox");

        // dnsmasq handled the same packets but made no queries itself, so nothing should be
        // attributed to it.
        let all = [messages(&agent, "Query"), messages(&agent, "Answer")].concat();
        assert!(
            !all.iter().any(|message| message.ends_with("dnsmasq")),
            "{all:#?}"
        );
    }
}

#[test]
fn connection_reports_queried_name() {
    for deployment in deployments() {
        let mut shell = Shell::start();
        let agent = start(deployment, &mut shell, NO_EXTRA_CONFIG, NO_COMMANDS);

        // The agent reads `resolv.conf` through a process in the namespace, so keep one alive.
        shell.run(
            "in_network 'connect() { /usr/bin/python3 connect.py $*; }
               connect 1
               connect 2 evil.test
               connect 3 evil.test good.test
               connect 4 alias.test
               connect 5
               /usr/bin/python3 query.py 127.0.0.66 forged 6
               connect 3333 eu.pool.test
               until grep -q Pool alerts.jsonl || [ $((waited += 1)) = 300 ]; do sleep 0.1; done'",
        );

        wait_for_message(&agent, "Pool", "eu.pool.test");
        assert_eq!(
            messages(&agent, "Connection"),
            [
                "<NA> 1",
                "evil.test 2",
                "good.test 3",
                "alias.test 4",
                // These two processes never got an answer from a configured resolver, so the name
                // falls back to the latest answer in their network namespace.
                "alias.test 5",
                "alias.test 6",
            ]
        );
    }
}

#[test]
fn resolves_names_in_rules_only_when_enabled() {
    if !can_capture() {
        return;
    }
    let [.., high, low] = std::process::id().to_be_bytes();
    let address = format!("127.53.{high}.{low}");
    let server = UdpSocket::bind((address.as_str(), 53)).unwrap();
    let use_server = format!(
        "echo 'nameserver {address}' >resolv.conf; mount --bind resolv.conf /etc/resolv.conf
         echo '- {{rule: Evil, desc: d, priority: INFO, output: o, condition: evt.type = connect and fd.sip.name = evil.test}}' >rules.d/evil.yaml"
    );
    let mut shell = Shell::start();
    let mut query = [0; 512];

    let agent = start(Deployment::Host, &mut shell, NO_EXTRA_CONFIG, &use_server);
    shell.run("cat /etc/shadow >/dev/null");
    agent.nth_alert("Shadow read", 1);
    server.set_nonblocking(true).unwrap();
    assert!(server.recv(&mut query).is_err());

    let _resolving_agent = start(
        Deployment::Host,
        &mut shell,
        "dns: {resolve_names_in_rules: true}",
        &use_server,
    );
    server.set_nonblocking(false).unwrap();
    server.set_read_timeout(Some(timeout())).unwrap();
    server.recv(&mut query).unwrap();
    assert!(query.windows(5).any(|label| label == b"\x04test"));
}

#[test]
fn runs_without_net_admin_and_reports_dns_unavailable() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let without_capability = r#"set -- setpriv --bounding-set=-net_admin "$@""#;
    let agent = start(
        Deployment::Host,
        &mut shell,
        NO_EXTRA_CONFIG,
        without_capability,
    );

    agent.wait("the agent is ready", || {
        agent.get("/readyz").starts_with("HTTP/1.1 200")
    });
    let log = agent.read("agent.log");
    assert!(
        log.contains(
            "DNS is not captured because the agent was started without the NET_ADMIN capability"
        ),
        "{log}"
    );
    assert_eq!(
        agent.metric(r#"tiercel_agent_hook_state{hook="dns",state="unsupported"}"#),
        1
    );
}

#[test]
fn no_thread_retains_net_admin() {
    const NET_ADMIN: u64 = 1 << 12;
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = start(Deployment::Host, &mut shell, NO_EXTRA_CONFIG, NO_COMMANDS);

    let process = procfs::process::Process::new(agent.pid().as_raw()).unwrap();
    let threads = process.tasks().unwrap().flatten();
    let permitted = Vec::from_iter(threads.filter_map(|thread| Some(thread.status().ok()?.capprm)));
    assert!(permitted.len() > 1);
    assert!(
        permitted.iter().all(|set| set & NET_ADMIN == 0),
        "{permitted:x?}"
    );
}
