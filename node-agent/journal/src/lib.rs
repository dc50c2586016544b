//! The journal is the agent's record of process activity, whether or not a rule matched.
//!
//! The journal is stored on the node, in the spool's record format. An origin's entries are sent to
//! the cluster only after it raises a *warning*: an alert with priority Warning or higher. They
//! then become the *activity* of that origin's incident. Activity is queued behind pending alerts,
//! so it never arrives before the incident is opened.
//!
//! ```text
//! detection ─► Recorder ─► queue ─► "journal" thread ─► Store (files) ◄─ search
//!                                           └─► Follower ─► uplink
//! ```
//!
//! [`Journal::start`] takes a [`JournalConfig`]. Write through a [`Recorder`], and read with
//! [`search()`] or [`read_excerpt`].
//!
//! `recorder.rs` selects events on the detection thread and does little else. `writer.rs` runs the
//! thread that turns them into entries (`entry.rs`). `store.rs` manages the files, `quotas.rs`
//! divides the space among origins, `follower.rs` decides what to send, and `backlog.rs` finds an
//! origin's activity from before its first warning. `temporary_files.rs` folds short-lived files
//! into counts.
//!
//! A [`Tracer`] derives an incident's lineage (`lineage/`) by replaying entries (`replay.rs`).
//! `facts.rs` and `root.rs` determine what is recorded for it.
//!
//! Overflow policy: detection never blocks on the journal. Entries that can't be recorded or sent
//! are counted and replaced by a `GAP` entry.

mod backlog;
mod config;
mod entry;
mod excerpt;
mod facts;
mod follower;
mod lineage;
mod observation;
mod outline;
mod quotas;
mod recorder;
mod replay;
mod root;
mod search;
mod store;
mod temporary_files;
#[cfg(test)]
mod tests;
mod writer;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use metrics::Counter;
use tiercel_agent_enrich::Hashes;
use tiercel_agent_host::health::{Check, report_problem};
use tiercel_agent_host::metrics::counter_with;
use tiercel_agent_uplink::UplinkHandle;
use tiercel_alert::Redactor;

pub use config::JournalConfig;
pub use entry::{
    describe_container, have_same_origin, mask_secrets, process_origin, stable_origin,
};
pub use excerpt::read_excerpt;
pub use lineage::{Lineage, Member, OtherProcess, Tracer};
pub use recorder::{Recorder, Trigger};
pub use replay::Snapshot;
pub use search::search;
pub use store::Reader;

/// If the journal thread makes no progress for this long, we assume that the disk is hung.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The agent components that the journal depends on.
#[derive(Debug, Default)]
pub struct Dependencies {
    /// Masks secrets, unless redaction is disabled.
    pub redactor: Option<Redactor>,

    /// Sends activity to the cluster. `None` if no aggregators are configured.
    pub uplink: Option<UplinkHandle>,
}

/// The running journal.
#[derive(Debug, Clone)]
pub struct Journal {
    queue: Arc<recorder::Queue>,
    status: Arc<writer::Status>,
    hashes: Arc<Hashes>,
    reader: Reader,
}

impl Journal {
    /// Starts the journal thread. Only that thread opens files, so a failed or hung disk doesn't
    /// block startup.
    ///
    /// # Errors
    /// Fails if the thread can't be spawned.
    pub fn start(config: &JournalConfig, dependencies: Dependencies) -> io::Result<Self> {
        let journal = Self {
            queue: Arc::default(),
            status: Arc::default(),
            hashes: Arc::new(Hashes::for_journal()),
            reader: Reader::new(config),
        };
        let writer = writer::Writer::new(
            config,
            dependencies,
            &journal.queue,
            &journal.status,
            &journal.hashes,
        );
        std::thread::Builder::new()
            .name("journal".to_owned())
            .spawn(move || writer.run())?;
        Ok(journal)
    }

    /// Returns a recorder for use on the detection thread.
    pub fn recorder(&self) -> Recorder {
        Recorder::new(Arc::clone(&self.queue), Arc::clone(&self.hashes))
    }

    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Returns everything that has been recorded, or `None` if the journal thread doesn't answer in
    /// time.
    pub fn snapshot(&self, timeout: Duration) -> Option<Snapshot> {
        let unwritten = self.queue.request_unwritten().recv_timeout(timeout).ok()?;
        Some(Snapshot {
            reader: self.reader.clone(),
            unwritten,
        })
    }

    /// Updates the health component. Journal problems only degrade the agent, because alerts don't
    /// depend on the journal.
    pub fn report_health(&self) {
        let problem = if self.status.time_since_last_round() > STALL_TIMEOUT {
            Some("the journal is stalled and is not recording; check its disk".to_owned())
        } else {
            self.status.problem()
        };
        report_problem(Check::Journal, problem);
    }

    /// Flushes the remaining entries and waits for the thread to stop. Never returns if the disk is
    /// hung.
    pub async fn stop(&self) {
        self.queue.close();
        self.status.stopped().await;
    }
}

/// Returns the counter for entries that were lost for `reason`.
fn lost_entries(reason: &'static str) -> Counter {
    counter_with(
        "tiercel_agent_journal_entries_lost_total",
        "Journal entries that were not recorded or not sent, by reason.",
        &[("reason", reason)],
    )
}
