//! The "routine administration" rules, which can be silenced as a group for a login.

/// The built-in rules that administrators and deployment accounts trigger in everyday work.
///
/// Once these rules are silenced for a login, an attacker with the same account and address can
/// trigger any of them unnoticed. Never add a rule that is strong evidence of an attack, such as a
/// reverse shell, a downloaded program, a search for credentials or a cleared log. Silences store
/// the rule names, so extending the list doesn't widen existing silences.
///
/// Keep the list sorted bytewise, because it's compared with a silence's sorted rule names.
pub(super) const RULES: [&str; 12] = [
    "Account created",
    "Account granted privileges or login access",
    "Agent restarted after an alert",
    "File under /etc edited",
    "SSH authorized keys changed",
    "Scheduled job changed",
    "Sensitive file read by unexpected program",
    "Service unit or startup script changed",
    "Shell startup file changed",
    "Sudo policy changed",
    "System binary added or changed",
    "System binary removed or renamed",
];

#[cfg(test)]
mod tests {
    use include_dir::{Dir, include_dir};
    use tiercel_alert::Priority;
    use tiercel_detection::{LoadOptions, RuleFile, RuleSet};

    use super::*;

    static BUILTIN: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../detection/rules");

    #[test]
    fn rules_are_builtin_documented_and_below_error_priority() {
        let files = BUILTIN.files().map(|file| RuleFile {
            name: file.path().display().to_string(),
            text: file.contents_utf8().unwrap().to_owned(),
        });
        let (builtin, _) = RuleSet::load(&Vec::from_iter(files), &LoadOptions::default());
        let manual = include_str!("../../../../../docs/tasks/noise.md");

        for name in RULES {
            let rule = builtin.rules().iter().find(|rule| &*rule.name == name);
            assert!(
                !rule.expect(name).priority.is_at_least(Priority::Error),
                "{name}"
            );
            assert!(manual.contains(&format!("- {name}\n")), "{name}");
        }
    }
}
