//! Resolves the symbolic links in paths for which the kernel provides no file. This happens shortly
//! after the call, so the results are only further names: the given path is always evaluated too.

use std::sync::Arc;

use tiercel_agent_capture::kernel_event::{FileObject, PathCall, UserPath};
use tiercel_agent_host::host_files::NamedFile;
use tiercel_alert::Text;
use tiercel_detection::event::{EventKind, PathAlias, Process, kinds, path};

use super::{ParameterContext, uint};
use crate::host::Host;

/// Returns the paths of a successful call that changes files by name, with symbolic links resolved.
/// They are left out if they equal the given paths. A rename with `RENAME_EXCHANGE` always gets an
/// alias in which source and target are swapped.
pub(crate) fn path_aliases(
    kind: EventKind,
    call: &PathCall,
    context: &mut ParameterContext<'_>,
) -> Vec<PathAlias> {
    let Some(alias) = resolved_paths(kind, call, context) else {
        return Vec::new();
    };

    // With RENAME_EXCHANGE, each of the two files is both the source and the target.
    let exchanges =
        kind == kinds::RENAMEAT2 && uint(call.arguments[4]) & libc::RENAME_EXCHANGE != 0;
    let reverse = exchanges.then(|| PathAlias {
        old: alias.new.clone(),
        new: alias.old.clone(),
    });

    let resolved = alias.old.iter().chain(&alias.new);
    let given = std::iter::once(&call.first).chain(&call.second).map(joined);
    let differs = resolved
        .zip(given)
        .any(|(resolved, given)| **resolved != given);
    differs
        .then_some(alias)
        .into_iter()
        .chain(reverse)
        .collect()
}

/// Resolves the old and the new path of a call; `None` if the call changes no file by name.
fn resolved_paths(
    kind: EventKind,
    call: &PathCall,
    context: &mut ParameterContext<'_>,
) -> Option<PathAlias> {
    // `entry` resolves the links in the directories of a path, for a call that acts on the name
    // itself. `followed` resolves the last component too, for a call that acts on the file behind
    // the name. `joined` makes a path absolute.
    let first = &call.first;
    let (old, new) = match (kind, &call.second) {
        (kinds::UNLINK | kinds::UNLINKAT | kinds::RMDIR, _) => (Some(entry(first, context)), None),
        (kinds::MKDIR | kinds::MKDIRAT | kinds::MKNOD | kinds::MKNODAT, _) => {
            (None, Some(entry(first, context)))
        }
        (kinds::TRUNCATE, _) => (None, Some(followed(&joined(first), context))),
        (kinds::RENAME | kinds::RENAMEAT | kinds::RENAMEAT2, Some(second)) => {
            (Some(entry(first, context)), Some(entry(second, context)))
        }
        (kinds::LINK | kinds::LINKAT, Some(second)) => {
            let target = followed(&joined(first), context);
            (Some(target), Some(entry(second, context)))
        }
        (kinds::SYMLINK | kinds::SYMLINKAT, Some(second)) => {
            // A relative target refers to the directory of the link.
            let link = entry(second, context);
            let directory = link.rsplit_once('/').map_or("", |(directory, _)| directory);
            let target = UserPath {
                directory: directory.into(),
                ..first.clone()
            };
            (Some(followed(&joined(&target), context)), Some(link))
        }
        _ => return None,
    };
    Some(PathAlias { old, new })
}

/// Returns the file that the path of an open refers to now.
pub(super) fn opened_file(
    given: &UserPath,
    context: &mut ParameterContext<'_>,
) -> Option<FileObject> {
    let whole = without_proc(&joined(given), &context.process.cwd);
    let file = resolve(&whole, context)?;
    Some(FileObject {
        path: file.path,
        device: file.device,
        inode: file.inode,
        ..FileObject::default()
    })
}

/// Returns the path of a process's script with symbolic links resolved. Returns `None` for a script
/// below /dev, which keeps its name: a script in /dev/shm could replace itself with a link.
pub(crate) fn followed_script(
    process: &Arc<Process>,
    lineage: &[Arc<Process>],
    host: &mut dyn Host,
) -> Option<Text> {
    let script = process
        .script
        .as_ref()
        .filter(|script| script.starts_with('/') && !script.starts_with("/dev/"))?;
    let whole = without_proc(script, &process.cwd);
    let file = host.resolve(&with_same_mounts(process, lineage), &whole);
    Some(file.map_or_else(|| whole.into(), |file| file.path))
}

/// Resolves the symbolic links in the directory of a path, but not in its last component: the call
/// changes that entry itself, even if it is a link.
fn entry(given: &UserPath, context: &mut ParameterContext<'_>) -> Text {
    let whole = joined(given);
    match whole.trim_end_matches('/').rsplit_once('/') {
        // The directory of a relative path is from the kernel, and contains no links.
        Some((directory, name)) if *directory != *given.directory => {
            path::absolute(&followed(directory, context), name)
        }
        _ => path::clean(&whole),
    }
    .into()
}

/// Resolves all symbolic links in a path. Only normalises the path if it does not exist any more.
fn followed(whole: &str, context: &mut ParameterContext<'_>) -> Text {
    let whole = without_proc(whole, &context.process.cwd);
    resolve(&whole, context).map_or_else(|| path::clean(&whole).into(), |file| file.path)
}

fn resolve(whole: &str, context: &mut ParameterContext<'_>) -> Option<NamedFile> {
    context
        .host
        .resolve(&with_same_mounts(context.process, context.lineage), whole)
}

/// Returns the IDs of a process and of its ancestors in the same mount namespace, oldest first. A
/// short command has exited before a lookup, but these ancestors see the same files.
pub(crate) fn with_same_mounts(process: &Arc<Process>, lineage: &[Arc<Process>]) -> Vec<u32> {
    let family = lineage.iter().rev().chain([process]);
    family
        .filter(|other| other.mount_namespace == process.mount_namespace)
        .map(|other| other.key.pid)
        .collect()
}

/// Returns an absolute path in which `..` is kept, because it can follow a link.
fn joined(path: &UserPath) -> String {
    if path.given.starts_with('/') {
        path.given.to_string()
    } else {
        format!("{}/{}", path.directory, path.given)
    }
}

/// Rewrites a path that begins with a link in `/proc`: removes each leading `/proc/PID/root`, and
/// replaces `/proc/self/cwd` or `/proc/thread-self/cwd` by `cwd`, the current directory of the
/// process. If the agent followed `/proc/self`, it would reach its own directories.
fn without_proc(whole: &str, cwd: &str) -> String {
    let names: Vec<&str> = whole
        .split('/')
        .filter(|name| !matches!(*name, "" | "."))
        .collect();
    let mut names = names.as_slice();
    while let ["proc", _, "root", rest @ ..] = names {
        names = rest;
    }
    match names {
        ["proc", "self" | "thread-self", "cwd", rest @ ..] => format!("{cwd}{}", rest.join("/")),
        _ => format!("/{}", names.join("/")),
    }
}
