//! Container tests against real engines. The main check is that even a short-lived container's
//! first event has container metadata.

mod containerd;
mod cri;
pub(crate) mod engine;
mod faults;
pub(crate) mod image;
mod runtimes;

use std::fs;
use std::path::Path;
use std::process::{Command, id};
use std::time::Duration;

use serde_json::Value;
use tiercel_tests::harness::{
    Agent, AgentSetup, Scope, Scratch, builtin_rules_dir, metric_sum, missing_kernel_support, skip,
    system_program, wait_for,
};

use engine::Engine;
use image::PROGRAM;

const ALERTS_TIMEOUT: Duration = Duration::from_secs(20);

const SHORT_LIVED_CONTAINERS: usize = 4;

/// Matches the first program that each container runs.
const RULE: &str = "
- rule: First program
  desc: The test image's program started.
  condition: evt.type in (execve, execveat) and evt.res = SUCCESS and proc.name = busybox-first
  output: >
    first (id=%container.id full=%container.full_id type=%container.type name=%container.name
    repository=%container.image.repository tag=%container.image.tag image=%container.image.id
    tier=%container.label.tier mounts=%container.mounts privileged=%container.privileged pid=%container.host_pid
    network=%container.host_network pod=%k8s.pod.name namespace=%k8s.ns.name uid=%k8s.pod.uid app=%k8s.pod.label[app])
  priority: NOTICE
";

/// Returns the output fields of the named container's alert.
fn alert_fields<'a>(alerts: &'a [Value], name: &str) -> &'a Value {
    let alert = alerts
        .iter()
        .find(|alert| alert["output_fields"]["container.name"] == name);
    &alert.unwrap_or_else(|| panic!("no alert for {name} in {alerts:#?}"))["output_fields"]
}

/// Checks that alerts include container metadata from one engine, such as Docker.
fn check(test: &str, engine_binary: &str, start: fn(&Scratch) -> anyhow::Result<Engine>) {
    if let Some(reason) = missing_kernel_support() {
        return skip(test, &reason);
    }
    for program in [engine_binary, &system_program("runc"), "/usr/bin/busybox"] {
        if !Path::new(program).exists() {
            return skip(test, &format!("{program} is not installed"));
        }
    }
    let scratch = Scratch::new(test).unwrap();
    let engine = start(&scratch).unwrap();
    if let Err(reason) = engine.prepare(&image::build_layer(&scratch)) {
        return skip(
            test,
            &format!("{} cannot run a container here: {reason}", engine.name),
        );
    }
    let rules = vec![scratch.write("first.yaml", RULE).unwrap()];
    let setup = AgentSetup {
        rules,
        scope: Scope::ProcessTree.config_section(),
        uplink: None,
    };
    let agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
        config["containers"] = engine.config_section();
    })
    .unwrap();

    // Run short-lived containers with a label and a read-only volume. Each one triggers `RULE`
    // once.
    let shared = scratch.join("shared");
    fs::create_dir(&shared).unwrap();
    let volume = format!("{}:/data:ro", shared.display());
    let name = |number: usize| format!("tiercel-{}-{number}", id());
    for number in 0..SHORT_LIVED_CONTAINERS {
        let name = name(number);
        let options = [
            "--network=none",
            "--label",
            "tier=front",
            "--volume",
            &volume,
            "--name",
            &name,
        ];
        engine.run_container(&options, PROGRAM).unwrap();
    }
    check_counters(&agent, engine.name, SHORT_LIVED_CONTAINERS);

    // Run one more container in the host's network and PID namespaces, privileged if possible.
    let unisolated = name(SHORT_LIVED_CONTAINERS);
    let options = ["--network=host", "--pid=host", "--name", &unisolated];
    let privileged =
        match engine.run_container(&[options.as_slice(), &["--privileged"]].concat(), PROGRAM) {
            Ok(_) => true,
            Err(reason) => {
                println!("cannot run a privileged container here: {reason}");
                engine.run_container(&options, PROGRAM).unwrap();
                false
            }
        };

    let count = SHORT_LIVED_CONTAINERS + 1;
    let alerts = wait_for("all alerts", ALERTS_TIMEOUT, || {
        Some(agent.alerts()).filter(|alerts| alerts.len() >= count)
    });
    let alerts = alerts.unwrap_or_else(|error| panic!("{error:#}: {:#?}", agent.alerts()));
    assert_eq!(alerts.len(), count, "{alerts:#?}");

    for number in 0..SHORT_LIVED_CONTAINERS {
        let fields = alert_fields(&alerts, &name(number));
        let id = fields["container.id"].as_str().unwrap();
        let full_id = fields["container.full_id"].as_str().unwrap();
        assert!(
            id.len() == 12 && full_id.len() == 64 && full_id.starts_with(id),
            "{fields:#}"
        );
        assert_eq!(fields["container.type"], engine.name);
        assert_eq!(fields["container.image.repository"], "localhost/shop/web");
        assert_eq!(fields["container.image.tag"], "v1");
        assert_eq!(fields["container.image.id"].as_str().unwrap().len(), 64);
        assert_eq!(fields["container.label.tier"], "front");
        assert_eq!(fields["container.privileged"], false);
        assert_eq!(fields["container.host_pid"], false);
        assert_eq!(fields["container.host_network"], false);

        // The `:false:` in a mount entry means that the mount is read-only.
        let mounts = fields["container.mounts"].as_str().unwrap();
        assert!(
            mounts.starts_with(&format!("{}:/data:", shared.display()))
                && mounts.contains(":false:"),
            "{mounts}"
        );
    }

    let fields = alert_fields(&alerts, &unisolated);
    for (field, expected) in [
        ("container.privileged", privileged),
        ("container.host_pid", true),
        ("container.host_network", true),
    ] {
        assert_eq!(fields[field], expected, "{field}");
    }
    assert_eq!(fields["container.label.tier"], Value::Null);
}

/// Checks the agent's counters after `count` containers have run: one metadata lookup per
/// container, and no events without metadata.
fn check_counters(agent: &Agent, engine: &str, count: usize) {
    let counter = |name: &str| {
        let metrics = agent.metrics().unwrap();
        metric_sum(&metrics, &format!("tiercel_agent_container_{name}_total"))
    };
    let expected = u64::try_from(count).unwrap();

    // The lookup results are delayed, because the agent queries Docker for IP addresses one second
    // after a container starts.
    wait_for("all lookup results", ALERTS_TIMEOUT, || {
        (counter("lookup_results") == expected).then_some(())
    })
    .unwrap();
    for name in [
        "lookups",
        "lookup_retries",
        "events_delayed",
        "events_without_metadata",
        "spoofed",
        "processes_outside_cgroup",
    ] {
        println!("{engine}: {name} {}", counter(name));
    }
    assert_eq!(
        (counter("lookups"), counter("events_without_metadata")),
        (expected, 0)
    );
}

#[test]
fn first_event_of_a_podman_container_has_metadata() {
    check("podman-containers", "/usr/bin/podman", Engine::podman);
}

#[test]
fn first_event_of_a_docker_container_has_metadata() {
    check(
        "docker-containers",
        &system_program("dockerd"),
        Engine::docker,
    );
}

/// Starts Docker, and an agent with the built-in rules. Returns `None` if the test was skipped.
fn start_with_builtin_rules(test: &str) -> Option<(Scratch, Engine, Agent)> {
    let skipped = |reason: &str| {
        skip(test, reason);
        None
    };
    if let Some(reason) = missing_kernel_support() {
        return skipped(&reason);
    }
    if !Path::new(&system_program("dockerd")).exists() {
        return skipped("dockerd is not installed");
    }

    let scratch = Scratch::new(test).unwrap();
    let engine = Engine::docker(&scratch).unwrap();
    if let Err(reason) = engine.prepare(&image::build_layer(&scratch)) {
        return skipped(&format!("Docker cannot run a container here: {reason}"));
    }
    let setup = AgentSetup {
        rules: vec![builtin_rules_dir()],
        scope: Scope::ProcessTree.config_section(),
        uplink: None,
    };
    let agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
        config["containers"] = engine.config_section();
        config["containers"]["metadata_timeout"] = "10s".into();
    })
    .unwrap();
    Some((scratch, engine, agent))
}

/// The containers write only to the test's own directory.
#[test]
fn builtin_rules_report_access_to_the_node() {
    let Some((scratch, engine, agent)) = start_with_builtin_rules("node-access") else {
        return;
    };
    let (pid, root) = (id(), scratch.path().display());
    let secret = format!("{root}/pod/volumes/kubernetes.io~secret/tls/..2026_03_01/key");
    let keys = ["a", "b"].map(|user| format!("{root}/{user}/.ssh/authorized_keys"));
    for path in keys.iter().chain([&secret]).map(Path::new) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "").unwrap();
    }

    let escaped = "Container escaped to its node";
    let changed = "Node persistence changed from a container";
    let read = "Node credentials read from a container";
    for (script, rule, node_path) in [
        (
            format!("busybox nsenter -t {pid} -m /bin/true"),
            escaped,
            None,
        ),
        ("busybox chroot /node /bin/true".to_owned(), escaped, None),
        (
            format!("cd /proc/{pid}/root; : >.{}", keys[0]),
            changed,
            Some(&*keys[0]),
        ),
        (
            ": >/data/b/.ssh/authorized_keys".to_owned(),
            changed,
            Some(&*keys[1]),
        ),
        (
            "busybox cat /data/pod/volumes/*/*/..2*/key".to_owned(),
            read,
            Some(&*secret),
        ),
    ] {
        let command = format!(
            "run --rm --network=none --pid=host --cap-add=SYS_ADMIN --cap-add=SYS_PTRACE \
             --security-opt=apparmor=unconfined --volume=/:/node:ro --volume={root}:/data {} /bin/sh -ec",
            image::IMAGE
        );
        let earlier_count = agent.alerts().len();
        engine
            .run(&Vec::from_iter(command.split(' ').chain([&*script])))
            .unwrap();

        let alert = wait_for(&script, ALERTS_TIMEOUT, || {
            let mut alerts = agent.alerts().into_iter().skip(earlier_count);
            alerts.find(|alert| alert["rule"] == rule)
        });
        let fields = &alert.unwrap()["output_fields"];
        assert_eq!(fields["fs.node_path"].as_str(), node_path, "{script}");
    }
}

#[test]
fn builtin_rules_report_sensitive_host_mount() {
    const RULE: &str = "Container started with a sensitive host mount";
    let Some((_scratch, engine, agent)) = start_with_builtin_rules("host-path") else {
        return;
    };

    // The harmless container runs first, so a false positive would precede the expected alert.
    for path in ["/usr/share", "/etc"] {
        let volume = format!("--volume={path}:/data:ro");
        engine
            .run_container(&["--network=none", &volume], PROGRAM)
            .unwrap();
    }
    let first_alert = || {
        agent
            .alerts()
            .into_iter()
            .find(|alert| alert["rule"] == RULE)
    };
    let alert = wait_for(RULE, ALERTS_TIMEOUT, first_alert).unwrap();
    let mounts = alert["output_fields"]["container.mounts"].as_str().unwrap();
    assert!(mounts.starts_with("/etc:/data:"), "{mounts}");
}

/// A correlation's first step happens in a container whose events are waiting for metadata.
/// Meanwhile, the second step happens exactly once on the host. The correlation must still match.
#[test]
fn correlation_keeps_step_order_while_metadata_is_pending() {
    const TEST: &str = "pending-step";
    const CORRELATION: &str = "- {correlation: c, desc: d, priority: INFO, within: 1m, by: [], output: o, steps: [
        {condition: evt.type = execve and container.name = shop}, {condition: evt.type = execve and proc.args = second}]}";
    if let Some(reason) = missing_kernel_support() {
        return skip(TEST, &reason);
    }
    if !Path::new(&system_program("dockerd")).exists() {
        return skip(TEST, "dockerd is not installed");
    }
    let scratch = Scratch::new(TEST).unwrap();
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

    // The container runs programs in a loop. Docker is paused before the agent starts, so the agent
    // can't look up the container's name.
    let script = "for i in $(/bin/seq 800); do /bin/sleep 0.1; done";
    let run_arguments = [
        "run",
        "-d",
        "--rm",
        "--stop-timeout=0",
        "--network=none",
        "--name=shop",
        image::IMAGE,
        "/bin/sh",
        "-c",
        script,
    ];
    engine.run(&run_arguments).unwrap();
    engine.daemon.pause().unwrap();
    let rules = vec![scratch.write("c.yaml", CORRELATION).unwrap()];
    let setup = AgentSetup {
        rules,
        scope: Scope::ProcessTree.config_section(),
        uplink: None,
    };
    let agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
        config["containers"] = engine.config_section();
        config["containers"]["metadata_timeout"] = "10s".into();
    });
    let agent = agent.unwrap();

    // Trigger the second step as soon as container events are being delayed.
    let delayed_events = || {
        metric_sum(
            &agent.metrics().unwrap(),
            "tiercel_agent_container_events_delayed_total",
        )
    };
    let wait_result = wait_for("delayed events", ALERTS_TIMEOUT, || {
        (delayed_events() > 0).then_some(())
    });
    Command::new("sh")
        .args(["-c", "/bin/true second; sleep 0.3"])
        .status()
        .unwrap();

    // The alert must not fire until Docker responds again. Resume Docker before asserting anything,
    // so that a failure doesn't leave it paused.
    let alerts_while_paused = agent.alerts();
    engine.daemon.resume().unwrap();
    wait_result.unwrap();
    wait_for("the alert", ALERTS_TIMEOUT, || {
        agent
            .alerts()
            .into_iter()
            .find(|alert| alert["rule"] == "c")
    })
    .unwrap();
    assert!(
        alerts_while_paused.iter().all(|alert| alert["rule"] != "c"),
        "{alerts_while_paused:?}"
    );
}
