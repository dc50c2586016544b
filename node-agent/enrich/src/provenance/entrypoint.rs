//! Follows a container's entrypoint: its first program, and the commands that the image's author
//! spelled out for it, in a shell script or in a wrapper's arguments.
//!
//! What an application decides to run is never part of the entrypoint, and neither is a program
//! that has used the network, because either may be acting on someone else's input.

use tiercel_detection::event::{CodeSource, Process, file_name};

/// Returns whether the program that a process has just executed belongs to the entrypoint.
/// `previous` is the process before the exec, and `is_first` marks the container's first program.
pub(crate) fn includes(process: &Process, previous: &Process, is_first: bool) -> bool {
    let is_spelled_out = is_first || previous.is_shell() || is_argument_of(process, previous);
    match process.code_source().filter(|_| process.is_shell()) {
        None => is_spelled_out,
        // A tool's hooks are scripts in the image too.
        Some(CodeSource::File(_)) => {
            is_first || (process.is_installed && (is_spelled_out || previous.is_entrypoint()))
        }
        // A shell that loops over jobs runs each of them this way.
        Some(CodeSource::Inline) => is_spelled_out && !previous.is_shell(),
        Some(CodeSource::Stdin) => false,
    }
}

/// For example, `tini -- start.sh` or `find -exec sed`. The kernel truncates the process name.
fn is_argument_of(process: &Process, wrapper: &Process) -> bool {
    let mut arguments = wrapper.arguments.iter();
    arguments.any(|argument| file_name(argument).starts_with(&*process.name))
}
