//! Automatic actions on processes of the host.

use std::os::unix::fs::PermissionsExt as _;
use std::time::{SystemTime, UNIX_EPOCH};

use tiercel_tests::harness::{SmallDisk, get, metric_sum};

use super::*;

/// A program that raises the alert, and runs for a while.
const SUSPECT: &str = "exec perl -e 'sleep 100' alarm";

fn policy(actions: &[&str], target: &str) -> Value {
    json!([{ "rule": "Alarm", "do": actions, "target": target, "dry_run": false }])
}

fn status_of(pid: u32, key: &str) -> String {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let value = status.lines().find_map(|line| line.strip_prefix(key));
    value.unwrap().trim().to_owned()
}

fn has_cap_kill(pid: u32) -> bool {
    u64::from_str_radix(&status_of(pid, "CapPrm:"), 16).unwrap() & (1 << 5) != 0
}

#[test]
fn only_the_responder_gains_privileges_and_only_with_the_section() {
    let Some(off) = Host::start("response-off", |config| config["response"] = Value::Null) else {
        return;
    };
    let on = Host::start("response-on", |_| ()).unwrap();

    assert_eq!(responder_of(&off.agent), None);
    assert!(
        !off.agent
            .metrics()
            .unwrap()
            .contains("tiercel_agent_response")
    );
    for key in ["CapPrm:", "CapBnd:", "Seccomp:"] {
        assert_eq!(
            status_of(on.agent.daemon().pid(), key),
            status_of(off.agent.daemon().pid(), key)
        );
    }

    let responder = responder_of(&on.agent).unwrap();
    let children = output_of("pgrep", &["--parent", &on.agent.daemon().pid().to_string()]);
    for child in children.lines().map(|pid| pid.parse().unwrap()) {
        assert_eq!(has_cap_kill(child), child == responder);
    }
    assert_eq!(status_of(responder, "Seccomp:"), "2");
    assert_eq!(status_of(responder, "Threads:"), "1");

    let doctor = run_agent(&on.agent, &["doctor"]);
    assert!(doctor.contains("ok       response isolate"), "{doctor}");
}

#[test]
fn invalid_section_disables_response_and_not_detection() {
    let Some(mut host) = Host::start("response-invalid", |config| {
        config["response"]["policies"] = policy(&["kil"], "process");
    }) else {
        return;
    };

    let suspect = host.spawn(SUSPECT);
    wait_for("the alert", LIMIT, || {
        host.agent
            .alerts()
            .into_iter()
            .find(|it| it["rule"] == "Alarm")
    })
    .unwrap();
    assert!(is_running(suspect));
    assert_eq!(responder_of(&host.agent), None);

    let config = fs::read_to_string(host.scratch.join("agent/agent.yaml")).unwrap();
    let line = config
        .lines()
        .position(|line| line.contains("\"kil\""))
        .unwrap()
        + 1;
    let health = get(host.agent.status(), "/readyz").unwrap().1;
    for text in [health, run_agent(&host.agent, &["check"])] {
        assert!(
            text.contains(&format!("agent.yaml:{line}:")) && text.contains("`kill`"),
            "{text}"
        );
    }
}

#[test]
fn policy_without_its_rule_shows_in_health() {
    let Some(host) = Host::start("response-idle", |config| {
        config["response"]["policies"] = json!([{ "rule": "Alarms", "do": ["kill"] }]);
    }) else {
        return;
    };
    let health = get(host.agent.status(), "/readyz").unwrap().1;
    assert!(
        health.contains("`Alarms` matches no active rule"),
        "{health}"
    );
}

#[test]
fn kill_includes_the_children_that_have_left() {
    if relaunch_outside_login() {
        return;
    }

    // Setting the login user begins a login, as `pam_loginuid` does.
    let children = "
        nohup sleep 101 >/dev/null 2>&1 & echo $! >nohup.pid
        setsid --fork sh -c 'echo $$ >setsid.pid; exec sleep 102'
        until [ -s setsid.pid ]; do sleep 0.01; done";
    for (target, script) in [
        (
            "login",
            format!("echo 65534 >/proc/self/loginuid\n{children}\n/bin/true alarm; sleep 100"),
        ),
        ("process", format!("{children}\n{SUSPECT}")),
    ] {
        let Some(mut host) = Host::start(&format!("response-{target}"), |config| {
            config["response"]["policies"] = policy(&["kill"], target);
        }) else {
            return;
        };
        let bystander = host.spawn("exec sleep 100");
        let other_login = host.spawn("echo 1 >/proc/self/loginuid; exec sleep 100");
        let shell = host.spawn(&script);

        wait_for_record(&host.agent, "kill", "applied", target);
        for pid in [shell, host.pid_in("nohup.pid"), host.pid_in("setsid.pid")] {
            wait_for_end(pid);
        }
        assert!(is_running(bystander) && is_running(other_login));

        // The responder has raised no alert itself, and the metric counts its request.
        let rules = Vec::from_iter(host.agent.alerts().into_iter().map(|it| it["rule"].clone()));
        assert_eq!(rules, ["Alarm", "Tiercel response"]);
        assert_eq!(
            metric_sum(
                &host.agent.metrics().unwrap(),
                "tiercel_agent_responses_total"
            ),
            1
        );
    }
}

#[test]
fn program_in_a_memfd_is_collected_before_it_is_killed() {
    let Some(mut host) = Host::start("response-memfd", |config| {
        config["response"]["policies"] = policy(&["kill", "collect"], "process");
    }) else {
        return;
    };
    let program = [fs::read("/bin/sleep").unwrap(), b"of this test".to_vec()].concat();
    fs::write(host.scratch.join("program"), &program).unwrap();

    let loader = "
import os
memory = os.memfd_create('x')
os.write(memory, open('program', 'rb').read())
os.execve(memory, ['x', '100'], {'SECRET': 'planted-7Hq2'})";
    host.scratch.write("loader.py", loader).unwrap();
    let suspect = host.spawn("exec /usr/bin/python3 loader.py");

    let record = wait_for_record(&host.agent, "collect", "applied", "SHA-256");
    wait_for_end(suspect);

    let detail = record["response.detail"].as_str().unwrap();
    let case = Path::new(detail.split(';').next().unwrap());
    assert_eq!(fs::read(case.join("executable")).unwrap(), program);
    let hash = output_of("sha256sum", &[case.join("executable").to_str().unwrap()]);
    assert!(
        detail.contains(&format!("{} bytes, SHA-256 {}", program.len(), &hash[..64])),
        "{detail}"
    );
    assert!(
        fs::read_to_string(case.join("maps"))
            .unwrap()
            .contains("memfd:x")
    );

    assert_eq!(case.metadata().unwrap().permissions().mode() & 0o777, 0o700);
    for file in fs::read_dir(case).unwrap().map(|file| file.unwrap().path()) {
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o400);
        assert!(!String::from_utf8_lossy(&fs::read(file).unwrap()).contains("planted"));
    }
}

#[test]
fn kill_happens_with_full_evidence_and_with_a_full_disk() {
    if let Some(why) = missing_kernel_support() {
        return skip("response-full", &why);
    }
    let mounts = Scratch::new("response-disk").unwrap();
    let disk = SmallDisk::mount(&mounts.join("disk"), 16 << 20).unwrap();
    let mut host = Host::start("response-full", |config| {
        config["response"]["policies"] = policy(&["collect", "kill"], "process");
        config["response"]["directory"] = json!(disk.path());
    })
    .unwrap();

    let earlier = disk.path().join("evidence/earlier");
    fs::create_dir_all(&earlier).unwrap();
    fs::File::create(earlier.join("executable"))
        .unwrap()
        .set_len(512 << 20)
        .unwrap();
    wait_for_end(host.spawn(SUSPECT));
    wait_for_record(&host.agent, "collect", "failed", "full of recent evidence");

    fs::remove_dir_all(earlier).unwrap();
    disk.fill().unwrap();
    wait_for_end(host.spawn(SUSPECT));
    wait_for_record(&host.agent, "collect", "failed", "No space left");
}

#[test]
fn kill_happens_with_a_hung_mount() {
    if Command::new("bindfs").arg("--version").output().is_err() {
        return skip("response-hung", "bindfs is not installed");
    }
    let Some(mut host) = Host::start("response-hung", |config| {
        config["response"]["policies"] = policy(&["collect", "kill"], "process");
    }) else {
        return;
    };

    // The suspect runs a program on the mount. It opens the marker only after the server has stopped.
    host.spawn(
        r#"exec unshare --mount bash -c '
        mkdir lower mounted; cp /bin/dash lower
        bindfs -f -o attr_timeout=0,entry_timeout=0 lower mounted & server=$!
        until [ -e mounted/dash ]; do sleep 0.05; done
        mkfifo go; mounted/dash -c "read x <go; : <$PWD/\$x; read x <go" & suspect=$!
        until [ "$(readlink /proc/$suspect/exe)" = $PWD/mounted/dash ]; do sleep 0.05; done
        exec 3>go; sleep 1; kill -STOP $server; echo $suspect >suspect.pid; sleep 100'"#,
    );
    let suspect = host.pid_in("suspect.pid");
    host.scratch.write("marker", "").unwrap();
    fs::write(host.scratch.join("go"), "marker\n").unwrap();

    wait_for_record(&host.agent, "kill", "applied", "dash");
    wait_for_record(&host.agent, "collect", "failed", "a file system may hang");
    wait_for_end(suspect);
}

/// Prints the time from the exec event of a suspect program until the program has been killed. The
/// time that the test needs to start the process is not included.
#[test]
fn time_from_the_event_to_the_kill_is_measured() {
    const RUNS: usize = 300;
    let Some(host) = Host::start("response-time", |config| {
        config["response"]["policies"] = policy(&["kill"], "process");
    }) else {
        return;
    };

    let mut ends = Vec::new();
    for _ in 0..RUNS {
        let mut program = host.scope.command(Path::new("/usr/bin/perl"));
        assert!(
            !program
                .args(["-e", "sleep 20", "alarm"])
                .status()
                .unwrap()
                .success()
        );
        ends.push(
            SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .unwrap()
                .as_nanos(),
        );
        std::thread::sleep(std::time::Duration::from_millis(60));
    }

    // Each run causes one alert. The shell that joins the scope also has the argument `alarm`, but
    // its exec happens before it is in the scope.
    let alerts = || {
        let alarms = Vec::from_iter(
            host.agent
                .alerts()
                .into_iter()
                .filter(|it| it["rule"] == "Alarm"),
        );
        (alarms.len() >= RUNS).then_some(alarms)
    };
    let alerts = wait_for("the alerts", LIMIT, alerts).unwrap();
    let events = alerts
        .iter()
        .map(|it| u128::from(it["output_fields"]["evt.time"].as_u64().unwrap()));
    let mut micros = Vec::from_iter(
        ends.iter()
            .zip(events)
            .map(|(end, event)| (end - event) / 1_000),
    );
    micros.sort_unstable();
    println!(
        "from the event to the end: median {} µs, p99 {} µs",
        micros[RUNS / 2],
        micros[RUNS * 99 / 100]
    );
}

#[test]
fn policy_is_a_dry_run_while_its_rule_is_in_canary_period() {
    let Some(fleet) = Fleet::start("response-canary", 1) else {
        return;
    };
    let key = fleet.scratch.join("rules.key").display().to_string();
    let public_key = fleet.ctl(&["rules", "keygen", &key]);
    let scope = Scope::create("response-canary").unwrap();
    let node = fleet.node_with("web", 0, scope, |config| {
        let policies = policy(&["kill"], "process");
        config["response"] = permitting_all(&fleet.scratch, json!({ "policies": policies }));
        config["rules"]["public_keys"] = json!([public_key.lines().next().unwrap()]);
    });

    // The bundle's rule `Alarm` matches arguments that end with `alarm`, and the agent's own rule
    // those that begin with it. So an alert for `harmless alarm` shows that the bundle is active.
    let rules = fleet.scratch.write("bundle.yaml", RULES).unwrap();
    let rules = rules.display().to_string();
    let pushed = fleet.ctl(&[
        "rules",
        "push",
        &rules,
        "--signing-key",
        &key,
        "--canary-period",
        "10m",
        "--remove-rules",
    ]);
    let is_active = || {
        fleet.run(&node, "/bin/true harmless alarm");
        let alerts = node.agent.alerts();
        alerts.iter().any(|it| it["rule"] == "Alarm").then_some(())
    };
    wait_for(&pushed, LIMIT, is_active).unwrap();

    let mut program = node.scope.command(Path::new("/usr/bin/perl"));
    let mut suspect = program.args(["-e", "sleep 100", "alarm"]).spawn().unwrap();
    let record = wait_for_record(&node.agent, "kill", "would_apply", "perl");
    assert_eq!(
        record["response.detail"],
        "a rule bundle is in its canary period"
    );
    assert_eq!(suspect.try_wait().unwrap(), None);

    suspect.kill().unwrap();
    suspect.wait().unwrap();
}

#[test]
fn each_switch_keeps_a_policy_from_its_target() {
    let with_dry_run = json!([{ "rule": "Alarm", "do": ["collect", "kill"] }]);
    let for_others = json!([{ "rule": "Alarm", "when": "not k8s.ns.name = shop", "do": ["collect", "kill"], "dry_run": false }]);
    for (number, (key, value, result, reason)) in [
        (
            "policies",
            with_dry_run,
            "would_apply",
            "the policy is a dry run",
        ),
        (
            "policies",
            for_others,
            "rejected",
            "`k8s.ns.name`, which has no value",
        ),
        ("mode", json!("dry_run"), "would_apply", "`response.mode`"),
        (
            "actions",
            json!(["pause"]),
            "rejected",
            "`response.actions`",
        ),
        (
            "targets",
            json!("containers"),
            "rejected",
            "`response.targets`",
        ),
        (
            "protect",
            json!({ "executables": ["/usr/bin/perl"] }),
            "rejected",
            "`response.protect.executables`",
        ),
    ]
    .into_iter()
    .enumerate()
    {
        let Some(mut host) = Host::start(&format!("response-policy{number}"), |config| {
            config["response"]["policies"] = policy(&["collect", "kill"], "process");
            config["response"][key] = value;
        }) else {
            return;
        };

        let suspect = host.spawn(SUSPECT);
        for action in ["collect", "kill"] {
            wait_for_record(&host.agent, action, result, reason);
        }
        assert!(is_running(suspect));
        assert!(!host.scratch.join("response/evidence").exists());
    }
}

#[test]
fn collector_is_misled_neither_by_an_exited_first_thread_nor_by_a_swapped_script() {
    let Some(mut host) = Host::start("response-misled", |config| {
        config["response"]["policies"] = policy(&["collect", "kill"], "process");
    }) else {
        return;
    };
    fs::set_permissions(host.scratch.path(), fs::Permissions::from_mode(0o777)).unwrap();

    let swap = "rm own/script; ln -s /etc/shadow own/script; : <marker; sleep 100";
    host.spawn(&format!(
        "touch marker; mkdir own; echo '{swap}' >own/script; chown -R 65534 own
         exec setpriv --reuid=65534 --regid=65534 --clear-groups dash $PWD/own/script"
    ));
    wait_for_record(
        &host.agent,
        "collect",
        "applied",
        "no script: its path now leads to a file of another user",
    );

    let without_first_thread = "
import ctypes, threading, time
def work():
    time.sleep(1)
    open('python-marker', 'w').close()
    time.sleep(100)
threading.Thread(target=work).start()
ctypes.CDLL(None).pthread_exit(None)";
    host.scratch
        .write("threads.py", without_first_thread)
        .unwrap();
    let suspect = host.spawn("exec /usr/bin/python3 threads.py");
    wait_for_record(
        &host.agent,
        "collect",
        "applied",
        &format!("process {suspect} "),
    );
}

#[test]
fn policy_does_not_act_on_an_old_event() {
    let Some(mut host) = Host::start("response-old", |config| {
        config["response"]["policies"] = policy(&["kill"], "process");
    }) else {
        return;
    };

    host.agent.daemon().pause().unwrap();
    let suspect = host.spawn(SUSPECT);
    let has_executed = || {
        fs::read_link(format!("/proc/{suspect}/exe"))
            .ok()
            .filter(|it| it.ends_with("perl"))
    };
    wait_for("the exec", LIMIT, has_executed).unwrap();
    std::thread::sleep(std::time::Duration::from_millis(10_500));
    host.agent.daemon().resume().unwrap();

    wait_for_record(&host.agent, "kill", "rejected", "older than 10 seconds");
    assert!(is_running(suspect));
}
