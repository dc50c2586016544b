//! Lists and undoes actions on the node itself, without a cluster and even without an agent.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use tiercel_agent_host::clock::boot_ns;
use tiercel_config::TimeSpan;
use tiercel_proto::response::Outcome;

use super::cgroups::CgroupRoot;
use super::ledger::{Content, Ledger, seconds_now};
use crate::messages::{Entry, Verdict};

pub(super) const UNDONE_LOCALLY: &str = "`tiercel-agent response undo` was run on the node";

/// A running responder undoes all its actions when it finds this file in its directory.
const REQUEST_FILE: &str = "undo-all";

const UNDO_TIMEOUT: Duration = Duration::from_secs(10);

/// A request to undo all actions. Dropping it tells the one who has asked that this was done.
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

fn read(directory: &Path) -> anyhow::Result<Content> {
    Content::read(directory)
        .with_context(|| format!("failed to read the ledger in {}", directory.display()))
}

/// Returns lines that describe the active actions and the budget.
///
/// # Errors
/// If the ledger cannot be read.
pub fn list(directory: &Path) -> anyhow::Result<Vec<String>> {
    let mut content = read(directory)?;
    content.forget_until(seconds_now());

    let mut lines = Vec::new();
    for active in &content.active {
        let record = &active.entry.record;
        let remaining = Duration::from_nanos(active.ends_boot_ns.saturating_sub(boot_ns()));
        let remaining = TimeSpan(Duration::from_secs(remaining.as_secs()));
        let requester = &record.requester;
        lines.push(format!(
            "{:8} {}, by {requester}, ends in {remaining}",
            record.action, record.target
        ));
    }

    if lines.is_empty() {
        lines.push("nothing is paused or isolated".to_owned());
    }
    lines.push(format!("actions in the last hour: {}", content.spent.len()));
    if content.is_suspended {
        lines.push("response is suspended in the cluster".to_owned());
    }
    Ok(lines)
}

/// Undoes all actions, and returns their number.
///
/// # Errors
/// If an action is still active afterwards.
pub fn undo_all(directory: &Path) -> anyhow::Result<usize> {
    let count = read(directory)?.active.len();
    if count == 0 {
        return Ok(0);
    }

    match Ledger::try_open(directory)? {
        Some(mut ledger) => undo_in(&mut ledger, UNDONE_LOCALLY),
        None => ask_responder(directory)?,
    }
    if let Some(active) = read(directory)?.active.first() {
        bail!(
            "{} is still affected; see the log of the agent",
            active.entry.record.target
        );
    }
    Ok(count)
}

fn ask_responder(directory: &Path) -> anyhow::Result<()> {
    let request = UndoRequest(directory.join(REQUEST_FILE));
    fs::write(&request.0, "")
        .with_context(|| format!("failed to create {}", request.0.display()))?;

    let deadline = Instant::now() + UNDO_TIMEOUT;
    while request.0.exists() {
        if Instant::now() >= deadline {
            bail!(
                "the responder does not answer; kill the process tiercel-respond, which undoes its actions"
            );
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

/// Undoes the actions of a responder that has died. Returns all records that it may not have reported.
pub(crate) fn undo_abandoned(directory: &Path) -> anyhow::Result<Vec<Entry>> {
    let mut ledger = Ledger::open(directory)?;
    undo_in(&mut ledger, "the responder has ended");

    let unreported = ledger.unreported();
    for receipt in unreported.keys() {
        ledger.confirm(*receipt);
    }
    ledger.maintain();
    Ok(unreported.into_values().collect())
}

/// Ends the pauses of an earlier responder, for an agent that starts none.
pub fn undo_leftovers(directory: &Path) -> anyhow::Result<()> {
    let has_leftovers = Content::read(directory).is_ok_and(|content| !content.active.is_empty());
    if has_leftovers && let Some(mut ledger) = Ledger::try_open(directory)? {
        tracing::warn!("undoing the actions of an earlier responder");
        undo_in(&mut ledger, "response was switched off");
    }
    Ok(())
}

/// The records stay in the ledger, from which the next responder reports them.
fn undo_in(ledger: &mut Ledger, reason: &str) {
    let root = CgroupRoot::find();
    for active in ledger.active().to_vec() {
        let verdict = Verdict::new(Outcome::Undone, reason);
        ledger.undo(active.entry.record, verdict, root.as_ref(), 0);
    }
}
