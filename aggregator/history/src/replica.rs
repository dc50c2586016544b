//! The history as one of several copies: it fills its gaps from the other members, and compares
//! itself with them.
//!
//! All members store the same alerts at the same positions. But they divide them into blocks
//! differently, and their retention removes different alerts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiercel_alert::Timestamp;
use tiercel_proto::AlertId;
use tiercel_state::{ArchiveAlert, ArchiveCursor};

use crate::block::Block;
use crate::record::{HistoryAlert, Span};
use crate::store::{Content, Store};
use crate::{Backend as _, Filter, HistoryError, RespondError};

/// Limit for a response with more than one block.
const RESPONSE_BYTES: u64 = 4 << 20;

/// Limit for encoded alerts in one page for an archive, in bytes.
const ARCHIVE_PAGE_BYTES_MAX: usize = 2 << 20;
/// The bytes per alert that a page may have if that exceeds [`ARCHIVE_PAGE_BYTES_MAX`]. This is
/// twice the size of a usual alert.
const ARCHIVE_ALERT_BYTES: usize = 2 << 10;

/// How often a lookup checks whether the writer has taken the queued alerts.
const WRITER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The other members of the cluster.
pub trait Members: Send + Sync {
    /// Why a request to a member failed.
    type Error: std::fmt::Display + Send;

    /// Returns the node IDs of the other members.
    fn others(&self) -> Vec<u64>;

    /// Sends a request to a member. Returns the result of its
    /// [`History::respond`](crate::History::respond), or why it has not responded.
    fn ask(
        &self,
        node: u64,
        request: Bytes,
    ) -> impl Future<Output = Result<Bytes, Self::Error>> + Send;

    /// Runs work that waits for the disk.
    fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + Send;
}

/// A request to another member. New variants must be appended, because members of two releases talk
/// to each other.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Request {
    /// The oldest block that overlaps the span, or `None` if the member has not applied the span
    /// yet.
    OldestBlock(Span),
    /// The newest blocks that overlap the span, oldest first, or `None` if the member has not
    /// applied the span yet.
    NewestBlocks(Span),
    /// The [`Digest`] of the span, or `None` if the member lacks some of its alerts.
    Digest(Span),
}

/// Sums up the alerts of a span, so that two members can compare them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Digest {
    alerts: u64,
    /// A sum of the IDs and positions of the alerts.
    sum: u64,
}

/// A block of this node that was verified, and what to compare with the other members.
struct Verified {
    /// Where the block ends.
    through: ArchiveCursor,
    /// The part of the block that is compared.
    span: Span,
    /// `None` if the block is empty or damaged.
    digest: Option<Digest>,
}

/// The result of one attempt to fill gaps. The texts say what the history lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Repair {
    /// There is no gap.
    Complete,
    /// Some of the missing alerts were copied from another member.
    Copied { missing: String, bytes: u64 },
    /// A member that may have the alerts does not respond.
    Waiting { missing: String, reason: String },
    /// No member has the alerts.
    Lost { missing: String },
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

/// The next alerts for an archive.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ArchivePage {
    /// The alerts, oldest first.
    pub alerts: Vec<ArchiveAlert>,
    /// The position of the last alert.
    pub through: Option<ArchiveCursor>,
    /// Whether more alerts may follow at once.
    pub is_full: bool,
}

/// Whether the history of a node has an alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lookup {
    Found,
    /// The cluster has not stored the alert, or the retention has removed it.
    Absent,
    /// The history has a gap, or cannot be read.
    Unknown,
}

/// The history of this node, with access to the histories of the other members.
#[derive(Debug, Clone)]
pub struct Replica<M> {
    pub(crate) store: Arc<Store>,
    pub(crate) members: M,
}

impl<M: Members> Replica<M> {
    /// Looks for the alert with this ID and time among all alerts that this node has applied.
    pub async fn look_up(&self, id: AlertId, time: Timestamp) -> Lookup {
        let applied = self.store.queue.latest();
        while self.on_store(move |store| store.awaits(applied)).await {
            tokio::time::sleep(WRITER_POLL_INTERVAL).await;
        }

        let permit = self.store.lookups.clone().acquire_owned().await;
        self.on_store(move |store| {
            // The search keeps its permit even if the caller stops waiting.
            let _permit = permit;
            look_up(store, id, time)
        })
        .await
    }

    /// Copies a few megabytes into the newest gap for which another member has alerts.
    pub async fn repair(&self) -> Result<Repair, HistoryError> {
        let gaps = self.on_store(Store::gaps).await;
        let Some(missing) = Span::describe(&gaps) else {
            return Ok(Repair::Complete);
        };

        let mut failure = None;
        let mut others = self.members.others();
        for gap in gaps.into_iter().rev() {
            let found = self.find_blocks(gap, &mut others, &mut failure).await;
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

    /// Asks `others` for the newest blocks of a gap. Prefers blocks from which no alert was
    /// evicted.
    ///
    /// If a member cannot help yet, `failure` gets the reason. A member that does not respond is
    /// removed from `others`, because it would cost another timeout for each gap.
    async fn find_blocks(
        &self,
        gap: Span,
        others: &mut Vec<u64>,
        failure: &mut Option<String>,
    ) -> Vec<Arc<Block>> {
        let mut found = Vec::new();
        for node in others.clone() {
            let response = self
                .ask_for_blocks(node, Request::NewestBlocks(gap), gap)
                .await;
            match response {
                Ok(Some(blocks)) => {
                    if !blocks.is_empty() && blocks.iter().all(|block| block.is_complete()) {
                        return blocks;
                    }
                    if found.is_empty() {
                        found = blocks;
                    }
                }
                Ok(None) => *failure = Some(not_applied(node)),
                Err(reason) => {
                    others.retain(|other| *other != node);
                    *failure = Some(reason);
                }
            }
        }
        found
    }

    /// Verifies the next block of a pass, and compares it with the other members. Returns false if
    /// the pass has reached its end.
    pub async fn check_next(&self, check: &mut Check) -> Result<bool, HistoryError> {
        let after = check.through;
        let Some(own) = self
            .on_store(move |store| verify_next(store, after))
            .await?
        else {
            return Ok(false);
        };
        check.through = own.through;

        // An empty or damaged block has no digest to compare.
        if own.digest.is_none() {
            return Ok(true);
        }

        let mut others = self.members.others();
        others.retain(|node| !check.failures.contains_key(node));
        for node in others {
            let response = self
                .ask::<Option<Digest>>(node, Request::Digest(own.span))
                .await;
            match response {
                // Only the first difference is reported. A member that lacks alerts of the span
                // sends no digest.
                Ok(Some(other)) if Some(other) != own.digest && check.difference.is_none() => {
                    let alerts = Span::describe(&[own.span]).unwrap_or_default();
                    let difference = format!(
                        "it has {alerts}, but node {node} has {} other ones",
                        other.alerts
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

    /// Returns the next alerts after a position, including alerts that only other members have.
    ///
    /// Fails at a gap if a member does not respond: that member may have the alerts, so they must
    /// not be skipped.
    pub async fn read_after(
        &self,
        mut after: ArchiveCursor,
        alerts_max: usize,
    ) -> Result<ArchivePage, HistoryError> {
        let (blocks, gaps) = self.on_store(|store| (store.blocks(), store.gaps())).await;
        let head = blocks.last().map_or(after, |block| block.span().through);

        // A span is the range of positions that excludes `after` and includes `through`. Each page
        // first spans everything up to `head`, the end of this node's history. `add` shortens that
        // span if the page gets full, and `complete_page` adds alerts from the other members.
        while after < head {
            let page = PageBuilder {
                span: Span {
                    after,
                    through: head,
                },
                alerts_max,
                alerts: BTreeMap::new(),
            };
            let blocks = blocks.clone();
            let page = self.members.blocking(move || page.add(&blocks)).await?;
            let (mut page, failure) = self.complete_page(page).await?;

            // If a member may still have the alerts of a gap, the page ends before that gap.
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

            // No member has alerts in the span of the page, so it is skipped.
            after = page.span.through;
        }
        Ok(ArchivePage::default())
    }

    /// Adds the alerts of the other members to a page until it is complete. Also returns the reason
    /// if a member could not help.
    async fn complete_page(
        &self,
        mut page: PageBuilder,
    ) -> Result<(PageBuilder, Option<String>), HistoryError> {
        let mut failure = None;
        for node in self.members.others() {
            if page.is_complete() {
                break;
            }

            let response = self
                .ask_for_blocks(node, Request::OldestBlock(page.span), page.span)
                .await;
            match response {
                Ok(Some(blocks)) => {
                    // The member sends only one block. It may have later alerts too, so the page
                    // must not reach further.
                    for block in &blocks {
                        page.span.through = page.span.through.min(block.span().through);
                    }
                    page = self.members.blocking(move || page.add(&blocks)).await?;
                }
                Ok(None) => failure = Some(not_applied(node)),
                Err(reason) => failure = Some(reason),
            }
        }
        Ok((page, failure))
    }

    async fn on_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> T {
        let store = Arc::clone(&self.store);
        self.members.blocking(move || work(&store)).await
    }

    async fn ask<T: DeserializeOwned>(&self, node: u64, request: Request) -> Result<T, String> {
        let request =
            postcard::to_stdvec(&(self.store.content, request)).expect("numbers can be encoded");
        let response = self.members.ask(node, request.into()).await;
        let decoded = response
            .map_err(|error| error.to_string())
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
        let blocks = blocks
            .into_iter()
            .map(|bytes| Block::decode(bytes).map(Arc::new));
        let blocks: Vec<_> = blocks
            .collect::<Result<_, _>>()
            .map_err(|error| format!("node {node} sent a damaged block: {error}"))?;

        let is_valid = blocks.iter().all(|block| block.span().overlaps(span))
            && blocks.is_sorted_by(|left, right| left.span().through <= right.span().after);
        if is_valid {
            Ok(Some(blocks))
        } else {
            Err(format!("node {node} sent other alerts than requested"))
        }
    }
}

fn look_up(store: &Store, id: AlertId, time: Timestamp) -> Lookup {
    let mut found = match store.find(&[id], &Filter::default()) {
        Ok(found) => found,
        Err(error) => {
            tracing::warn!(%id, %error, "failed to look up alert in the history");
            return Lookup::Unknown;
        }
    };

    match found.pop().and_then(HistoryAlert::into_archive_alert) {
        Some(stored) if stored.alert.time == time => Lookup::Found,
        Some(_) => Lookup::Absent,
        None if store.unavailable().is_empty() => Lookup::Absent,
        None => Lookup::Unknown,
    }
}

/// Verifies the first block after a position. Returns `None` if there is no such block.
fn verify_next(store: &Store, after: ArchiveCursor) -> Result<Option<Verified>, HistoryError> {
    // The last block keeps growing. It begins before `after` once it was checked, so it is not
    // checked again.
    let is_next = |block: &Arc<Block>| block.span().after >= after && block.span().through > after;
    let Some(block) = store.blocks().into_iter().find(is_next) else {
        return Ok(None);
    };
    block.read(|reader| reader.verify())?;

    // Members can remove different alerts for their retention. So if this block has lost alerts (it
    // is not complete), only its newest alert is compared: each member that has removed none must
    // have that alert too. A span excludes its start, so the span of that one alert begins one
    // number earlier.
    let span = match block.summary.ends {
        Some((_oldest, newest)) if !block.is_complete() => Span {
            after: ArchiveCursor {
                number: newest.number.saturating_sub(1),
                ..newest
            },
            through: newest,
        },
        Some(_) | None => block.span(),
    };

    let digest = if block.summary.rows == 0 {
        None
    } else {
        digest(&[&block], span)?
    };
    Ok(Some(Verified {
        through: block.span().through,
        span,
        digest,
    }))
}

fn not_applied(node: u64) -> String {
    format!("node {node} has not applied these alerts yet")
}

/// The first alerts of a span, from the blocks of several members.
struct PageBuilder {
    /// The span of the page. Its end moves back when the page is full.
    span: Span,
    alerts_max: usize,
    alerts: BTreeMap<ArchiveCursor, ArchiveAlert>,
}

impl PageBuilder {
    /// Adds the alerts of these blocks that are in the span of the page. If the page reaches its
    /// maximum number of alerts or bytes, its span is shortened to end at the last alert that fits.
    fn add(mut self, blocks: &[Arc<Block>]) -> Result<Self, HistoryError> {
        // The usual limit for bytes is raised if it has no room for `alerts_max` ordinary alerts.
        let bytes_max =
            ARCHIVE_PAGE_BYTES_MAX.max(self.alerts_max.saturating_mul(ARCHIVE_ALERT_BYTES)) as u64;
        let mut count = 0;
        let mut bytes = 0;

        for block in blocks {
            if !block.span().overlaps(self.span) {
                continue;
            }

            let alerts = block.read(|reader| {
                let mut rows = Vec::new();
                for (row, entry) in (0..).zip(reader.entries()?) {
                    if self.span.contains(entry.cursor) {
                        rows.push(row);
                        count += 1;
                        bytes += entry.size;

                        // Ending the span here excludes all later alerts and blocks.
                        if count >= self.alerts_max || bytes >= bytes_max {
                            self.span.through = entry.cursor;
                        }
                    }
                }
                reader.alerts(&rows)
            })?;

            // `None` means that `read` has marked the block as damaged, so the next attempt treats
            // it as a gap.
            let damaged = || HistoryError::Unavailable {
                reason: "a block of the history is damaged".to_owned(),
            };
            self.alerts.extend(alerts.ok_or_else(damaged)?);
        }

        // Together with the alerts from other members, the page can have too many.
        if let Some(last_that_fits) = self.alerts.keys().nth(self.alerts_max.saturating_sub(1)) {
            self.span.through = self.span.through.min(*last_that_fits);
        }
        self.alerts.retain(|cursor, _| self.span.contains(*cursor));
        Ok(self)
    }

    /// Whether the page has every alert that the cluster has accepted in its span.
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

/// Returns the digest of the alerts in the span, or `None` if a block is damaged.
fn digest(blocks: &[&Block], span: Span) -> Result<Option<Digest>, HistoryError> {
    let mut digest = Digest::default();
    for block in blocks {
        let alerts =
            block.read(|reader| Ok(reader.cursors()?.into_iter().zip(reader.id_hashes()?)))?;
        let Some(alerts) = alerts else {
            return Ok(None);
        };
        for (cursor, id) in alerts.filter(|(cursor, _)| span.contains(*cursor)) {
            let hash = cursor.number.wrapping_mul(id.into()) ^ cursor.log_index;
            digest.alerts += 1;
            digest.sum = digest.sum.wrapping_add(hash);
        }
    }
    Ok(Some(digest))
}

/// Responds to the request of another member.
pub(crate) fn respond(stores: &[&Store], request: &[u8]) -> Result<Bytes, RespondError> {
    let (content, request): (Content, Request) =
        postcard::from_bytes(request).map_err(RespondError::Decode)?;
    let store = stores.iter().find(|store| store.content == content);
    let store = store.ok_or(RespondError::UnknownContent)?;

    let mut blocks = store.blocks();
    let head = blocks
        .last()
        .map(|block| block.span().through)
        .unwrap_or_default();

    match request {
        Request::Digest(span) => {
            encode_response(whole(&blocks, span).map_or(Ok(None), |blocks| digest(&blocks, span)))
        }
        Request::OldestBlock(span) => encode_response(read_blocks(&blocks, span, 0, head)),
        Request::NewestBlocks(span) => {
            blocks.reverse();
            encode_response(read_blocks(&blocks, span, RESPONSE_BYTES, head))
        }
    }
}

/// Reads blocks that overlap the span, up to `bytes_max` but at least one, and returns them oldest
/// first. Returns `None` if there are none and this node, whose latest position is `head`, has not
/// applied the span yet.
fn read_blocks(
    blocks: &[Arc<Block>],
    span: Span,
    bytes_max: u64,
    head: ArchiveCursor,
) -> Result<Option<Vec<Bytes>>, HistoryError> {
    let overlapping = blocks
        .iter()
        .filter(|block| block.span().overlaps(span) && block.span().after < block.span().through);
    let mut found = BTreeMap::new();
    let mut bytes = 0;
    for block in overlapping {
        if bytes > 0 && bytes + block.length > bytes_max {
            break;
        }
        if let Some(encoded) = block.read(|reader| reader.verify())? {
            bytes += block.length;
            found.insert(block.span(), encoded);
        }
    }

    let is_applied =
        !found.is_empty() || head >= span.through || head.number == span.through.number;
    Ok(is_applied.then(|| found.into_values().collect()))
}

fn encode_response(result: Result<impl Serialize, HistoryError>) -> Result<Bytes, RespondError> {
    let response = result.map_err(RespondError::Read)?;
    postcard::to_stdvec(&response)
        .map(Bytes::from)
        .map_err(RespondError::Encode)
}
