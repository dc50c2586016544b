//! The field catalog and event field extraction.
//!
//! Every field that rules can use has a catalog entry ([`Field`]) and an ID ([`FieldId`]). A
//! [`FieldRef`] pairs an ID with an argument, as in `proc.aname[2]`. The [`Fields`] trait extracts
//! a field's [`Value`] from an event. [`EventView`] implements it for syscalls, and
//! [`AuditEventView`] for Kubernetes audit events.

mod attributes;
#[expect(unreachable_patterns, reason = "`other_fields!` repeats a placeholder")]
mod audit_event;
mod catalog;
mod lookup;
pub(crate) mod port_names;
pub mod properties;
mod reference;
mod source;
mod value;
#[expect(unreachable_patterns, reason = "`other_fields!` repeats a placeholder")]
mod view;

pub use attributes::{ArgumentRule, Class, FieldFlags, FieldType};
pub use audit_event::AuditEventView;
pub use catalog::{Field, FieldId};
pub use lookup::{FieldError, closest, longest_prefix};
pub use reference::reference;
pub use value::Value;
pub(crate) use view::result_text;
pub use view::{EventView, origin_value};

/// Open flags in Falco's encoding.
pub(crate) mod access {
    pub(crate) use super::view::{CREATE, CREATED, MODE_EXECUTE, READ, TEMPORARY, TRUNCATE, WRITE};
}

use tiercel_alert::{FieldValue, Text, Timestamp};

use crate::event::EventKind;

/// A field argument.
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

/// An unanchored regular expression. Patterns are compared by their source text.
#[derive(Debug, Clone)]
pub struct Pattern(regex::Regex);

impl Pattern {
    /// Caps the compiled size so that a rule file can't exhaust memory.
    const BYTES_MAX: usize = 1 << 20;

    /// Compiles the pattern, or returns `None` if it is invalid.
    pub fn new(text: &str) -> Option<Self> {
        regex::RegexBuilder::new(text)
            .size_limit(Self::BYTES_MAX)
            .build()
            .ok()
            .map(Self)
    }

    /// Returns the source text.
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
    /// Creates a reference with no argument.
    pub fn plain(id: FieldId) -> Self {
        Self {
            id,
            argument: Argument::None,
        }
    }

    /// Returns the field's catalog entry.
    pub fn field(&self) -> &'static Field {
        self.id.field()
    }
}

/// Why a field's value is partly or entirely unknown. Truncated paths aren't listed, because they
/// carry their own marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gap {
    /// The end of the value is missing.
    TruncatedArguments,
    /// Some variables are missing.
    TruncatedEnvironment,
    /// The field describes a process that the agent never saw.
    UnknownProcess,
    /// The field covers ancestors beyond the depth limit.
    DistantAncestors,
    ContainerMetadata,
}

/// Returns the alert field that keeps response policies from acting on an uncertain match.
pub(crate) fn incomplete_field() -> (Text, FieldValue) {
    (
        FieldId::EvtIsIncomplete.field().name.into(),
        FieldValue::Bool(true),
    )
}

/// Extracts field values from an event.
pub trait Fields {
    /// Returns the field's value, or `None` if the event doesn't have it. For multivalued fields
    /// (`fd.ip`, `proc.aname` without an argument), returns the value shown in outputs.
    fn value(&self, field: &FieldRef) -> Option<Value<'_>>;

    /// Returns whether any of the field's values satisfies `test`, stopping at the first match.
    /// Conditions use this method.
    fn any_value(&self, field: &FieldRef, test: impl FnMut(&Value<'_>) -> bool) -> bool;

    /// Returns whether the event has a truncated path or a field with a [`Gap`].
    fn has_gaps(&self) -> bool {
        false
    }

    /// Returns what is unknown about the field's value.
    fn gap(&self, _field: &FieldRef) -> Option<Gap> {
        None
    }

    /// Returns the event kind. If it is `None`, the event is evaluated against every rule.
    fn kind(&self) -> Option<EventKind>;

    /// Returns the event's timestamp.
    fn time(&self) -> Timestamp;
}
