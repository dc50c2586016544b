//! Collects everything that the agent detects about itself, and converts it to alerts.

use std::fs;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};

use tiercel_agent_capture::{
    BpfObjects, SelfProtection, SelfProtectionError, SelfProtectionPrograms, pinned_signal,
};
use tiercel_agent_enrich::{Host as _, LinuxHost};
use tiercel_agent_host::clock::boot_ns;
use tiercel_agent_host::host_files::own_host_pid;
use tiercel_agent_host::internal_alert::{self, number};
use tiercel_agent_host::metrics::{counter, gauge};
use tiercel_alert::{Alert, Priority, Timestamp};
use tiercel_detection::OutputContext;
use tiercel_ebpf::self_protection::{TamperEvent, UNREPORTED_DROPPED, UNREPORTED_REPEATED};
use tracing::{error, info, warn};

use super::file_watch::{Change, FileWatch};
use super::incident::{Incident, TamperAction};
use super::incident_log::IncidentLog;
use super::offending_process::OffendingProcess;
use super::rule_writers::RuleWriters;
use super::run_marker::RunMarker;
use crate::rules::RuleWriter;

/// The mount point of the BPF file system.
const BPF_FILE_SYSTEM: &str = "/sys/fs/bpf";

/// Limit of events in one read, so that a flood cannot delay the alerts for ever. No event is left
/// behind: the ring buffer holds fewer events than this, and each new event wakes the reader again.
const EVENTS_MAX: usize = 1_024;

/// What to monitor.
#[derive(Debug)]
pub struct MonitorOptions {
    /// The BPF programs, or why they could not be loaded.
    pub(crate) programs: Result<SelfProtectionPrograms, SelfProtectionError>,
    pub files: FileWatch,
    /// Finds out which process changes the rule files.
    pub rule_writers: RuleWriters,
    /// If accesses are denied and not only reported: the files and directories to protect.
    pub enforce: Option<Vec<PathBuf>>,
    /// The directory for the run marker. Without it, a killed agent is not detected.
    pub state_directory: Option<PathBuf>,
}

/// The BPF programs and file watches of self-protection.
#[derive(Debug)]
pub struct Monitor {
    programs: SelfProtection,
    files: FileWatch,
    rule_writers: RuleWriters,
    rule_writer: Option<OffendingProcess>,
    log: IncidentLog,
    host: LinuxHost,
    marker: Option<RunMarker>,
    pinned_signal: Option<PathBuf>,
    own_parent: u32,
    dropped: u64,
    /// The alert about an unclean shutdown of the previous run.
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
            rule_writer: None,
            log: IncidentLog::default(),
            host: LinuxHost::without_environments(),
            marker: None,
            pinned_signal: None,
            own_parent: own_parent(),
            dropped: 0,
            startup_alert: None,
        };

        if let Some(directory) = options.state_directory {
            monitor.create_marker(&directory, now, context);
        }

        // Enforcement loads further BPF programs, which must be protected as the agent's own too.
        if let Some(paths) = options.enforce {
            monitor.enforce(&paths);
            monitor.programs.update_own_objects(&BpfObjects::read()?)?;
        }
        Ok(monitor)
    }

    fn enforce(&mut self, paths: &[PathBuf]) {
        let result = self.programs.enforce(paths);
        gauge(
            "tiercel_agent_self_protection_enforced",
            "1 if accesses to the agent are denied, 0 if that has failed.",
        )
        .set(u8::from(result.is_ok()));
        match result {
            Ok(()) => info!(
                "self-protection is enforced; stop the agent with its service manager to change its files"
            ),
            Err(error) => {
                error!(%error, "failed to enforce self-protection, accesses are only reported")
            }
        }
    }

    /// Writes the run marker. If the previous run was killed, creates an alert about it.
    fn create_marker(&mut self, directory: &Path, now: Timestamp, context: &OutputContext) {
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let (marker, unclean) = match RunMarker::create(directory, boot_id.trim()) {
            Ok(created) => created,
            Err(error) => {
                warn!(%error, directory = %directory.display(), "failed to write run marker: a SIGKILL will not be reported");
                return;
            }
        };

        // A BPF map records the last signal to the agent. It is pinned in the BPF file system, so
        // it outlives the agent and shows what ended the previous run. Its name includes the ID of
        // the state directory, because several agents can run on one machine.
        let pinned =
            Path::new(BPF_FILE_SYSTEM).join(format!("tiercel_agent_{}", marker.directory_id()));
        let boot_offset_ns = now.0.saturating_sub(boot_ns());
        let signal = pinned_signal(&pinned).and_then(|event| self.incident(&event, boot_offset_ns));

        self.marker = Some(marker);
        // The map of this run takes the place of the previous run's.
        drop(fs::remove_file(&pinned));
        match self.programs.pin_last_signal(&pinned) {
            Ok(()) => self.pinned_signal = Some(pinned),
            Err(error) => {
                let error = format!("{:#}", anyhow::Error::new(error));
                info!(
                    error,
                    "failed to pin a BPF map: the sender of a SIGKILL will be unknown"
                );
            }
        }

        self.startup_alert = unclean.map(|unclean| unclean.alert(signal.as_ref(), now, context));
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
            if let Some(incident) = self.incident(&event, boot_offset_ns)
                && !incident.is_orderly_stop()
            {
                alerts.extend(self.log.add(incident, context));
            }
        }

        self.update_rule_writer();
        for change in self.files.changes() {
            let incident = self.file_incident(change, now);
            alerts.extend(self.log.add(incident, context));
        }
        alerts
    }

    /// Converts an event of the BPF programs. `boot_offset_ns` is the time of the boot, in
    /// nanoseconds since the Unix epoch.
    fn incident(&mut self, event: &TamperEvent, boot_offset_ns: u64) -> Option<Incident> {
        let mut process = OffendingProcess::from_kernel(&event.actor);
        let from_manager = process.is_manager(self.own_parent);
        process.complete(Some(event.actor.started_boot_ns), &mut self.host);
        Some(Incident {
            time: Timestamp(boot_offset_ns + event.boot_ns),
            action: TamperAction::from_kernel(event, from_manager)?,
            process,
            is_denied: event.result < 0,
        })
    }

    /// Describes the process with this ID. fanotify reports only the ID, and a short command has
    /// exited by now. For that case, the BPF programs store the last program that each process
    /// executed.
    fn process_with_id(&mut self, pid: u32) -> OffendingProcess {
        let executed = self.programs.executed(pid);
        let mut process = executed.map_or_else(
            || OffendingProcess::unknown(pid),
            |actor| OffendingProcess::from_kernel(&actor),
        );
        process.complete(None, &mut self.host);
        process
    }

    fn update_rule_writer(&mut self) {
        if let Some(pid) = self.rule_writers.last() {
            self.rule_writer = Some(self.process_with_id(pid));
        }
    }

    /// Returns the last process that has changed a rule file since the previous call. From now on,
    /// `paths` are watched.
    pub(super) fn take_rule_writer(&mut self, paths: &[PathBuf]) -> Option<RuleWriter> {
        self.rule_writers.watch(paths);
        self.update_rule_writer();
        self.rule_writer.take().map(|process| RuleWriter {
            description: process.to_string(),
            fields: process.fields(),
        })
    }

    fn file_incident(&mut self, change: Change, now: Timestamp) -> Incident {
        let process = self.process_with_id(change.pid);
        let action = TamperAction::File {
            path: change.path,
            change: change.verb,
            is_spool: change.is_spool,
        };
        Incident {
            time: now,
            action,
            process,
            is_denied: false,
        }
    }

    /// Records a heartbeat in the run marker.
    pub(super) fn beat(&self) {
        if let Some(Err(error)) = self.marker.as_ref().map(RunMarker::beat) {
            warn!(%error, "failed to update run marker");
        }
    }

    /// Registers new threads and BPF objects of the agent, and returns the alerts that are due.
    pub(super) fn check(
        &mut self,
        now: Timestamp,
        context: &OutputContext,
    ) -> Result<Vec<Alert>, SelfProtectionError> {
        let mut alerts = self.read_events(now, context);
        alerts.extend(self.log.expire(now, context));

        let objects = BpfObjects::read()?;
        self.programs.update_own_objects(&objects)?;
        let description = "Runs of BPF programs that the kernel skipped, because they had been interrupted on that CPU.";
        counter("tiercel_agent_bpf_runs_skipped_total", description).absolute(objects.skipped_runs);

        // The BPF programs count the events that they could not report, since the start. Only the
        // increase since the previous check causes an alert.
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
            "Self-protection events not reported because the process had caused many similar ones.",
        )
        .absolute(self.programs.unreported(UNREPORTED_REPEATED)?);
        Ok(alerts)
    }

    /// Removes the run marker, because this is a clean shutdown, and returns the remaining alerts.
    pub(super) fn finish(&mut self, now: Timestamp, context: &OutputContext) -> Vec<Alert> {
        if let Some(Err(error)) = self.marker.take().map(RunMarker::remove) {
            warn!(%error, "failed to remove run marker: the next start will report an unclean shutdown");
        }
        if let Some(pinned) = self.pinned_signal.take() {
            drop(fs::remove_file(pinned));
        }
        let mut alerts = self.read_events(now, context);
        alerts.extend(self.log.finish(context));
        alerts
    }

    /// Returns descriptors that are readable when there are events. The spool is not included,
    /// because the agent itself writes to it all the time; its changes are read with each
    /// heartbeat.
    pub(super) fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        std::iter::once(self.programs.as_fd())
            .chain(self.files.descriptors())
            .collect()
    }
}

/// Returns the alert about dropped events or alerts of self-protection.
pub(super) fn drop_alert(count: u64, what: &str, now: Timestamp, context: &OutputContext) -> Alert {
    const RULE: &str = "Tiercel internal: self-protection overloaded";
    let message =
        format!("{RULE}. So many processes accessed the agent that {count} {what} were dropped.");
    internal_alert::alert(
        context,
        RULE,
        Priority::Critical,
        &message,
        vec![number("n_drops", count)],
        now,
    )
}

/// Returns the ID of the agent's parent on the host.
fn own_parent() -> u32 {
    let agent = LinuxHost::without_environments().process(own_host_pid());
    agent.map_or_else(std::os::unix::process::parent_id, |agent| agent.parent_pid)
}
