//! The attributes that the catalogue records for each field.

/// The class of a field. `rules list --fields` is sorted in this order.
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
    /// Matches in lists of indicators.
    Indicator,
    /// Path arguments of system calls.
    Path,
    /// Descriptors in a `poll` call.
    Poll,
    /// Containers and pods.
    Container,
    /// Kubernetes objects.
    Kubernetes,
    KubernetesAudit,
    /// Values of JSON events.
    Json,
    /// Internal fields of Falco.
    Internal,
}

impl Class {
    pub fn title(self) -> &'static str {
        match self {
            Self::Event => "events",
            Self::Process => "processes and their ancestors",
            Self::User => "users",
            Self::Group => "groups",
            Self::Origin => "origins of processes outside containers",
            Self::Descriptor => "file descriptors and sockets",
            Self::Dns => "DNS queries and answers",
            Self::Indicator => "lists of indicators",
            Self::Path => "paths of system calls",
            Self::Poll => "descriptors in a poll call",
            Self::Container => "containers and pods",
            Self::Kubernetes => "Kubernetes objects",
            Self::KubernetesAudit => "Kubernetes audit events",
            Self::Json => "values of JSON events",
            Self::Internal => "internal",
        }
    }
}

/// The type of a value, as far as comparisons distinguish types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldType {
    /// Text or a path.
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
    /// An IP address that is compared with networks.
    Network,
    /// Raw bytes.
    Bytes,
    /// The type of the event parameter in the argument.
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
    pub const FILTER_ONLY: Self = Self(1);
    /// Only usable in outputs.
    pub const PRINT_ONLY: Self = Self(1 << 1);
    /// Not listed.
    pub const HIDDEN: Self = Self(1 << 2);
    pub const DEPRECATED: Self = Self(1 << 3);
    /// Not usable on the right side of a comparison.
    pub const NO_RIGHT: Self = Self(1 << 4);
    /// Not usable in a transformer.
    pub const NO_TRANSFORM: Self = Self(1 << 5);
    /// Included in the output of every rule.
    pub const SUGGESTED: Self = Self(1 << 6);
    pub const LIST: Self = Self(1 << 7);
    /// Accepted in rules, but not available in live events.
    pub const UNSET: Self = Self(1 << 8);
    /// Accepted in rules, but never set, neither by Falco nor by this agent.
    pub const NEVER: Self = Self(1 << 9);
    /// Read from the host when a rule or an output uses the field, which is after the event.
    pub const LATE: Self = Self(1 << 10);
    /// Known only to the Kubernetes API server.
    pub const API: Self = Self(1 << 11);

    /// Combines both sets of flags.
    pub(super) const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns whether all flags of `other` are set.
    pub fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}
