//! Support for tests that start their own logins.

use std::process::{Command, Stdio};
use std::{env, fs, thread};

use nix::unistd::geteuid;

use super::requirements::skip;

/// The variables that the service gets. Any local user can read them, so the rest are left out.
const FORWARDED_VARIABLES: [&str; 4] = ["CI", "PATH", "RUST_BACKTRACE", "TIERCEL_BIN_DIR"];

/// If the current test was started from a login, runs it as a transient systemd service and returns
/// `true`. The caller must then return.
///
/// The agent attributes everything that starts within a login to that login, so a test can't start
/// another one there. Without root or systemd, the test is skipped.
///
/// # Panics
/// If the test fails.
#[must_use]
pub fn relaunch_outside_login() -> bool {
    if !is_in_login() {
        return false;
    }

    let thread = thread::current();
    let test = thread.name().expect("a test's thread has the test's name");
    if !geteuid().is_root() || fs::metadata("/run/systemd/system").is_err() {
        skip(test, "needs root and systemd to leave the current login");
        return true;
    }

    let variables = FORWARDED_VARIABLES
        .iter()
        .filter_map(|name| Some(format!("--setenv={name}={}", env::var(name).ok()?)));
    let output = Command::new("systemd-run")
        .args(["--quiet", "--wait", "--pipe", "--collect", "--same-dir"])
        .args(["--property=Delegate=yes", "--property=RuntimeMaxSec=10min"])
        .args(variables)
        .arg(env::current_exe().expect("failed to find the test binary"))
        .args(["--exact", test])
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .expect("failed to start systemd-run");

    // The exit status would also be 0 if no test had this name.
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("test result: ok. 1 passed"), "{report}");
    true
}

/// `su` and `run0` can open a logind session without setting a login UID.
fn is_in_login() -> bool {
    fs::read_to_string("/proc/self/loginuid").is_ok_and(|uid| uid != u32::MAX.to_string())
        || fs::read_to_string("/proc/self/cgroup").is_ok_and(|it| it.contains(":/user.slice/"))
}
