//! A cache of recently read alerts. Reading an alert means decompressing its entire block, and the
//! web UI requests the same few alerts from many blocks on every refresh.

use rustc_hash::FxHashMap;

use crate::HistoryAlert;
use crate::record::Key;

/// The cache is cleared when it exceeds this size, which is enough for a few thousand alerts. A web
/// UI page needs up to 600.
pub(crate) const BYTES_MAX: usize = 8 << 20;

/// Reads of more than this many alerts from a single block aren't cached. Such a read already
/// spreads the cost of decompression over many alerts, and caching it would let an export evict
/// everything else.
const BLOCK_ALERTS_MAX: usize = 64;

/// Alerts by position. Alerts are immutable, so entries are never invalidated, even when retention
/// deletes an alert. Callers must therefore only look up positions that they found in a block.
#[derive(Debug, Default)]
pub(crate) struct AlertCache {
    alerts: FxHashMap<Key, HistoryAlert>,
    bytes: usize,
}

impl AlertCache {
    /// Returns the alerts at these positions, or `None` if any of them is not in the cache.
    pub(crate) fn get(&self, positions: impl Iterator<Item = Key>) -> Option<Vec<HistoryAlert>> {
        positions
            .map(|position| self.alerts.get(&position).cloned())
            .collect()
    }

    /// Adds alerts from one block and returns the number of evictions.
    pub(crate) fn add(&mut self, alerts: &[HistoryAlert]) -> u64 {
        if alerts.len() > BLOCK_ALERTS_MAX {
            return 0;
        }
        for alert in alerts {
            if self
                .alerts
                .insert(alert.cursor.key(), alert.clone())
                .is_none()
            {
                self.bytes += size(alert);
            }
        }
        if self.bytes > BYTES_MAX {
            std::mem::take(self).alerts.len() as u64
        } else {
            0
        }
    }
}

fn size(alert: &HistoryAlert) -> usize {
    let processes = alert
        .processes
        .iter()
        .map(|process| size_of_val(process) + process.exe_path.len() + process.command_line.len());
    size_of_val(alert) + alert.alert_json.capacity() + processes.sum::<usize>()
}
