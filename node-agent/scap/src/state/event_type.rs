//! Properties of event types that follow from names. They are computed once, because every event
//! needs them.

use std::sync::LazyLock;

use tiercel_detection::event::EventKind;

use crate::file::tables::{self, EventRow, ParameterKind};

/// Properties of an event type.
#[derive(Debug)]
pub(super) struct EventType {
    /// The kind with the same name.
    pub(super) kind: Option<EventKind>,
    /// The event describes a container, user or group. At the start of a capture, such events only
    /// provide state.
    pub(super) is_inventory: bool,
    /// The event is about the capture or the host instead of a process.
    pub(super) is_meta_event: bool,
    /// The thread of the event is added if it is unknown.
    pub(super) needs_thread: bool,
    /// The first parameter is the return value of the system call.
    pub(super) has_result: bool,
    /// The parameters that can contain the file descriptor of the event, in the order of
    /// precedence.
    pub(super) fd_positions: Vec<usize>,
}

impl EventType {
    /// Returns the properties of the type with this code.
    pub(super) fn of(code: u16) -> Option<&'static Self> {
        static TYPES: LazyLock<Vec<EventType>> =
            LazyLock::new(|| (0..).map_while(tables::event).map(EventType::new).collect());
        TYPES.get(usize::from(code))
    }

    /// Derives the properties of an event type from its row in Falco's table of events.
    fn new(row: &EventRow) -> Self {
        let name = row.name;

        // Inventory events describe a container, a user or a group. Notices are about the capture
        // or the host. Neither is about a process.
        let is_inventory = matches!(
            name,
            "container" | "useradded" | "userdeleted" | "groupadded" | "groupdeleted"
        );
        let is_notice = matches!(
            name,
            "cpu_hotplug" | "drop" | "infra" | "notification" | "procinfo" | "scapevent"
        );
        // These events must not add an unknown thread in advance. The handlers of clone and fork
        // add threads themselves, and a context switch needs no thread.
        let is_clone_or_switch = matches!(name, "clone" | "clone3" | "fork" | "vfork" | "switch");

        // The parameters that can hold the file descriptor of an event, in order of precedence.
        let fd_names = ["fd", "out_fd", "fd_in", "fdout", "fd1"];

        Self {
            kind: EventKind::from_name(name),
            is_inventory,
            is_meta_event: is_inventory || is_notice,
            needs_thread: !(row.is_stateless()
                || is_inventory
                || is_clone_or_switch
                || name == "asyncevent"),
            has_result: has_result(row),
            fd_positions: fd_names
                .iter()
                .filter_map(|name| row.position(name))
                .collect(),
        }
    }
}

/// Returns whether the first parameter of an event type is the return value. That is so if it has a
/// usual name for a result, or if it is an ID and the only parameter, as for `getuid`.
fn has_result(row: &EventRow) -> bool {
    match row.parameters {
        [only] if matches!(only.kind, ParameterKind::Uid | ParameterKind::Gid) => true,
        [first, ..] => matches!(first.name, "res" | "fd" | "res_or_fd"),
        [] => false,
    }
}
