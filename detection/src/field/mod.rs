//! The field catalogue, and access to the fields of events.
//!
//! The catalogue has a row ([`Field`]) and an ID ([`FieldId`]) for each field that rules can name.
//! A [`FieldRef`] is such an ID with its argument, as in `proc.aname[2]`. The trait [`Fields`]
//! reads the [`Value`] of a field: [`EventView`] implements it for system calls, and
//! [`AuditEventView`] for Kubernetes audit events.

mod attributes;
mod audit_event;
mod catalogue;
mod lookup;
pub(crate) mod port_names;
pub mod properties;
mod reference;
mod source;
mod value;
mod view;

pub use attributes::{ArgumentRule, Class, FieldFlags, FieldType};
pub use audit_event::AuditEventView;
pub use catalogue::{Field, FieldId};
pub use lookup::{FieldError, closest, longest_prefix};
pub use reference::reference;
pub use value::Value;
pub(crate) use view::result_text;
pub use view::{EventView, origin_value};

/// Flags of open calls in Falco's encoding.
pub(crate) mod access {
    pub(crate) use super::view::{CREATE, CREATED, MODE_EXECUTE, READ, TEMPORARY, WRITE};
}

use tiercel_alert::{Text, Timestamp};

use crate::event::EventKind;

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

/// Access to the fields of an event.
pub trait Fields {
    /// Returns the value of a field, or `None` if the event does not have it. For fields with
    /// several values in conditions (`fd.ip`, `proc.aname` without an argument) this is the value
    /// for outputs.
    fn value(&self, field: &FieldRef) -> Option<Value<'_>>;

    /// Calls `test` with each value that conditions compare, until it returns true. Returns whether
    /// it did.
    fn any_value(&self, field: &FieldRef, test: impl FnMut(&Value<'_>) -> bool) -> bool;

    /// Returns the event type. If it is unknown (`None`), all rules are evaluated for the event.
    fn kind(&self) -> Option<EventKind>;

    /// Returns the time of the event.
    fn time(&self) -> Timestamp;
}
