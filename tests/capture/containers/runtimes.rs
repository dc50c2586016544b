//! Runs one container with each installed runtime, and prints the metadata of its first event.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, id};

use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Container, Rootfs, Scope, Scratch, metric_sum, missing_kernel_support,
    run_bounded, skip, system_program, wait_for,
};

use super::containerd::Containerd;
use super::engine::{Engine, RUN_LIMIT};
use super::image::{self, PROGRAM};
use super::{ALERTS_LIMIT, RULE};

const TEST: &str = "runtimes";

/// Container ID in the format of nerdctl.
const ID: &str = "3ad7b26ded6d8e7b23da7d48fe889434573036c27ae5a74837233de441c3601e";

/// Columns of the table.
const COLUMNS: [&str; 6] = [
    "container.type",
    "container.name",
    "container.image.repository",
    "container.label.tier",
    "k8s.pod.name",
    "k8s.pod.label[app]",
];

/// Runtime with the expected metadata.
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

/// Runs one container of a test image with each installed runtime. `RULE` raises one alert for the
/// first program of a container, and that alert must already have the container's metadata.
/// `REPOSITORY` and `TIER` are the expected fields for the image's name and the label `tier`.
#[test]
fn first_event_has_the_metadata_of_its_runtime() {
    if let Some(why) = missing_kernel_support() {
        return skip(TEST, &why);
    }
    if !Path::new("/usr/bin/busybox").exists() {
        return skip(TEST, "/usr/bin/busybox is not installed");
    }
    let scratch = Scratch::new(TEST).unwrap();
    let layer = image::layer(&scratch);
    let root = scratch.join("image");
    let name = format!("tiercel-{}", id());

    // Each installed runtime adds a subject: a function that runs one container, and the fields
    // that its alert must have. `sockets` tells the agent where the runtimes listen.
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
        if installed(runtime, program).is_none() {
            continue;
        }
        let engine = start(&scratch).unwrap();
        if let Err(why) = engine.prepare(&layer) {
            skip(runtime, &why);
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
                .start(
                    &["--network=none", "--label", "tier=front", "--name", &name],
                    PROGRAM,
                )
                .map(drop)
        }));
    }

    // containerd is tested twice: with its own client `ctr`, and with a pod as in Kubernetes.
    if installed("containerd", "/usr/bin/containerd").is_some() {
        match Containerd::start(&scratch, &image::archive(&scratch, &layer)) {
            Err(why) => skip("containerd", &why),
            Ok(containerd) => {
                sockets["cri"] = json!([containerd.socket]);
                let containerd = std::rc::Rc::new(containerd);
                let pods = containerd.clone();
                let expected = [
                    ("container.type", "containerd"),
                    ("container.full_id", ID),
                    REPOSITORY,
                    TIER,
                ];
                subjects.push(Subject::new("containerd (ctr)", &expected, move || {
                    containerd.run_container(ID)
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
                    pods.run_in_pod("web")
                }));
            }
        }
    }
    subjects.extend(without_daemon(&scratch, &root, &name));

    let rules = vec![scratch.write("first.yaml", RULE).unwrap()];
    let setup = AgentSetup {
        rules,
        scope: Scope::ProcessTree.section(),
        uplink: None,
    };
    let agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
        config["containers"] = json!({ "metadata_timeout": "5s", "sockets": sockets });
    })
    .unwrap();

    // Run each container and compare its alert. A container that could not be observed appears only
    // in the printed table.
    let rows: Vec<_> = subjects
        .iter()
        .map(|subject| (subject, observe(subject, &agent)))
        .collect();
    print(&rows);
    for (subject, row) in rows {
        let Ok((fields, _)) = row else { continue };
        for (field, expected) in &subject.expected {
            assert_eq!(fields[field], **expected, "{field} of {}", subject.runtime);
        }
    }
}

const REPOSITORY: (&str, &str) = ("container.image.repository", "localhost/shop/web");
const TIER: (&str, &str) = ("container.label.tier", "front");

fn installed(runtime: &str, program: &str) -> Option<()> {
    let is_there = Path::new(program).exists();
    if !is_there {
        skip(runtime, &format!("{program} is not installed"));
    }
    is_there.then_some(())
}

/// Returns a test subject for each installed runtime that has no daemon. The agent can learn only
/// the type and the name of such a container. `root` is the root file system of the containers.
fn without_daemon(scratch: &Scratch, root: &Path, name: &str) -> Vec<Subject> {
    let mut subjects = Vec::new();
    if installed("runc", &system_program("runc")).is_some() {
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
    if installed("lxc", "/usr/bin/lxc-execute").is_some() {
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
    if installed("systemd-nspawn", "/usr/bin/systemd-nspawn").is_some() {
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

/// Creates a bundle for runc. The program sleeps, because the agent needs time to read the state in
/// /run/runc.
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
    let output = run_bounded(command, RUN_LIMIT).map_err(|error| format!("{error:#}"))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
    }
}

/// Cgroup of a systemd-nspawn machine, created here because systemd may not be running.
struct Machine {
    name: String,
    scope: PathBuf,
}

impl Machine {
    fn new(name: &str) -> Self {
        let mut roots = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"]
            .map(Path::new)
            .into_iter();
        let unified = roots.find(|directory| directory.join("cgroup.procs").exists());
        let escaped = name.replace('-', "\\x2d");
        let scope = unified
            .unwrap_or(Path::new("/sys/fs/cgroup"))
            .join(format!("machine.slice/machine-{escaped}.scope"));
        Self {
            name: name.to_owned(),
            scope,
        }
    }

    fn run(&self, root: &Path) -> Result<(), String> {
        fs::create_dir_all(&self.scope)
            .map_err(|error| format!("no cgroup for a machine: {error}"))?;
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
            .arg(&self.scope)
            .args(options)
            .arg(root)
            .args([PROGRAM, "true"]))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let below = ["payload", "supervisor"].map(|name| self.scope.join(name));
        for directory in below
            .iter()
            .map(PathBuf::as_path)
            .chain(self.scope.ancestors().take(2))
        {
            // Only empty cgroups can be removed, so this never affects others.
            drop(fs::remove_dir(directory));
        }
    }
}

/// Output fields of the first alert and number of delayed events, or the reason why the runtime
/// does not work here.
type Observed = Result<(Value, u64), String>;

/// Runs the container and waits for its alert.
fn observe(subject: &Subject, agent: &Agent) -> Observed {
    let delayed = || {
        metric_sum(
            &agent.metrics().unwrap(),
            "tiercel_agent_container_events_delayed_total",
        )
    };
    let (seen, delayed_before) = (agent.alerts().len(), delayed());
    (subject.run)().inspect_err(|why| skip(subject.runtime, why))?;
    let alerts = wait_for("the alert", ALERTS_LIMIT, || {
        Some(agent.alerts()).filter(|alerts| alerts.len() > seen)
    });
    let alerts = alerts.unwrap_or_else(|error| panic!("{}: {error:#}", subject.runtime));
    assert_eq!(
        alerts.len(),
        seen + 1,
        "{}: {:#?}",
        subject.runtime,
        &alerts[seen..]
    );
    Ok((
        alerts[seen]["output_fields"].clone(),
        delayed() - delayed_before,
    ))
}

fn print(rows: &[(&Subject, Observed)]) {
    println!("| runtime | {} | delayed events |", COLUMNS.join(" | "));
    println!("|---|{}---|", "---|".repeat(COLUMNS.len()));
    for (subject, row) in rows {
        match row {
            Ok((fields, delayed)) => {
                let cells = COLUMNS.map(|field| fields[field].as_str().unwrap_or("-").to_owned());
                println!(
                    "| {} | {} | {delayed} |",
                    subject.runtime,
                    cells.join(" | ")
                );
            }
            Err(why) => println!("| {} | {why} |", subject.runtime),
        }
    }
}
