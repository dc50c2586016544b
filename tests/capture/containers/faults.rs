//! Injects faults into agents. Checks that the cluster reports each fault within a minute, and that
//! the agents recover without a restart.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Daemon, Pki, Scope, Scratch, WebhookReceiver, binary,
    free_address, get, missing_kernel_support, skip, system_program, wait_for, wait_for_success,
};
use tiercel_tls::Role;

use super::engine::Engine;
use super::image::{self, IMAGE};

const TEST: &str = "agent_faults_are_reported_until_recovery";
const TIMEOUT: Duration = Duration::from_secs(60);

/// A thread to pause, and the component and check that fail as a result. Each row gets its own
/// agent, named after the thread.
const THREAD_FAULTS: [(&str, &str, &str); 4] = [
    ("capture", "pipeline", "capture_loop"),
    ("detect", "pipeline", "detect"),
    ("self-protection", "pipeline", "self_protection_loop"),
    ("uplink-spool", "uplink", "uplink"),
];

/// The components and checks that depend on an external data source. They are all degraded
/// simultaneously on one agent, named `sources`.
const SOURCE_CHECKS: [(&str, &str); 4] = [
    ("metadata", "container_runtime"),
    ("metadata", "kubernetes_api"),
    ("metadata", "name_service"),
    ("rules", "rules"),
];

const RULE: &str = "- {rule: Sleep, desc: d, condition: evt.type = execve and proc.args = 0.25, priority: NOTICE, \
    output: '%container.name %user.name'}";

/// A mock Kubernetes API server that reports no pods.
const API_SERVER: &str = r#"import http.server, ssl, sys, time
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = b'{"metadata": {"resourceVersion": "1"}, "items": []}'
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        time.sleep(240) if "watch" in self.path else self.wfile.write(body)
server = http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(*sys.argv[2:])
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()"#;

/// Waits until the cluster reports each (agent, component, check, state), both in its agent list
/// and as an alert.
fn wait_for_states(cluster: &Cluster, expected: &[(&str, &str, &str, &str)]) {
    let (started, mut pending) = (Instant::now(), expected.to_vec());
    let result = wait_for_success("the expected component states", TIMEOUT, || {
        std::thread::sleep(Duration::from_millis(500));
        let (agents, alerts) = (cluster.get(0, "/api/v1/agents")?, cluster.history(0)?);
        pending.retain(|(name, component, check, state)| {
            let agent = agents["agents"]
                .as_array()
                .unwrap()
                .iter()
                .find(|agent| agent["name"] == *name);
            let listed_component = agent.unwrap()["components"]
                .as_array()
                .unwrap()
                .iter()
                .find(|listed| listed["name"] == *component);

            let rule = format!("Tiercel internal: component {state}");
            let matches_component = |alert: &Value| {
                alert["hostname"] == *name && alert["output_fields"]["component.name"] == *component
            };
            // A check that recovers before the component's others raises `partly recovered`.
            let matches_check = |alert: &Value| {
                matches_component(alert)
                    && alert["rule"].as_str().unwrap().ends_with(state)
                    && alert["output_fields"]["component.checks"]
                        .as_array()
                        .unwrap()
                        .contains(&(*check).into())
            };

            // A component that has recovered may be missing from the list.
            let is_reported = listed_component
                .map_or(*state == "recovered", |listed| listed["state"] == *state)
                && alerts
                    .iter()
                    .any(|alert| alert["rule"] == rule && matches_component(alert))
                && alerts.iter().any(matches_check);
            if is_reported {
                println!(
                    "{check:20} {state:10} after {:2}s",
                    started.elapsed().as_secs()
                );
            }
            !is_reported
        });
        ensure!(pending.is_empty(), "missing: {pending:?} in {agents}");
        Ok(())
    });
    result.unwrap();
}

fn write_script(scratch: &Scratch, name: &str, commands: &str) -> std::path::PathBuf {
    let path = scratch
        .write(name, &format!("#!/bin/sh -e\n{commands}\n"))
        .unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    path
}

/// Injects faults into five agents. Four of them have one thread paused, as listed in
/// `THREAD_FAULTS`. The fifth, named `sources`, loses its data sources: Docker, the Kubernetes API,
/// the name service and its rule file.
#[test]
fn agent_faults_are_reported_until_recovery() {
    if let Some(reason) = missing_kernel_support() {
        return skip(TEST, &reason);
    }
    if !Path::new(&system_program("dockerd")).exists() {
        return skip(TEST, "dockerd is not installed");
    }
    let scratch = Scratch::new("faults").unwrap();
    let (dir, agent_binary) = (scratch.path().display(), binary("tiercel-agent").unwrap());
    // Containers detach from their engine. Become a subreaper so that they remain in the process
    // tree that the agent monitors.
    nix::sys::prctl::set_child_subreaper(true).unwrap();
    let engine = Engine::docker(&scratch).unwrap();
    if let Err(reason) = engine.prepare(&image::build_layer(&scratch)) {
        return skip(
            TEST,
            &format!("Docker cannot run a container here: {reason}"),
        );
    }

    let (pki, receiver) = (
        Pki::create(&scratch.join("pki")).unwrap(),
        WebhookReceiver::start().unwrap(),
    );
    let setup = ClusterSetup {
        members: 1,
        webhook_url: receiver.url(),
        rate_per_minute: 600,
    };
    let cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();

    // Mock the Kubernetes API with a Python script, and the systemd watchdog with a socket.
    let (api, tls) = (
        free_address().unwrap(),
        pki.issue(Role::Aggregator, "api").unwrap(),
    );
    let arguments = [
        "-c",
        API_SERVER,
        &api.port().to_string(),
        tls.certificate.to_str().unwrap(),
        tls.key.to_str().unwrap(),
    ];
    let api_server = Daemon::start(
        "api",
        Path::new("/usr/bin/python3"),
        &arguments,
        scratch.path(),
    )
    .unwrap();
    let watchdog = UnixDatagram::bind(scratch.join("notify")).unwrap();

    let start_agent = |name: &str, wrapper: &str, edit_config: &dyn Fn(&mut Value)| {
        let program = write_script(
            &scratch,
            &format!("{name}.sh"),
            &format!("exec {wrapper} {} \"$@\"", agent_binary.display()),
        );
        let uplink = Some((
            cluster.ingest_addresses(),
            pki.issue(Role::Agent, name).unwrap(),
        ));
        let rules = vec![scratch.write(&format!("{name}.yaml"), RULE).unwrap()];
        let setup = AgentSetup {
            rules,
            scope: Scope::ProcessTree.config_section(),
            uplink,
        };
        let agent = Agent::start_binary(&program, &scratch.join(name), &setup, |config| {
            config["node"]["name"] = name.into();
            config["containers"] = json!({ "sockets": { "docker": [], "podman": [], "cri": [] } });
            edit_config(config);
        });
        agent.unwrap()
    };

    // Only the `detect` agent reports to the watchdog.
    let systemd = format!("env WATCHDOG_USEC=120000000 NOTIFY_SOCKET={dir}/notify");
    let thread_agents = THREAD_FAULTS
        .map(|(name, ..)| start_agent(name, if name == "detect" { &systemd } else { "" }, &|_| ()));

    // Start a container that runs `sleep 0.25` in a loop, then pause Docker. The `sources` agent
    // starts afterward, so it first sees the container while the runtime is hung.
    let sleep_loop = "for i in $(/bin/seq 800); do /bin/sleep 0.25; done";
    engine
        .run(&[
            "run",
            "-d",
            "--rm",
            "--stop-timeout=0",
            "--network=none",
            "--name",
            "shop",
            IMAGE,
            "/bin/sh",
            "-c",
            sleep_loop,
        ])
        .unwrap();
    engine.daemon.pause().unwrap();

    // The `sources` agent gets a fake `getent` that hangs while the `hangs` file exists, and
    // otherwise resolves UID 61234 to `ann`.
    let hang_flag = scratch.write("hangs", "").unwrap();
    write_script(
        &scratch,
        "getent",
        &format!("[ ! -e {dir}/hangs ] || exec sleep 5\necho ann:x:61234:0::/:/bin/sh"),
    );
    let with_getent = format!(
        "unshare --mount sh -ec 'mount --bind {dir}/getent /usr/bin/getent; exec \"$@\"' sh"
    );
    let sources = start_agent("sources", &with_getent, &|config| {
        config["rules"]["watch"] = true.into();
        config["containers"] = engine.config_section();
        let (url, token) = (
            format!("https://localhost:{}", api.port()),
            scratch.write("token", "none").unwrap(),
        );
        config["containers"]["kubernetes_api"] =
            json!({ "enabled": true, "url": url, "ca_file": tls.ca, "token_file": token });
    });

    wait_for("all agents", TIMEOUT, || {
        (cluster.get(0, "/api/v1/agents").ok()?["agents"]
            .as_array()?
            .len()
            == THREAD_FAULTS.len() + 1)
            .then_some(())
    })
    .unwrap();

    // Inject the remaining faults: hang the API server, break the `sources` agent's rule file, and
    // pause the threads. Running a process as `ann` makes the agent call `getent`.
    api_server.pause().unwrap();
    scratch.write("sources.yaml", "- rule: [").unwrap();
    let run_as_ann = || {
        Command::new("setpriv")
            .args(["--reuid", "61234", "sleep", "0.25"])
            .status()
            .unwrap()
    };
    run_as_ann();
    let paused: Vec<_> = thread_agents
        .iter()
        .zip(THREAD_FAULTS)
        .map(|(agent, (thread, ..))| agent.daemon().pause_thread(thread).unwrap())
        .collect();

    let expected_states = |thread_state, source_state| {
        let thread_states =
            THREAD_FAULTS.map(|(name, component, check)| (name, component, check, thread_state));
        [
            thread_states,
            SOURCE_CHECKS.map(|(component, check)| ("sources", component, check, source_state)),
        ]
        .concat()
    };
    wait_for_states(&cluster, &expected_states("failed", "degraded"));

    // A paused thread triggers the watchdog and fails `/healthz`. Degraded components don't affect
    // `/healthz`.
    let [_, detect, ..] = &thread_agents;
    let health = |agent: &Agent| get(agent.status_address(), "/healthz").unwrap().0;
    watchdog.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut message = [0; 32];
    let triggered = wait_for("the watchdog", TIMEOUT, || {
        let length = watchdog.recv(&mut message).unwrap();
        (message[..length] == *b"WATCHDOG=trigger").then_some(())
    });
    triggered.unwrap();
    assert_eq!((health(detect), health(&sources)), (503, 200));

    // Clear all faults.
    drop(paused);
    engine.daemon.resume().unwrap();
    api_server.resume().unwrap();
    fs::remove_file(hang_flag).unwrap();
    scratch.write("sources.yaml", RULE).unwrap();
    wait_for_states(&cluster, &expected_states("recovered", "recovered"));
    assert_eq!(health(detect), 200);

    // Alerts include container names and usernames again. The rule matches `sleep 0.25`, which both
    // the container and `ann` run.
    run_as_ann();
    for (field, value) in [("container.name", "shop"), ("user.name", "ann")] {
        let find = || {
            sources
                .alerts()
                .into_iter()
                .find(|alert| alert["output_fields"][field] == value)
        };
        wait_for(&format!("an alert with {field}"), TIMEOUT, find).unwrap();
    }
    engine.run(&["kill", "shop"]).unwrap();
}
