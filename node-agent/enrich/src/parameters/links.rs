//! Resolves symlinks in user space, for events in which the kernel reports only the path that the
//! process passed.
//!
//! A symlink can change between the syscall and the lookup, so resolved paths are only used as
//! aliases. Rules always see the original path as well.

use std::borrow::Cow;
use std::sync::Arc;

use tiercel_agent_capture::kernel_event::{FileObject, PathCall, UserPath};
use tiercel_agent_host::host_files::NamedFile;
use tiercel_alert::Text;
use tiercel_detection::event::{EventKind, PathAlias, Process, kinds, path};

use super::{ParameterContext, int, uint};
use crate::host::Host;

/// Returns the symlink-resolved paths for a successful syscall that modifies files by name, if they
/// differ from the original paths. A `RENAME_EXCHANGE` always gets an alias with the source and
/// target swapped.
pub(crate) fn path_aliases(
    kind: EventKind,
    call: &PathCall,
    context: &mut ParameterContext<'_>,
) -> Vec<PathAlias> {
    let Some(alias) = resolved_paths(kind, call, context) else {
        return Vec::new();
    };

    // With RENAME_EXCHANGE, each of the two files is both the source and the target.
    let is_exchange =
        kind == kinds::RENAMEAT2 && uint(call.arguments[4]) & libc::RENAME_EXCHANGE != 0;
    let reverse = is_exchange.then(|| PathAlias {
        old: alias.new.clone(),
        new: alias.old.clone(),
    });

    let resolved = alias.old.iter().chain(&alias.new);
    let given = std::iter::once(&call.first)
        .chain(&call.second)
        .map(make_absolute);
    let differs = resolved
        .zip(given)
        .any(|(resolved, given)| **resolved != given);
    differs
        .then_some(alias)
        .into_iter()
        .chain(reverse)
        .collect()
}

/// Resolves a call's old and new paths; `None` if the call doesn't modify a file by name.
fn resolved_paths(
    kind: EventKind,
    call: &PathCall,
    context: &mut ParameterContext<'_>,
) -> Option<PathAlias> {
    let locate = |given| outside_chroot(given, call.root.as_deref());
    let (first, second) = (&*locate(&call.first), call.second.as_ref().map(locate));

    let (old, new) = match (kind, &second) {
        (kinds::UNLINK | kinds::UNLINKAT | kinds::RMDIR, _) => {
            (Some(resolve_nofollow(first, context)), None)
        }
        (kinds::MKDIR | kinds::MKDIRAT | kinds::MKNOD | kinds::MKNODAT, _) => {
            (None, Some(resolve_nofollow(first, context)))
        }
        (kinds::RENAME | kinds::RENAMEAT | kinds::RENAMEAT2, Some(second)) => (
            Some(resolve_nofollow(first, context)),
            Some(resolve_nofollow(second, context)),
        ),
        (kinds::LINK | kinds::LINKAT, Some(second)) => {
            let target = canonicalize(&make_absolute(first), context);
            (Some(target), Some(resolve_nofollow(second, context)))
        }
        (kinds::SYMLINK | kinds::SYMLINKAT, Some(second)) => {
            // A relative target is resolved against the link's directory.
            let link = resolve_nofollow(second, context);
            let directory = link.rsplit_once('/').map_or("", |(directory, _)| directory);
            let target = UserPath {
                directory: directory.into(),
                ..first.clone()
            };
            (
                Some(canonicalize(&make_absolute(&target), context)),
                Some(link),
            )
        }
        _ => {
            let follows_symlink = follows_symlink(kind, call)?;
            let file = if first.raw.is_empty() {
                first.directory.clone()
            } else if follows_symlink {
                canonicalize(&make_absolute(first), context)
            } else {
                resolve_nofollow(first, context)
            };
            (None, Some(file))
        }
    };
    Some(PathAlias { old, new })
}

/// Returns whether a call that changes a file's attributes follows a symlink in the last component,
/// or `None` for other calls.
fn follows_symlink(kind: EventKind, call: &PathCall) -> Option<bool> {
    let [_, _, third, fourth, fifth, _] = call.arguments.map(int);
    let flags = match kind {
        kinds::TRUNCATE
        | kinds::CHMOD
        | kinds::FCHMODAT
        | kinds::CHOWN
        | kinds::SETXATTR
        | kinds::REMOVEXATTR
        | kinds::UTIME
        | kinds::UTIMES
        | kinds::FUTIMESAT => 0,
        kinds::LCHOWN | kinds::LSETXATTR | kinds::LREMOVEXATTR => libc::AT_SYMLINK_NOFOLLOW,
        kinds::SETXATTRAT => third,
        kinds::FCHMODAT2 | kinds::UTIMENSAT => fourth,
        kinds::FCHOWNAT => fifth,
        _ => return None,
    };
    Some(flags & libc::AT_SYMLINK_NOFOLLOW == 0)
}

/// Rewrites a path that a process used inside `root` for use outside it, where `..` no longer stops
/// at that directory.
fn outside_chroot<'a>(given: &'a UserPath, root: Option<&str>) -> Cow<'a, UserPath> {
    let Some(root) = root.filter(|_| !given.raw.is_empty()) else {
        return Cow::Borrowed(given);
    };
    let directory = match given.directory.strip_prefix(root) {
        Some(inside) if inside.is_empty() || inside.starts_with('/') => inside,
        _ if given.raw.starts_with('/') => "",
        _ => return Cow::Borrowed(given),
    };

    let inside = path::normalize(&format!("{directory}/{}", given.raw));
    Cow::Owned(UserPath {
        raw: format!("{root}{inside}").into(),
        ..UserPath::default()
    })
}

/// Returns the file that an open call's path currently refers to.
pub(super) fn opened_file(
    given: &UserPath,
    context: &mut ParameterContext<'_>,
) -> Option<FileObject> {
    let full_path = rewrite_proc_links(&make_absolute(given), &context.process.cwd);
    let file = resolve(&full_path, context)?;
    Some(FileObject {
        path: file.path,
        device: file.device,
        inode: file.inode,
        ..FileObject::default()
    })
}

/// Returns a process's script path with symlinks resolved. Returns `None` for relative paths. Also
/// returns `None` for scripts under `/dev`, because a script in `/dev/shm` could replace itself
/// with a symlink.
pub(crate) fn resolve_script_path(
    process: &Arc<Process>,
    lineage: &[Arc<Process>],
    host: &mut dyn Host,
) -> Option<Text> {
    let script = process
        .script
        .as_ref()
        .filter(|script| script.starts_with('/') && !script.starts_with("/dev/"))?;
    let full_path = rewrite_proc_links(script, &process.cwd);
    let file = host.resolve(&pids_sharing_mounts(process, lineage), &full_path, None);
    Some(file.map_or_else(|| full_path.into(), |file| file.path))
}

/// Resolves symlinks in all but the last component, for calls that act on the directory entry
/// itself.
fn resolve_nofollow(given: &UserPath, context: &mut ParameterContext<'_>) -> Text {
    let full_path = make_absolute(given);
    match full_path.trim_end_matches('/').rsplit_once('/') {
        // A relative path's base directory comes from the kernel and is already resolved.
        Some((directory, name)) if *directory != *given.directory => {
            path::absolute(&canonicalize(directory, context), name)
        }
        _ => path::normalize(&full_path),
    }
    .into()
}

/// Resolves all symlinks in a path. If the path no longer exists, only normalizes it.
fn canonicalize(full_path: &str, context: &mut ParameterContext<'_>) -> Text {
    let full_path = rewrite_proc_links(full_path, &context.process.cwd);
    resolve(&full_path, context)
        .map_or_else(|| path::normalize(&full_path).into(), |file| file.path)
}

fn resolve(full_path: &str, context: &mut ParameterContext<'_>) -> Option<NamedFile> {
    let pids = pids_sharing_mounts(context.process, context.lineage);
    context.host.resolve(&pids, full_path, Some(context.now_ns))
}

/// Returns the PIDs of a process and its ancestors in the same mount namespace, oldest first. A
/// short-lived process may exit before its paths are resolved, but these ancestors see the same
/// files.
pub(crate) fn pids_sharing_mounts(process: &Process, lineage: &[Arc<Process>]) -> Vec<u32> {
    let chain = lineage.iter().rev().map(AsRef::as_ref).chain([process]);
    chain
        .filter(|other| other.mount_namespace == process.mount_namespace)
        .map(|other| other.key.pid)
        .collect()
}

/// Makes a path absolute. Doesn't collapse `..`, because the preceding component may be a symlink.
fn make_absolute(path: &UserPath) -> String {
    if path.raw.starts_with('/') {
        path.raw.to_string()
    } else {
        [&path.directory, "/", &path.raw].concat()
    }
}

/// Strips leading `/proc/PID/root` prefixes and replaces `/proc/self/cwd` or
/// `/proc/thread-self/cwd` with `cwd`. Otherwise, `/proc/self` would resolve to the agent instead
/// of the monitored process.
fn rewrite_proc_links(full_path: &str, cwd: &str) -> String {
    if path::is_normalized(full_path) && !full_path.starts_with("/proc/") {
        return full_path.to_owned();
    }

    let names: Vec<&str> = full_path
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
