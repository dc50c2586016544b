//! Batches alerts into blocks.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use tiercel_proto::AlertId;
use tiercel_proto::view::{AlertView, ValueView, visit_processes};
use tiercel_state::{AlertOutcome, ArchiveCursor, Sender};

use super::columns::{ColumnsBuilder, INCIDENT, Property, is_internal_field};
use super::values::{self, LIST, LIST_END, TEXT, UNSIGNED};
use super::{Block, Details, Summary, id_hash};
use crate::record::{Row, Span, StoredOutcome};

/// Maximum number of alerts per block. Larger blocks compress better, but reading one alert
/// decompresses the whole block.
pub(crate) const ROWS_MAX: usize = 4_096;

/// Uncompressed size at which a block is considered full. A block must fit in a single message
/// between members, so this leaves room for MITRE tags being stored twice (as tags and as tactics).
pub(crate) const BYTES_MAX: usize = 3 << 20;

/// Maximum number of cells (rows times columns) per block. Senders control field names, so the
/// number of columns is otherwise unbounded.
const CELLS_MAX: usize = 256 * ROWS_MAX;

/// Packs alerts into blocks in history order.
#[derive(Debug)]
pub(crate) struct BlockWriter {
    /// Finished blocks.
    pub(crate) blocks: Vec<Arc<Block>>,
    open: OpenBlock,
    pub(crate) bytes_max: usize,
}

/// The block currently being filled.
#[derive(Debug, Default)]
struct OpenBlock {
    format: u32,
    span: Span,
    removed_through: Option<ArchiveCursor>,
    cursors: Vec<ArchiveCursor>,
    /// Maps each sender to its index, in order of first appearance.
    senders: FxHashMap<Sender, usize>,
    /// Each alert's sender index, priority and size.
    usage: Vec<(usize, u8, usize)>,
    /// Caches formatted incident IDs, which are expensive to format for every alert.
    incident_id_cache: FxHashMap<AlertId, String>,
    id_hashes: Vec<u8>,
    details: Vec<u8>,
    columns: ColumnsBuilder,
    bytes: usize,
    /// The encoded block, cached for searches until the next alert is added.
    encoded: Option<Arc<Block>>,
}

impl BlockWriter {
    /// Creates a writer for the alerts that follow `after`. Each block is finished at roughly
    /// `bytes_max` uncompressed bytes.
    pub(crate) fn new(after: ArchiveCursor, bytes_max: usize) -> Self {
        Self {
            blocks: Vec::new(),
            open: OpenBlock::new(crate::format::initial(), after),
            bytes_max,
        }
    }

    pub(crate) fn format(&self) -> u32 {
        self.open.format
    }

    /// Starts a new block if `format` is newer than the open block's.
    pub(crate) fn raise_format(&mut self, format: u32) {
        if format > self.format() {
            self.finish_block();
            self.open = OpenBlock::new(format, self.span().through);
        }
    }

    /// Returns the open block's span.
    pub(crate) fn span(&self) -> Span {
        self.open.span
    }

    /// Returns the cursors of the alerts in the open block.
    pub(crate) fn cursors(&self) -> &[ArchiveCursor] {
        &self.open.cursors
    }

    /// Returns an encoded snapshot of the open block.
    pub(crate) fn open_block(&mut self) -> Arc<Block> {
        let block = self
            .open
            .encoded
            .take()
            .unwrap_or_else(|| Arc::new(self.open.encode()));
        Arc::clone(self.open.encoded.insert(block))
    }

    /// Appends an alert and returns its decoded form. An alert that can't be decoded is skipped,
    /// leaving a gap.
    pub(crate) fn push<'a>(&mut self, row: &'a Row) -> Option<AlertView<'a>> {
        let Some(alert) = AlertView::decode(&row.body) else {
            // The alert was parsed before it was added to the Raft log, so a failure here is a bug.
            // Skip the alert so that later alerts are still stored.
            tracing::error!(alert = %row.alert_id, "skipping alert that failed to decode");
            self.jump_to(row.cursor);
            return None;
        };

        let rows = self.open.cursors.len();
        let cells = rows * (self.open.columns.column_count() + alert.fields.len());
        if rows >= ROWS_MAX || cells > CELLS_MAX || self.open.bytes >= self.bytes_max {
            self.finish_block();
        }

        self.open.push(row, &alert);
        self.extend_to(row.cursor);
        Some(alert)
    }

    /// Extends the open block's span to `through`. Alerts in that range that weren't pushed are
    /// treated as removed by retention, not as a gap.
    pub(crate) fn extend_to(&mut self, through: ArchiveCursor) {
        self.open.span.through = through;
        self.open.encoded = None;
    }

    /// Records the newest alert that retention removed.
    pub(crate) fn mark_removed(&mut self, newest: Option<ArchiveCursor>) {
        self.open.removed_through = self.open.removed_through.max(newest);
        self.open.encoded = None;
    }

    /// Starts a new block for the alerts that follow `after`, leaving a gap for any skipped alerts.
    pub(crate) fn jump_to(&mut self, after: ArchiveCursor) {
        self.finish_block();
        self.open = OpenBlock::new(self.format(), after);
    }

    pub(crate) fn finish_block(&mut self) {
        let Span { after, through } = self.open.span;
        if after < through {
            let block = self.open_block();
            self.blocks.push(block);
            self.open = OpenBlock::new(self.format(), through);
        }
    }
}

impl OpenBlock {
    fn new(format: u32, after: ArchiveCursor) -> Self {
        Self {
            format,
            span: Span::at(after),
            ..Self::default()
        }
    }

    fn push(&mut self, row: &Row, alert: &AlertView<'_>) {
        let sender = self.senders.get(&row.sender).copied().unwrap_or_else(|| {
            self.senders.insert(row.sender.clone(), self.senders.len());
            self.senders.len() - 1
        });
        self.usage
            .push((sender, alert.priority.number(), row.size()));
        self.bytes += row.size();
        self.cursors.push(row.cursor);
        self.id_hashes.extend(id_hash(&row.alert_id).to_le_bytes());

        let message = alert.priority.strip_output_prefix(alert.output);
        let details = Details {
            alert_id: row.alert_id,
            seen: row.seen,
            time: alert.time,
            output_prefix: tiercel_alert::truncate(
                alert.output,
                alert.output.len() - message.len(),
            ),
            outcome: StoredOutcome::from_outcome(&row.outcome),
            processes: &row.processes,
        };
        postcard::to_extend(&details, &mut self.details).expect("writing to a Vec cannot fail");
        self.push_columns(row, alert, message);
    }

    /// Appends an alert's searchable values to the block's columns.
    fn push_columns(&mut self, row: &Row, alert: &AlertView<'_>, message: &str) {
        let columns = &mut self.columns;
        columns.add_row();

        for (property, text) in [
            (Property::Rule, alert.rule),
            (Property::Source, alert.source),
            (Property::Hostname, alert.hostname),
            (Property::Outcome, row.outcome.name()),
        ] {
            columns.set(property, |bytes| values::put_text(bytes, text));
        }

        // A value is a type byte followed by text, so the priority is written as a digit.
        columns.set(Property::Priority, |bytes| {
            bytes.extend([UNSIGNED, b'0' + alert.priority.number()])
        });
        columns.set(Property::Fingerprint, |bytes| {
            values::put_display(bytes, TEXT, row.fingerprint)
        });
        columns.set(Property::Tags, |bytes| {
            values::put_text_list(bytes, alert.tags.iter().copied())
        });

        let tactics = alert
            .tags
            .iter()
            .filter_map(|tag| tag.strip_prefix("mitre_"));
        columns.set(Property::Tactic, |bytes| {
            values::put_text_list(bytes, tactics)
        });

        // Only some alerts have the following columns.
        if let AlertOutcome::Notified { receivers } = &row.outcome {
            columns.set(Property::Notified, |bytes| {
                values::put_text_list(bytes, receivers.iter().map(|receiver| &**receiver))
            });
        }
        if !row.processes.is_empty() {
            // The list contains the sender, followed by each process's PID and start time.
            columns.set(Property::Processes, |bytes| {
                bytes.push(LIST);
                values::put_text(bytes, &row.sender.name);
                visit_processes(&row.processes, |numbers| {
                    for number in numbers {
                        values::put_integer(bytes, UNSIGNED, number);
                    }
                });
                bytes.push(LIST_END);
            });
        }
        if let Some(incident) = row.incident {
            let text = self
                .incident_id_cache
                .entry(incident)
                .or_insert_with(|| incident.to_string());
            columns.set_field(INCIDENT, |bytes| values::put_text(bytes, text));
        }

        // Each output field gets a column, unless its name is reserved for internal columns.
        for (name, value) in alert
            .fields
            .iter()
            .filter(|(name, _)| !is_internal_field(name))
        {
            columns.set_field(name, |bytes| match value {
                ValueView::Text(text) => values::put_text(bytes, text),
                ValueView::Other(value) => values::put(bytes, value),
            });
        }

        // Set the message last because it references field values.
        columns.set_message(message);
    }

    fn encode(&self) -> Block {
        let mut senders: Vec<_> = self.senders.iter().collect();
        senders.sort_unstable_by_key(|(_, index)| **index);
        let senders: Vec<_> = senders.into_iter().map(|(sender, _)| sender).collect();
        let usage = postcard::to_vec(&(senders, &self.usage)).expect("usage list should serialize");

        let bounds = self
            .cursors
            .first()
            .copied()
            .zip(self.cursors.last().copied());
        let summary = Summary {
            format: self.format,
            span: self.span,
            rows: self.cursors.len() as u64,
            bounds,
            removed_through: self.removed_through,
        };
        let cursors = super::encode_cursors(&self.cursors);
        Block::encode(
            summary,
            [&cursors, &usage, &self.id_hashes, &self.details],
            self.columns.encode(),
        )
    }
}
