//! System calls with path arguments.

use expect_test::{Expect, expect};
use tiercel_agent_capture::kernel_event::{PathCall, UserPath};

use crate::harness::{CapturedRun, call_name, capture};
use crate::numbers::{check_calls, native_name};

const NOT_IMPLEMENTED: i64 = -(libc::ENOSYS as i64);

fn format_path(captured: &CapturedRun, path: &UserPath) -> String {
    if path.directory.is_empty() {
        return captured.abbreviate(&path.raw);
    }
    format!("{}+{}", captured.abbreviate(&path.directory), path.raw)
}

/// Formats a syscall as `CALL = RESULT: PATHS`, followed by its file and string argument, if any.
/// Relative paths are shown as `DIRECTORY+PATH`.
fn format_call(captured: &CapturedRun, call: &PathCall) -> String {
    let outcome = match call.result {
        1.. => "fd".to_owned(),
        // fchmodat2 was added in Linux 6.6.
        _ if call.result == NOT_IMPLEMENTED && call_name(call.syscall) == "fchmodat2" => {
            "0".to_owned()
        }
        result => result.to_string(),
    };
    let mut line = format!(
        "{} = {outcome}: {}",
        call_name(call.syscall),
        format_path(captured, &call.first)
    );
    if let Some(second) = &call.second {
        line += &format!(", {}", format_path(captured, second));
    }
    if let Some(file) = &call.file {
        line += &format!(" file {}", captured.abbreviate(&file.path));
    }
    if !call.text.is_empty() {
        line += &format!(" text {}", call.text);
    }
    line
}

#[track_caller]
fn check(captured: &CapturedRun, expected: Expect) {
    let lines = captured
        .path_calls()
        .map(|call| format_call(captured, call))
        .filter(|line| line.contains("$D") || line.contains(':'));
    check_calls(
        &expected,
        &lines.map(|line| line + "\n").collect::<String>(),
    );
}

/// The workload changes into its directory, then creates, modifies and removes files using relative
/// paths.
#[test]
fn relative_paths_are_reported_with_their_directory() {
    let Some(captured) = capture("paths") else {
        return;
    };

    // The second `rmdir` fails with ENOENT (2). Truncating a FIFO or a directory fails with EINVAL
    // (22). The last `unlink` is passed an invalid pointer and fails with EFAULT (14).
    check(
        &captured,
        expect![[r#"
            chdir = 0: $D file $D
            mkdir = 0: $D+a
            mkdirat = 0: $D+b
            rmdir = 0: $D+a
            rmdir = -2: $D+a
            rename = 0: $D+b, $D+a
            renameat = 0: $D+a, $D+b
            renameat2 = 0: $D+b, $D+a
            mknod = 0: $D+c
            link = 0: $D+c, $D+d
            unlink = 0: $D+d
            linkat = 0: $D+c, $D+d
            unlinkat = 0: $D+d
            symlink = 0: /absent/target, $D+d
            symlinkat = 0: ../up, $D+b
            mknodat = 0: $D+fifo
            chmod = 0: $D+c
            fchmod = 0:  file $D
            fchmodat = 0: $D+c
            fchmodat2 = 0: $D+c
            chown = 0: $D+c
            fchown = 0:  file $D
            lchown = 0: $D+d
            fchownat = 0: $D+c
            truncate = -22: $D+c
            ftruncate = -22:  file $D
            unlink = -14: $D+
        "#]],
    );

    // The event also carries the mode. arm64 only has `fchmodat`, whose leading directory argument
    // shifts the mode by one position.
    let chmod = captured
        .path_calls()
        .find(|call| call_name(call.syscall) == native_name("chmod"))
        .unwrap();
    let mode_position = if cfg!(target_arch = "x86_64") { 1 } else { 2 };
    assert_eq!(chmod.arguments[mode_position], 0o4755);
}

#[test]
fn mounts_report_source_target_and_type() {
    let Some(captured) = capture("mounts") else {
        return;
    };
    check(
        &captured,
        expect![[r#"
            mkdir = 0: $D/mounted
            mount = 0: , /
            mount = 0: none, $D/mounted text tmpfs
            open_tree = fd: $D/mounted
            umount2 = 0: $D/mounted
            move_mount = 0: $D/mounted+, $D/mounted
            pivot_root = -2: /absent, $D/mounted
            umount2 = -2: /absent
        "#]],
    );
}

#[test]
fn directory_changes_report_the_new_directory() {
    let Some(captured) = capture("directories") else {
        return;
    };
    check(
        &captured,
        expect![[r#"
        mkdir = 0: $D/real
        symlink = 0: real, $D/link
        chdir = 0: $D/link file $D/real
        chdir = -2: $D/real+absent file $D/real
        fchdir = 0:  file $D
        chroot = 0: $D+real file $D/real
    "#]],
    );
    let jailed = captured
        .opens()
        .map(|(_, open)| open)
        .find(|open| &*open.raw_path == "/in-jail")
        .unwrap();
    assert_eq!(
        captured.abbreviate(&jailed.file.as_ref().unwrap().path),
        "$D/real/in-jail"
    );
}
