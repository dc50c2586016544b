//! Merges the ring buffers by timestamp.

use crate::KernelEvent;

/// Holds events back until no older event can arrive, and releases them in order.
#[derive(Debug, Default)]
pub(super) struct Merge {
    pending: Vec<KernelEvent>,
}

impl Merge {
    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn push(&mut self, event: KernelEvent) {
        self.pending.push(event);
    }

    /// Moves all events up to `horizon_ns` into `batch` in timestamp order, and returns how many
    /// were moved. Order is preserved within each CPU and class.
    pub(super) fn release(&mut self, horizon_ns: u64, batch: &mut Vec<KernelEvent>) -> usize {
        self.pending
            .sort_by_key(|event| (event.boot_ns, event.cpu, event.sequence));
        let count = self
            .pending
            .partition_point(|event| event.boot_ns <= horizon_ns);
        batch.extend(self.pending.drain(..count));
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Class;
    use crate::kernel_event::{EntryPoint, Exit, KernelEventData};

    fn event_at(boot_ns: u64, cpu: u16, sequence: u64) -> KernelEvent {
        KernelEvent {
            boot_ns,
            cpu,
            class: Class::Critical,
            sequence,
            pid: 1,
            tid: 1,
            started_boot_ns: 0,
            uid: 0,
            gid: 0,
            entry_point: EntryPoint::Syscall,
            data: KernelEventData::Exit(Exit::default()),
        }
    }

    #[test]
    fn releases_events_in_order_up_to_horizon() {
        let mut merge = Merge::default();
        [
            event_at(30, 0, 2),
            event_at(10, 1, 1),
            event_at(20, 0, 1),
            event_at(20, 1, 2),
        ]
        .into_iter()
        .for_each(|event| merge.push(event));
        let mut batch = Vec::new();
        assert_eq!(merge.release(20, &mut batch), 3);
        let order: Vec<_> = batch
            .iter()
            .map(|event| (event.boot_ns, event.cpu))
            .collect();
        assert_eq!(order, [(10, 1), (20, 0), (20, 1)]);
        merge.push(event_at(25, 1, 3));
        batch.clear();
        merge.release(u64::MAX, &mut batch);
        assert_eq!(
            batch.iter().map(|event| event.boot_ns).collect::<Vec<_>>(),
            [25, 30]
        );
    }
}
