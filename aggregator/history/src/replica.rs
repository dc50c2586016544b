//! The history as one of several copies: it fills its gaps from the other members, and compares itself with them.
//!
//! Members store the same alerts at the same positions, but in other blocks, and their retention removes different ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiercel_state::{ArchiveAlert, ArchiveCursor};

use crate::HistoryError;
use crate::block::Block;
use crate::record::Span;
use crate::store::Store;

/// Limit for a response with more than one block.
const RESPONSE_BYTES: u64 = 4 << 20;

/// Limit for encoded alerts in one page for an archive, in bytes.
const ARCHIVE_PAGE_BYTES_MAX: usize = 2 << 20;
/// A page for more than a thousand alerts has this much for each: twice the usual size.
const ARCHIVE_ALERT_BYTES: usize = 2 << 10;

/// The other members of the cluster.
pub trait Members: Send + Sync {
    /// Their node IDs.
    fn others(&self) -> Vec<u64>;

    /// Returns what [`History::respond`](crate::History::respond) of this member returns, or why it has not responded.
    fn ask(&self, node: u64, request: Bytes) -> impl Future<Output = Result<Bytes, String>> + Send;

    /// Runs work that waits for the disk.
    fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + Send;
}

/// New variants must be appended: members of two releases talk to each other.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Request {
    /// The oldest block that overlaps the span. This and the next yield `None` if the member has not applied it yet.
    OldestBlock(Span),
    /// The newest blocks that overlap the span, oldest first.
    NewestBlocks(Span),
    /// The [`digest`] of the span; none if alerts of it are missing or were removed.
    Digest(Span),
}

/// The result of one attempt to fill gaps. The texts say what the history lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Repair {
    /// There is no gap.
    Complete,
    Copied {
        missing: String,
        bytes: u64,
    },
    /// A member that may have the alerts does not respond.
    Waiting {
        missing: String,
        reason: String,
    },
    /// No member has the alerts.
    Lost {
        missing: String,
    },
}

/// What a pass over the blocks has found so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Check {
    /// Where the last checked block ends.
    pub through: ArchiveCursor,
    /// The first difference that the retention does not explain.
    pub difference: Option<String>,
    /// The members that have not responded, and why. The pass does not ask them again.
    pub failures: BTreeMap<u64, String>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct ArchivePage {
    /// The alerts, oldest first.
    pub alerts: Vec<ArchiveAlert>,
    /// The last of them.
    pub through: Option<ArchiveCursor>,
    /// Whether more alerts may follow at once.
    pub is_full: bool,
}

/// The history of this node, with access to those of the others.
#[derive(Debug, Clone)]
pub struct Replica<M> {
    pub(crate) store: Arc<Store>,
    pub(crate) members: M,
}

impl<M: Members> Replica<M> {
    /// Copies a few megabytes into the newest gap for which another member has alerts.
    pub async fn repair(&self) -> Result<Repair, HistoryError> {
        let gaps = self.on_store(Store::gaps).await;
        let Some(missing) = Span::describe(&gaps) else {
            return Ok(Repair::Complete);
        };
        let mut failure = None;
        // A member that hangs would cost a timeout for each gap.
        let mut others = self.members.others();
        for gap in gaps.into_iter().rev() {
            let mut found: Vec<Arc<Block>> = Vec::new();
            for node in others.clone() {
                match self
                    .ask_for_blocks(node, Request::NewestBlocks(gap), gap)
                    .await
                {
                    // Another member may have evicted less.
                    Ok(Some(blocks))
                        if !blocks.is_empty() && blocks.iter().all(|block| block.is_complete()) =>
                    {
                        found = blocks;
                        break;
                    }
                    Ok(Some(blocks)) if found.is_empty() => found = blocks,
                    Ok(Some(_)) => {}
                    Ok(None) => failure = Some(not_applied(node)),
                    Err(reason) => {
                        others.retain(|other| *other != node);
                        failure = Some(reason);
                    }
                }
            }
            if !found.is_empty() {
                let bytes = found.iter().map(|block| block.length).sum();
                self.on_store(move |store| store.fill_gaps(&found)).await?;
                return Ok(Repair::Copied { missing, bytes });
            }
        }
        Ok(match failure {
            Some(reason) => Repair::Waiting { missing, reason },
            None => Repair::Lost { missing },
        })
    }

    /// Verifies the next block of a pass, and compares it with the other members. Returns false if there is none.
    pub async fn check_next(&self, check: &mut Check) -> Result<bool, HistoryError> {
        let after = check.through;
        let verify = move |store: &Store| {
            // The last block grows, so it is not checked again for its new alerts.
            let Some(block) = store
                .blocks()
                .into_iter()
                .find(|it| it.span().after >= after && it.span().through > after)
            else {
                return Ok(None);
            };
            block.read(|reader| reader.verify())?;
            // The alert that remains after others were removed must be on each member that has removed none.
            let newest = block
                .summary
                .ends
                .filter(|_| !block.is_complete())
                .map(|(_, through)| Span {
                    after: ArchiveCursor {
                        number: through.number.saturating_sub(1),
                        ..through
                    },
                    through,
                });
            let span = newest.unwrap_or(block.span());
            let own = if block.summary.rows == 0 {
                None
            } else {
                digest(&[&block], span)?
            };
            Ok(Some((block.span().through, span, own)))
        };
        let Some((through, span, own)) = self.on_store(verify).await? else {
            return Ok(false);
        };
        check.through = through;
        let mut others = self.members.others();
        others.retain(|node| own.is_some() && !check.failures.contains_key(node));
        for node in others {
            match self
                .ask::<Option<(u64, u64)>>(node, Request::Digest(span))
                .await
            {
                Ok(Some(other)) if Some(other) != own && check.difference.is_none() => {
                    let alerts = Span::describe(&[span]).unwrap_or_default();
                    let difference = format!(
                        "it has {alerts}, but node {node} has {} other ones",
                        other.0
                    );
                    tracing::warn!(difference, "history differs from that of another member");
                    check.difference = Some(difference);
                }
                Ok(_) => {}
                Err(reason) => drop(check.failures.insert(node, reason)),
            }
        }
        Ok(true)
    }

    /// Returns the next alerts after a position, also those that only other members have. Fails rather than skipping a gap
    /// for which a member that does not respond may have alerts.
    pub async fn read_after(
        &self,
        mut after: ArchiveCursor,
        alerts_max: usize,
    ) -> Result<ArchivePage, HistoryError> {
        let (blocks, gaps) = self.on_store(|store| (store.blocks(), store.gaps())).await;
        let head = blocks.last().map_or(after, |block| block.span().through);
        while after < head {
            let mut page = PageBuilder {
                span: Span {
                    after,
                    through: head,
                },
                alerts_max,
                alerts: BTreeMap::new(),
            };
            let blocks = blocks.clone();
            page = self.members.blocking(move || page.add(&blocks)).await?;
            let mut failure = None;
            for node in self.members.others() {
                if page.is_complete() {
                    break;
                }
                match self
                    .ask_for_blocks(node, Request::OldestBlock(page.span), page.span)
                    .await
                {
                    Ok(None) => failure = Some(not_applied(node)),
                    Ok(Some(blocks)) => {
                        page.span.through = blocks
                            .iter()
                            .fold(page.span.through, |end, it| end.min(it.span().through));
                        page = self.members.blocking(move || page.add(&blocks)).await?;
                    }
                    Err(reason) => failure = Some(reason),
                }
            }
            let gap = gaps
                .iter()
                .find(|gap| gap.overlaps(page.span))
                .filter(|_| !page.is_complete());
            if let Some((gap, reason)) = gap.zip(failure) {
                page.alerts.retain(|cursor, _| *cursor <= gap.after);
                if page.alerts.is_empty() {
                    let missing = Span::describe(&[*gap]).unwrap_or_default();
                    return Err(HistoryError::Unavailable {
                        reason: format!("waiting for {missing}: {reason}"),
                    });
                }
            }
            if let Some(through) = page.alerts.keys().next_back().copied() {
                let is_full = page.span.through < head || page.alerts.len() >= alerts_max;
                return Ok(ArchivePage {
                    alerts: page.alerts.into_values().collect(),
                    through: Some(through),
                    is_full,
                });
            }
            after = page.span.through;
        }
        Ok(ArchivePage::default())
    }

    async fn on_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> T {
        let store = Arc::clone(&self.store);
        self.members.blocking(move || work(&store)).await
    }

    async fn ask<T: DeserializeOwned>(&self, node: u64, request: Request) -> Result<T, String> {
        let request = postcard::to_stdvec(&request).expect("numbers can be encoded");
        let response = self.members.ask(node, request.into()).await;
        let decoded = response
            .and_then(|bytes| postcard::from_bytes(&bytes).map_err(|error| error.to_string()));
        decoded.map_err(|error| format!("failed to ask node {node}: {error}"))
    }

    async fn ask_for_blocks(
        &self,
        node: u64,
        request: Request,
        span: Span,
    ) -> Result<Option<Vec<Arc<Block>>>, String> {
        let Some(blocks) = self.ask::<Option<Vec<Bytes>>>(node, request).await? else {
            return Ok(None);
        };
        let blocks = blocks.into_iter().map(|it| Block::decode(it).map(Arc::new));
        let blocks: Vec<_> = blocks
            .collect::<Result<_, _>>()
            .map_err(|it| format!("node {node} sent a damaged block: {it}"))?;
        let is_valid = blocks.iter().all(|block| block.span().overlaps(span))
            && blocks.is_sorted_by(|left, right| left.span().through <= right.span().after);
        if is_valid {
            Ok(Some(blocks))
        } else {
            Err(format!("node {node} sent other alerts than requested"))
        }
    }
}

fn not_applied(node: u64) -> String {
    format!("node {node} has not applied these alerts yet")
}

/// The first alerts of a span, from the blocks of several members.
struct PageBuilder {
    /// It ends where the page has to end.
    span: Span,
    alerts_max: usize,
    alerts: BTreeMap<ArchiveCursor, ArchiveAlert>,
}

impl PageBuilder {
    fn add(mut self, blocks: &[Arc<Block>]) -> Result<Self, HistoryError> {
        let bytes_max =
            ARCHIVE_PAGE_BYTES_MAX.max(self.alerts_max.saturating_mul(ARCHIVE_ALERT_BYTES)) as u64;
        let (mut count, mut bytes) = (0, 0);
        for block in blocks {
            if !block.span().overlaps(self.span) {
                continue;
            }
            let alerts = block.read(|reader| {
                let mut rows = Vec::new();
                for (row, entry) in (0..).zip(reader.entries()?) {
                    if self.span.contains(entry.cursor) {
                        rows.push(row);
                        (count, bytes) = (count + 1, bytes + entry.size);
                        if count >= self.alerts_max || bytes >= bytes_max {
                            self.span.through = entry.cursor;
                        }
                    }
                }
                reader.alerts(&rows)
            })?;
            // The next attempt knows the gap.
            let damaged = || HistoryError::Unavailable {
                reason: "a block of the history is damaged".to_owned(),
            };
            self.alerts.extend(alerts.ok_or_else(damaged)?);
        }
        let last = self.alerts.keys().nth(self.alerts_max.saturating_sub(1));
        self.span.through = last.map_or(self.span.through, |last| self.span.through.min(*last));
        self.alerts.retain(|cursor, _| self.span.contains(*cursor));
        Ok(self)
    }

    fn is_complete(&self) -> bool {
        self.alerts.len() as u64 >= self.span.alerts()
    }
}

/// Returns the blocks of a span if they have all its alerts.
fn whole(blocks: &[Arc<Block>], span: Span) -> Option<Vec<&Block>> {
    let blocks: Vec<&Block> = blocks
        .iter()
        .map(|block| &**block)
        .filter(|block| block.span().overlaps(span))
        .collect();
    let is_whole = blocks.first()?.span().after <= span.after
        && blocks.last()?.span().through >= span.through
        && blocks
            .is_sorted_by(|left, right| left.span().through.number == right.span().after.number)
        && blocks.iter().all(|block| block.is_complete());
    is_whole.then_some(blocks)
}

/// Returns the number of alerts in the span and a sum of their IDs and positions; `None` if a block is damaged.
fn digest(blocks: &[&Block], span: Span) -> Result<Option<(u64, u64)>, HistoryError> {
    let (mut count, mut sum) = (0, 0_u64);
    for block in blocks {
        let Some(alerts) = block.read(|it| Ok(it.cursors()?.into_iter().zip(it.id_hashes()?)))?
        else {
            return Ok(None);
        };
        for (cursor, id) in alerts.filter(|(cursor, _)| span.contains(*cursor)) {
            (count, sum) = (
                count + 1,
                sum.wrapping_add(cursor.number.wrapping_mul(id.into()) ^ cursor.log_index),
            );
        }
    }
    Ok(Some((count, sum)))
}

/// Responds to the request of another member.
pub(crate) fn respond(store: &Store, request: &[u8]) -> Result<Bytes, String> {
    let request = postcard::from_bytes(request)
        .map_err(|error| format!("failed to decode request: {error}"))?;
    let mut blocks = store.blocks();
    let head = blocks
        .last()
        .map(|block| block.span().through)
        .unwrap_or_default();
    let failed = |error: HistoryError| tiercel_proto::error::Chain(&error).to_string();
    let encoded = |result: postcard::Result<Vec<u8>>| {
        result.map(Bytes::from).map_err(|error| error.to_string())
    };
    let (span, bytes_max) = match request {
        Request::Digest(span) => {
            let digest = whole(&blocks, span).map_or(Ok(None), |blocks| digest(&blocks, span));
            return encoded(postcard::to_stdvec(&digest.map_err(failed)?));
        }
        Request::OldestBlock(span) => (span, 1),
        Request::NewestBlocks(span) => {
            blocks.reverse();
            (span, RESPONSE_BYTES)
        }
    };
    let (mut found, mut bytes) = (BTreeMap::new(), 0);
    for block in blocks
        .iter()
        .filter(|block| block.span().overlaps(span) && block.span().after < block.span().through)
    {
        if bytes > 0 && bytes + block.length > bytes_max {
            break;
        }
        if let Some(encoded) = block.read(|reader| reader.verify()).map_err(failed)? {
            bytes += block.length;
            found.insert(block.span(), encoded);
        }
    }
    let is_applied =
        !found.is_empty() || head >= span.through || head.number == span.through.number;
    encoded(postcard::to_stdvec(
        &is_applied.then(|| found.into_values().collect::<Vec<_>>()),
    ))
}
