//! The `open` family of syscalls.

use std::os::unix::fs::MetadataExt;

use expect_test::{Expect, expect};
use tiercel_agent_capture::kernel_event::Open;

use crate::harness::{CapturedRun, call_name, capture};
use crate::numbers::check_calls;

/// Formats an open as `CALL GIVEN_PATH [from BASE_DIR] -> RESOLVED_PATH [created MODE]`. A failed
/// open has `= -ERRNO` instead of the resolved path.
fn format_open(captured: &CapturedRun, open: &Open) -> String {
    let mut line = format!(
        "{} {}",
        call_name(open.syscall),
        captured.abbreviate(&open.raw_path)
    );
    if !open.directory.is_empty() {
        line += &format!(" from {}", captured.abbreviate(&open.directory));
    }
    match &open.file {
        Some(file) => line += &format!(" -> {}", captured.abbreviate(&file.path)),
        None => line += &format!(" = {}", open.result),
    }
    if open.created {
        line += &format!(" created {:o}", open.mode);
    }
    if open.file.as_ref().is_some_and(|file| file.deleted) {
        line += " deleted";
    }
    if open.resolve_flags != 0 {
        line += &format!(" resolve {}", open.resolve_flags);
    }
    line
}

fn format_opens(captured: &CapturedRun) -> Vec<String> {
    captured
        .opens()
        .map(|(_, open)| format_open(captured, open))
        .filter(|line| line.contains("$D"))
        .collect()
}

#[track_caller]
fn check(captured: &CapturedRun, expected: Expect) {
    let mut text = format_opens(captured).join("\n");
    text.push('\n');
    check_calls(
        &expected,
        &text.replace(&format!("/proc/{}/", captured.pid), "/proc/$PID/"),
    );
}

/// The workload creates a file named `secret`, adds a symlink and a hard link to it, and opens
/// files in various ways. Each open must report both the path that the program passed and the path
/// that the kernel resolved. A hard link is an independent name, so it resolves to itself.
#[test]
fn opens_report_the_given_and_the_resolved_path() {
    let Some(captured) = capture("open") else {
        return;
    };

    // `openat2` fails with ELOOP (40) because of RESOLVE_NO_SYMLINKS (4). `open_by_handle_at` takes
    // no path. The last file exceeds the depth limit of the BPF programs' fast loop.
    check(
        &captured,
        expect![[r#"
        openat $D/secret -> $D/secret created 666
        openat $D/symlink -> $D/secret
        openat $D/hardlink -> $D/hardlink
        openat /proc/self/root$D/sub/../secret -> $D/secret
        openat $D/new -> $D/new created 640
        openat $D/absent = -2
        openat $D/sub -> $D/sub
        openat ../secret from $D/sub -> $D/secret
        openat2 $D/symlink = -40 resolve 4
        open $D/secret -> $D/secret
        creat $D/created -> $D/created created 600
        open_by_handle_at  -> $D/created
        openat $D/gone -> $D/gone created 666
        openat /proc/self/fd/50 -> $D/gone deleted
        openat $D/d0/d1/d2/d3/d4/d5/d6/d7/d8/d9/d10/d11/d12/d13/d14/d15/d16/d17/d18/d19/d20/d21/d22/d23/d24/d25/d26/d27/d28/d29/d30/d31/d32/d33/d34/d35/d36/d37/d38/d39/d40/d41/d42/d43/d44/d45/d46/d47/d48/d49/d50/d51/d52/d53/d54/d55/d56/d57/d58/d59/d60/d61/d62/d63/d64/d65/d66/d67/d68/d69/deep-file -> $D/d0/d1/d2/d3/d4/d5/d6/d7/d8/d9/d10/d11/d12/d13/d14/d15/d16/d17/d18/d19/d20/d21/d22/d23/d24/d25/d26/d27/d28/d29/d30/d31/d32/d33/d34/d35/d36/d37/d38/d39/d40/d41/d42/d43/d44/d45/d46/d47/d48/d49/d50/d51/d52/d53/d54/d55/d56/d57/d58/d59/d60/d61/d62/d63/d64/d65/d66/d67/d68/d69/deep-file created 666
    "#]],
    );

    // Every alias for `secret` reports the same file, which has two hard links.
    let secret = captured.path("secret").metadata().unwrap();
    let aliases = ["symlink", "hardlink", "/sub/../secret"];
    for (_, open) in captured
        .opens()
        .filter(|(_, open)| aliases.iter().any(|alias| open.raw_path.ends_with(alias)))
    {
        let Some(file) = &open.file else { continue };
        assert_eq!(
            (file.device, file.inode, file.links),
            (secret.dev(), secret.ino(), 2),
            "{}",
            open.raw_path
        );
        assert_eq!(file.mode, secret.mode());
    }
}

#[test]
fn open_flags_use_x86_64_values_on_every_architecture() {
    let Some(captured) = capture("open with flags") else {
        return;
    };
    let opens = captured
        .opens()
        .filter(|(_, open)| open.raw_path.ends_with("/absent"));
    let flags: Vec<u32> = opens.map(|(_, open)| open.flags).collect();
    assert_eq!(
        flags,
        [0o40_000, 0o100_000, 0o200_000, 0o400_000, 0o20_200_000]
    );
}

#[test]
fn deep_paths_are_complete() {
    let Some(captured) = capture("open") else {
        return;
    };
    let (_, open) = captured
        .opens()
        .find(|(_, open)| open.raw_path.ends_with("/deep-file"))
        .unwrap();
    let file = open.file.as_ref().unwrap();
    assert!(!file.truncated);
    assert_eq!(file.path, open.raw_path);
}

#[test]
fn paths_across_mounts_are_resolved() {
    let Some(captured) = capture("open in a private mount namespace") else {
        return;
    };
    check(
        &captured,
        expect![[r#"
        openat $D/secret -> $D/secret created 666
        openat $D/bound -> $D/bound created 666
        openat $D/bound -> $D/bound
        openat $D/secret -> $D/secret
        openat $D/mounted/inside -> $D/mounted/inside created 666
    "#]],
    );
    let file = |name: &str| {
        let open = captured
            .opens()
            .map(|(_, open)| open)
            .filter(|open| open.raw_path.ends_with(name))
            .last();
        open.and_then(|open| open.file.clone()).unwrap()
    };
    assert_eq!(file("/bound").inode, file("/secret").inode);
    assert_eq!(file("/inside").filesystem_magic, 0x0102_1994, "tmpfs");
}

/// The workload makes two 32-bit system calls: `open`, and `socketcall` to create a Unix socket.
#[cfg(target_arch = "x86_64")]
#[test]
fn compat_syscalls_are_translated() {
    use tiercel_agent_capture::kernel_event::{EntryPoint, KernelEventData};

    let Some(captured) = capture("open through int 0x80") else {
        return;
    };
    let compat: Vec<_> = captured
        .events
        .iter()
        .filter(|event| event.entry_point != EntryPoint::Syscall)
        .collect();
    let entry_points = Vec::from_iter(compat.iter().map(|event| event.entry_point));
    assert_eq!(entry_points, [EntryPoint::Compat, EntryPoint::Socketcall]);

    let (_, open) = captured
        .opens()
        .find(|(event, _)| event.entry_point == EntryPoint::Compat)
        .unwrap();
    assert_eq!(format_open(&captured, open), "open $D/secret -> $D/secret");

    // `socketcall` is reported as `socket`, with family AF_UNIX (1) and type SOCK_DGRAM (2).
    let KernelEventData::Network(socket) = &compat[1].data else {
        panic!("socketcall was not decoded");
    };
    assert_eq!(
        (call_name(socket.syscall), socket.arguments[0]),
        ("socket", 1)
    );
    assert_eq!(
        socket
            .socket
            .as_ref()
            .map(|socket| (socket.family, socket.kind)),
        Some((1, 2))
    );
}
