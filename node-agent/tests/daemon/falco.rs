//! `tiercel-agent falco` with the files of an installation of Falco.

use super::*;

#[test]
fn configured_rule_files_may_be_missing() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("present.yaml"), SHADOW_RULE).unwrap();
    std::os::unix::fs::symlink("nowhere", folder.path().join("link.yaml")).unwrap();
    for (files, starts) in [
        ("present.yaml, rules.d", true),
        ("falco_rules.local.yaml, present.yaml", true),
        ("present.yaml, link.yaml", true),
        ("present.yaml, present.yaml/below.yaml", true),
        ("rules.d", false),
    ] {
        fs::write(folder.path().join("falco.yaml"), format!("rules_files: [{files}]")).unwrap();
        let output = agent_command(&["falco", "-c", "falco.yaml", "--dry-run"]).current_dir(&folder).output().unwrap();
        assert_eq!(output.status.success(), starts, "{files}: {output:?}");
    }
}
