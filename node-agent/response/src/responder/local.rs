//! Lists and undoes actions locally. Works without a cluster or even a running agent.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use tiercel_agent_host::clock::boot_ns;
use tiercel_config::TimeSpan;
use tiercel_proto::response::Outcome;

use super::cgroups::CgroupRoot;
use super::ledger::{Ledger, LedgerState, seconds_now};
use crate::messages::{ResponseEntry, Verdict};

pub(super) const UNDONE_LOCALLY: &str = "`tiercel-agent response undo` was run on the node";

/// A running responder undoes all its actions when it finds this file in its directory.
const REQUEST_FILE: &str = "undo-all";

const UNDO_TIMEOUT: Duration = Duration::from_secs(10);

/// A request to undo all actions. Dropping it deletes the request file, which signals completion to
/// the requester.
#[derive(Debug)]
pub(super) struct UndoRequest(PathBuf);

impl UndoRequest {
    pub(super) fn find(directory: &Path) -> Option<Self> {
        let file = directory.join(REQUEST_FILE);
        file.exists().then(|| Self(file))
    }
}

impl Drop for UndoRequest {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.0));
    }
}

fn read_ledger(directory: &Path) -> anyhow::Result<LedgerState> {
    LedgerState::read(directory)
        .with_context(|| format!("failed to read the ledger in {}", directory.display()))
}

/// Returns lines that describe the active actions and the budget.
///
/// # Errors
/// Fails if the ledger can't be read.
pub fn list(directory: &Path) -> anyhow::Result<Vec<String>> {
    let mut state = read_ledger(directory)?;
    state.prune(seconds_now());

    let mut lines = Vec::new();
    for active in &state.active {
        let record = active.record();
        let remaining =
            Duration::from_nanos(active.containment.expires_boot_ns.saturating_sub(boot_ns()));
        let remaining = TimeSpan(Duration::from_secs(remaining.as_secs()));
        let requester = &record.requester;
        lines.push(format!(
            "{:8} {}, by {requester}, expires in {remaining}",
            record.action, record.target
        ));
    }

    if lines.is_empty() {
        lines.push("nothing is paused or isolated".to_owned());
    }
    lines.push(format!("actions in the last hour: {}", state.spent.len()));
    if state.is_suspended {
        lines.push("response is suspended in the cluster".to_owned());
    }
    Ok(lines)
}

/// Undoes all actions and returns how many there were.
///
/// # Errors
/// Fails if any action is still active afterward.
pub fn undo_all(directory: &Path) -> anyhow::Result<usize> {
    let state = read_ledger(directory)?;
    let count = state.active.len() + state.held.len();
    if count == 0 {
        return Ok(0);
    }

    match Ledger::try_open(directory)? {
        Some(mut ledger) => undo_active(&mut ledger, UNDONE_LOCALLY),
        None => request_undo(directory)?,
    }
    if let Some(active) = read_ledger(directory)?.active.first() {
        bail!(
            "{} is still affected; check the agent log",
            active.record().target
        );
    }
    Ok(count)
}

fn request_undo(directory: &Path) -> anyhow::Result<()> {
    let request = UndoRequest(directory.join(REQUEST_FILE));
    fs::write(&request.0, "")
        .with_context(|| format!("failed to create {}", request.0.display()))?;

    let deadline = Instant::now() + UNDO_TIMEOUT;
    while request.0.exists() {
        if Instant::now() >= deadline {
            bail!(
                "the responder is unresponsive; kill the tiercel-respond process to undo its \
                 actions"
            );
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

/// Undoes a dead responder's actions. Returns the resulting records, along with any that the
/// responder may not have reported.
pub(crate) fn undo_abandoned(directory: &Path) -> anyhow::Result<Vec<ResponseEntry>> {
    let mut ledger = Ledger::open(directory)?;
    undo_active(&mut ledger, "the responder exited");
    Ok(take_unreported(&mut ledger))
}

/// Like [`undo_abandoned`], for an agent that starts without a responder.
pub(crate) fn undo_leftovers(directory: &Path) -> anyhow::Result<Vec<ResponseEntry>> {
    let has_leftovers = LedgerState::read(directory)
        .is_ok_and(|state| state.active.len() + state.held.len() + state.unreported.len() > 0);
    if has_leftovers && let Some(mut ledger) = Ledger::try_open(directory)? {
        undo_active(&mut ledger, "response was disabled");
        return Ok(take_unreported(&mut ledger));
    }
    Ok(Vec::new())
}

fn take_unreported(ledger: &mut Ledger) -> Vec<ResponseEntry> {
    let unreported = ledger.unreported();
    for receipt in unreported.keys() {
        ledger.confirm(*receipt);
    }
    ledger.maintain();
    unreported.into_values().collect()
}

/// Undoes all active actions. Their records remain in the ledger until they're reported.
fn undo_active(ledger: &mut Ledger, reason: &str) {
    let root = CgroupRoot::find();
    ledger.release_all(root.as_ref());
    for active in ledger.active().to_vec() {
        let verdict = Verdict::new(Outcome::Expired, reason);
        ledger.undo(active.record().clone(), verdict, root.as_ref(), 0);
    }
}
