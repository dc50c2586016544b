//! History replication: backfills gaps from other members and checks that their histories agree.
//!
//! All members store the same alerts at the same positions, but block boundaries differ, and each
//! member applies retention independently.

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
use crate::store::{Store, StoreKind};
use crate::{Backend as _, Filter, HistoryError, RespondError};

/// The size limit for a multi-block response.
const RESPONSE_BYTES_MAX: u64 = 4 << 20;

/// The size limit for the encoded alerts in an [`ArchivePage`].
const ARCHIVE_PAGE_BYTES_MAX: usize = 2 << 20;
/// The per-alert size allowance, which lets a page with many alerts exceed
/// [`ARCHIVE_PAGE_BYTES_MAX`]. The allowance is twice the size of a typical alert.
const ARCHIVE_ALERT_BYTES: usize = 2 << 10;

/// How often a lookup checks whether the writer has caught up.
const WRITER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The other members of the cluster.
pub trait Members: Send + Sync {
    /// The error type for failed requests.
    type Error: std::fmt::Display + Send;

    /// Returns the other members' IDs.
    fn others(&self) -> Vec<u64>;

    /// Sends a request to a member and returns the output of its
    /// [`History::respond`](crate::History::respond).
    fn request(
        &self,
        member: u64,
        request: Bytes,
    ) -> impl Future<Output = Result<Bytes, Self::Error>> + Send;

    /// Runs a closure that blocks on disk I/O.
    fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + Send;
}

/// A request to another member. The previous release rejects a variant that it doesn't know.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Request {
    /// The oldest block that overlaps the span, or `None` if the member has not applied the span
    /// yet.
    OldestBlock(Span),
    /// The newest blocks that overlap the span, oldest first, or `None` if the member has not
    /// applied the span yet.
    NewestBlocks(Span),
    /// The span's [`Digest`], or `None` if the member is missing any of its alerts.
    Digest(Span),
}

#[derive(Serialize, Deserialize)]
struct StoreRequest {
    kind: StoreKind,
    request: Request,
}

/// A summary of a span's alerts, used to compare members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Digest {
    alerts: u64,
    /// A checksum of the alert IDs and positions.
    checksum: u64,
}

/// A verified local block, ready to be compared with other members.
struct VerifiedBlock {
    /// Where the block ends.
    through: ArchiveCursor,
    /// The part of the block to compare.
    span: Span,
    /// `None` if the block is empty or corrupt.
    digest: Option<Digest>,
}

/// The result of an attempt to repair the history by backfilling its gaps. `missing` describes the
/// gaps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepairOutcome {
    /// There are no gaps.
    Complete,
    /// Some of the missing alerts were copied from another member.
    Copied { missing: String, bytes: u64 },
    /// A member that may have the alerts isn't responding.
    Waiting { missing: String, reason: String },
    /// No member has the alerts.
    Lost { missing: String },
}

/// The progress and results of a consistency check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsistencyCheck {
    /// Where the last checked block ends.
    pub through: ArchiveCursor,
    /// The first difference from another member's history that can't be explained by retention.
    pub difference: Option<String>,
    /// The error from each failed request, by member ID. These members are skipped for the rest of
    /// the check.
    pub failures: BTreeMap<u64, String>,
}

/// A page of alerts to send to an archive.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ArchivePage {
    /// The alerts, oldest first.
    pub alerts: Vec<ArchiveAlert>,
    /// The position of the last alert.
    pub through: Option<ArchiveCursor>,
    /// Whether the page was cut short, in which case more alerts may be available immediately.
    pub is_full: bool,
}

/// The result of looking up an alert in the local history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lookup {
    Found,
    /// The alert was never stored, or retention deleted it.
    Absent,
    /// The history has a gap, or cannot be read.
    Unknown,
}

/// The local history, with access to the other members' copies.
#[derive(Debug, Clone)]
pub struct Replica<M> {
    pub(crate) store: Arc<Store>,
    pub(crate) members: M,
}

impl<M: Members> Replica<M> {
    /// Looks up an alert by ID and timestamp among the alerts that this member has applied.
    pub async fn look_up(&self, id: AlertId, time: Timestamp) -> Lookup {
        let applied = self.store.queue.latest();
        while self
            .with_store(move |store| store.is_catching_up(applied))
            .await
        {
            tokio::time::sleep(WRITER_POLL_INTERVAL).await;
        }

        let permit = self.store.lookup_permits.clone().acquire_owned().await;
        self.with_store(move |store| {
            // Hold the permit until the search finishes, even if the caller is canceled.
            let _permit = permit;
            look_up(store, id, time)
        })
        .await
    }

    /// Returns the number of the newest alert that retention has removed from the local history, or
    /// 0 if it hasn't removed any.
    pub fn removed_through(&self) -> u64 {
        self.store
            .newest_removed()
            .map_or(0, |newest| newest.number)
    }

    /// Backfills up to a few megabytes of the newest gap that another member can fill.
    pub async fn repair(&self) -> Result<RepairOutcome, HistoryError> {
        let gaps = self.with_store(Store::gaps).await;
        let Some(missing) = Span::describe(&gaps) else {
            return Ok(RepairOutcome::Complete);
        };

        let mut failure = None;
        let mut others = self.members.others();
        for gap in gaps.into_iter().rev() {
            let found = self.find_blocks(gap, &mut others, &mut failure).await;
            if !found.is_empty() {
                let bytes = found.iter().map(|block| block.length).sum();
                self.with_store(move |store| store.fill_gaps(&found))
                    .await?;
                return Ok(RepairOutcome::Copied { missing, bytes });
            }
        }

        Ok(match failure {
            Some(reason) => RepairOutcome::Waiting { missing, reason },
            None => RepairOutcome::Lost { missing },
        })
    }

    /// Requests a gap's newest blocks from `others`, preferring blocks with no evicted alerts.
    ///
    /// Sets `failure` if a request fails or a member hasn't applied the alerts yet. Members whose
    /// request fails are removed from `others` so that they don't cost a timeout for every gap.
    async fn find_blocks(
        &self,
        gap: Span,
        others: &mut Vec<u64>,
        failure: &mut Option<String>,
    ) -> Vec<Arc<Block>> {
        let mut found = Vec::new();
        for member in others.clone() {
            let response = self
                .fetch_blocks(member, Request::NewestBlocks(gap), gap)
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
                Ok(None) => *failure = Some(not_applied_reason(member)),
                Err(reason) => {
                    others.retain(|other| *other != member);
                    *failure = Some(reason);
                }
            }
        }
        found
    }

    /// Verifies the next block and compares it with the other members' histories. Returns `false`
    /// when there are no more blocks.
    pub async fn check_next(&self, check: &mut ConsistencyCheck) -> Result<bool, HistoryError> {
        let after = check.through;
        let Some(local) = self
            .with_store(move |store| verify_next(store, after))
            .await?
        else {
            return Ok(false);
        };
        check.through = local.through;

        // An empty or corrupt block has no digest to compare.
        if local.digest.is_none() {
            return Ok(true);
        }

        let mut others = self.members.others();
        others.retain(|member| !check.failures.contains_key(member));
        for member in others {
            let response = self
                .call::<Option<Digest>>(member, Request::Digest(local.span))
                .await;
            match response {
                // Report only the first difference. Members with an incomplete span don't return a
                // digest.
                Ok(Some(other)) if Some(other) != local.digest && check.difference.is_none() => {
                    let alerts = Span::describe(&[local.span]).unwrap_or_default();
                    let difference = format!(
                        "this member has {alerts}, but member {member} has a different set of \
                         alerts ({} in total)",
                        other.alerts
                    );
                    tracing::warn!(difference, "history is inconsistent with another member");
                    check.difference = Some(difference);
                }
                Ok(_) => {}
                Err(reason) => drop(check.failures.insert(member, reason)),
            }
        }
        Ok(true)
    }

    /// Returns the next page of alerts, including alerts that are only stored on other members.
    ///
    /// Fails if it reaches a gap while any member is unreachable. That member might have the
    /// missing alerts, so it isn't safe to skip them.
    pub async fn read_after(
        &self,
        mut after: ArchiveCursor,
        alerts_max: usize,
    ) -> Result<ArchivePage, HistoryError> {
        let (blocks, gaps) = self
            .with_store(|store| (store.blocks(), store.gaps()))
            .await;
        let head = blocks.last().map_or(after, |block| block.span().through);

        // Each page initially extends to `head` and is shortened once it fills up.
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

            // End the page before a gap that an unavailable member might be able to fill.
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

            // No member has any alerts in this span, so skip it.
            after = page.span.through;
        }
        Ok(ArchivePage::default())
    }

    /// Fills in a page's missing alerts from other members. Returns the page and the last error
    /// from a member, if any.
    async fn complete_page(
        &self,
        mut page: PageBuilder,
    ) -> Result<(PageBuilder, Option<String>), HistoryError> {
        let mut failure = None;
        for member in self.members.others() {
            if page.is_complete() {
                break;
            }

            let response = self
                .fetch_blocks(member, Request::OldestBlock(page.span), page.span)
                .await;
            match response {
                Ok(Some(blocks)) => {
                    // The member returns a single block but may have later alerts, so the page must
                    // not extend past this block.
                    for block in &blocks {
                        page.span.through = page.span.through.min(block.span().through);
                    }
                    page = self.members.blocking(move || page.add(&blocks)).await?;
                }
                Ok(None) => failure = Some(not_applied_reason(member)),
                Err(reason) => failure = Some(reason),
            }
        }
        Ok((page, failure))
    }

    async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> T {
        let store = Arc::clone(&self.store);
        self.members.blocking(move || work(&store)).await
    }

    async fn call<T: DeserializeOwned>(&self, member: u64, request: Request) -> Result<T, String> {
        let request = tiercel_codec::encode(&StoreRequest {
            kind: self.store.kind,
            request,
        })
        .expect("serializing integers cannot fail");
        let response = self.members.request(member, request.into()).await;
        let decoded = response
            .map_err(|error| error.to_string())
            .and_then(|bytes| tiercel_codec::decode(&bytes).map_err(|error| error.to_string()));
        decoded.map_err(|error| format!("request to member {member} failed: {error}"))
    }

    async fn fetch_blocks(
        &self,
        member: u64,
        request: Request,
        span: Span,
    ) -> Result<Option<Vec<Arc<Block>>>, String> {
        let Some(blocks) = self.call::<Option<Vec<Bytes>>>(member, request).await? else {
            return Ok(None);
        };
        let blocks = blocks
            .into_iter()
            .map(|bytes| Block::decode(bytes).map(Arc::new));
        let blocks: Vec<_> = blocks
            .collect::<Result<_, _>>()
            .map_err(|error| format!("member {member} returned a corrupt block: {error}"))?;

        let is_valid = blocks.iter().all(|block| block.span().overlaps(span))
            && blocks.is_sorted_by(|left, right| left.span().through <= right.span().after);
        if is_valid {
            Ok(Some(blocks))
        } else {
            Err(format!(
                "member {member} returned alerts that don't match the request"
            ))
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
        None if store.unavailable_spans().is_empty() => Lookup::Absent,
        None => Lookup::Unknown,
    }
}

/// Verifies the first block after a position. Returns `None` if there is no such block.
fn verify_next(store: &Store, after: ArchiveCursor) -> Result<Option<VerifiedBlock>, HistoryError> {
    // The writer's open block keeps growing, but it is only checked once. On the next call, the
    // block is skipped because its start is earlier than `after`.
    let is_next = |block: &Arc<Block>| block.span().after >= after && block.span().through > after;
    let Some(block) = store.blocks().into_iter().find(is_next) else {
        return Ok(None);
    };
    block.read(|reader| reader.verify())?;

    // Retention can remove different alerts on each member. If this block is incomplete, compare
    // only its newest alert, which any member with a complete copy must also have.
    let span = match block.summary.bounds {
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
    Ok(Some(VerifiedBlock {
        through: block.span().through,
        span,
        digest,
    }))
}

fn not_applied_reason(member: u64) -> String {
    format!("member {member} has not applied these alerts yet")
}

/// Merges blocks from multiple members into an archive page.
struct PageBuilder {
    /// The range that the page covers. Shortened when the page fills up.
    span: Span,
    alerts_max: usize,
    alerts: BTreeMap<ArchiveCursor, ArchiveAlert>,
}

impl PageBuilder {
    /// Adds the alerts from `blocks` that fall within the page's span. On reaching the count or
    /// size limit, truncates the span at the last alert that fits.
    fn add(mut self, blocks: &[Arc<Block>]) -> Result<Self, HistoryError> {
        // Leave room for at least `alerts_max` typical alerts.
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
                for (row, metadata) in (0..).zip(reader.metadata()?) {
                    if self.span.contains(metadata.cursor) {
                        rows.push(row);
                        count += 1;
                        bytes += metadata.size;

                        // Ending the span here excludes all later alerts and blocks.
                        if count >= self.alerts_max || bytes >= bytes_max {
                            self.span.through = metadata.cursor;
                        }
                    }
                }
                reader.alerts(&rows)
            })?;

            // `None` means that `read` marked the block as corrupt. The next attempt will treat it
            // as a gap.
            let corrupt = || HistoryError::Unavailable {
                reason: "history block is corrupt".to_owned(),
            };
            self.alerts.extend(alerts.ok_or_else(corrupt)?);
        }

        // Merging alerts from multiple members can push the page over its limit.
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

/// Returns the blocks that cover `span`, or `None` if any alerts are missing.
fn covering_blocks(blocks: &[Arc<Block>], span: Span) -> Option<Vec<&Block>> {
    let blocks: Vec<&Block> = blocks
        .iter()
        .map(|block| &**block)
        .filter(|block| block.span().overlaps(span))
        .collect();
    let is_covered = blocks.first()?.span().after <= span.after
        && blocks.last()?.span().through >= span.through
        && blocks
            .is_sorted_by(|left, right| left.span().through.number == right.span().after.number)
        && blocks.iter().all(|block| block.is_complete());
    is_covered.then_some(blocks)
}

/// Returns the span's digest, or `None` if a block is corrupt.
fn digest(blocks: &[&Block], span: Span) -> Result<Option<Digest>, HistoryError> {
    let mut digest = Digest::default();
    for block in blocks {
        let alerts =
            block.read(|reader| Ok(reader.cursors()?.into_iter().zip(reader.id_hashes()?)))?;
        let Some(alerts) = alerts else {
            return Ok(None);
        };
        for (cursor, id_hash) in alerts.filter(|(cursor, _)| span.contains(*cursor)) {
            let hash = cursor.number.wrapping_mul(id_hash.into()) ^ cursor.log_index;
            digest.alerts += 1;
            digest.checksum = digest.checksum.wrapping_add(hash);
        }
    }
    Ok(Some(digest))
}

/// Handles a request from another member.
pub(crate) fn respond(stores: &[&Store], request: &[u8]) -> Result<Bytes, RespondError> {
    let StoreRequest { kind, request } =
        tiercel_codec::decode(request).map_err(RespondError::Decode)?;
    let store = stores.iter().find(|store| store.kind == kind);
    let store = store.ok_or(RespondError::UnknownStore)?;

    let mut blocks = store.blocks();
    let head = blocks
        .last()
        .map(|block| block.span().through)
        .unwrap_or_default();

    match request {
        Request::Digest(span) => encode_response(
            covering_blocks(&blocks, span).map_or(Ok(None), |blocks| digest(&blocks, span)),
        ),
        Request::OldestBlock(span) => encode_response(read_blocks(&blocks, span, 0, head)),
        Request::NewestBlocks(span) => {
            blocks.reverse();
            encode_response(read_blocks(&blocks, span, RESPONSE_BYTES_MAX, head))
        }
    }
}

/// Reads up to `bytes_max` bytes of blocks that overlap `span` and returns them oldest first. The
/// first block is read even if it exceeds the limit. Returns `None` if no intact block overlaps
/// `span` and the local `head` hasn't reached the end of the span.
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
    tiercel_codec::encode(&response)
        .map(Bytes::from)
        .map_err(RespondError::Encode)
}
