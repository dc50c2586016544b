//! Adds up the bytes that each process sends to each server.
//!
//! The kernel reports every connection when it ends, and every few seconds until then. That is too
//! often for the journal, so a process's reports become an event only as its total grows.

use std::net::IpAddr;
use std::sync::Arc;

use tiercel_agent_capture::kernel_event::Upload;
use tiercel_detection::event::{Process, ProcessKey};

use crate::process::ProcessInstance;
use crate::recent::RecentMap;
use crate::sockets::endpoint;

/// Events lag behind a process's total by less than one part in this many.
const LAG_DIVISOR: u64 = 20;

/// After this long, the next report becomes an event whatever its size.
const EVENT_INTERVAL_MAX_NS: u64 = 600_000_000_000;

/// The period that a process tree's total covers. A server's tree lives for months, and its small
/// requests must not add up.
const TREE_PERIOD_NS: u64 = 300_000_000_000;

/// The byte counts of an `upload` event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Amounts {
    /// From this process to this server, since the previous event.
    pub(crate) bytes: u64,
    /// From this process to this server.
    pub(crate) total: u64,
    /// From this process tree to this address, in the current period.
    pub(crate) tree_total: u64,
}

#[derive(Debug, Default)]
struct Flow {
    total: u64,
    unreported: u64,
    reported_ns: u64,
}

#[derive(Debug, Default)]
struct TreeFlow {
    total: u64,
    started_ns: u64,
}

/// An evicted total starts again from zero.
#[derive(Debug, Default)]
pub(crate) struct Uploads {
    flows: RecentMap<(ProcessKey, IpAddr, u16), Flow, 3_500>,
    trees: RecentMap<(ProcessKey, IpAddr), TreeFlow, 3_500>,
    /// Processes with long connections. Their children can keep sending after they have exited.
    owners: RecentMap<ProcessInstance, Arc<Process>, 512>,
}

impl Uploads {
    pub(crate) fn owner(&mut self, id: ProcessInstance) -> Option<Arc<Process>> {
        self.owners.get(&id).cloned()
    }

    /// Counts a report, and returns the amounts if an event is due.
    pub(crate) fn add(
        &mut self,
        id: ProcessInstance,
        process: &Arc<Process>,
        upload: &Upload,
        now_ns: u64,
    ) -> Option<Amounts> {
        let server = endpoint(upload.socket.remote.as_ref())?;
        if upload.is_open {
            self.owners.insert(id, Arc::clone(process));
        }

        let tree = self.trees.get_or_default((process.tree(), server.address));
        if now_ns.saturating_sub(tree.started_ns) > TREE_PERIOD_NS {
            *tree = TreeFlow {
                total: 0,
                started_ns: now_ns,
            };
        }
        tree.total = tree.total.saturating_add(upload.bytes);

        let key = (process.key, server.address, server.port);
        let flow = self.flows.get_or_default(key);
        flow.total = flow.total.saturating_add(upload.bytes);
        flow.unreported = flow.unreported.saturating_add(upload.bytes);
        let is_due = flow.unreported >= flow.total / LAG_DIVISOR
            || now_ns.saturating_sub(flow.reported_ns) >= EVENT_INTERVAL_MAX_NS;
        if flow.unreported == 0 || !is_due {
            return None;
        }

        flow.reported_ns = now_ns;
        Some(Amounts {
            bytes: std::mem::take(&mut flow.unreported),
            total: flow.total,
            tree_total: tree.total,
        })
    }
}

#[cfg(test)]
mod tests {
    use tiercel_agent_capture::kernel_event::{Address, SocketObject};

    use super::*;

    const TREE: ProcessKey = ProcessKey {
        pid: 7,
        started_boot_ns: 0,
    };

    fn send(uploads: &mut Uploads, pid: u32, bytes: u64, now_ns: u64) -> Option<Amounts> {
        let process = Process {
            inherited_tree: Some(TREE),
            ..Process::unknown(pid)
        };
        let socket = SocketObject {
            remote: Some(Address::Ip([203, 0, 113, 9].into(), 443)),
            ..SocketObject::default()
        };
        let upload = Upload {
            socket,
            bytes,
            is_open: false,
        };
        let id = ProcessInstance::new(pid, 0);
        uploads.add(id, &Arc::new(process), &upload, now_ns)
    }

    #[test]
    fn busy_client_causes_few_events_that_add_up() {
        let mut uploads = Uploads::default();
        let events = Vec::from_iter((0..100_000).filter_map(|_| send(&mut uploads, 8, 500, 0)));
        let reported: u64 = events.iter().map(|amounts| amounts.bytes).sum();
        assert!(events.len() < 200, "{}", events.len());
        assert!(reported >= 47_500_000, "{reported}");

        let last = send(&mut uploads, 8, 1, EVENT_INTERVAL_MAX_NS).unwrap();
        assert_eq!([reported + last.bytes, last.total], [50_000_001; 2]);
    }

    #[test]
    fn processes_of_a_tree_add_up_for_one_period() {
        let mut uploads = Uploads::default();
        let mut tree_total = |pid, now_ns| send(&mut uploads, pid, 100, now_ns).unwrap().tree_total;
        assert_eq!(tree_total(8, 0), 100);
        assert_eq!(tree_total(9, TREE_PERIOD_NS), 200);
        assert_eq!(tree_total(10, TREE_PERIOD_NS + 1), 100);
    }
}
