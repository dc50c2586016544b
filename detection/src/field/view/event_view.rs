//! One system call event, seen under one name of its file.

use tiercel_alert::Text;

use crate::event::{CaptureDetails, Event, PathAlias, Process, Schema};
use crate::output_context::OutputContext;

/// Gives access to the fields of a system call event. A file can have several names, and rules are
/// evaluated with one view for each of them.
#[derive(Debug, Clone, Copy)]
pub struct EventView<'a> {
    pub(super) event: &'a Event,
    pub(super) context: &'a OutputContext,
    /// The name that replaces the name of the event's descriptor.
    pub(super) alias: Option<&'a Text>,
    /// The paths that replace the paths of a call that changes files by name.
    pub(super) path_alias: Option<&'a PathAlias>,
}

impl<'a> EventView<'a> {
    /// Creates the view with the path that the program passed.
    pub fn new(event: &'a Event, context: &'a OutputContext) -> Self {
        Self {
            event,
            context,
            alias: None,
            path_alias: None,
        }
    }

    /// Returns a view for each other name of the file.
    pub fn aliases(self) -> impl Iterator<Item = Self> {
        let fd = self.event.fd.as_ref();
        let names = fd.map(|fd| fd.aliases.as_slice()).unwrap_or_default();
        let of_descriptor = names.iter().map(move |alias| Self {
            alias: Some(alias),
            ..self
        });
        let of_paths = self.event.path_aliases.iter().map(move |alias| Self {
            path_alias: Some(alias),
            ..self
        });
        of_descriptor.chain(of_paths)
    }

    /// Returns the process (0) or one of its ancestors (1 is the parent).
    pub(super) fn ancestor(self, distance: usize) -> Option<&'a Process> {
        match distance.checked_sub(1) {
            None => Some(&self.event.process),
            Some(index) => self.event.lineage.get(index).map(|process| &**process),
        }
    }

    /// Returns the data that only Falco captures contain.
    pub(super) fn details(self) -> Option<&'a CaptureDetails> {
        self.event.details.as_deref()
    }

    /// Returns Falco's schema of the event.
    pub(super) fn schema(self) -> &'static Schema {
        match self.details() {
            Some(details) if details.generic => Schema::generic(),
            _ => self.event.kind.schema(),
        }
    }

    /// Returns the process and its ancestors, nearest first.
    pub(super) fn family(self) -> impl Iterator<Item = &'a Process> {
        std::iter::once(&*self.event.process)
            .chain(self.event.lineage.iter().map(|process| &**process))
    }
}
