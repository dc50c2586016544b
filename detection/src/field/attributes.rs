//! Field attributes used in the catalog.

/// A category of related fields. `rules list --fields` prints the classes in declaration order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    Event,
    /// Processes and their ancestors.
    Process,
    /// Effective user and login user.
    User,
    /// Effective group.
    Group,
    /// The login, scheduled job or service behind a process.
    Origin,
    /// File descriptors and sockets.
    Descriptor,
    /// DNS queries and answers.
    Dns,
    /// Threat indicator matches.
    Indicator,
    /// Syscall path arguments.
    Path,
    /// Descriptors in a `poll` call.
    Poll,
    /// Containers and pods.
    Container,
    /// Kubernetes objects.
    Kubernetes,
    KubernetesAudit,
    /// JSON event values.
    Json,
    /// Internal fields.
    Internal,
}

impl Class {
    pub fn title(self) -> &'static str {
        match self {
            Self::Event => "events",
            Self::Process => "processes and their ancestors",
            Self::User => "users",
            Self::Group => "groups",
            Self::Origin => "host process origins",
            Self::Descriptor => "file descriptors and sockets",
            Self::Dns => "DNS queries and answers",
            Self::Indicator => "threat indicators",
            Self::Path => "syscall paths",
            Self::Poll => "polled file descriptors",
            Self::Container => "containers and pods",
            Self::Kubernetes => "Kubernetes objects",
            Self::KubernetesAudit => "Kubernetes audit events",
            Self::Json => "JSON event values",
            Self::Internal => "internal",
        }
    }
}

/// A field's type, for comparison purposes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldType {
    /// A string or path.
    Text,
    /// A signed number.
    Signed,
    /// An unsigned number.
    Unsigned,
    /// Nanoseconds since the epoch.
    AbsoluteTime,
    /// A duration in nanoseconds.
    RelativeTime,
    /// A floating-point number.
    Double,
    /// A boolean.
    Bool,
    /// A port number or service name.
    Port,
    /// An IP address.
    Address,
    /// An IP address that is matched against networks.
    Network,
    /// Raw bytes.
    Bytes,
    /// The type of whichever event parameter the field's argument names, as in `evt.rawarg.res`.
    Dynamic,
}

/// Whether a field takes an argument in brackets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArgumentRule {
    /// No argument.
    None,
    Optional,
    Required,
}

/// Properties of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FieldFlags(pub(super) u16);

impl FieldFlags {
    /// Only usable in conditions.
    pub const CONDITION_ONLY: Self = Self(1);
    /// Only usable in outputs.
    pub const OUTPUT_ONLY: Self = Self(1 << 1);
    /// Omitted from field listings.
    pub const HIDDEN: Self = Self(1 << 2);
    pub const DEPRECATED: Self = Self(1 << 3);
    /// Can only be compared with constants, not with other fields.
    pub const NO_FIELD_COMPARISON: Self = Self(1 << 4);
    /// Not usable in a transformer.
    pub const NO_TRANSFORM: Self = Self(1 << 5);
    /// A suggested output field (Falco's term), which is appended to each rule's output.
    pub const SUGGESTED: Self = Self(1 << 6);
    pub const LIST: Self = Self(1 << 7);
    /// Accepted in rules, but not available in live events.
    pub const NOT_LIVE: Self = Self(1 << 8);
    /// Accepted in rules, but never set by Falco or this agent.
    pub const NEVER_SET: Self = Self(1 << 9);
    /// Read from the host on demand, so the value can be newer than the event.
    pub const ON_DEMAND: Self = Self(1 << 10);
    /// Only available from the Kubernetes API server.
    pub const API: Self = Self(1 << 11);
    /// Extracted by code that serves a whole family of fields, based on the field's name.
    pub const BY_NAME: Self = Self(1 << 12);

    /// Returns the union of the two flag sets.
    pub(super) const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns whether all flags in `other` are set.
    pub fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}
