//! Tests how a pod's processes are divided into the application, probes and exec sessions.

use std::sync::Arc;

use tiercel_agent_capture::kernel_event::{Exec, KernelEvent, KernelEventData};
use tiercel_alert::Text;
use tiercel_detection::event::{ContainerSpec, ProcessKey};
use tiercel_detection::field::{FieldId, Value, origin_value};

use super::test_host::{
    CONTAINER_NAMESPACES, TestHost, exec, exit, fork, snapshot, start_time_ns, task_mut,
};
use crate::containers::{ContainerDetails, ContainerUpdate};
use crate::{Enricher, Options, ScannedProcess};

const ID: &str = "3ad7b26ded6d8e7b23da7d48fe889434573036c27ae5a74837233de441c3601e";
const SHIM: u32 = 100;
const APPLICATION: u32 = 200;

fn cgroup() -> Text {
    format!("/kubepods/pod1/{ID}").into()
}

fn process_key(pid: u32) -> ProcessKey {
    ProcessKey {
        pid,
        started_boot_ns: start_time_ns(pid),
    }
}

fn words(command: &str) -> Vec<Text> {
    command.split(' ').map(Text::from).collect()
}

fn with_probes() -> ContainerSpec {
    ContainerSpec {
        probes: vec![words("cat /ready"), words("check.sh -q")],
        is_ephemeral: false,
    }
}

/// A pod whose containers share a PID namespace, so that the application isn't PID 1.
struct Pod {
    enricher: Enricher,
    host: TestHost,
}

impl Pod {
    fn new(spec: Option<ContainerSpec>) -> Self {
        let mut pod = Self::with_processes(spec, Vec::new());
        pod.run(APPLICATION, SHIM, "httpd");
        pod
    }

    fn with_processes(spec: Option<ContainerSpec>, running: Vec<ScannedProcess>) -> Self {
        let host = TestHost::default();
        host.edit(|data| data.container_spec = spec.map(Arc::new));
        let mut snapshot = snapshot();
        snapshot.processes.extend(running);
        let enricher = Enricher::new(&snapshot, Box::new(host.clone()), Options::default());
        Self { enricher, host }
    }

    fn handle(&mut self, mut event: KernelEvent) {
        let task = task_mut(&mut event);
        task.cgroup = cgroup();
        task.namespaces = CONTAINER_NAMESPACES;
        self.enricher.handle(&event);
    }

    fn run(&mut self, pid: u32, parent: u32, command: &str) -> String {
        self.run_with(pid, parent, command, |_| {})
    }

    fn run_with(&mut self, pid: u32, parent: u32, command: &str, edit: fn(&mut Exec)) -> String {
        self.handle(fork(parent, pid, "child"));
        let mut event = exec(pid, parent, command);
        if let KernelEventData::Exec(exec) = &mut event.data {
            edit(exec);
        }
        self.handle(event);
        self.classify(pid)
    }

    /// Delivers the pod's metadata first, so it's always later than the first process.
    fn classify(&mut self, pid: u32) -> String {
        let details = ContainerDetails {
            labels: vec![("io.kubernetes.pod.name".into(), "web-0".into())],
            ..ContainerDetails::default()
        };
        let update = ContainerUpdate {
            id: ID.into(),
            details: Some(details.into()),
            is_partial: false,
        };
        self.host.edit(|data| data.updates.push(update));
        self.enricher.refresh_containers();

        let process = self.enricher.process(process_key(pid)).unwrap();
        match origin_value(process, None, FieldId::OriginName) {
            Some(Value::Text(name)) => name.replace(tiercel_alert::truncate(ID, 12), "session"),
            _ if process.is_probe() => "probe".to_owned(),
            _ if process.is_runtime_or_sandbox() => "runtime".to_owned(),
            _ => "application".to_owned(),
        }
    }
}

#[test]
fn runtime_becomes_a_session_when_it_executes_the_command() {
    let mut pod = Pod::new(Some(with_probes()));
    pod.handle(fork(SHIM, 300, "anything"));
    assert_eq!(pod.classify(300), "runtime");

    pod.handle(exec(300, SHIM, "sh"));
    assert_eq!(pod.classify(300), "session:300:300");
    assert_eq!(pod.run(301, SHIM, "sh"), "session:301:301");
    assert_eq!(pod.classify(APPLICATION), "application");
}

#[test]
fn nothing_in_the_container_can_create_or_leave_a_session() {
    let mut pod = Pod::new(Some(with_probes()));
    assert_eq!(pod.run(201, APPLICATION, "runc init"), "application");
    assert_eq!(pod.run(202, 201, "cat /ready"), "application");

    // `CLONE_PARENT` makes a child of the shim.
    let mut sibling = fork(APPLICATION, 203, "runc:[1:CHILD]");
    task_mut(&mut sibling).parent_pid = SHIM;
    task_mut(&mut sibling).parent_started_boot_ns = start_time_ns(SHIM);
    pod.handle(sibling);
    pod.handle(exec(203, SHIM, "sh"));
    assert_eq!(pod.classify(203), "application");

    let session = pod.run(300, SHIM, "sh");
    assert_eq!(pod.run(301, 300, "tmux"), session);
    pod.handle(exec(300, SHIM, "cat /ready"));
    assert_eq!(pod.classify(300), session);
    pod.enricher.handle(&exit(300, APPLICATION));
    pod.handle(exec(301, APPLICATION, "httpd"));
    assert_eq!(pod.classify(301), session);
}

#[test]
fn user_cannot_imitate_a_runtime_in_a_delegated_cgroup() {
    let mut pod = Pod::new(Some(with_probes()));
    let delegated = format!("/user.slice/user-1000.slice/user@1000.service/docker-{ID}.scope");
    for mut event in [fork(SHIM, 300, "runc"), exec(300, SHIM, "cat /ready")] {
        let task = task_mut(&mut event);
        task.cgroup = delegated.as_str().into();
        task.namespaces = CONTAINER_NAMESPACES;
        pod.enricher.handle(&event);

        let process = pod.enricher.process(process_key(300)).unwrap();
        assert!(process.container.is_some());
        assert_eq!(process.container_entry, None);
    }
}

#[test]
fn only_the_declared_command_is_a_probe() {
    let mut pod = Pod::new(Some(with_probes()));
    let as_script = |exec: &mut Exec| exec.filename = "/bin/check.sh".into();
    assert_eq!(pod.run(300, SHIM, "cat /ready"), "probe");
    assert_eq!(
        pod.run_with(301, SHIM, "sh -e /bin/check.sh -q", as_script),
        "probe"
    );
    assert_eq!(pod.run(302, 301, "curl localhost"), "probe");

    let copies = [
        "/tmp/check.sh",
        "/bin/../tmp/check.sh",
        "/usr/src/app/check.sh",
    ];
    for (pid, path) in (310..).zip(copies) {
        let as_script = |exec: &mut Exec| exec.filename = exec.arguments[1].clone();
        let origin = pod.run_with(pid, SHIM, &format!("sh {path} -q"), as_script);
        assert_eq!(origin, format!("session:{pid}:{pid}"));
    }

    let lookalikes = [
        "cat /ready /etc/shadow",
        "/tmp/cat /ready",
        "rm /bin/check.sh -q",
    ];
    for (pid, command) in (400..).zip(lookalikes) {
        assert_eq!(pod.run(pid, SHIM, command), format!("session:{pid}:{pid}"));
    }
    assert_eq!(
        pod.run_with(500, SHIM, "cat /ready", |exec| exec.task.tty = 1),
        "session:500:500"
    );

    // A `preStop` hook can run after the pod has been deleted.
    pod.host.edit(|data| data.container_spec = None);
    assert_eq!(pod.run(600, SHIM, "cat /ready"), "probe");
}

#[test]
fn unrecognized_probe_is_a_single_session() {
    let mut pod = Pod::new(None);
    let first = pod.run(300, SHIM, "cat /ready");
    assert!(first.starts_with("session:"), "{first}");
    assert_eq!(pod.run(301, SHIM, "cat /ready"), first);
    assert_ne!(pod.run(302, SHIM, "cat /etc/shadow"), first);
}

#[test]
fn ephemeral_container_is_a_session() {
    let mut pod = Pod::new(Some(ContainerSpec {
        is_ephemeral: true,
        ..ContainerSpec::default()
    }));
    assert_eq!(pod.run(201, APPLICATION, "id"), "session");
    assert_eq!(pod.run(300, SHIM, "id"), "session:300:300");
}

#[test]
fn session_keeps_its_name_after_a_restart() {
    let running =
        [(301, 300), (300, SHIM), (APPLICATION, SHIM)].map(|(pid, parent_pid)| ScannedProcess {
            pid,
            parent_pid,
            start_ticks: pid.into(),
            arguments: words("cat /ready"),
            namespaces: CONTAINER_NAMESPACES,
            cgroup: cgroup(),
            ..ScannedProcess::default()
        });
    let mut pod = Pod::with_processes(Some(with_probes()), running.into());
    assert_eq!(pod.classify(APPLICATION), "application");
    assert_eq!(pod.classify(301), "session:300:300");
}
