//! Determines which fields each event source supports.

use super::{Class, FieldId};
use crate::event::EventSource;

impl FieldId {
    /// Returns whether rules for `source` can use this field.
    pub fn is_supported_by(self, source: EventSource) -> bool {
        match (self.field().class, source) {
            // The internal `alert.*` fields exist only in searches; see `SearchCondition`.
            (Class::Internal, _) if self != Self::UtilCnt => false,
            (Class::KubernetesAudit | Class::Json, EventSource::KubernetesAudit) => true,
            (Class::KubernetesAudit | Class::Json, EventSource::Syscall) => false,
            (Class::Event, EventSource::KubernetesAudit) => {
                self.describes_alert() || is_common_to_all_sources(self)
            }
            (
                Class::Event
                | Class::Process
                | Class::User
                | Class::Group
                | Class::Origin
                | Class::Descriptor
                | Class::Path
                | Class::Dns
                | Class::Indicator
                | Class::Poll
                | Class::Container
                | Class::Kubernetes
                | Class::Internal,
                source,
            ) => source == EventSource::Syscall,
        }
    }
}

fn is_common_to_all_sources(id: FieldId) -> bool {
    matches!(
        id,
        FieldId::EvtNum
            | FieldId::EvtTime
            | FieldId::EvtTimeS
            | FieldId::EvtTimeIso8601
            | FieldId::EvtDatetime
            | FieldId::EvtDatetimeS
            | FieldId::EvtRawtime
            | FieldId::EvtRawtimeS
            | FieldId::EvtRawtimeNs
            | FieldId::EvtReltime
            | FieldId::EvtReltimeS
            | FieldId::EvtReltimeNs
            | FieldId::EvtSource
            | FieldId::EvtHostname
            | FieldId::EvtPluginname
            | FieldId::EvtPlugininfo
            | FieldId::EvtIsAsync
            | FieldId::EvtAsynctype
            | FieldId::K8sClusterName
            | FieldId::Static
    )
}
