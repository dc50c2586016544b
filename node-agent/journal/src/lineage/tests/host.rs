//! A simulated host that writes a real journal.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_agent_host::clock::now;
use tiercel_alert::Timestamp;
use tiercel_detection::event::{
    Endpoint, NANOSECONDS_PER_TICK, Origin, Process, ProcessKey, Server, ServerRole, SshConnection,
    SshSocket, User, file_name,
};
use tiercel_proto::v1::lineage_facts::Event;
use tiercel_proto::v1::{AlertedProcess, JournalEntry, LineageRoots, Relation};

use crate::entry::{EntryBuilder, gap, micros, process_origin};
use crate::facts::role;
use crate::observation::{Action, Observation};
use crate::tests::TestJournal;
use crate::{Lineage, Snapshot, Tracer, root};

pub(super) const INIT: u32 = 1;

pub(super) struct Host {
    pub(super) journal: TestJournal,
    pub(super) roots: LineageRoots,
    pub(super) unwritten: Vec<JournalEntry>,
    running: BTreeMap<u32, Arc<Process>>,
    builder: EntryBuilder,
    booted_ns: u64,
    uptime_ns: u64,
    pub(super) last_pid: u32,
}

impl Host {
    pub(super) fn new(journal_bytes: u64) -> Self {
        const MONTH_NS: u64 = 30 * 86_400 * 1_000_000_000;

        let mut host = Self {
            journal: TestJournal::with_size(journal_bytes),
            roots: LineageRoots::default(),
            unwritten: Vec::new(),
            running: [(0, Arc::default())].into(),
            builder: EntryBuilder::default(),
            booted_ns: now().0 - MONTH_NS,
            uptime_ns: 0,
            last_pid: 0,
        };
        host.restart_agent();
        host.run(0, "/usr/lib/systemd/systemd");
        host.edit(INIT).user = Arc::new(User {
            id: 0,
            name: "root".into(),
            ..User::default()
        });
        host.wait(3_600_000);
        host
    }

    pub(super) fn time(&self) -> Timestamp {
        Timestamp(self.booted_ns + self.uptime_ns)
    }

    /// Moves the clock, which starts in the past, ahead of the real one.
    pub(super) fn wait_until_later_than_now(&mut self, millis: u64) {
        self.wait((now().0 - self.time().0) / 1_000_000);
        self.wait(millis);
    }

    pub(super) fn wait(&mut self, millis: u64) {
        self.uptime_ns += millis * 1_000_000;
    }

    pub(super) fn edit(&mut self, pid: u32) -> &mut Process {
        Arc::make_mut(self.running.get_mut(&pid).unwrap())
    }

    fn record(&mut self, pid: u32, action: Action) {
        self.wait(13);
        let observation = Observation {
            time: self.time(),
            process: self.running[&pid].clone(),
            action,
        };
        self.unwritten.push(self.builder.build(&observation));
    }

    pub(super) fn flush(&mut self) {
        self.journal.add(&std::mem::take(&mut self.unwritten));
    }

    pub(super) fn fork(&mut self, parent: u32) -> u32 {
        self.wait(13);
        self.last_pid = self.last_pid % 4_000_000 + 1;
        let pid = self.last_pid;
        let mut child = Process {
            key: ProcessKey {
                pid,
                started_boot_ns: self.uptime_ns,
            },
            pid: pid.into(),
            virtual_pid: pid.into(),
            parent_pid: parent.into(),
            started_at: self.time(),
            exec_count: 0,
            ..Process::clone(&self.running[&parent])
        };
        child.descend_from(&self.running[&parent]);
        self.running.insert(pid, child.into());
        pid
    }

    /// Runs a command. A program is installed unless it's in `/tmp`.
    pub(super) fn exec(&mut self, pid: u32, command: &str) -> u32 {
        let program = command.split(' ').next().unwrap();
        self.exec_with_script(
            pid,
            command,
            program.starts_with("/etc/").then_some(program),
        )
    }

    pub(super) fn run_script(&mut self, pid: u32, script: &str) {
        self.exec_with_script(pid, "sh", Some(script));
    }

    fn exec_with_script(&mut self, pid: u32, command: &str, script: Option<&str>) -> u32 {
        let program = command.split(' ').next().unwrap();
        let name = file_name(program);
        let process = self.edit(pid);
        process.exe_path = program.into();
        process.real_name = name.into();
        process.script = script.map(Into::into);
        process.command_line = command.get(program.len() - name.len()..).unwrap().into();
        process.arguments = command.split(' ').skip(1).map(Into::into).collect();
        process.is_installed = !program.starts_with("/tmp/");
        process.trusted_program = process.is_installed.then(|| program.into());
        process.exec_count += 1;
        process.server = None;
        if name == "tmux" {
            let user = process.user.clone();
            process.origin = Some(Arc::new(Origin::SharedSession {
                user,
                program: tiercel_alert::SharedSession::Tmux,
            }));
        }

        let parent = u32::try_from(process.parent_pid).unwrap();
        let parent = role(&self.running[&parent]);
        self.record(pid, Action::Exec { parent });
        pid
    }

    pub(super) fn run(&mut self, parent: u32, command: &str) -> u32 {
        let pid = self.fork(parent);
        self.exec(pid, command)
    }

    pub(super) fn service(&mut self, unit: &str, command: &str) -> u32 {
        let pid = self.fork(INIT);
        let process = self.edit(pid);
        process.cgroup = format!("/system.slice/{unit}").into();
        process.origin = Some(Arc::new(Origin::Service {
            name: unit.into(),
            entry: None,
        }));
        self.exec(pid, command)
    }

    /// Returns the login's shell.
    pub(super) fn login(&mut self, address: &str) -> u32 {
        self.login_through(address, None)
    }

    /// `ends` are the connection's client and server.
    pub(super) fn login_through(&mut self, address: &str, ends: Option<[&str; 2]>) -> u32 {
        let socket = ends.map(|[client, server]| SshSocket {
            client: client.parse().unwrap(),
            server: server.parse().unwrap(),
            accepted_at: self.time(),
        });
        let sshd = self.service("ssh.service", "sshd");
        let process = self.edit(sshd);
        let connection = SshConnection {
            address: address.into(),
            server: process.key,
            socket,
        };
        let user = process.user.clone();
        process.origin = Some(Arc::new(Origin::RemoteLogin {
            user,
            connection: connection.into(),
        }));
        process.cgroup = format!("/user.slice/session-{sshd}.scope").into();

        let shell = self.run(sshd, "bash");
        self.exit(sshd);
        shell
    }

    pub(super) fn exit(&mut self, pid: u32) {
        if self.running[&pid].exec_count > 0 {
            self.record(pid, Action::Exit(0));
        }
        self.running.remove(&pid);

        let children = self
            .running
            .values()
            .filter(|child| child.parent_pid == i64::from(pid));
        for child in Vec::from_iter(children.map(|child| child.key.pid)) {
            self.edit(child).parent_pid = INIT.into();
            if self.running[&child].exec_count == 0 {
                self.record(child, Action::Fork);
            }
        }
    }

    pub(super) fn listen(&mut self, pid: u32) {
        self.edit(pid).server = Some(Server {
            program: "".into(),
            role: ServerRole::Server,
            is_tentative: false,
            client: None,
            is_client_final: false,
        });
    }

    pub(super) fn write(&mut self, pid: u32, path: &str) {
        self.create(pid, path, 0);
    }

    pub(super) fn create(&mut self, pid: u32, path: &str, created_inode: u64) {
        let path = path.to_owned();
        self.record(
            pid,
            Action::Write {
                path,
                created_inode,
            },
        );
    }

    pub(super) fn connect(&mut self, pid: u32, client: &str, server: &str) {
        let [client, server] = [client, server].map(|text| {
            let address: SocketAddr = text.parse().unwrap();
            Endpoint {
                address: address.ip(),
                port: address.port(),
            }
        });
        self.record(
            pid,
            Action::Connect {
                client: Some(client),
                server,
                domain: None,
            },
        );
    }

    pub(super) fn use_socket(&mut self, pid: u32, event: Event, path: &str) {
        self.record(pid, Action::UseUnixSocket(event, path.to_owned()));
    }

    /// Starts a client, which stays connected until it exits.
    pub(super) fn request(&mut self, parent: u32, command: &str, socket: &str) -> u32 {
        let client = self.run(parent, command);
        self.use_socket(client, Event::Request, socket);
        client
    }

    pub(super) fn alert(&mut self, pid: u32) {
        let process = self.running[&pid].clone();
        let root = root::find(
            &process,
            |key| self.running.get(&key.pid).map(AsRef::as_ref),
            |name| root::oldest_in_service(name, self.running.values()),
        );
        self.record(
            pid,
            Action::Alert {
                rule: "Alarm".into(),
                root,
            },
        );

        if self.roots.origins.is_empty() {
            self.roots.origins.push(process_origin(&process, None));
            self.roots.since_unix_micros = micros(self.time());
        }
        self.roots.alerted.push(AlertedProcess {
            pid,
            started_unix_millis: process.started_at.0 / 1_000_000,
        });
    }

    /// Forgets everything that `/proc` doesn't show, and the origins.
    pub(super) fn restart_agent(&mut self) {
        self.wait(13);
        self.unwritten
            .push(gap(micros(self.time()), "the agent was not running"));
        for pid in Vec::from_iter(self.running.keys().copied().skip(1)) {
            let parent = u32::try_from(self.running[&pid].parent_pid).unwrap();
            let parent = self.running[&parent].clone();
            let process = self.edit(pid);
            process.key.started_boot_ns -= process.key.started_boot_ns % NANOSECONDS_PER_TICK;
            process.descend_from(&parent);
            process.exec_count = 0;
            process.origin = None;
        }
    }

    pub(super) fn table(&self) -> Vec<Arc<Process>> {
        self.running.values().cloned().collect()
    }

    pub(super) fn snapshot(&mut self) -> Snapshot {
        self.flush();
        self.journal.store.reader().clone().into()
    }

    pub(super) fn tracer_within(&mut self, timeout: Duration) -> Tracer {
        let journal = self.snapshot();
        Tracer::load(
            Some(&journal),
            &self.roots,
            &self.table(),
            None,
            Instant::now() + timeout,
        )
    }

    pub(super) fn lineage_within(&mut self, timeout: Duration) -> Lineage {
        self.tracer_within(timeout).lineage(&self.table())
    }

    /// Checks the command lines of the members, and of the other processes in their order. Routine
    /// processes are left out.
    #[track_caller]
    pub(super) fn check(&mut self, members: &[&str], others: &[&str]) -> Lineage {
        let lineage = self.lineage_within(Duration::from_hours(1));
        let describe = |process: &Process, relation| {
            let prefix = match relation {
                Relation::Server => "server: ",
                Relation::Inferred => "inferred: ",
                Relation::Unrelated
                | Relation::SessionStartup
                | Relation::Descendant
                | Relation::Runtime
                | Relation::Probe => "",
            };
            format!("{prefix}{}", process.command_line)
        };

        let actual = lineage
            .members
            .iter()
            .map(|member| describe(&member.process, member.relation));
        assert_eq!(Vec::from_iter(actual), members);
        let notable = lineage.others.iter().filter(|other| !other.is_routine);
        let actual = notable.map(|other| describe(&other.process, other.relation));
        assert_eq!(Vec::from_iter(actual), others);
        lineage
    }

    /// Like [`Self::check`], and then again after an agent restart.
    #[track_caller]
    pub(super) fn check_with_restart(&mut self, members: &[&str], others: &[&str]) {
        assert_eq!(self.check(members, others).gaps, [""; 0]);
        self.restart_agent();
        assert_eq!(
            self.check(members, others).gaps,
            ["the agent was not running"]
        );
    }
}
