//! Collects self-protection events from all sources and turns them into alerts.

use std::fs;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};

use tiercel_agent_capture::{
    BpfObjects, Repair, SelfProtection, SelfProtectionError, SelfProtectionPrograms, pinned_signal,
};
use tiercel_agent_enrich::{Host as _, LinuxHost};
use tiercel_agent_host::clock::boot_ns;
use tiercel_agent_host::health::{Check, report_problem};
use tiercel_agent_host::host_files::own_host_pid;
use tiercel_agent_host::internal_alert::{self, number};
use tiercel_agent_host::metrics::{counter, gauge};
use tiercel_alert::{Alert, InternalRule, Priority, Timestamp};
use tiercel_detection::OutputContext;
use tiercel_ebpf::self_protection::{TamperEvent, UNREPORTED_DROPPED, UNREPORTED_RATE_LIMITED};
use tracing::{error, info, warn};

use super::alert_limiter::AlertLimiter;
use super::file_watch::{Change, FileWatch};
use super::offending_process::OffendingProcess;
use super::repair;
use super::rule_writers::RuleWriterWatch;
use super::run_marker::RunMarker;
use super::tamper::{TamperAction, TamperAttempt};
use crate::rules::RuleWriter;

const BPFFS_MOUNT: &str = "/sys/fs/bpf";

/// Maximum number of events per read, so that a flood can't delay alerts forever. Stopping at the
/// limit is safe: the ring buffer holds fewer events than this, so any that remain arrived during
/// the read and will trigger another wakeup.
const EVENTS_MAX: usize = 1_024;

/// Options for [`Monitor::start`].
#[derive(Debug)]
pub struct MonitorOptions {
    /// The BPF programs, or why they could not be loaded.
    pub(crate) programs: Result<SelfProtectionPrograms, SelfProtectionError>,
    pub files: FileWatch,
    /// Tracks which process modifies the rule files.
    pub rule_writers: RuleWriterWatch,
    /// The paths to protect in enforcing mode, or `None` to only report tampering.
    pub enforce: Option<Vec<PathBuf>>,
    /// The directory for the [`RunMarker`]. If `None`, unclean shutdowns go undetected.
    pub state_directory: Option<PathBuf>,
}

/// Owns the self-protection BPF programs and file watches.
#[derive(Debug)]
pub struct Monitor {
    programs: SelfProtection,
    files: FileWatch,
    rule_writers: RuleWriterWatch,
    last_rule_writer: Option<OffendingProcess>,
    limiter: AlertLimiter,
    host: LinuxHost,
    marker: Option<RunMarker>,
    signal_pin_path: Option<PathBuf>,
    own_parent_pid: u32,
    dropped: u64,
    /// Whether enforcement worked at the last check. `None` unless it started.
    is_enforced: Option<bool>,
    /// The pending alert, if the previous run didn't shut down cleanly.
    startup_alert: Option<Alert>,
}

impl Monitor {
    /// Attaches the BPF programs and starts watching files.
    ///
    /// # Errors
    /// If a BPF program cannot be loaded.
    pub fn start(
        options: MonitorOptions,
        now: Timestamp,
        context: &OutputContext,
    ) -> Result<Self, SelfProtectionError> {
        options.files.start();
        let mut monitor = Self {
            programs: SelfProtection::attach(options.programs?)?,
            files: options.files,
            rule_writers: options.rule_writers,
            last_rule_writer: None,
            limiter: AlertLimiter::default(),
            host: LinuxHost::without_environments(),
            marker: None,
            signal_pin_path: None,
            own_parent_pid: own_parent_pid(),
            dropped: 0,
            is_enforced: None,
            startup_alert: None,
        };

        if let Some(directory) = options.state_directory {
            monitor.create_marker(&directory, now, context);
        }

        // Enforcement loads additional BPF programs, which need protecting too.
        if let Some(paths) = options.enforce {
            monitor.enforce(&paths);
            monitor.programs.update_own_objects(&BpfObjects::read()?)?;
        }
        Ok(monitor)
    }

    fn enforce(&mut self, paths: &[PathBuf]) {
        let result = self.programs.enforce(paths);
        self.is_enforced = result.is_ok().then_some(true);
        set_enforced_gauge(result.is_ok());
        match result {
            Ok(()) => info!(
                "self-protection is enforced; stop the agent with its service manager to change its files"
            ),
            Err(error) => {
                error!(%error, "failed to enforce self-protection; tampering will be reported but not blocked")
            }
        }
    }

    /// Returns an alert if enforcement has stopped working since the last check.
    fn check_enforcement(&mut self, now: Timestamp, context: &OutputContext) -> Option<Alert> {
        const PROBLEM: &str = "tampering is no longer blocked; check that the \
             `kernel.ftrace_enabled` sysctl is 1, and restart the agent";

        let was_enforced = self.is_enforced?;
        let is_enforced = self.programs.is_enforced();
        self.is_enforced = Some(is_enforced);
        set_enforced_gauge(is_enforced);
        let problem = (!is_enforced).then(|| PROBLEM.to_owned());
        report_problem(Check::SelfProtection, problem);

        (was_enforced && !is_enforced).then(|| {
            let rule = InternalRule::EnforcementStopped;
            let message = format!(
                "{rule}. The kernel stopped running the agent's BPF LSM programs, so {PROBLEM}."
            );
            internal_alert::alert(context, rule, Priority::Critical, &message, Vec::new(), now)
        })
    }

    /// Writes the run marker. If the previous run didn't shut down cleanly, creates an alert about
    /// it.
    fn create_marker(&mut self, directory: &Path, now: Timestamp, context: &OutputContext) {
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let (marker, unclean_shutdown) = match RunMarker::create(directory, boot_id.trim()) {
            Ok(created) => created,
            Err(error) => {
                warn!(%error, directory = %directory.display(), "failed to write run marker: a SIGKILL will not be reported");
                return;
            }
        };

        // A BPF map records the last signal sent to the agent. The map is pinned in bpffs so that
        // it outlives the agent, and the next run can see what killed this one. The pin path
        // includes the state directory's ID, because several agents can share a host.
        let pin_path =
            Path::new(BPFFS_MOUNT).join(format!("tiercel_agent_{}", marker.directory_id()));
        let boot_offset_ns = now.0.saturating_sub(boot_ns());
        let signal = pinned_signal(&pin_path)
            .and_then(|event| self.attempt_from_event(&event, boot_offset_ns));

        self.marker = Some(marker);
        // Replace the previous run's map.
        drop(fs::remove_file(&pin_path));
        match self.programs.pin_last_signal(&pin_path) {
            Ok(()) => self.signal_pin_path = Some(pin_path),
            Err(error) => {
                let error = format!("{:#}", anyhow::Error::new(error));
                info!(
                    error,
                    "failed to pin a BPF map: the sender of a SIGKILL will be unknown"
                );
            }
        }

        self.startup_alert =
            unclean_shutdown.map(|unclean| unclean.alert(signal.as_ref(), now, context));
    }

    /// Returns the alerts for all events since the last call.
    pub(super) fn read_events(&mut self, now: Timestamp, context: &OutputContext) -> Vec<Alert> {
        // The clocks are read once, so that the timestamps of all events are comparable.
        let boot_offset_ns = now.0.saturating_sub(boot_ns());
        let mut alerts: Vec<Alert> = self.startup_alert.take().into_iter().collect();

        for _ in 0..EVENTS_MAX {
            let Some(event) = self.programs.next_event() else {
                break;
            };
            if let Some(attempt) = self.attempt_from_event(&event, boot_offset_ns)
                && !attempt.is_orderly_stop()
            {
                alerts.extend(self.limiter.add(attempt, context));
            }
        }

        self.update_rule_writer();
        for change in self.files.changes() {
            let attempt = self.attempt_from_file_change(change, now);
            alerts.extend(self.limiter.add(attempt, context));
        }
        alerts
    }

    /// Converts a BPF event. `boot_offset_ns` is the boot time in nanoseconds since the Unix epoch.
    fn attempt_from_event(
        &mut self,
        event: &TamperEvent,
        boot_offset_ns: u64,
    ) -> Option<TamperAttempt> {
        let mut process = OffendingProcess::from_kernel(&event.actor);
        let from_manager = process.is_manager(self.own_parent_pid);
        process.enrich(Some(event.actor.started_boot_ns), &mut self.host);
        Some(TamperAttempt {
            time: Timestamp(boot_offset_ns + event.boot_ns),
            action: TamperAction::from_kernel(event, from_manager)?,
            process,
            is_denied: event.result < 0,
        })
    }

    /// Looks up a process that fanotify reported by PID. A short-lived command will have exited by
    /// now, so this starts from the BPF programs' record of the process's last exec.
    fn process_by_pid(&mut self, pid: u32) -> OffendingProcess {
        let last_exec = self.programs.last_exec(pid);
        let mut process = last_exec.map_or_else(
            || OffendingProcess::unknown(pid),
            |actor| OffendingProcess::from_kernel(&actor),
        );
        process.enrich(None, &mut self.host);
        process
    }

    fn update_rule_writer(&mut self) {
        if let Some(pid) = self.rule_writers.last_writer() {
            self.last_rule_writer = Some(self.process_by_pid(pid));
        }
    }

    /// Returns the last process to modify a rule file since the previous call, and switches to
    /// watching `paths`.
    pub(super) fn take_rule_writer(&mut self, paths: &[PathBuf]) -> Option<RuleWriter> {
        self.rule_writers.watch(paths);
        self.update_rule_writer();
        self.last_rule_writer.take().map(|process| RuleWriter {
            description: process.to_string(),
            fields: process.fields(),
        })
    }

    fn attempt_from_file_change(&mut self, change: Change, now: Timestamp) -> TamperAttempt {
        let process = self.process_by_pid(change.pid);
        let action = TamperAction::File {
            path: change.path,
            verb: change.verb,
            is_spool: change.is_spool,
        };
        TamperAttempt {
            time: now,
            action,
            process,
            is_denied: false,
        }
    }

    /// Records a heartbeat in the run marker.
    pub(super) fn heartbeat(&self) {
        if let Some(Err(error)) = self.marker.as_ref().map(RunMarker::heartbeat) {
            warn!(%error, "failed to update run marker");
        }
    }

    /// Registers the agent's new threads and BPF objects, and returns any alerts that are due.
    pub(super) fn check(
        &mut self,
        now: Timestamp,
        context: &OutputContext,
    ) -> Result<Vec<Alert>, SelfProtectionError> {
        let mut alerts = self.read_events(now, context);
        alerts.extend(self.limiter.expire(now, context));
        alerts.extend(self.check_enforcement(now, context));
        if let Some(marker) = &mut self.marker {
            marker.refresh_limits();
        }

        let objects = BpfObjects::read()?;
        let restored = self.programs.update_own_objects(&objects)?;
        if restored > 0 {
            alerts.push(repair::alert(Repair::Maps(restored), now, context));
        }

        let description = "BPF program runs that the kernel skipped because an interrupted run was still active \
             on the same CPU.";
        counter("tiercel_agent_bpf_runs_skipped_total", description).absolute(objects.skipped_runs);

        // The BPF drop counter is cumulative, so alert only on the increase since the last check.
        let dropped = self.programs.unreported(UNREPORTED_DROPPED)?;
        if dropped > self.dropped {
            alerts.push(drop_alert(dropped - self.dropped, "events", now, context));
        }
        self.dropped = dropped;

        counter(
            "tiercel_agent_self_protection_events_dropped_total",
            "Self-protection events dropped because the ring buffer was full.",
        )
        .absolute(dropped);
        counter(
            "tiercel_agent_self_protection_events_repeated_total",
            "Self-protection events suppressed because the same process caused many similar \
             events.",
        )
        .absolute(self.programs.unreported(UNREPORTED_RATE_LIMITED)?);
        Ok(alerts)
    }

    /// Removes the run marker to record a clean shutdown, and returns the remaining alerts.
    pub(super) fn finish(&mut self, now: Timestamp, context: &OutputContext) -> Vec<Alert> {
        if let Some(Err(error)) = self.marker.take().map(RunMarker::remove) {
            warn!(%error, "failed to remove run marker: the next run will report an unclean shutdown");
        }
        if let Some(pin_path) = self.signal_pin_path.take() {
            drop(fs::remove_file(pin_path));
        }
        let mut alerts = self.read_events(now, context);
        alerts.extend(self.limiter.finish(context));
        alerts
    }

    /// Returns the file descriptors to poll for events. The spool is excluded because the agent
    /// writes to it constantly; its changes are read on each heartbeat instead.
    pub(super) fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        std::iter::once(self.programs.as_fd())
            .chain(self.files.descriptors())
            .collect()
    }
}

/// Builds the alert for dropped self-protection events or alerts.
pub(super) fn drop_alert(count: u64, noun: &str, now: Timestamp, context: &OutputContext) -> Alert {
    let rule = InternalRule::SelfProtectionOverloaded;
    let message =
        format!("{rule}. Dropped {count} {noun} because too many processes accessed the agent.");
    internal_alert::alert(
        context,
        rule,
        Priority::Critical,
        &message,
        vec![number("n_drops", count)],
        now,
    )
}

fn set_enforced_gauge(is_enforced: bool) {
    let description = "1 if self-protection is enforced, 0 if enforcement failed or stopped.";
    gauge("tiercel_agent_self_protection_enforced", description).set(u8::from(is_enforced));
}

/// Returns the host PID of the agent's parent.
fn own_parent_pid() -> u32 {
    let agent = LinuxHost::without_environments().process(own_host_pid());
    agent.map_or_else(std::os::unix::process::parent_id, |agent| agent.parent_pid)
}
