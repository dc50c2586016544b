//! The default rules, which are part of the binary.

use tiercel_detection::RuleFile;
use tiercel_detection::rule::BUILTIN_DIRECTORY;

/// File names and texts, in the order of loading.
const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/builtin_rules.rs"));

/// The rules for Kubernetes audit events, which are needed only with an audit input.
const AUDIT: &str = "kubernetes_audit.yaml";

/// Returns the default rules for system calls.
pub fn files() -> Vec<RuleFile> {
    FILES
        .iter()
        .filter(|(name, _)| *name != AUDIT)
        .map(file)
        .collect()
}

/// Returns all default rules, including those for Kubernetes audit events.
pub fn with_audit() -> Vec<RuleFile> {
    FILES.iter().map(file).collect()
}

fn file((name, text): &(&str, &str)) -> RuleFile {
    RuleFile {
        name: format!("{BUILTIN_DIRECTORY}{name}"),
        text: (*text).to_owned(),
    }
}
