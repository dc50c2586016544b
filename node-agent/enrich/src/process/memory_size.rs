//! Estimates per-process memory use for the process table's size limit.

use tiercel_alert::Text;
use tiercel_detection::event::{Origin, Process};

/// Fixed per-process overhead: the struct, its table entry, its ancestor list and its string
/// headers.
const BASE_BYTES: usize = 1024;

/// Overhead per string in a list: the pointer, reference counts and allocator metadata.
const LIST_ITEM_BYTES: usize = 48;

/// Returns an upper bound on the memory used to store a process. Shared strings are charged to
/// every process that uses them, so the table's actual size never exceeds its limit.
pub(super) fn memory_size(process: &Process) -> usize {
    let strings = [
        &process.exe,
        &process.exe_path,
        &process.arguments_text,
        &process.command_line,
        &process.cwd,
    ];
    let streams = process
        .descriptors
        .iter()
        .flat_map(|descriptors| descriptors.stdio.iter().flatten());
    let origin = process.origin.as_deref();
    let text_bytes: usize = strings
        .into_iter()
        .chain(&process.script)
        .chain(process.server.as_ref().map(|server| &server.program))
        .chain(&process.trusted_program)
        .chain(&process.first_trusted_program)
        .chain(origin.and_then(Origin::entry))
        .chain(streams.map(|(_, name)| name))
        .map(|text| text.len())
        .chain(origin.and_then(Origin::name).map(str::len))
        .sum();

    let exited_ancestor_bytes: usize = process
        .exited_ancestors
        .iter()
        .map(|exited| size_of_val(exited) + exited.exe_path.len() + exited.command_line.len())
        .sum();
    let inherited_descriptor_bytes = process
        .descriptors
        .as_ref()
        .map_or(0, |descriptors| size_of_val(&*descriptors.inherited));
    let command = process.runtime_command();
    let command_arguments = command.and_then(|command| command.arguments.as_deref());

    BASE_BYTES
        + text_bytes
        + inherited_descriptor_bytes
        + process.cgroup.len()
        + list_size(&process.arguments)
        + list_size(&process.environment)
        + command_arguments.map_or(0, list_size)
        + exited_ancestor_bytes
        + size_of_val(&*process.fork_chain)
}

fn list_size(strings: &[Text]) -> usize {
    strings
        .iter()
        .map(|text| text.len() + LIST_ITEM_BYTES)
        .sum()
}
