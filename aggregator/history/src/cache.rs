//! A cache of the alerts that were read recently. Reading one alert decompresses its whole block,
//! and the pages of the web UI request the same few alerts of many blocks at each refresh.

use rustc_hash::FxHashMap;

use crate::HistoryAlert;
use crate::record::Key;

/// Limit for the cache, which is emptied when it is full. It holds a few thousand alerts; a page of
/// the web UI needs up to 600.
const BYTES_MAX: usize = 8 << 20;

/// A read of more alerts than this from one block bypasses the cache. Decompression costs little
/// per alert then, and an export would otherwise flush the cache.
const BLOCK_ALERTS_MAX: usize = 64;

/// Alerts by position. They never change, so nothing is invalidated. Callers must take the
/// positions from a block, otherwise they could find alerts that the retention has removed.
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

    /// Adds alerts of one block, and returns how many were evicted.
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
