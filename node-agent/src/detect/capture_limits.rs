//! Reports processes that reach a capture limit.

use tiercel_agent_capture::kernel_event::KernelEventData;
use tiercel_agent_host::internal_alert::{self, number, text};
use tiercel_agent_journal::Recorder;
use tiercel_alert::{Alert, InternalRule, Priority, Text, Timestamp};
use tiercel_detection::OutputContext;
use tiercel_detection::engine::add_context;
use tiercel_detection::event::{Event, LINEAGE_DEPTH_MAX, cgroup, path};

use super::pending_hashes::RaisedAlert;
use crate::alert_limiter::{AlertLimiter, Attempt};

/// An owner's additional users and programs share one window, so that it can't use up the others'.
const WINDOWS_PER_OWNER_MAX: usize = 4;

/// Additional owners share one window. The total for all limits must fit in the [`AlertLimiter`],
/// which would otherwise close windows early.
const WINDOWS_PER_LIMIT_MAX: usize = 24;

/// Checks events against the limits and rate-limits the alerts.
#[derive(Debug, Default)]
pub(super) struct LimitReporter {
    limiter: AlertLimiter<LimitReached>,
    alerts: Vec<RaisedAlert>,
    latest_event_time: Timestamp,
    processes_evicted: u64,
    downloads_evicted: u64,
}

impl LimitReporter {
    #[inline]
    pub(super) fn check(
        &mut self,
        event: &Event,
        captured: &KernelEventData,
        processes_evicted: u64,
        context: &OutputContext,
    ) {
        self.latest_event_time = event.time;
        if let Some(limit) = Limit::flagged_by_kernel(captured, event) {
            self.report(limit, event, context);
        }
        if event.truncated_path().is_some() {
            self.report(Limit::Path, event, context);
        }
        if path::is_truncated(&event.process.cgroup) {
            self.report(Limit::Cgroup, event, context);
        }
        if event.lineage.len().max(event.process.fork_chain.len()) >= LINEAGE_DEPTH_MAX {
            self.report(Limit::Ancestors, event, context);
        }
        if processes_evicted > self.processes_evicted {
            self.processes_evicted = processes_evicted;
            self.report(Limit::Processes, event, context);
        }
    }

    #[inline]
    pub(super) fn check_downloads(&mut self, event: &Event, evicted: u64, context: &OutputContext) {
        if evicted > std::mem::replace(&mut self.downloads_evicted, evicted) {
            self.report(Limit::Downloads, event, context);
        }
    }

    pub(super) fn advance_to(&mut self, time: Timestamp) {
        self.latest_event_time = time;
    }

    /// Returns the alerts that are due.
    pub(super) fn take_alerts(
        &mut self,
        journal: Option<&Recorder>,
        context: &OutputContext,
    ) -> Vec<Alert> {
        self.alerts
            .extend(self.limiter.expire(self.latest_event_time, context));

        // An incident looks up each alert's process in the journal, which only samples fork loops.
        if let Some(journal) = journal {
            for raised in &self.alerts {
                journal.record_process(&raised.process, self.latest_event_time);
            }
        }
        self.alerts.drain(..).map(|raised| raised.alert).collect()
    }

    /// Returns the remaining alerts, including the summaries that aren't due yet.
    pub(super) fn finish(
        &mut self,
        journal: Option<&Recorder>,
        context: &OutputContext,
    ) -> Vec<Alert> {
        self.alerts.extend(self.limiter.finish(context));
        self.take_alerts(journal, context)
    }

    #[cold]
    fn report(&mut self, limit: Limit, event: &Event, context: &OutputContext) {
        self.alerts.extend(self.limiter.expire(event.time, context));
        let reached = LimitReached {
            key: self.window_key(limit, event),
            event: event.clone(),
        };
        self.alerts.extend(self.limiter.add(reached, context));
    }

    /// Returns the most specific key that has an open window or room for one.
    fn window_key(&self, limit: Limit, event: &Event) -> WindowKey {
        let open = || {
            let keys = self.limiter.open_windows().map(|reached| &reached.key);
            keys.filter(move |key| key.limit == limit)
        };
        let is_open = |key: &WindowKey| open().any(|other| other == key);

        let process = &event.process;
        let mut key = WindowKey {
            limit,
            owner: Some(owner(&process.cgroup).into()),
            uid: Some(process.user.id),
            program: limit.is_routine().then(|| process.exe_path.clone()),
        };
        if is_open(&key) {
            return key;
        }

        let is_full = open().count() >= WINDOWS_PER_LIMIT_MAX;
        let owned = open().filter(|other| other.owner == key.owner).count();
        if is_full || owned >= WINDOWS_PER_OWNER_MAX {
            key.uid = None;
            key.program = None;
        }
        if is_full && !is_open(&key) {
            key.owner = None;
        }
        key
    }
}

/// Returns the outermost user slice, unit or container in a cgroup path. A process can choose the
/// names below it, as well as a subordinate UID or an unset login UID.
fn owner(cgroup_path: &str) -> &str {
    let is_owner = |name: &&str| {
        name.starts_with("user-")
            || name.starts_with("lxc.")
            || name.ends_with(".service")
            || name.ends_with(".scope")
            || name.len() >= cgroup::ID_LENGTH
    };
    cgroup_path.split('/').find(is_owner).unwrap_or_default()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Limit {
    Path,
    Cgroup,
    Ancestors,
    Processes,
    Downloads,
    UnreadableArgument,
    UnknownFile,
    Arguments,
    Environment,
    OriginalPath,
    DnsQueries,
}

impl Limit {
    fn flagged_by_kernel(captured: &KernelEventData, event: &Event) -> Option<Self> {
        match captured {
            KernelEventData::Exec(exec) if !exec.truncated => None,
            KernelEventData::Exec(_) if event.process.has_truncated_arguments() => {
                Some(Self::Arguments)
            }
            KernelEventData::Exec(_) if event.process.has_truncated_environment() => {
                Some(Self::Environment)
            }
            KernelEventData::Exec(_) => Some(Self::UnreadableArgument),
            KernelEventData::Path(call) => {
                let is_unknown = call.path_unreadable && call.file.is_none();
                (is_unknown && call.result >= 0).then_some(Self::UnreadableArgument)
            }
            KernelEventData::Network(call) => (call.destination_unreadable && call.result >= 0)
                .then_some(Self::UnreadableArgument),
            KernelEventData::Open(open) if open.result >= 0 && open.file.is_none() => {
                Some(Self::UnknownFile)
            }
            KernelEventData::Open(open) => open.real_path_unknown.then_some(Self::OriginalPath),
            KernelEventData::Dns(packet) => {
                (packet.has_more_messages && !packet.is_answer).then_some(Self::DnsQueries)
            }
            KernelEventData::Fork(_)
            | KernelEventData::Exit(_)
            | KernelEventData::Dup(_)
            | KernelEventData::Library(_)
            | KernelEventData::Upload(_)
            | KernelEventData::Scalar(_)
            | KernelEventData::PathChange(_)
            | KernelEventData::Cgroup(_) => None,
        }
    }

    fn priority(self) -> Priority {
        match self {
            Self::Path | Self::Cgroup | Self::Ancestors | Self::Processes | Self::Downloads => {
                Priority::Warning
            }
            // The kernel occasionally migrates or swaps out a page during a call.
            Self::UnreadableArgument => Priority::Notice,
            // Some io_uring programs skip completions for speed.
            Self::UnknownFile => Priority::Notice,
            Self::Arguments | Self::Environment | Self::OriginalPath | Self::DnsQueries => {
                Priority::Informational
            }
        }
    }

    /// Returns whether ordinary programs reach the limit.
    fn is_routine(self) -> bool {
        self.priority() == Priority::Informational
    }

    fn name_and_problem(self) -> (&'static str, &'static str) {
        match self {
            Self::Path => ("path", "used a path that is too long"),
            Self::Cgroup => ("cgroup", "is in a cgroup that is too deep"),
            Self::Ancestors => ("ancestors", "has too many ancestors"),
            Self::Processes => ("processes", "ran while the process table was full"),
            Self::Downloads => ("downloads", "ran while the download table was full"),
            Self::UnreadableArgument => ("unreadable_argument", "passed an unreadable argument"),
            Self::UnknownFile => ("unknown_file", "opened a file that couldn't be identified"),
            Self::Arguments => ("arguments", "has a command line that is too long"),
            Self::Environment => ("environment", "has an environment that is too large"),
            Self::OriginalPath => ("original_path", "opened a link that couldn't be traced"),
            Self::DnsQueries => ("dns_queries", "sent too many DNS queries at once"),
        }
    }
}

/// Identifies a rate limit window. `None` stands for any value.
#[derive(Debug, PartialEq, Eq)]
struct WindowKey {
    limit: Limit,
    uid: Option<u32>,
    owner: Option<Text>,
    /// Keeps a compiler or a harmless decoy from masking other programs.
    program: Option<Text>,
}

#[derive(Debug)]
struct LimitReached {
    key: WindowKey,
    event: Event,
}

impl Attempt for LimitReached {
    type Alert = RaisedAlert;

    const WINDOW_NS: u64 = 600_000_000_000;

    fn time(&self) -> Timestamp {
        self.event.time
    }

    fn is_similar(&self, other: &Self) -> bool {
        self.key == other.key
    }

    fn to_alert(&self, repeats: u64, context: &OutputContext) -> RaisedAlert {
        let Self { key, event } = self;
        let process = &event.process;
        let (limit, problem) = key.limit.name_and_problem();
        let rule = InternalRule::CaptureLimitReached;
        let message = format!(
            "{rule}. Process {} {problem}, so rules may miss what it does.",
            process.key.pid
        );

        let mut fields = vec![
            text("limit", limit),
            number("n_evts", repeats.max(1)),
            number("proc.pid", process.key.pid),
            text("proc.name", &process.name),
            text("proc.exepath", &process.exe_path),
            text("user.name", &process.user.name),
        ];
        let cgroup = (key.limit == Limit::Cgroup).then_some(&process.cgroup);
        let opened = event.fd.as_ref().map(|fd| &fd.name);
        let opened = opened.filter(|_| key.limit == Limit::UnknownFile);
        if let Some(path) = cgroup.or(opened).or(event.truncated_path()) {
            fields.push(text("path", path));
        }
        if let Some(container) = &process.container {
            fields.push(text("container.id", &container.id));
        }

        let priority = key.limit.priority();
        let mut alert =
            internal_alert::alert(context, rule, priority, &message, fields, event.time);
        if key.limit.is_routine() {
            // With an origin, every login or service that runs a build would get its own incident.
            alert.processes = process.summarize(&event.lineage);
        } else {
            add_context(&mut alert, event, context);
        }
        RaisedAlert::new(alert, event)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tiercel_agent_capture::kernel_event::Exit;
    use tiercel_detection::event::{EventContext, Process, SyscallInterface, Trust, User, kinds};

    use super::*;

    fn exec(cgroup: &str, uid: u32, program: &str) -> Event {
        Event {
            number: 1,
            time: Timestamp(1),
            cpu: 0,
            kind: kinds::EXECVE,
            via: SyscallInterface::Syscall,
            trust: Trust::Kernel,
            thread_id: 1,
            virtual_thread_id: 1,
            process: Arc::new(Process {
                cgroup: cgroup.into(),
                exe_path: program.into(),
                user: Arc::new(User {
                    id: uid,
                    ..User::default()
                }),
                ..Process::default()
            }),
            lineage: Arc::default(),
            result: Some(0),
            parameters: Vec::new(),
            fd: None,
            dns: None,
            path_aliases: Vec::new(),
            context: EventContext::default(),
            capture_details: None,
        }
    }

    #[test]
    fn decoys_and_floods_are_bounded_and_do_not_mask_others() {
        let context = OutputContext::new("web-1".into(), jiff::tz::TimeZone::UTC);
        let mut reporter = LimitReporter::default();
        let mut alerts = |limit, cgroup: &str, uid, program: &str| {
            reporter.report(limit, &exec(cgroup, uid, program), &context);
            reporter.take_alerts(None, &context).len()
        };

        let programs = ["gcc", "gcc", "curl"];
        let counts = programs.map(|program| alerts(Limit::Arguments, "/ci.service", 0, program));
        assert_eq!(counts, [1, 0, 1]);

        let fake_containers = (0..1000_u32).map(|id| {
            let cgroup = format!("/user.slice/user-7.slice/user@7.service/docker-{id:064}.scope");
            alerts(Limit::Arguments, &cgroup, id, "curl")
        });
        assert_eq!(fake_containers.sum::<usize>(), 5);
        assert_eq!(alerts(Limit::Arguments, "/web.service", 0, "curl"), 1);

        let units = (0..1000).map(|id| alerts(Limit::Path, &format!("/{id}.service"), 0, "sh"));
        assert_eq!(units.sum::<usize>(), 25);
        assert_eq!(alerts(Limit::Cgroup, "/web.service", 0, "sh"), 1);

        let summaries = reporter.finish(None, &context);
        let repeats = summaries
            .iter()
            .map(|alert| alert.field("n_evts").unwrap().to_string());
        assert_eq!(Vec::from_iter(repeats), ["1", "995", "975"]);
    }

    #[test]
    fn process_evictions_are_reported() {
        let context = OutputContext::new("web-1".into(), jiff::tz::TimeZone::UTC);
        let mut reporter = LimitReporter::default();
        let captured = KernelEventData::Exit(Exit::default());
        let counts = [0, 1, 1].map(|evicted| {
            reporter.check(&exec("/", 0, "sh"), &captured, evicted, &context);
            reporter.take_alerts(None, &context).len()
        });
        assert_eq!(counts, [0, 1, 0]);
        assert!(reporter.finish(None, &context).is_empty());
    }
}
