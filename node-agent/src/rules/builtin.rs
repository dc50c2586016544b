//! The built-in rules, embedded in the binary.

use tiercel_detection::RuleFile;
use tiercel_detection::rule::BUILTIN_DIRECTORY;

/// File names and contents, in load order.
const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/builtin_rules.rs"));

/// The rules for Kubernetes audit events, which are needed only with an audit input.
const AUDIT_FILE: &str = "kubernetes_audit.yaml";

/// Returns the built-in syscall rules.
pub fn files() -> Vec<RuleFile> {
    FILES
        .iter()
        .filter(|(name, _)| *name != AUDIT_FILE)
        .map(file)
        .collect()
}

/// Returns all built-in rules, including the Kubernetes audit rules.
pub fn files_with_audit() -> Vec<RuleFile> {
    FILES.iter().map(file).collect()
}

fn file((name, text): &(&str, &str)) -> RuleFile {
    RuleFile {
        name: format!("{BUILTIN_DIRECTORY}{name}"),
        text: (*text).to_owned(),
    }
}
