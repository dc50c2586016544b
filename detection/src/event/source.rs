//! Event sources.

use super::{EventKind, KindSet, kinds};

/// An event source. Each rule belongs to one source and can only use that source's fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum EventSource {
    /// System calls and other kernel events.
    Syscall,
    /// Requests to the Kubernetes API server, from its audit log.
    KubernetesAudit,
}

impl EventSource {
    pub const ALL: [Self; 2] = [Self::Syscall, Self::KubernetesAudit];

    /// Returns the name used in rules and alerts.
    pub fn name(self) -> &'static str {
        match self {
            Self::Syscall => "syscall",
            Self::KubernetesAudit => "k8s_audit",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|source| source.name() == name)
    }

    /// Returns the event kinds that this source produces. The sets are disjoint, so a rule never
    /// sees events from another source.
    pub fn kinds(self) -> KindSet {
        let audit: KindSet = [Self::audit_kind()].into_iter().collect();
        match self {
            Self::Syscall => audit.complement(),
            Self::KubernetesAudit => audit,
        }
    }

    /// Returns the kind used for audit events, which Falco treats as plugin events.
    pub(crate) fn audit_kind() -> EventKind {
        kinds::PLUGINEVENT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_event_kind_belongs_to_one_source() {
        let sizes = EventSource::ALL.map(|source| source.kinds().len());
        assert_eq!(sizes.iter().sum::<usize>(), EventKind::COUNT);
        let [first, second] = EventSource::ALL.map(EventSource::kinds);
        assert!(first.intersection(second).is_empty());
    }
}
