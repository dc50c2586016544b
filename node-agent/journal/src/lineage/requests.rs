//! Follows handoffs through requests to local daemons, such as systemd, tmux or Docker.
//!
//! A request is recognized by its socket, so any client counts. Its content is unknown. A new unit,
//! window or container is therefore attributed to the clients that were connected at the time,
//! preferring those whose command lines name it. If an outsider fits as well as a member, the
//! member's request remains an open end.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use tiercel_alert::Text;
use tiercel_detection::event::file_name;
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::lineage_facts::{Event, Role};

use super::open_ends::OpenEnds;
use super::{command, mentions};
use crate::entry::decode_origin;
use crate::facts::{JobFile, ProcessId, facts, started_micros};
use crate::outline::Outline;

/// How long a connected client can cause something to start. It allows for an image pull.
const CONNECTED_MICROS_MAX: u64 = 60_000_000;
/// How long a daemon may take to act on a request that the client doesn't wait for.
const REACTION_MICROS: u64 = 2_000_000;

const RECENT_MAX: usize = 128;
const UNFOLLOWED_MAX: usize = 64;
const SOCKETS_MAX: usize = 64;
const SUSPECTS_MAX: usize = 64;

const RUNTIME_SOCKETS: [&str; 4] = ["docker.sock", "containerd.sock", "crio.sock", "podman.sock"];
const SYSTEMD_SOCKETS: [&str; 3] = ["/systemd/private", "/system_bus_socket", "/bus"];

/// These talk to systemd, but can't ask it to run an arbitrary command.
const SESSION_TOOLS: [&str; 5] = ["login", "runuser", "su", "sudo", "systemctl"];

/// Abbreviations of the tmux commands that can run something.
const TMUX_COMMAND_PREFIXES: [&str; 13] = [
    "at", "bi", "dis", "if", "new", "pa", "pip", "pop", "resp", "ru", "se", "so", "sp",
];

const CLIENTS: [&str; 6] = ["crictl", "crontab", "docker", "podman", "screen", "tmux"];

/// Subcommands of the [`CLIENTS`] that start nothing.
const PASSIVE_SUBCOMMANDS: [&str; 21] = [
    "-l",
    "-list",
    "-ls",
    "-r",
    "has-session",
    "images",
    "import",
    "info",
    "inspect",
    "kill-server",
    "kill-session",
    "list-sessions",
    "list-windows",
    "load",
    "logs",
    "ls",
    "ps",
    "pull",
    "rm",
    "stop",
    "version",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Daemon {
    Systemd,
    Multiplexer,
    Runtime,
    Ssh,
    /// Cron or atd, whose clients write a job file.
    Scheduler,
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    /// The request probably started nothing. It's an open end only while a suspect is running.
    Routine,
    Unfollowed,
    Followed,
}

/// How well a request explains something that started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Connected,
    Named,
    NamedAndConnected,
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) pid: u32,
    process: ProcessId,
    is_member: bool,
    user: String,
    container_id: String,
    installed_name: String,
    command_line: String,
    daemon: Daemon,
    socket: String,
    /// The client's address and port, for TCP.
    client: String,
    sent_micros: u64,
    ended_micros: u64,
    status: Status,
    /// Processes that system services started right after the request.
    suspects: Vec<ProcessId>,
}

#[derive(Debug, Default)]
pub(super) struct Requests {
    recent: VecDeque<Request>,
    /// Members' older requests that may be open ends.
    unfollowed: Vec<Request>,
    /// The sockets that members listen on, and the server if it's tmux or screen.
    own_sockets: BTreeMap<String, Option<ProcessId>>,
}

impl Requests {
    /// Returns a member's tmux or screen server if an outsider has just connected to it.
    pub(super) fn observe(
        &mut self,
        entry: &JournalEntry,
        is_member: bool,
        open_ends: &mut OpenEnds,
    ) -> Option<ProcessId> {
        let facts = facts(entry);
        self.expire(entry.time_unix_micros, open_ends);
        for request in &mut self.recent {
            request.observe(entry, is_member);
        }

        if facts.event() == Event::Serve {
            self.own_sockets.remove(&entry.target);
            if is_member && self.own_sockets.len() < SOCKETS_MAX {
                let server = (facts.role() == Role::Multiplexer).then_some(facts.process);
                self.own_sockets.insert(entry.target.clone(), server);
            }
        }

        let mut request = Request::new(entry, is_member)?;
        if is_member && self.own_sockets.contains_key(&request.socket) {
            request.status = Status::Followed;
            // Naming a socket after a system daemon's doesn't make it reach that daemon.
            if request.daemon != Daemon::Multiplexer {
                request.daemon = Daemon::Other;
            }
        }
        let differs =
            |other: &Request| (other.process, &other.socket) != (request.process, &request.socket);
        self.recent.retain(differs);
        self.unfollowed.retain(differs);

        let is_guest = !is_member && request.daemon == Daemon::Multiplexer;
        self.recent.push_back(request);
        if is_guest {
            self.own_sockets.remove(&entry.target).flatten()
        } else {
            None
        }
    }

    pub(super) fn may_concern(&self, entry: &Outline<'_>) -> bool {
        self.recent.iter().any(|request| {
            request.process == entry.process
                || (request.is_member && !request.has_expired(entry.time_micros))
        })
    }

    fn expire(&mut self, now_micros: u64, open_ends: &mut OpenEnds) {
        let is_old = |request: &Request| request.has_expired(now_micros);
        while self.recent.len() > RECENT_MAX || self.recent.front().is_some_and(is_old) {
            match self.recent.pop_front().filter(Request::may_be_open_end) {
                Some(request) if self.unfollowed.len() < UNFOLLOWED_MAX => {
                    self.unfollowed.push(request)
                }
                Some(_) => open_ends.add_overflow("requests to local services"),
                None => {}
            }
        }
    }

    /// Returns the member's request that made systemd write a transient unit.
    pub(super) fn match_unit(&mut self, entry: &JournalEntry) -> Option<&Request> {
        let (name, _) = file_name(&entry.target).rsplit_once('.')?;
        let request = self.best_fit(Daemon::Systemd, entry, |request| {
            let is_named = mentions(&request.command_line, name)
                || name.starts_with(&format!("run-p{}-", request.pid));
            let fit = request.fit(entry.time_unix_micros, is_named, request.can_act_as(entry));
            fit.filter(|fit| *fit != Fit::Named)
        })?;
        request.status = Status::Followed;
        Some(request)
    }

    /// Returns the reason if a member requested this exec.
    pub(super) fn match_exec(
        &mut self,
        entry: &JournalEntry,
        open_ends: &mut OpenEnds,
    ) -> Option<Text> {
        if !self.recent.iter().any(|request| request.is_member) {
            return None;
        }

        let (request, place) = match facts(entry).parent_role() {
            Role::Multiplexer => (self.match_window(entry)?, "a tmux or screen window"),
            Role::Runtime => (self.match_container(entry)?, "a container"),
            Role::Sshd => (self.match_login(entry)?, "an SSH login"),
            Role::Ordinary => return self.match_typed_command(entry),
            Role::Systemd | Role::Cron | Role::Atd | Role::PackageManager => return None,
        };
        if !request.may_do_more() {
            request.status = Status::Followed;
        }

        let pid = request.pid;
        if request.daemon == Daemon::Runtime && mentions(&request.command_line, "--restart") {
            let id = &facts(entry).container_id;
            open_ends.add_pending(format!(
                "PID {pid} gave the container {id} a restart policy"
            ));
        }
        Some(format!("started in {place} at the request of PID {pid}").into())
    }

    fn match_window(&mut self, entry: &JournalEntry) -> Option<&mut Request> {
        let is_bare_shell = !entry.command_line.contains(' ');
        self.best_fit(Daemon::Multiplexer, entry, |request| {
            // Any outsider who is connected may have pressed a key.
            let opens_shell = is_bare_shell
                && request.can_act_as(entry)
                && (!request.is_member || request.has_word(&["new", "split"]));
            request.fit(started_micros(entry), request.names(entry), opens_shell)
        })
    }

    /// The request remains an open end, because it may have typed more than this command.
    fn match_typed_command(&mut self, entry: &JournalEntry) -> Option<Text> {
        let is_in_window = || {
            let name = decode_origin(entry).fields.remove("origin.name");
            matches!(name.as_deref(), Some("tmux" | "screen"))
                && facts(entry).role() == Role::Ordinary
        };
        let request = self.best_fit(Daemon::Multiplexer, entry, |request| {
            let is_named =
                request.has_word(&["send", "stuff"]) && request.names(entry) && is_in_window();
            request.fit(started_micros(entry), is_named, false)
        })?;
        Some(format!("typed into a tmux or screen window by PID {}", request.pid).into())
    }

    fn match_container(&mut self, entry: &JournalEntry) -> Option<&mut Request> {
        let facts = facts(entry);
        if facts.container_id.is_empty() {
            return None;
        }

        let names = decode_origin(entry).fields;
        self.best_fit(Daemon::Runtime, entry, |request| {
            let line = &request.command_line;
            let runs_it = facts.is_namespace_init
                && request.status != Status::Followed
                && mentions(line, "run")
                && names.values().any(|name| mentions(line, file_name(name)));
            request.fit(started_micros(entry), request.names(entry), runs_it)
        })
    }

    fn match_login(&mut self, entry: &JournalEntry) -> Option<&mut Request> {
        let login = entry
            .connection
            .as_ref()
            .filter(|_| !facts(entry).is_session_startup)?;
        let mut requests = self.recent.iter_mut();
        requests.rfind(|request| {
            request.is_member && request.client == login.client && request.may_claim(entry)
        })
    }

    pub(super) fn has_window_request(&self, entry: &JournalEntry) -> bool {
        self.recent.iter().any(|request| {
            let time = started_micros(entry);
            request.daemon == Daemon::Multiplexer
                && request.fit(time, request.names(entry), true).is_some()
        })
    }

    /// Returns the request that fits best, unless an outsider's fits at least as well.
    fn best_fit(
        &mut self,
        daemon: Daemon,
        entry: &JournalEntry,
        fit: impl Fn(&Request) -> Option<Fit>,
    ) -> Option<&mut Request> {
        let fit = |request: &Request| {
            (request.daemon == daemon && request.may_claim(entry)).then(|| fit(request))?
        };
        let best = self.recent.iter().filter_map(fit).max()?;
        let mut tied = Vec::from_iter(
            self.recent
                .iter_mut()
                .filter(|request| fit(request) == Some(best)),
        );
        if tied.iter().all(|request| request.is_member) {
            return tied
                .into_iter()
                .min_by_key(|request| request.status == Status::Followed);
        }

        for request in &mut tied {
            if request.status == Status::Routine {
                request.status = Status::Unfollowed;
            }
        }
        None
    }

    /// `outsiders` are the running processes that aren't members.
    pub(super) fn report(&self, outsiders: &[JournalEntry], open_ends: &mut OpenEnds) {
        let requests = self.unfollowed.iter().chain(&self.recent);
        for request in requests.filter(|request| request.may_be_open_end()) {
            let Request {
                pid,
                socket,
                command_line,
                ..
            } = request;
            let is_suspect = |outsider: &&JournalEntry| {
                let facts = facts(outsider);
                let mut chain = facts.ancestors.iter().chain([&facts.process]);
                chain.any(|process| request.suspects.contains(process))
            };

            if request.status == Status::Unfollowed {
                open_ends.add_unfollowed(format!(
                    "PID {pid} may have started something through {socket}: {command_line}"
                ));
            } else if let Some(suspect) = outsiders.iter().find(is_suspect) {
                open_ends.add_unfollowed(format!(
                    "PID {pid} connected to {socket}, which may have started PID {}: {}",
                    suspect.pid, suspect.command_line
                ));
            }
        }
    }
}

impl Request {
    /// Returns `None` unless the entry is a request that could start something.
    fn new(entry: &JournalEntry, is_member: bool) -> Option<Self> {
        let facts = facts(entry);
        let name = facts.installed_name.as_str();
        let (daemon, socket) = match name {
            _ if facts.event() == Event::Request => (daemon(entry)?, entry.target.as_str()),
            _ if entry.kind() != Kind::Exec => return None,
            "at" | "crontab" => (Daemon::Scheduler, name),
            // A client that starts its own server doesn't connect to it.
            _ if facts.role() == Role::Multiplexer && !is_member => (Daemon::Multiplexer, ""),
            _ => return None,
        };
        let is_contested = matches!(
            daemon,
            Daemon::Systemd | Daemon::Multiplexer | Daemon::Runtime
        );
        if !(is_member || is_contested) || is_passive(entry) {
            return None;
        }

        let is_routine = daemon == Daemon::Other
            || (daemon == Daemon::Systemd
                && !matches!(name, "" | "systemd-run" | "busctl" | "machinectl"));
        let connection = entry.connection.as_ref();
        Some(Self {
            pid: entry.pid,
            process: facts.process,
            is_member,
            user: entry.user.clone(),
            container_id: facts.container_id.clone(),
            installed_name: name.to_owned(),
            command_line: entry.command_line.clone(),
            daemon,
            socket: socket.to_owned(),
            client: connection.map_or_else(String::new, |connection| connection.client.clone()),
            // The daemon can react before `connect` returns, and start times are rounded down.
            sent_micros: started_micros(entry)
                .max(entry.time_unix_micros.saturating_sub(REACTION_MICROS)),
            ended_micros: entry.time_unix_micros + CONNECTED_MICROS_MAX,
            status: if is_routine {
                Status::Routine
            } else {
                Status::Unfollowed
            },
            suspects: Vec::new(),
        })
    }

    fn observe(&mut self, entry: &JournalEntry, is_member: bool) {
        let facts = facts(entry);
        if facts.process == self.process {
            if entry.kind() == Kind::Exit {
                self.ended_micros = self.ended_micros.min(entry.time_unix_micros);
            } else if self.daemon == Daemon::Scheduler
                && JobFile::from_path(&entry.target).is_some()
            {
                self.status = Status::Followed;
            }
            return;
        }

        let reaction = self.sent_micros..self.sent_micros + 2 * REACTION_MICROS;
        let is_suspect = self.is_member
            && self.status == Status::Routine
            && !is_member
            && entry.kind() == Kind::Exec
            && facts.role() == Role::Ordinary
            && reaction.contains(&started_micros(entry))
            && !facts.cgroup.starts_with("/user.slice/");
        if is_suspect && self.suspects.len() < SUSPECTS_MAX {
            self.suspects.push(facts.process);
        } else if is_suspect {
            self.status = Status::Unfollowed;
        }
    }

    /// `is_plausible` is whether the request could be the cause even if it doesn't name the result.
    fn fit(&self, time_micros: u64, is_named: bool, is_plausible: bool) -> Option<Fit> {
        if !(self.sent_micros..self.ended_micros + REACTION_MICROS).contains(&time_micros) {
            return None;
        }
        match (is_named, time_micros <= self.ended_micros) {
            (true, true) => Some(Fit::NamedAndConnected),
            (true, false) => Some(Fit::Named),
            (false, is_connected) => (is_connected && is_plausible).then_some(Fit::Connected),
        }
    }

    /// Returns whether the client's arguments contain the entry's command.
    fn names(&self, entry: &JournalEntry) -> bool {
        let command = command(entry);
        let is_distinctive = command.contains([' ', '/']) || facts(entry).installed_name.is_empty();
        is_distinctive && mentions(&self.command_line, command)
    }

    /// Returns whether the client could start more than the one window or container.
    fn may_do_more(&self) -> bool {
        let line = &self.command_line;
        if self.installed_name != "tmux" {
            return self.daemon != Daemon::Ssh && !CLIENTS.contains(&&*self.installed_name);
        }

        // A semicolon can separate either tmux commands or the commands of the window's shell.
        let is_chained = line.split("; ").skip(1).any(|rest| {
            TMUX_COMMAND_PREFIXES
                .iter()
                .any(|prefix| rest.starts_with(prefix))
        });
        let attaches =
            (mentions(line, "new") || mentions(line, "new-session")) && !self.has_word(&["-d"]);
        is_chained
            || attaches
            || self.has_word(&[";", "-C", "attach"])
            || line.contains("#(")
            || line.ends_with('…')
    }

    fn has_expired(&self, now_micros: u64) -> bool {
        self.ended_micros + CONNECTED_MICROS_MAX < now_micros
    }

    fn has_word(&self, prefixes: &[&str]) -> bool {
        let mut words = self.command_line.split(' ');
        words.any(|word| prefixes.iter().any(|prefix| word.starts_with(prefix)))
    }

    /// A container chooses its own socket paths, so its members can't implicate anything outside it.
    fn may_claim(&self, entry: &JournalEntry) -> bool {
        !self.is_member
            || self.container_id.is_empty()
            || self.container_id == facts(entry).container_id
    }

    fn can_act_as(&self, entry: &JournalEntry) -> bool {
        self.user == entry.user || self.user == "root"
    }

    /// Returns whether the requested unit might start again after its processes are killed.
    pub(super) fn may_restart(&self) -> bool {
        self.installed_name != "systemd-run"
            || ["Restart", "Exec", "OnFailure", "OnSuccess", "…"]
                .iter()
                .any(|property| self.command_line.contains(property))
    }

    fn may_be_open_end(&self) -> bool {
        self.is_member
            && match self.status {
                Status::Routine => !self.suspects.is_empty(),
                Status::Unfollowed => true,
                Status::Followed => false,
            }
    }
}

/// Returns `None` for session bookkeeping, and for traffic between the parts of a container runtime.
fn daemon(entry: &JournalEntry) -> Option<Daemon> {
    const SSH_PORT: u16 = 22;
    const DOCKER_PORTS: [u16; 2] = [2375, 2376];

    let facts = facts(entry);
    let socket = &entry.target;
    let port = socket
        .parse::<SocketAddr>()
        .map_or(0, |address| address.port());

    if SYSTEMD_SOCKETS.iter().any(|end| socket.ends_with(end)) {
        let is_bookkeeping =
            facts.role() != Role::Ordinary || SESSION_TOOLS.contains(&&*facts.installed_name);
        (!is_bookkeeping).then_some(Daemon::Systemd)
    } else if facts.role() == Role::Multiplexer
        || socket.contains("/tmux-")
        || socket.contains("/screen/")
    {
        Some(Daemon::Multiplexer)
    } else if RUNTIME_SOCKETS.contains(&file_name(socket)) || DOCKER_PORTS.contains(&port) {
        (facts.role() != Role::Runtime).then_some(Daemon::Runtime)
    } else if port == SSH_PORT || (port != 0 && facts.installed_name == "ssh") {
        Some(Daemon::Ssh)
    } else {
        Some(Daemon::Other)
    }
}

/// Returns whether some of a program's requests or writes are ignored because of its name.
pub(super) fn has_exempt_name(entry: &JournalEntry) -> bool {
    let facts = facts(entry);
    let name = facts.installed_name.as_str();
    facts.role() != Role::Ordinary || SESSION_TOOLS.contains(&name) || CLIENTS.contains(&name)
}

fn is_passive(entry: &JournalEntry) -> bool {
    let name = facts(entry).installed_name.as_str();
    let line = &entry.command_line;

    // Skip the options that select a socket or user.
    let mut words = line.split(' ').skip(1).step_by(2);
    let subcommand = words
        .find(|word| !matches!(*word, "-L" | "-S" | "-u"))
        .unwrap_or_default();

    // tmux can chain commands with `;`, and runs `#(COMMAND)` in formats.
    CLIENTS.contains(&name)
        && PASSIVE_SUBCOMMANDS.contains(&subcommand)
        && (name, subcommand) != ("screen", "-r")
        && !line.contains([';', '#', '…'])
}
