//! Event sources.

use super::{EventKind, KindSet, kinds};

/// A source of events. A rule belongs to one source and may use only the fields of its events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum EventSource {
    /// System calls and other kernel events.
    Syscall,
    /// Requests to the Kubernetes API server, from its audit log.
    KubernetesAudit,
}

impl EventSource {
    pub const ALL: [Self; 2] = [Self::Syscall, Self::KubernetesAudit];

    /// Returns the name in rules and alerts.
    pub fn name(self) -> &'static str {
        match self {
            Self::Syscall => "syscall",
            Self::KubernetesAudit => "k8s_audit",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|source| source.name() == name)
    }

    /// Returns the kinds of the source's events. The sources have no kind in common, so that a rule
    /// never receives events of another source.
    pub fn kinds(self) -> KindSet {
        let audit: KindSet = [Self::audit_kind()].into_iter().collect();
        match self {
            Self::Syscall => audit.complement(),
            Self::KubernetesAudit => audit,
        }
    }

    /// Returns the kind of audit events: in Falco they are events of a plugin.
    pub(crate) fn audit_kind() -> EventKind {
        kinds::PLUGINEVENT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_event_belongs_to_one_source() {
        let sizes = EventSource::ALL.map(|source| source.kinds().len());
        assert_eq!(sizes.iter().sum::<usize>(), EventKind::COUNT);
        let [first, second] = EventSource::ALL.map(EventSource::kinds);
        assert!(first.intersection(second).is_empty());
    }
}
