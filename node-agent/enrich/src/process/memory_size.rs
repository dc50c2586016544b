//! Memory size of a process, for the limit of the process table.

use tiercel_alert::Text;
use tiercel_detection::event::{Origin, Process};

/// Fixed size of a process: the struct, its table entry, its list of ancestors, and the headers of
/// its texts.
const BASE_BYTES: usize = 1024;

/// Overhead of a text in a list: reference, counters and allocator.
const LISTED_BYTES: usize = 48;

/// Returns the maximum memory size of a process. Texts that several processes share are counted for
/// each of them, so that the real size of the table never exceeds its limit.
pub(super) fn memory_size(process: &Process) -> usize {
    let texts = [
        &process.exe,
        &process.exe_path,
        &process.arguments_text,
        &process.command_line,
        &process.cwd,
    ];
    let streams = process
        .descriptors
        .iter()
        .flat_map(|descriptors| descriptors.standard.iter().flatten());
    let origin = process.origin.as_deref();
    let text_bytes: usize = texts
        .into_iter()
        .chain(&process.script)
        .chain(origin.and_then(Origin::name))
        .chain(origin.and_then(Origin::entry))
        .chain(streams.map(|(_, name)| name))
        .map(|text| text.len())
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

    BASE_BYTES
        + text_bytes
        + inherited_descriptor_bytes
        + process.cgroup.len()
        + list_size(&process.arguments)
        + list_size(&process.environment)
        + exited_ancestor_bytes
        + size_of_val(&*process.forebears)
}

fn list_size(texts: &[Text]) -> usize {
    texts.iter().map(|text| text.len() + LISTED_BYTES).sum()
}
