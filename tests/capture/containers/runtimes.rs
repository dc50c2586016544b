//! Runs one container with each installed runtime, then prints and checks the metadata of each
//! container's first event.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, id};

use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Container, Rootfs, Scope, Scratch, metric_sum, missing_kernel_support,
    run_with_timeout, skip, system_program, wait_for,
};

use super::containerd::Containerd;
use super::engine::{Engine, RUN_TIMEOUT};
use super::image::{self, PROGRAM};
use super::{ALERTS_TIMEOUT, RULE};

const TEST: &str = "runtimes";

/// A `nerdctl`-style container ID.
const CONTAINER_ID: &str = "3ad7b26ded6d8e7b23da7d48fe889434573036c27ae5a74837233de441c3601e";

/// The fields shown in the printed table.
const COLUMNS: [&str; 6] = [
    "container.type",
    "container.name",
    "container.image.repository",
    "container.label.tier",
    "k8s.pod.name",
    "k8s.pod.label[app]",
];

/// A runtime under test and the metadata expected from it.
struct Subject {
    runtime: &'static str,
    expected: Vec<(&'static str, String)>,
    run: Box<dyn Fn() -> Result<(), String>>,
}

impl Subject {
    fn new(
        runtime: &'static str,
        expected: &[(&'static str, &str)],
        run: impl Fn() -> Result<(), String> + 'static,
    ) -> Self {
        let expected = expected
            .iter()
            .map(|(field, value)| (*field, (*value).to_owned()))
            .collect();
        Self {
            runtime,
            expected,
            run: Box::new(run),
        }
    }
}

/// Runs the test image on each installed runtime. The alert for the container's first program must
/// already include the container's metadata.
#[test]
fn first_event_has_metadata_on_every_runtime() {
    if let Some(reason) = missing_kernel_support() {
        return skip(TEST, &reason);
    }
    if !Path::new("/usr/bin/busybox").exists() {
        return skip(TEST, "/usr/bin/busybox is not installed");
    }
    let scratch = Scratch::new(TEST).unwrap();
    let layer = image::build_layer(&scratch);
    let root = scratch.join("image");
    let name = format!("tiercel-{}", id());

    // Add a test subject for each installed runtime, and collect the runtime sockets for the agent
    // configuration.
    let mut sockets = json!({ "docker": [], "podman": [], "podman_rootless": false, "cri": [] });
    let mut subjects = Vec::new();
    for (runtime, program, start) in [
        (
            "docker",
            system_program("dockerd").as_str(),
            Engine::docker as fn(&Scratch) -> anyhow::Result<Engine>,
        ),
        ("podman", "/usr/bin/podman", Engine::podman),
    ] {
        if require_installed(runtime, program).is_none() {
            continue;
        }
        let engine = start(&scratch).unwrap();
        if let Err(reason) = engine.prepare(&layer) {
            skip(runtime, &reason);
            continue;
        }

        sockets[runtime] = json!([engine.socket]);
        let expected = [
            ("container.type", runtime),
            ("container.name", &*name),
            REPOSITORY,
            TIER,
        ];
        let name = name.clone();
        subjects.push(Subject::new(runtime, &expected, move || {
            engine
                .run_container(
                    &["--network=none", "--label", "tier=front", "--name", &name],
                    PROGRAM,
                )
                .map(drop)
        }));
    }

    // Test containerd twice: through its `ctr` client, and through CRI with a Kubernetes-style pod.
    if require_installed("containerd", "/usr/bin/containerd").is_some() {
        match Containerd::start(&scratch, &image::build_archive(&scratch, &layer)) {
            Err(reason) => skip("containerd", &reason),
            Ok(containerd) => {
                sockets["cri"] = json!([containerd.socket]);
                let containerd = std::rc::Rc::new(containerd);
                let cri = containerd.clone();
                let expected = [
                    ("container.type", "containerd"),
                    ("container.full_id", CONTAINER_ID),
                    REPOSITORY,
                    TIER,
                ];
                subjects.push(Subject::new("containerd (ctr)", &expected, move || {
                    containerd.run_container(CONTAINER_ID)
                }));
                let expected = [
                    ("container.type", "containerd"),
                    ("container.name", "web"),
                    REPOSITORY,
                    TIER,
                    ("k8s.pod.name", "web-0"),
                    ("k8s.ns.name", "shop"),
                    ("k8s.pod.uid", "63b3ebfc-2890-11e9-8154-16bf8ef8d9dc"),
                    ("k8s.pod.label[app]", "shop"),
                ];
                subjects.push(Subject::new("containerd (CRI)", &expected, move || {
                    cri.run_in_pod("web")
                }));
            }
        }
    }
    subjects.extend(daemonless_subjects(&scratch, &root, &name));

    let rules = vec![scratch.write("first.yaml", RULE).unwrap()];
    let setup = AgentSetup {
        rules,
        scope: Scope::ProcessTree.config_section(),
        uplink: None,
    };
    let agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
        config["containers"] = json!({ "metadata_timeout": "5s", "sockets": sockets });
    })
    .unwrap();

    // Run each container and check its alert. A runtime that fails to run its container is noted in
    // the printed table, but doesn't fail the test.
    let observations: Vec<_> = subjects
        .iter()
        .map(|subject| (subject, observe(subject, &agent)))
        .collect();
    print_table(&observations);
    for (subject, observation) in observations {
        let Ok((fields, _)) = observation else {
            continue;
        };
        for (field, expected) in &subject.expected {
            assert_eq!(fields[field], **expected, "{field} on {}", subject.runtime);
        }
    }
}

const REPOSITORY: (&str, &str) = ("container.image.repository", "localhost/shop/web");
const TIER: (&str, &str) = ("container.label.tier", "front");

fn require_installed(runtime: &str, program: &str) -> Option<()> {
    let is_installed = Path::new(program).exists();
    if !is_installed {
        skip(runtime, &format!("{program} is not installed"));
    }
    is_installed.then_some(())
}

/// Returns a test subject for each installed daemonless runtime. For these, the agent can only
/// determine the container's type and name.
fn daemonless_subjects(scratch: &Scratch, root: &Path, name: &str) -> Vec<Subject> {
    let mut subjects = Vec::new();
    if require_installed("runc", &system_program("runc")).is_some() {
        let (bundle, name) = (runc_bundle(scratch, root, name), name.to_owned());
        let expected = [("container.type", "runc"), ("container.name", &*name)];
        subjects.push(Subject::new("runc", &expected, {
            let name = name.clone();
            move || {
                run(Command::new("runc")
                    .arg("run")
                    .arg("--bundle")
                    .arg(&bundle)
                    .arg(&name))
            }
        }));
    }
    if require_installed("lxc", "/usr/bin/lxc-execute").is_some() {
        let directory = scratch.join("lxc");
        fs::create_dir_all(directory.join(name)).unwrap();
        let config = format!(
            "lxc.uts.name = {name}\nlxc.rootfs.path = dir:{}\nlxc.net.0.type = none\nlxc.mount.auto = proc\n\
             lxc.apparmor.profile = unconfined\nlxc.autodev = 0\n",
            root.display()
        );
        fs::write(directory.join(name).join("config"), config).unwrap();
        let expected = [("container.type", "lxc"), ("container.name", name)];
        let name = name.to_owned();
        subjects.push(Subject::new("lxc", &expected, move || {
            let options = ["-n", &name, "--", PROGRAM, "true"];
            run(Command::new("lxc-execute")
                .arg("-P")
                .arg(&directory)
                .args(options))
        }));
    }
    if require_installed("systemd-nspawn", "/usr/bin/systemd-nspawn").is_some() {
        let expected = [
            ("container.type", "systemd-nspawn"),
            ("container.name", name),
        ];
        let (root, machine) = (root.to_owned(), Machine::new(name));
        subjects.push(Subject::new("systemd-nspawn", &expected, move || {
            machine.run(&root)
        }));
    }
    subjects
}

/// Creates a runc bundle. The container's program sleeps to give the agent time to read the
/// container state in `/run/runc`.
fn runc_bundle(scratch: &Scratch, root: &Path, name: &str) -> PathBuf {
    let bundle = scratch.join("bundle");
    let rootfs = Rootfs::build(&scratch.join("unused"), &[]).unwrap();
    drop(
        Container::prepare(
            &bundle,
            name,
            &rootfs,
            &Scope::ProcessTree,
            &[PROGRAM, "sleep", "2"],
        )
        .unwrap(),
    );
    let file = bundle.join("config.json");
    let mut config: Value = serde_json::from_str(&fs::read_to_string(&file).unwrap()).unwrap();
    config["linux"]["cgroupsPath"] = json!(format!("/{name}"));
    config["root"]["path"] = json!(root);
    fs::write(&file, config.to_string()).unwrap();
    bundle
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = run_with_timeout(command, RUN_TIMEOUT).map_err(|error| format!("{error:#}"))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
    }
}

/// A systemd-nspawn machine and its cgroup. The test creates the cgroup itself because systemd may
/// not be running.
struct Machine {
    name: String,
    cgroup: PathBuf,
}

impl Machine {
    fn new(name: &str) -> Self {
        let mut roots = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"]
            .map(Path::new)
            .into_iter();
        let unified = roots.find(|directory| directory.join("cgroup.procs").exists());
        let escaped = name.replace('-', "\\x2d");
        let cgroup = unified
            .unwrap_or(Path::new("/sys/fs/cgroup"))
            .join(format!("machine.slice/machine-{escaped}.scope"));
        Self {
            name: name.to_owned(),
            cgroup,
        }
    }

    fn run(&self, root: &Path) -> Result<(), String> {
        fs::create_dir_all(&self.cgroup)
            .map_err(|error| format!("failed to create the machine's cgroup: {error}"))?;
        let enter = r#"echo $$ > "$0/cgroup.procs" && exec systemd-nspawn "$@""#;
        let options = [
            "--register=no",
            "--keep-unit",
            "--quiet",
            "--machine",
            &self.name,
            "--directory",
        ];
        run(Command::new("sh")
            .args(["-c", enter])
            .arg(&self.cgroup)
            .args(options)
            .arg(root)
            .args([PROGRAM, "true"]))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let children = ["payload", "supervisor"].map(|name| self.cgroup.join(name));
        for directory in children
            .iter()
            .map(PathBuf::as_path)
            .chain(self.cgroup.ancestors().take(2))
        {
            // Only empty cgroups can be removed, so this can't affect other machines.
            drop(fs::remove_dir(directory));
        }
    }
}

/// The first alert's output fields and the number of delayed events, or the reason the runtime
/// doesn't work here.
type Observation = Result<(Value, u64), String>;

/// Runs the container and waits for its alert.
fn observe(subject: &Subject, agent: &Agent) -> Observation {
    let delayed_events = || {
        metric_sum(
            &agent.metrics().unwrap(),
            "tiercel_agent_container_events_delayed_total",
        )
    };
    let (alerts_before, delayed_before) = (agent.alerts().len(), delayed_events());
    (subject.run)().inspect_err(|reason| skip(subject.runtime, reason))?;
    let alerts = wait_for("the alert", ALERTS_TIMEOUT, || {
        Some(agent.alerts()).filter(|alerts| alerts.len() > alerts_before)
    });
    let alerts = alerts.unwrap_or_else(|error| panic!("{}: {error:#}", subject.runtime));
    assert_eq!(
        alerts.len(),
        alerts_before + 1,
        "{}: {:#?}",
        subject.runtime,
        &alerts[alerts_before..]
    );
    Ok((
        alerts[alerts_before]["output_fields"].clone(),
        delayed_events() - delayed_before,
    ))
}

fn print_table(observations: &[(&Subject, Observation)]) {
    println!("| runtime | {} | delayed events |", COLUMNS.join(" | "));
    println!("|---|{}---|", "---|".repeat(COLUMNS.len()));
    for (subject, observation) in observations {
        match observation {
            Ok((fields, delayed)) => {
                let cells = COLUMNS.map(|field| fields[field].as_str().unwrap_or("-").to_owned());
                println!(
                    "| {} | {} | {delayed} |",
                    subject.runtime,
                    cells.join(" | ")
                );
            }
            Err(reason) => println!("| {} | {reason} |", subject.runtime),
        }
    }
}
