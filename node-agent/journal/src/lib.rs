//! The journal: the agent's record of what processes did, whether a rule has matched or not.
//!
//! The journal stays on the node. Only the entries of an origin that has raised a warning are sent to
//! the cluster, where they become the *activity* of its incident.
//!
//! ```text
//! detection ─► Recorder ─► queue ─► thread "journal" ─► Store (files) ◄─ search, for `requests`
//!                                           └─► Follower ─► uplink
//! ```
//!
//! [`Journal::start`] takes a [`JournalConfig`]. Write through a [`Recorder`], and read with [`search()`].
//!
//! `recorder.rs` picks events on the thread of detection, and does little else. `writer.rs` is the
//! thread that turns them into entries (`entry.rs`). `store.rs` has the files, `shares.rs` divides
//! them among the origins, `follower.rs` decides what is sent, and `backlog.rs` finds what an origin did before its
//! first warning.
//!
//! Overflow policy: detection never waits for the journal. What cannot be recorded or sent is counted,
//! and leaves an entry of the kind `GAP`.

mod backlog;
mod config;
mod entry;
mod follower;
mod recorder;
mod search;
mod shares;
mod store;
#[cfg(test)]
mod tests;
mod writer;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use metrics::Counter;
use tiercel_agent_enrich::Hashes;
use tiercel_agent_host::health::report_problem;
use tiercel_agent_host::metrics::counter_with;
use tiercel_agent_uplink::UplinkHandle;
use tiercel_alert::Redactor;

pub use config::JournalConfig;
pub use entry::{have_same_origin, lasting_part, masked, origin_of};
pub use recorder::{Recorder, Trigger};
pub use search::search;
pub use store::Reader;

/// The name of the health component.
const COMPONENT: &str = "journal";

/// A thread without progress for this long waits for a disk that hangs.
const STALL_MAX: Duration = Duration::from_secs(10);

/// What the journal needs of the rest of the agent.
#[derive(Debug, Default)]
pub struct Dependencies {
    /// Masks secrets, unless redaction is disabled.
    pub redactor: Option<Redactor>,

    /// Sends activity; `None` without aggregators.
    pub uplink: Option<UplinkHandle>,
}

/// The running journal.
#[derive(Debug, Clone)]
pub struct Journal {
    queue: Arc<recorder::Queue>,
    status: Arc<writer::Status>,
    hashes: Arc<Hashes>,
}

impl Journal {
    /// Starts the thread of the journal. Only that thread opens files, so a disk that fails or hangs
    /// does not prevent the start.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn start(config: &JournalConfig, dependencies: Dependencies) -> io::Result<Self> {
        let journal = Self {
            queue: Arc::default(),
            status: Arc::default(),
            hashes: Arc::new(Hashes::for_journal()),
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

    /// Returns the part that runs on the thread of detection.
    pub fn recorder(&self) -> Recorder {
        Recorder::new(Arc::clone(&self.queue), Arc::clone(&self.hashes))
    }

    /// Updates the health component. The journal only degrades the agent, because no alert depends on it.
    pub fn report_health(&self) {
        let problem = if self.status.progress_age() > STALL_MAX {
            Some("the journal makes no progress and records nothing; check its disk".to_owned())
        } else {
            self.status.problem()
        };
        report_problem(COMPONENT, problem);
    }

    /// Writes the remaining entries and ends the thread. Returns when that is done, which never
    /// happens on a disk that hangs.
    pub async fn stop(&self) {
        self.queue.close();
        self.status.stopped().await;
    }
}

/// Returns the counter of the entries that are missing for a reason.
fn lost_entries(reason: &'static str) -> Counter {
    counter_with(
        "tiercel_agent_journal_entries_lost_total",
        "Entries of the journal that were not recorded or not sent, by reason.",
        &[("reason", reason)],
    )
}
