//! The field catalogue, and access to the fields of events.

mod audit_event;
mod catalogue;
mod lookup;
pub(crate) mod port_names;
pub mod properties;
mod reference;
mod source;
mod value;
mod view;

pub use audit_event::AuditEventView;
pub use catalogue::{Field, FieldId};
pub use lookup::{FieldError, closest, longest_prefix};
pub use reference::reference;
pub use value::Value;
pub use view::EventView;
pub(crate) use view::result_text;

/// Flags of open calls in Falco's encoding.
pub(crate) mod access {
    pub(crate) use super::view::{CREATE, CREATED, MODE_EXECUTE, READ, TEMPORARY, WRITE};
}

use tiercel_alert::{Text, Timestamp};

use crate::event::EventKind;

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
    /// File descriptors and sockets.
    Descriptor,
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
            Self::Descriptor => "file descriptors and sockets",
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
pub struct FieldFlags(u16);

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
    const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns whether all flags of `other` are set.
    pub fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

/// The argument of a field.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub enum Argument {
    /// No argument.
    #[default]
    None,
    /// An index: `proc.aname[2]`, `evt.arg[1]`.
    Index(u32),
    /// A key: `evt.arg.flags`, `proc.env[PATH]`.
    Key(Text),
    /// A pattern that selects an element: `container.mount.dest[/proc*]`.
    Pattern(Pattern),
}

impl Argument {
    fn key(&self) -> Option<&str> {
        if let Self::Key(key) = self {
            Some(key)
        } else {
            None
        }
    }
}

/// A regular expression without anchors. Patterns with the same text are equal.
#[derive(Debug, Clone)]
pub struct Pattern(regex::Regex);

impl Pattern {
    /// Limit for the compiled size, so that a rule file cannot exhaust memory.
    const BYTES_MAX: usize = 1 << 20;

    /// Compiles the pattern; returns `None` if it is not a regular expression.
    pub fn new(text: &str) -> Option<Self> {
        regex::RegexBuilder::new(text)
            .size_limit(Self::BYTES_MAX)
            .build()
            .ok()
            .map(Self)
    }

    /// Returns the text of the pattern.
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }

    /// Returns whether the text contains a match.
    pub fn is_match(&self, text: &str) -> bool {
        self.0.is_match(text)
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Pattern {}

impl std::hash::Hash for Pattern {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

/// A field with its argument.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FieldRef {
    pub id: FieldId,
    pub argument: Argument,
}

impl FieldRef {
    /// Creates a reference without argument.
    pub fn plain(id: FieldId) -> Self {
        Self {
            id,
            argument: Argument::None,
        }
    }

    /// Returns the row of the field in the catalogue.
    pub fn field(&self) -> &'static Field {
        self.id.field()
    }
}

impl FieldId {
    /// Returns whether the field is the path that a call has written, removed or linked to.
    pub fn is_changed_path(self) -> bool {
        matches!(
            self,
            Self::FsPathWritten | Self::FsPathRemoved | Self::FsPathLinked
        )
    }

    /// Returns whether the field describes the standard streams of the process.
    pub fn is_about_streams(self) -> bool {
        matches!(self, Self::FdTypes | Self::ProcScript)
            || self.field().name.starts_with("proc.std")
    }

    /// Returns the row of the field in the catalogue.
    pub fn field(self) -> &'static Field {
        &catalogue::ROWS[self as usize]
    }

    /// Returns whether the value is a host name. An address can have several.
    pub fn is_host_name(self) -> bool {
        matches!(
            self,
            Self::FdCipName | Self::FdSipName | Self::FdLipName | Self::FdRipName
        )
    }

    /// Returns all fields, sorted by name.
    pub fn all() -> impl Iterator<Item = Self> {
        catalogue::IDS.iter().copied()
    }
}

/// Access to the fields of an event.
pub trait Fields {
    /// Returns the value of a field, or `None` if the event does not have it. For fields with several values in
    /// conditions (`fd.ip`, `proc.aname` without an argument) this is the value for outputs.
    fn value(&self, field: &FieldRef) -> Option<Value<'_>>;

    /// Calls `test` with each value that conditions compare, until it returns true. Returns whether it did.
    fn any_value(&self, field: &FieldRef, test: impl FnMut(&Value<'_>) -> bool) -> bool;

    /// Returns the event type; `None` if unknown, then all rules are evaluated.
    fn kind(&self) -> Option<EventKind>;

    /// Returns the time of the event.
    fn time(&self) -> Timestamp;
}
