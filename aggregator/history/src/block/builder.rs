//! Collects alerts in blocks.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use tiercel_proto::AlertId;
use tiercel_proto::view::{AlertView, ValueView, visit_processes};
use tiercel_state::{AlertOutcome, ArchiveCursor, Sender};

use super::columns::{ColumnsBuilder, INCIDENT, Property, is_hidden};
use super::values::{self, LIST, LIST_END, TEXT, UNSIGNED};
use super::{Block, Details, Summary, id_hash};
use crate::record::{Row, Span, StoredOutcome};

/// Limit for the alerts of a block. A larger block needs fewer bytes for each alert, but reading
/// one alert decompresses the whole block.
pub(crate) const ROWS_MAX: usize = 4_096;

/// Limit for the size of the alerts of a block before compression. Tags can be in two columns, and
/// even then a block must fit into a message between members.
pub(crate) const BYTES_MAX: usize = 3 << 20;

/// Limit for rows times columns, because senders choose the names of their fields.
const CELLS_MAX: usize = 256 * ROWS_MAX;

/// Turns alerts into blocks, in the order of the history.
#[derive(Debug)]
pub(crate) struct BlockWriter {
    /// The blocks that are complete.
    pub(crate) blocks: Vec<Arc<Block>>,
    open: OpenBlock,
    bytes_max: usize,
}

/// The block to which alerts are being added.
#[derive(Debug, Default)]
struct OpenBlock {
    span: Span,
    cursors: Vec<ArchiveCursor>,
    /// The senders of the alerts, each with its index in the order of appearance.
    senders: FxHashMap<Sender, usize>,
    /// Index of the sender, priority and size of each alert.
    usage: Vec<(usize, u8, usize)>,
    /// The IDs of the incidents as text, which takes long to compute for each alert.
    incident_texts: FxHashMap<AlertId, String>,
    ids: Vec<u8>,
    details: Vec<u8>,
    columns: ColumnsBuilder,
    bytes: usize,
    /// The encoded block, kept for searches until the next alert is added.
    encoded: Option<Arc<Block>>,
}

impl BlockWriter {
    /// Creates a writer for the alerts after a position. A block is complete when its alerts have
    /// about `bytes_max` before compression.
    pub(crate) fn new(after: ArchiveCursor, bytes_max: usize) -> Self {
        Self {
            blocks: Vec::new(),
            open: OpenBlock::after(after),
            bytes_max,
        }
    }

    /// The span of the block that is not complete yet.
    pub(crate) fn span(&self) -> Span {
        self.open.span
    }

    /// The positions of the alerts in the block that is not complete yet.
    pub(crate) fn cursors(&self) -> &[ArchiveCursor] {
        &self.open.cursors
    }

    /// Encodes the block that is not complete yet, with the alerts that it has now.
    pub(crate) fn open_block(&mut self) -> Arc<Block> {
        let block = self
            .open
            .encoded
            .take()
            .unwrap_or_else(|| Arc::new(self.open.encode()));
        Arc::clone(self.open.encoded.insert(block))
    }

    /// Adds the next alert, and returns it decoded. An alert that cannot be decoded becomes a gap.
    pub(crate) fn push<'a>(&mut self, row: &'a Row) -> Option<AlertView<'a>> {
        let Some(alert) = AlertView::decode(&row.body) else {
            // The alert was parsed before it was proposed, so this is a bug. It must not block
            // later alerts.
            tracing::error!(alert = %row.alert_id, "failed to decode alert, skipped");
            self.jump_to(row.cursor);
            return None;
        };

        let rows = self.open.cursors.len();
        let cells = rows * (self.open.columns.columns() + alert.fields.len());
        if rows >= ROWS_MAX || cells > CELLS_MAX || self.open.bytes >= self.bytes_max {
            self.finish_block();
        }

        self.open.push(row, &alert);
        self.extend_to(row.cursor);
        Some(alert)
    }

    /// Extends the span of the open block up to this position. Alerts in the added range that were
    /// not pushed count as removed by the retention, and not as a gap.
    pub(crate) fn extend_to(&mut self, through: ArchiveCursor) {
        self.open.span.through = through;
        self.open.encoded = None;
    }

    /// Continues after this position, and leaves a gap if alerts lie in between.
    pub(crate) fn jump_to(&mut self, after: ArchiveCursor) {
        self.finish_block();
        self.open = OpenBlock::after(after);
    }

    pub(crate) fn finish_block(&mut self) {
        let Span { after, through } = self.open.span;
        if after < through {
            let block = self.open_block();
            self.blocks.push(block);
            self.open = OpenBlock::after(through);
        }
    }
}

impl OpenBlock {
    fn after(position: ArchiveCursor) -> Self {
        Self {
            span: Span::at(position),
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
        self.ids.extend(id_hash(&row.alert_id).to_le_bytes());

        let message = alert.priority.message_of(alert.output);
        let details = Details {
            alert_id: row.alert_id,
            seen: row.seen,
            time: alert.time,
            output_start: &alert.output[..alert.output.len() - message.len()],
            outcome: StoredOutcome::of(&row.outcome),
            processes: &row.processes,
        };
        postcard::to_io(&details, &mut self.details).expect("a vector accepts all bytes");
        self.push_columns(row, alert, message);
    }

    /// Adds the searchable values of an alert as a new row to the columns of the block.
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
            values::put_texts(bytes, alert.tags.iter().copied())
        });

        // The tactics are the tags that begin with `mitre_`, without this prefix.
        let tactics = alert
            .tags
            .iter()
            .filter_map(|tag| tag.strip_prefix("mitre_"));
        columns.set(Property::Tactic, |bytes| values::put_texts(bytes, tactics));

        // Only some alerts have the following columns.
        if let AlertOutcome::Notified { receivers } = &row.outcome {
            columns.set(Property::Notified, |bytes| {
                values::put_texts(bytes, receivers.iter().map(|receiver| &**receiver))
            });
        }
        if !row.processes.is_empty() {
            // The list has the sender, and then the PID and the start time of each process.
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
                .incident_texts
                .entry(incident)
                .or_insert_with(|| incident.to_string());
            columns.set_field(INCIDENT, |bytes| values::put_text(bytes, text));
        }

        // Each output field gets a column, unless its name is reserved for internal columns.
        for (name, value) in alert.fields.iter().filter(|(name, _)| !is_hidden(name)) {
            columns.set_field(name, |bytes| match value {
                ValueView::Text(text) => values::put_text(bytes, text),
                ValueView::Other(value) => values::put(bytes, value),
            });
        }

        // The message comes last, because it refers to the values of the fields.
        columns.set_message(message);
    }

    fn encode(&self) -> Block {
        let mut senders: Vec<_> = self.senders.iter().collect();
        senders.sort_unstable_by_key(|(_, index)| **index);
        let senders: Vec<_> = senders.into_iter().map(|(sender, _)| sender).collect();
        let usage =
            postcard::to_stdvec(&(senders, &self.usage)).expect("lists have a known length");

        let ends = self
            .cursors
            .first()
            .copied()
            .zip(self.cursors.last().copied());
        let summary = Summary {
            span: self.span,
            rows: self.cursors.len() as u64,
            ends,
        };
        let cursors = super::encode_cursors(&self.cursors);
        Block::encode(
            summary,
            [&cursors, &usage, &self.ids, &self.details],
            self.columns.encode(),
        )
    }
}
