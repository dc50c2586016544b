//! Checks test prerequisites, reports any that are missing, and locates the rule files that tests
//! load.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs, thread};

/// Falco's rule files in load order.
const FALCO_RULE_FILES: [&str; 3] = [
    "falco_rules.yaml",
    "falco-incubating_rules.yaml",
    "falco-sandbox_rules.yaml",
];

/// Reports that a test, or part of a test, was skipped. See [`tiercel_skip::skip`].
#[track_caller]
pub fn skip(test: &str, reason: &str) {
    tiercel_skip::skip(format!("{test}: {reason}"));
}

/// Returns the reason an agent can't capture kernel events on this machine, if any.
pub fn missing_kernel_support() -> Option<String> {
    if !nix::unistd::geteuid().is_root() {
        return Some("loading BPF programs requires root".to_owned());
    }
    if !Path::new("/sys/kernel/btf/vmlinux").exists() {
        return Some("the kernel has no BTF (/sys/kernel/btf/vmlinux)".to_owned());
    }
    None
}

/// Returns the `unshare` option that makes its command run as root.
///
/// If this process is already root, the option doesn't create a user namespace, because that would
/// block access to other users' home directories.
pub fn unshare_root_option() -> &'static str {
    if nix::unistd::geteuid().is_root() {
        "--setuid=0"
    } else {
        "--map-root-user"
    }
}

/// Returns the path of a program that some distributions put in `/usr/sbin` and others in
/// `/usr/bin`. The path doesn't exist if the program is not installed.
pub fn system_program(name: &str) -> String {
    let path = format!("/usr/sbin/{name}");
    if Path::new(&path).exists() {
        path
    } else {
        format!("/usr/bin/{name}")
    }
}

/// Returns Falco's rule files, if available, from the `rules` directory under `TIERCEL_COMPAT_DIR`
/// (`.compat-data` by default).
pub fn falco_rule_files() -> Option<Vec<PathBuf>> {
    let directory = env::var_os("TIERCEL_COMPAT_DIR")
        .map_or_else(|| workspace_root().join(".compat-data"), PathBuf::from);
    let files: Vec<PathBuf> = FALCO_RULE_FILES
        .iter()
        .map(|name| directory.join("rules").join(name))
        .collect();
    files.iter().all(|file| file.is_file()).then_some(files)
}

/// Returns the directory containing the built-in rules.
pub fn builtin_rules_dir() -> PathBuf {
    workspace_root().join("detection/rules")
}

fn workspace_root() -> PathBuf {
    let manifest_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest_dir
        .parent()
        .expect("the crate is in the workspace")
        .to_path_buf()
}

/// The environment variables that [`relaunch_outside_login`] passes to the systemd service. Any
/// local user can read a service's environment, so nothing else is forwarded.
const FORWARDED_VARIABLES: [&str; 4] = ["CI", "PATH", "RUST_BACKTRACE", "TIERCEL_BIN_DIR"];

/// If the current test was started from a login session, reruns the test as a transient systemd
/// service and returns `true`. The caller must then return immediately.
///
/// The agent attributes every process in a login session to that login, so a test can't simulate a
/// new login from inside one. Without root or systemd, the test is skipped instead.
///
/// # Panics
/// Panics if the relaunched test fails.
#[must_use]
pub fn relaunch_outside_login() -> bool {
    if !is_in_login() {
        return false;
    }

    let thread = thread::current();
    let test = thread.name().expect("a test's thread has the test's name");
    if !nix::unistd::geteuid().is_root() || fs::metadata("/run/systemd/system").is_err() {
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

    // Check the output rather than the exit status, which is also 0 if no test matches the name.
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("test result: ok. 1 passed"), "{report}");
    true
}

/// Returns whether this process is in a login session. Checks the cgroup as well as the login UID,
/// because `su` and `run0` can open a logind session without setting a login UID.
fn is_in_login() -> bool {
    fs::read_to_string("/proc/self/loginuid").is_ok_and(|uid| uid != u32::MAX.to_string())
        || fs::read_to_string("/proc/self/cgroup")
            .is_ok_and(|cgroups| cgroups.contains(":/user.slice/"))
}
