//! Requirements of tests, and a message if one is missing.

use std::path::{Path, PathBuf};

/// Falco's rule files in load order.
const OFFICIAL_RULE_FILES: [&str; 3] = [
    "falco_rules.yaml",
    "falco-incubating_rules.yaml",
    "falco-sandbox_rules.yaml",
];

/// Calls [`tiercel_skip::skip`] for a test, or a part of one.
#[track_caller]
pub fn skip(test: &str, why: &str) {
    tiercel_skip::skip(format!("{test}: {why}"));
}

/// Returns what is missing to run an agent on the kernel, or `None`.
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
/// Root gets no user namespace, because it could not enter another user's home directory from there.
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

/// Returns Falco's rule files, if available: from `rules` in `TIERCEL_COMPAT_DIR`, or in
/// `.compat-data`.
pub fn official_rules() -> Option<Vec<PathBuf>> {
    let directory = std::env::var_os("TIERCEL_COMPAT_DIR")
        .map_or_else(|| workspace().join(".compat-data"), PathBuf::from);
    let files: Vec<PathBuf> = OFFICIAL_RULE_FILES
        .iter()
        .map(|name| directory.join("rules").join(name))
        .collect();
    files.iter().all(|file| file.is_file()).then_some(files)
}

/// Returns the directory of the default rules.
pub fn default_rules() -> PathBuf {
    workspace().join("detection/rules")
}

fn workspace() -> PathBuf {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.parent()
        .expect("the crate is in the workspace")
        .to_path_buf()
}
