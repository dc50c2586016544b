//! Tests how the `origin.*` fields are assigned, and that an attacker can't spoof them.

use tiercel_agent_capture::kernel_event::{
    Address, KernelEvent, KernelEventData, OpenDescriptors, SocketObject,
};
use tiercel_agent_host::host_files::USER_NAMESPACE;
use tiercel_alert::Text;
use tiercel_detection::OutputContext;
use tiercel_detection::event::Event;
use tiercel_detection::field::{EventView, FieldId, FieldRef, Fields as _};

use super::test_host::{TestHost, exec, exit, fork, open, snapshot, task_mut};
use crate::{Enricher, Options, Ownership, ScannedProcess};

const ROOT: u32 = 0;
const ALICE: u32 = 1000;
const NO_LOGIN: u32 = u32::MAX;

/// A fake process, with the attributes that the kernel will report in its next event.
#[derive(Debug, Clone, Copy)]
struct Task {
    pid: u32,
    parent: u32,
    uid: u32,
    login_uid: u32,
    cgroup: &'static str,
}

const INIT: Task = Task {
    pid: 1,
    parent: 0,
    uid: ROOT,
    login_uid: NO_LOGIN,
    cgroup: "/init.scope",
};

impl Task {
    fn with_user(self, uid: u32) -> Self {
        Self { uid, ..self }
    }

    fn with_login(self, login_uid: u32) -> Self {
        Self { login_uid, ..self }
    }

    fn in_cgroup(self, cgroup: &'static str) -> Self {
        Self { cgroup, ..self }
    }

    /// Applies these attributes to a fork or exec event.
    fn apply(self, mut event: KernelEvent) -> KernelEvent {
        event.uid = self.uid;
        let task = task_mut(&mut event);
        task.uid = self.uid;
        task.login_uid = self.login_uid;
        task.cgroup = self.cgroup.into();
        event
    }
}

/// An SSH login: the process that serves the connection, and the shell.
struct Login {
    server: Task,
    shell: Task,
}

struct Node {
    enricher: Enricher,
    last_pid: u32,
}

impl Node {
    fn new() -> Self {
        Self::with_processes(&TestHost::default(), Vec::new())
    }

    /// Starts the agent on a node where these processes are already running.
    fn with_processes(host: &TestHost, processes: Vec<ScannedProcess>) -> Self {
        host.edit(|data| data.units.push("backup.timer".into()));
        let mut snapshot = snapshot();
        snapshot.processes.extend(processes);
        Self {
            enricher: Enricher::new(&snapshot, Box::new(host.clone()), Options::default()),
            last_pid: 1000,
        }
    }

    fn fork(&mut self, parent: Task) -> Task {
        self.last_pid += 1;
        let child = Task {
            pid: self.last_pid,
            parent: parent.pid,
            ..parent
        };
        self.enricher
            .handle(&child.apply(fork(parent.pid, child.pid, "child")));
        child
    }

    /// Executes a program. If `client` is set, stdin is a socket connected to that address.
    fn exec_with_client(&mut self, task: Task, command: &[&str], client: Option<&str>) -> Task {
        let mut event = task.apply(exec(task.pid, task.parent, "program"));
        let KernelEventData::Exec(exec) = &mut event.data else {
            unreachable!()
        };
        exec.exe_path = command[0].into();
        exec.arguments = command.iter().copied().map(Text::from).collect();

        // The client uses a low port, which makes it look like the server side.
        let socket = client.map(|client| SocketObject {
            family: 2,
            local: Some(Address::Ip([10, 0, 0, 1].into(), 50022)),
            remote: Some(Address::Ip(client.parse().unwrap(), 21)),
            ..SocketObject::default()
        });
        exec.descriptors = Some(Box::new(OpenDescriptors {
            sockets: [socket, None, None],
            ..OpenDescriptors::default()
        }));

        self.enricher.handle(&event);
        task
    }

    /// Executes a setuid-root program.
    fn exec_setuid(&mut self, task: Task, program: &str) -> Task {
        let task = task.with_user(ROOT);
        let mut event = task.apply(exec(task.pid, task.parent, "program"));
        let KernelEventData::Exec(exec) = &mut event.data else {
            unreachable!()
        };
        exec.exe_path = program.into();
        exec.exe_privileged = true;

        self.enricher.handle(&event);
        task
    }

    fn exec(&mut self, task: Task, command: &[&str]) -> Task {
        self.exec_with_client(task, command, None)
    }

    fn run(&mut self, parent: Task, command: &[&str]) -> Task {
        let child = self.fork(parent);
        self.exec(child, command)
    }

    /// Starts a service the way systemd 255 and later do.
    fn start_service(&mut self, cgroup: &'static str, command: &[&str]) -> Task {
        let executor = self.run(INIT, &["/usr/lib/systemd/systemd-executor"]);
        self.exec(executor.in_cgroup(cgroup), command)
    }

    fn log_in(&mut self, address: &str) -> Login {
        let listener = self.start_service("/system.slice/ssh.service", &["/usr/sbin/sshd"]);
        let server = self.fork(listener);
        self.exec_with_client(server, &["/usr/lib/openssh/sshd-session"], Some(address));

        // Authentication helpers run before the login UID is set.
        let helper = self.run(server, &["/usr/sbin/unix_chkpwd"]);
        assert_eq!(self.origin(helper), "service | ssh.service");
        self.run(
            server.with_user(65534),
            &["/usr/bin/sss_ssh_authorizedkeys"],
        );

        let session = self.fork(server.with_login(ALICE));
        let shell = self.run(session.with_user(ALICE), &["/usr/bin/bash"]);
        Login { server, shell }
    }

    fn run_cron_job(&mut self, user: u32, command: &[&str]) -> Task {
        let cron = self.start_service("/system.slice/cron.service", &["/usr/sbin/cron"]);
        let session = self.fork(cron);
        let job = self.fork(session.with_login(user));
        self.exec(job.with_user(user), command)
    }

    /// Formats the task's origin as `kind | user | address | name | entry`, omitting missing
    /// fields.
    fn origin(&mut self, task: Task) -> String {
        let mut event = open(task.pid, "/etc/shadow");
        event.uid = task.uid;
        format_origin(&self.enricher.handle(&event).unwrap())
    }
}

fn format_origin(event: &Event) -> String {
    let context = OutputContext::new("web-1".into(), jiff::tz::TimeZone::UTC);
    let view = EventView::new(event, &context);
    let fields = [
        FieldId::OriginKind,
        FieldId::OriginUser,
        FieldId::OriginAddress,
        FieldId::OriginName,
        FieldId::OriginEntry,
    ];

    let values: Vec<String> = fields
        .into_iter()
        .filter_map(|id| view.value(&FieldRef::plain(id)))
        .map(|value| String::from_utf8_lossy(value.as_bytes().unwrap()).into_owned())
        .collect();
    values.join(" | ")
}

#[test]
fn processes_cannot_escape_their_login_origin() {
    const LOGIN: &str = "login | alice | 192.0.2.7";
    let mut node = Node::new();
    let shell = node.log_in("192.0.2.7").shell;
    assert_eq!(node.origin(shell), LOGIN);

    // An orphaned daemon in a cgroup named like a service.
    let parent = node.fork(shell);
    let mut daemon = node.fork(parent);
    node.enricher.handle(&exit(parent.pid, INIT.pid));
    daemon.parent = INIT.pid;
    let daemon = node.exec(
        daemon.in_cgroup("/system.slice/backup.service"),
        &["/usr/bin/tar"],
    );
    assert_eq!(node.origin(daemon), LOGIN);

    // Even root can't change the origin with a scheduler, a copy of sshd or a different login UID.
    let root = node.run(shell.with_user(ROOT), &["/usr/bin/bash"]);
    for program in ["/usr/sbin/cron", "/tmp/sshd", "/tmp/tmux"] {
        let launcher = node.fork(root);
        node.exec_with_client(launcher, &[program], Some("192.0.2.1"));
        let command = node.run(
            launcher.with_login(ROOT),
            &["/usr/bin/dash", "-c", "backup"],
        );
        assert_eq!(node.origin(command), LOGIN, "{program}");
    }

    // Running the real sshd without root doesn't change it either.
    let server = node.fork(shell);
    node.exec_with_client(server, &["/usr/sbin/sshd"], Some("192.0.2.1"));
    let command = node.run(server, &["/usr/bin/bash"]);
    assert_eq!(node.origin(command), LOGIN);
}

#[test]
fn sshd_restarted_from_a_login_creates_new_origins() {
    let mut node = Node::new();
    let shell = node.log_in("192.0.2.7").shell;
    let listener = node.run(shell.with_user(ROOT), &["/usr/sbin/sshd"]);

    let server = node.fork(listener);
    node.exec_with_client(server, &["/usr/sbin/sshd"], Some("198.51.100.9"));
    let attacker = node.run(server.with_user(ALICE), &["/usr/bin/bash"]);

    assert_eq!(node.origin(attacker), "login | alice | 198.51.100.9");
}

#[test]
fn each_run_of_a_cron_job_has_the_same_origin() {
    let mut node = Node::new();
    for _ in 0..2 {
        let shell = node.run_cron_job(ALICE, &["/usr/bin/dash", "-c", "backup /etc"]);
        let tar = node.run(shell, &["/usr/bin/tar"]);
        assert_eq!(node.origin(tar), "job | alice | backup /etc");
    }

    let other_shell = node.run_cron_job(ALICE, &["/tmp/sh", "-c", "backup /etc"]);
    assert_eq!(
        node.origin(other_shell),
        "job | alice | /tmp/sh -c backup /etc"
    );
}

#[test]
fn exited_process_inherits_origin_after_missed_fork() {
    let mut node = Node::new();
    let login = node.log_in("192.0.2.7").shell;
    let job = node.run_cron_job(ROOT, &["/usr/bin/dash", "-c", "backup"]);

    for (pid, parent) in [(5_000, login), (5_001, job.with_login(ROOT))] {
        // The first event isn't an exec, and the process is already gone from `/proc`.
        let child = Task {
            pid,
            parent: parent.pid,
            ..parent
        };
        assert_eq!(node.origin(child), "");

        node.exec(child, &["/usr/bin/cat"]);
        assert_eq!(node.origin(child), node.origin(parent));
    }
}

#[test]
fn missed_fork_does_not_change_ancestors_tree_or_server() {
    let mut node = Node::new();
    node.enricher.configure_provenance(|_| true);

    // With a socket on stdin, the service counts as a server.
    let executor = node.run(INIT, &["/usr/lib/systemd/systemd-executor"]);
    let service = executor.in_cgroup("/system.slice/app.service");
    let server = node.exec_with_client(service, &["/usr/bin/app"], Some("192.0.2.7"));
    let shell = node.run(server, &["/usr/bin/bash"]);

    for parent in [server, shell] {
        let captured = node.fork(parent);
        let [absent, placeholder] = [5_000, 6_000].map(|offset| Task {
            pid: captured.pid + offset,
            ..captured
        });
        // An event from a process that is already gone from `/proc` creates a placeholder.
        assert_eq!(node.origin(placeholder), "");

        let [expected, absent, placeholder] = [captured, absent, placeholder].map(|task| {
            node.exec(task, &["/usr/bin/cat"]);
            let event = node.enricher.handle(&open(task.pid, "/etc/shadow"));
            let process = event.unwrap().process;
            (
                process.fork_chain.clone(),
                process.inherited_tree,
                process.server.clone(),
            )
        });
        assert!(expected.2.is_some());
        assert_eq!(absent, expected);
        assert_eq!(placeholder, expected);
    }
}

#[test]
fn setuid_program_is_not_attributed_to_root() {
    let mut node = Node::new();
    node.log_in("192.0.2.7");

    // A crontab sets its shell to `su`.
    let cron = node.start_service("/system.slice/cron.service", &["/usr/sbin/cron"]);
    let job = node.fork(cron.with_user(ALICE));
    let job = node.exec_setuid(job, "/usr/bin/su");
    assert!(node.origin(job).starts_with("job | alice | /usr/bin/su"));

    let server = node.start_service("/system.slice/nginx.service", &["/usr/sbin/nginx"]);
    let worker = node.fork(server.with_user(ALICE));
    let screen = node.exec_setuid(worker, "/usr/bin/screen");
    assert_eq!(node.origin(screen), "login | alice | 192.0.2.7 | screen");
}

#[test]
fn loopback_logins_do_not_hide_remote_logins_in_shared_session() {
    let mut node = Node::new();
    let shell = node.log_in("198.51.100.30").shell;
    let tmux = node.run(shell, &["/usr/bin/tmux"]);
    for number in 10..40 {
        node.log_in(&format!("127.0.0.{number}"));
    }

    let origin = node.origin(tmux);
    assert!(
        origin.starts_with("login | alice | 198.51.100.30, 127.0.0.10, "),
        "{origin}"
    );
    assert!(origin.contains(", 127.0.0.21, ... #"), "{origin}");
}

#[test]
fn truncated_commands_remain_distinct() {
    let mut node = Node::new();
    let [first, second] = ["a", "b"].map(|suffix| {
        let command = "é".repeat(300) + suffix;
        let job = node.run_cron_job(ROOT, &["/usr/bin/dash", "-c", &command]);
        node.origin(job)
    });

    assert_ne!(first, second);
    assert!(first.strip_prefix("job | root | é").unwrap().len() < 200);
}

#[test]
fn unit_is_a_service_unless_it_has_a_timer() {
    let mut node = Node::new();
    for (cgroup, expected) in [
        ("/system.slice/nginx.service", "service | nginx.service"),
        ("/system.slice/backup.service", "job | root | backup.timer"),
        (
            "/system.slice/a.service/backup.service",
            "service | a.service",
        ),
        ("/user.slice/session-c4.scope", "login | root | session c4"),
        ("/", "service | program"),
    ] {
        let process = node.start_service(cgroup, &["/usr/bin/program"]);
        assert_eq!(node.origin(process), expected);
    }
}

#[test]
fn entry_point_is_first_program_started_by_daemon() {
    const ORIGIN: &str = "service | apache2.service | CGI program lookup";
    let mut node = Node::new();
    let script = node.start_service("/system.slice/apache2.service", &["/usr/bin/dash"]);
    let server = node.run(script, &["/usr/sbin/apache2"]);
    assert_eq!(node.origin(server), "service | apache2.service");

    let worker = node.fork(server.with_user(33));
    let cgi = node.run(worker, &["/usr/bin/perl", "/usr/lib/cgi-bin/lookup"]);
    let shell = node.run(cgi, &["/usr/bin/dash", "-c", "id"]);
    assert_eq!(node.origin(shell), ORIGIN);

    // The kernel allows the web shell to set a login UID, but that doesn't make it a login.
    let disguised = node.run(shell.with_login(ALICE), &["/usr/bin/id"]);
    assert_eq!(node.origin(disguised), ORIGIN);
}

#[test]
fn shared_sessions_list_active_logins() {
    let mut node = Node::new();
    let first = node.log_in("192.0.2.7");
    let tmux = node.run(first.shell, &["/usr/bin/tmux"]);
    let pane = node.run(tmux, &["/usr/bin/bash"]);
    assert_eq!(node.origin(pane), "login | alice | 192.0.2.7 | tmux");

    let second = node.log_in("192.0.2.10");
    assert_eq!(
        node.origin(pane),
        "login | alice | 192.0.2.10, 192.0.2.7 | tmux"
    );

    node.enricher.handle(&exit(first.server.pid, INIT.pid));
    assert_eq!(node.origin(pane), "login | alice | 192.0.2.10 | tmux");

    // A logged-in user can also attach to a job's `screen` session or start user units.
    let job = node.run_cron_job(ALICE, &["/usr/bin/dash", "-c", "screen -dm"]);
    let screen = node.run(job, &["/usr/bin/screen-4.9.1"]);
    assert_eq!(node.origin(screen), "login | alice | 192.0.2.10 | screen");

    let executor = node.run(INIT, &["/usr/lib/systemd/systemd-executor"]);
    let manager = executor.with_login(ALICE).with_user(ALICE);
    let manager = manager.in_cgroup("/user.slice/user-1000.slice/user@1000.service/init.scope");
    node.exec(manager, &["/usr/lib/systemd/systemd", "--user"]);
    let unit = node.run(manager, &["/usr/bin/tar"]);
    assert_eq!(
        node.origin(unit),
        "login | alice | 192.0.2.10 | systemd --user"
    );

    node.enricher.handle(&exit(second.server.pid, INIT.pid));
    assert_eq!(node.origin(pane), "login | alice | tmux");
}

#[test]
fn preexisting_processes_have_origins() {
    const SESSION: &str = "/user.slice/user-1000.slice/session-12.scope";
    let task = |pid, parent| Task {
        pid,
        parent,
        ..INIT
    };
    let listener = task(200, 1).in_cgroup("/system.slice/ssh.service");
    let server = task(201, 200).with_login(ALICE).in_cgroup(SESSION);
    let in_login = |pid, parent| Task {
        pid,
        parent,
        ..server.with_user(ALICE)
    };
    let cases = [
        (listener, "/usr/sbin/sshd", "service | ssh.service"),
        (
            server,
            "/usr/lib/openssh/sshd-session",
            "login | alice | 192.0.2.7",
        ),
        (
            in_login(202, 201),
            "/usr/bin/bash",
            "login | alice | 192.0.2.7",
        ),
        (
            in_login(203, 1),
            "/usr/bin/tmux",
            "login | alice | 192.0.2.7 | tmux",
        ),
        (
            in_login(204, 1),
            "/usr/bin/sleep",
            "login | alice | session 12",
        ),
    ];

    let host = TestHost::default();
    host.edit(|data| data.ssh_clients.insert(server.pid, [192, 0, 2, 7].into()));
    let template = snapshot().processes.remove(0);
    let processes = cases.iter().map(|(task, exe_path, _)| ScannedProcess {
        pid: task.pid,
        parent_pid: task.parent,
        start_ticks: task.pid.into(),
        exe_path: (*exe_path).into(),
        uid: task.uid,
        login_uid: task.login_uid,
        cgroup: task.cgroup.into(),
        ..template.clone()
    });
    let mut node = Node::with_processes(&host, processes.collect());

    for (task, exe_path, expected) in cases {
        assert_eq!(node.origin(task), expected, "{exe_path}");
    }
}

#[test]
fn sandboxed_or_upgraded_service_is_installed_after_a_restart() {
    let (service, session) = (
        "/system.slice/shop.service",
        "/user.slice/user-1000.slice/session-1.scope",
    );
    for (cgroup, is_sandboxed, is_upgraded, expected) in [
        (service, true, false, true),
        (service, false, true, true),
        (session, false, false, true),
        (session, true, false, false),
        (session, false, true, false),
    ] {
        let mut snapshot = snapshot();
        snapshot.processes[1].exe_path = "/usr/lib/systemd/systemd".into();
        let process = &mut snapshot.processes[0];
        process.arguments = vec!["shop".into()];
        process.exe_path = "/usr/bin/shop".into();
        process.uid = ALICE;
        process.cgroup = cgroup.into();
        process.namespaces[USER_NAMESPACE] += u32::from(is_sandboxed);

        let host = TestHost::default();
        let ownership = Ownership {
            root_owned: true,
            inode: Some(process.exe_inode + u64::from(is_upgraded)),
            changed_ns: None,
        };
        host.edit(|data| data.ownership = Some(ownership));

        let mut enricher = Enricher::new(&snapshot, Box::new(host), Options::default());
        let event = enricher.handle(&open(100, "/etc/hosts")).unwrap();
        assert_eq!(
            event.process.is_installed, expected,
            "{cgroup}, sandboxed: {is_sandboxed}, upgraded: {is_upgraded}"
        );
    }
}
