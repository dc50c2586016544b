//! Container detection across cgroup layouts, and user and group name resolution for containers
//! that have already exited.

#![expect(clippy::string_slice, reason = "a panic only fails the test")]

use nix::sys::signal::Signal;

use super::rules::rule;
use super::*;

/// There is no container runtime to query in these tests, so don't wait for metadata.
const NO_METADATA_WAIT: &str = "containers: {metadata_timeout: 0s}";

/// Defines the shell function `run_container ID USER`, which runs `true mark` with UID and GID 1.
/// These IDs map to `USER` and `USER-group` in the container, and to `daemon` on the host.
const RUN_CONTAINER: &str = r#"
    run_container() (
        mkdir -p $2/rootfs/bin $2/rootfs/etc
        cd $2
        cp "$(command -v busybox)" rootfs/bin/true
        echo $2:x:1:1::/home/$2:/bin/sh >rootfs/etc/passwd
        echo $2-group:x:1: >rootfs/etc/group
        runc spec
        jq ".process += {terminal: false, args: [\"/bin/true\", \"mark\"], user: {uid: 1, gid: 1}}
            | .linux.cgroupsPath = \"/$1\"" config.json >changed
        mv changed config.json
        runc --root "$PWD/runc" run $1 </dev/null >&2
    )"#;

/// Starts an agent that alerts on any program run with the argument `mark`, and on any shell that
/// opens `/dev/full`.
fn launch(deployment: Deployment, shell: &Shell, output: &str, commands: &str) -> Agent {
    let dir = tempfile::tempdir().unwrap();
    let condition = "(evt.type = execve and proc.args = mark) \
        or (evt.type = openat and fd.name = /dev/full and proc.name = sh)";
    let mark = rule("Mark", condition, output);
    fs::create_dir(dir.path().join("rules.d")).unwrap();
    fs::write(dir.path().join("rules.d/mark.yaml"), mark).unwrap();
    Agent::launch(
        deployment,
        dir,
        shell.process.id(),
        NO_METADATA_WAIT,
        commands,
    )
}

/// Waits for the nth alert, counting from 1, and asserts that it contains `expected`.
#[track_caller]
fn assert_nth_alert_contains(agent: &Agent, number: usize, expected: &str) {
    let alert = agent.nth_alert("Mark", number);
    let output = alert["output"].as_str().unwrap();
    assert!(
        output.contains(expected),
        "{:?}: expected {expected} in {output}",
        agent.deployment
    );
}

/// Returns a container ID that no other test uses.
fn container_id(number: u32) -> String {
    format!("{number:04x}{:08x}{}", std::process::id(), "0".repeat(52))
}

#[test]
fn resolves_users_and_groups_of_exited_containers() {
    if ["runc", "busybox", "jq"]
        .iter()
        .any(|program| Command::new(program).arg("--help").output().is_err())
    {
        return tiercel_skip::skip("needs runc, busybox and jq");
    }
    if !can_capture() {
        return;
    }

    // The last two containers share a name but have different users.
    let plain_name = format!("t-{}", std::process::id());
    let containers = [
        (container_id(1), "ann"),
        (container_id(2), "bob"),
        (plain_name.clone(), "carol"),
        (plain_name, "dave"),
    ];

    for deployment in deployments() {
        let mut shell = Shell::start();
        let output = "<%container.full_id %user.name %group.name %user.homedir>";
        // In a pod, the containers' root directories must be visible under `HOST_ROOT`.
        let agent = launch(deployment, &shell, output, "export MORE_MOUNTS=$PWD");
        shell.run(&format!("cd {}{RUN_CONTAINER}", agent.path("").display()));

        // Pause the agent so that it only sees the events after all containers are gone.
        agent.signal(Signal::SIGSTOP);
        for (id, user) in &containers {
            shell.run(&format!("run_container {id} {user}"));
        }
        agent.signal(Signal::SIGCONT);

        for (number, (id, user)) in (1..).zip(&containers) {
            assert_nth_alert_contains(
                &agent,
                number,
                &format!("<{id} {user} {user}-group /home/{user}>"),
            );
        }
    }
}

/// A top-level cgroup that is removed on drop.
struct Cgroup(PathBuf);

impl Cgroup {
    /// Returns `None` if the hierarchy is not mounted under `/sys/fs/cgroup`.
    fn create(hierarchy: &str, name: &str) -> Option<Self> {
        let root = Path::new("/sys/fs/cgroup").join(hierarchy);
        if !root.join("cgroup.procs").exists() {
            return None;
        }

        fs::create_dir(root.join(name)).unwrap();
        Some(Self(root.join(name)))
    }

    /// Returns a shell command that moves the shell into this cgroup.
    fn enter(&self) -> String {
        format!("echo 0 >{}/cgroup.procs", self.0.display())
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // The agent's workers exit slightly after the agent does.
        let deadline = Instant::now() + timeout();
        while fs::remove_dir(&self.0).is_err() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

#[test]
fn container_is_found_in_any_hierarchy() {
    if !can_capture() {
        return;
    }
    let id = container_id(3);
    let service_name = format!("tiercel-{}.service", std::process::id());
    let cgroups = (
        Cgroup::create("unified", &service_name),
        Cgroup::create("pids", &id),
        Cgroup::create("systemd", &id),
        Cgroup::create("freezer", &service_name.replace("service", "frozen")),
    );
    let (Some(service), Some(pids), Some(systemd), Some(freezer)) = cgroups else {
        return tiercel_skip::skip("needs both cgroup v1 and v2");
    };

    let mut shell = Shell::start();
    let agent = launch(
        Deployment::Host,
        &shell,
        "<%container.id %thread.cgroups>",
        NO_COMMANDS,
    );

    // Each process is in the service's v2 cgroup and in one v1 cgroup.
    let container = format!("<{} ", &id[..12]);
    let cases = [
        (&pids, &*container),
        (&systemd, &container),
        (&freezer, ".frozen"),
    ];
    for (number, (cgroup, expected)) in (1..).zip(cases) {
        shell.run(&format!(
            "({}; {}; unshare --mount /bin/true mark)",
            service.enter(),
            cgroup.enter()
        ));
        assert_nth_alert_contains(&agent, number, expected);
    }
}

#[test]
fn resolves_own_cgroup_path_inside_cgroup_namespace() {
    if !can_capture() {
        return;
    }
    let id = container_id(4);
    let Some(cgroup) = Cgroup::create("unified", &id).or_else(|| Cgroup::create("", &id)) else {
        return tiercel_skip::skip("needs cgroup v2");
    };

    // The shell predates the agent, so the agent reads the shell's cgroup from `/proc`. The path
    // shown there is `/`, because the cgroup is the root of the agent's cgroup namespace.
    let mut shell = Shell::start();
    shell.run(&cgroup.enter());
    let commands = format!("{}; set -- unshare --cgroup \"$@\"", cgroup.enter());
    let agent = launch(Deployment::Host, &shell, "<%thread.cgroups>", &commands);

    shell.run("true </dev/full");
    assert_nth_alert_contains(&agent, 1, &format!("/{id}>"));
}
