//! A view of a syscall event that uses one particular name for the event's file.

use tiercel_alert::Text;

use crate::event::{CaptureDetails, Event, PathAlias, Process, Schema};
use crate::output_context::OutputContext;

/// Provides access to a syscall event's fields.
///
/// Besides the path that the program passed, a file can have other names (*aliases*), such as its
/// path with symlinks resolved. Rules are evaluated against one view per name.
#[derive(Debug, Clone, Copy)]
pub struct EventView<'a> {
    pub(super) event: &'a Event,
    pub(super) context: &'a OutputContext,
    /// Overrides the descriptor's name.
    pub(super) fd_alias: Option<&'a Text>,
    /// Overrides the paths for a syscall that modifies files by name.
    pub(super) path_alias: Option<&'a PathAlias>,
}

impl<'a> EventView<'a> {
    /// Creates a view that uses the path the program passed.
    pub fn new(event: &'a Event, context: &'a OutputContext) -> Self {
        Self {
            event,
            context,
            fd_alias: None,
            path_alias: None,
        }
    }

    /// Returns a view for each of the file's aliases.
    pub fn aliases(self) -> impl Iterator<Item = Self> {
        let fd = self.event.fd.as_ref();
        let names = fd.map(|fd| fd.aliases.as_slice()).unwrap_or_default();
        let fd_views = names.iter().map(move |alias| Self {
            fd_alias: Some(alias),
            ..self
        });
        let path_views = self.event.path_aliases.iter().map(move |alias| Self {
            path_alias: Some(alias),
            ..self
        });
        fd_views.chain(path_views)
    }

    /// Returns the ancestor at `distance`: 0 is the process itself, 1 is its parent, and so on.
    pub(super) fn ancestor(self, distance: usize) -> Option<&'a Process> {
        match distance.checked_sub(1) {
            None => Some(&self.event.process),
            Some(index) => self.event.lineage.get(index).map(|process| &**process),
        }
    }

    /// Returns the extra data that events from a Falco capture file carry, or `None` for other
    /// events.
    pub(super) fn capture_details(self) -> Option<&'a CaptureDetails> {
        self.event.capture_details.as_deref()
    }

    /// Returns Falco's schema for the event.
    pub(super) fn schema(self) -> &'static Schema {
        match self.capture_details() {
            Some(details) if details.generic => Schema::generic(),
            _ => self.event.kind.schema(),
        }
    }

    /// Returns the process and its ancestors, nearest first.
    pub(super) fn process_and_ancestors(self) -> impl Iterator<Item = &'a Process> {
        std::iter::once(&*self.event.process)
            .chain(self.event.lineage.iter().map(|process| &**process))
    }
}
