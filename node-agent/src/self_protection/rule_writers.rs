//! Identifies the process that modified a rule file.
//!
//! Both the files and their directories are watched, so writes through a link are attributed too.

use std::path::{Path, PathBuf};

use nix::fcntl::AT_FDCWD;
use nix::sys::fanotify::{EventFFlags, Fanotify, InitFlags, MarkFlags, MaskFlags};
use tiercel_agent_host::host_files::is_in_host_pid_namespace;

use super::file_watch::{READ_BYTES, READS_MAX, parse_events};

/// Events to watch on a file or symlink.
const FILE_EVENTS: MaskFlags = MaskFlags::FAN_MODIFY
    .union(MaskFlags::FAN_DELETE_SELF)
    .union(MaskFlags::FAN_MOVE_SELF);

/// Events for changes to a directory's entries.
const DIRECTORY_EVENTS: MaskFlags = MaskFlags::FAN_CREATE
    .union(MaskFlags::FAN_DELETE)
    .union(MaskFlags::FAN_MOVE);

/// Watches the rule files with fanotify to find out which process modifies them.
#[derive(Debug)]
pub struct RuleWriterWatch(Option<Fanotify>);

impl RuleWriterWatch {
    /// Opens the fanotify group, which requires full privileges. Failures aren't logged here,
    /// because [`FileWatch`](super::FileWatch) hits and logs the same error.
    pub fn open() -> Self {
        let flags = InitFlags::FAN_CLOEXEC
            | InitFlags::FAN_NONBLOCK
            | InitFlags::from_bits_retain(libc::FAN_REPORT_FID);
        let group = Fanotify::init(flags, EventFFlags::O_RDONLY).ok();
        Self(group.filter(|_| is_in_host_pid_namespace()))
    }

    /// Replaces the set of watched paths. For a symlink, both the link and its target are watched.
    pub(super) fn watch(&self, paths: &[PathBuf]) {
        let Some(group) = &self.0 else { return };

        // Remove all previous marks.
        mark(
            group,
            MarkFlags::FAN_MARK_FLUSH,
            MaskFlags::empty(),
            Path::new("/"),
        );

        for path in paths {
            let add_link = MarkFlags::FAN_MARK_ADD | MarkFlags::FAN_MARK_DONT_FOLLOW;
            mark(group, add_link, FILE_EVENTS, path);

            let target_events = if path.is_dir() {
                DIRECTORY_EVENTS
            } else {
                FILE_EVENTS
            };
            mark(group, MarkFlags::FAN_MARK_ADD, target_events, path);
        }
    }

    /// Returns the PID of the most recent writer since the previous call.
    pub(super) fn last_writer(&self) -> Option<u32> {
        let mut last = None;
        let mut bytes = [0; READ_BYTES];
        for _ in 0..READS_MAX {
            let Ok(length @ 1..) = nix::unistd::read(self.0.as_ref()?, &mut bytes) else {
                break;
            };
            last = parse_events(&bytes[..length]).last().map(|event| event.pid);
        }
        // The PID is 0 if the agent was started without CAP_SYS_ADMIN.
        last.filter(|pid| *pid != 0)
    }
}

fn mark(group: &Fanotify, flags: MarkFlags, mask: MaskFlags, path: &Path) {
    if let Err(error) = group.mark(flags, mask, AT_FDCWD, Some(path)) {
        tracing::debug!(%error, path = %path.display(), "failed to watch rule file for writers");
    }
}
