//! A summary of a segment's alerts, from which retention decides what to remove.

use std::sync::{Arc, Weak};

use tiercel_state::UnixMillis;

use crate::HistoryError;
use crate::block::Block;
use crate::evidence::Evidence;
use crate::holds::Holds;
use crate::quotas::Usage;
use crate::record::Span;

#[derive(Debug, Default)]
pub(crate) struct Inventory {
    /// All alerts, including evidence.
    pub(crate) usage: Usage,
    pub(crate) evidence: Evidence,
    /// The arrival time of the oldest alert that isn't evidence.
    pub(crate) oldest_unheld_at: Option<UnixMillis>,
}

impl Inventory {
    fn read(blocks: &[Arc<Block>], holds: &Holds) -> Result<Self, HistoryError> {
        let mut inventory = Self::default();
        for block in blocks {
            let alerts = block.read(|reader| reader.metadata_with_incidents())?;
            for alert in alerts.unwrap_or_default() {
                inventory.usage.add(&alert);
                if !inventory.evidence.add(&alert, holds) {
                    inventory
                        .oldest_unheld_at
                        .get_or_insert(alert.cursor.received_at);
                }
            }
        }
        Ok(inventory)
    }
}

/// Caches a segment's inventory until a hold changes in the segment's time range.
#[derive(Debug, Default)]
pub(crate) struct InventoryCache {
    inventory: Arc<Inventory>,
    /// The holds that were last checked, and their [checksum](Holds::checksum).
    holds: Weak<Holds>,
    checksum: Option<u64>,
}

impl InventoryCache {
    pub(crate) fn get(
        &mut self,
        blocks: &[Arc<Block>],
        span: Span,
        holds: &Arc<Holds>,
    ) -> Result<Arc<Inventory>, HistoryError> {
        let current = Arc::downgrade(holds);
        if !self.holds.ptr_eq(&current) {
            let checksum = Some(holds.checksum(span));
            if checksum != self.checksum {
                self.inventory = Arc::new(Inventory::read(blocks, holds)?);
                self.checksum = checksum;
            }
            self.holds = current;
        }
        Ok(Arc::clone(&self.inventory))
    }
}
