//! Precomputed properties of each event type. Deriving them from event and parameter names up front
//! keeps that work off the hot path.

use std::sync::LazyLock;

use tiercel_detection::event::EventKind;

use crate::file::tables::{self, EventRow, ParameterKind};

/// Properties of an event type.
#[derive(Debug)]
pub(super) struct EventType {
    /// The rule engine's event kind with the same name, if any.
    pub(super) kind: Option<EventKind>,
    /// Whether the event describes a container, user or group. At the start of a capture, these
    /// events only update state.
    pub(super) is_inventory: bool,
    /// Whether the event describes the capture or the host rather than a process.
    pub(super) is_meta_event: bool,
    /// Whether to start tracking the event's thread if it's unknown.
    pub(super) needs_thread: bool,
    /// Whether the first parameter is the syscall's return value.
    pub(super) has_result: bool,
    /// Positions of the parameters that can hold the event's file descriptor, in order of
    /// precedence.
    pub(super) fd_positions: Vec<usize>,
}

impl EventType {
    pub(super) fn from_code(code: u16) -> Option<&'static Self> {
        static TYPES: LazyLock<Vec<EventType>> =
            LazyLock::new(|| (0..).map_while(tables::event).map(EventType::new).collect());
        TYPES.get(usize::from(code))
    }

    /// Derives the properties from a row of Falco's event table.
    fn new(row: &EventRow) -> Self {
        let name = row.name;

        let is_inventory = matches!(
            name,
            "container" | "useradded" | "userdeleted" | "groupadded" | "groupdeleted"
        );
        let is_notice = matches!(
            name,
            "cpu_hotplug" | "drop" | "infra" | "notification" | "procinfo" | "scapevent"
        );
        // Don't add unknown threads up front for these events. The clone and fork handlers add
        // their own, and a context switch doesn't need a thread.
        let is_clone_or_switch = matches!(name, "clone" | "clone3" | "fork" | "vfork" | "switch");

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

/// Returns whether the event type's first parameter is the return value: either it has a
/// conventional result name, or it's a lone UID or GID, as with `getuid`.
fn has_result(row: &EventRow) -> bool {
    match row.parameters {
        [only] if matches!(only.kind, ParameterKind::Uid | ParameterKind::Gid) => true,
        [first, ..] => matches!(first.name, "res" | "fd" | "res_or_fd"),
        [] => false,
    }
}
