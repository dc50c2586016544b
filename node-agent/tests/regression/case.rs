//! Reads Falco's regression cases and converts them to command lines.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::run::Invocation;

/// The default configuration. It stands in for the installed `falco.yaml` that Falco's tests use.
const DEFAULT_CONFIG: &str = "\
append_output:
  - suggested_output: true
stdout_output:
  enabled: true
rule_matching: first
priority: debug
engine:
  kind: modern_ebpf
";

/// The `k8saudit` plugin's rules, which aren't bundled with the cases.
const AUDIT_RULES: &str = "rules.K8SAuditRules";

const AUDIT_RULES_FILE: &str = "k8s_audit_rules.yaml";

/// All cases with their files.
pub(super) struct Suite {
    pub(super) cases: Vec<Case>,
    dir: PathBuf,
    capture_dir: PathBuf,
    files: HashMap<String, FileEntry>,
    audit_log_dir: PathBuf,
    capture_paths: HashMap<String, String>,
    default_config: tempfile::NamedTempFile,
}

#[derive(Deserialize)]
struct CasesFile {
    cases: Vec<Case>,
    files: HashMap<String, FileEntry>,
    captures: HashMap<String, String>,
}

#[derive(Deserialize)]
struct FileEntry {
    file: String,
}

/// A single Falco test.
#[derive(Deserialize)]
pub(super) struct Case {
    pub(super) test: String,
    pub(super) options: Vec<(String, Vec<String>)>,
    pub(super) expect: Vec<String>,
    pub(super) exit_code: Option<i32>,
    #[serde(default)]
    pub(super) detections: Vec<Detection>,
    #[serde(default)]
    pub(super) validation: Vec<HashMap<String, String>>,
    k8saudit_input: Option<String>,
}

/// The expected alert count for a rule or priority.
#[derive(Clone, Deserialize)]
pub(super) struct Detection {
    pub(super) rule: Option<String>,
    pub(super) priority: Option<String>,
    /// A number, optionally prefixed with `>=`.
    pub(super) count: String,
}

impl Case {
    pub(super) fn group(&self) -> &'static str {
        if self.k8saudit_input.is_some() {
            "k8s audit"
        } else if !self.validation.is_empty() {
            "validation"
        } else if !self.detections.is_empty() {
            "detection"
        } else if self.test.starts_with("TestFalco_Legacy_Monitor") {
            "drops"
        } else {
            "command line and outputs"
        }
    }
}

impl Suite {
    pub(super) fn read(dir: &Path) -> Self {
        let regression = dir.join("falco-regression");
        let text = fs::read_to_string(regression.join("cases.json")).unwrap();
        let CasesFile {
            cases,
            files,
            captures,
        } = serde_json::from_str(&text).unwrap();
        let default_config = tempfile::NamedTempFile::new().unwrap();
        fs::write(default_config.path(), DEFAULT_CONFIG).unwrap();
        Self {
            cases,
            dir: regression,
            capture_dir: dir.join("scap/falco"),
            audit_log_dir: dir.join("k8s_audit"),
            files,
            capture_paths: captures,
            default_config,
        }
    }

    /// Resolves a name such as `rules.SingleRule` to a file.
    pub(super) fn file(&self, name: &str) -> Result<PathBuf, String> {
        if name == AUDIT_RULES {
            let file = self.dir.join("rules").join(AUDIT_RULES_FILE);
            return file
                .is_file()
                .then_some(file)
                .ok_or_else(|| format!("{AUDIT_RULES_FILE} is missing"));
        }
        let entry = self
            .files
            .get(name)
            .ok_or_else(|| format!("{name} is missing"))?;
        Ok(self.dir.join(&entry.file))
    }

    /// Finds an audit log at the path listed in `cases.json`, falling back to the audit log
    /// directory.
    fn audit_log(&self, name: &str) -> Result<PathBuf, String> {
        let path = self.capture_paths.get(name.trim_start_matches("captures."));
        let path = path
            .map(Path::new)
            .ok_or_else(|| format!("audit log {name} was never published"))?;
        let fallback = path.file_name().map(|file| self.audit_log_dir.join(file));
        let mut candidates = std::iter::once(self.dir.join(path)).chain(fallback);
        candidates
            .find(|file| file.is_file())
            .ok_or_else(|| format!("audit log {} is missing", path.display()))
    }

    /// Resolves a name such as `captures.CatWrite` to a capture file.
    pub(super) fn capture(&self, name: &str) -> Result<PathBuf, String> {
        let path = self.capture_paths.get(name.trim_start_matches("captures."));
        let filename = path.and_then(|path| Path::new(path).file_name());
        let file = filename
            .map(|file| self.capture_dir.join(file))
            .filter(|file| file.is_file());
        file.ok_or_else(|| format!("capture {name} was never published"))
    }

    /// Builds the command line for a case. The error names the missing file or unsupported option.
    pub(super) fn invocation(&self, case: &Case) -> Result<Invocation, String> {
        let mut invocation = Invocation::new(self.default_config.path());
        if let Some(input) = &case.k8saudit_input {
            self.use_audit_log(&mut invocation, input)?;
        }
        for (option, values) in &case.options {
            self.apply_option(&mut invocation, option, values)?;
        }
        Ok(invocation)
    }

    pub(super) fn default_invocation(&self) -> Invocation {
        Invocation::new(self.default_config.path())
    }

    /// Loads the plugins and disables the syscall source, as Falco's tests do.
    fn use_audit_log(&self, invocation: &mut Invocation, input: &str) -> Result<(), String> {
        let log = self.audit_log(input)?;
        invocation.set_option("plugins[0].name=k8saudit");
        invocation.set_option("plugins[0].library_path=libk8saudit.so");
        invocation.set_option(&format!("plugins[0].open_params={}", log.display()));
        invocation.set_option("plugins[1].name=json");
        invocation.set_option("plugins[1].library_path=libjson.so");
        invocation.set_option("load_plugins[0]=k8saudit");
        invocation.set_option("load_plugins[1]=json");
        invocation.arg("--enable-source=k8s_audit");
        Ok(())
    }

    /// Translates an option from Falco's Go tests, such as `WithRules`, to command-line arguments.
    /// `values` are the option's arguments as Go source. Fails on an unknown option or value.
    fn apply_option(
        &self,
        invocation: &mut Invocation,
        option: &str,
        values: &[String],
    ) -> Result<(), String> {
        match option {
            "WithArgs" => {
                for value in values {
                    invocation.arg(
                        &parse_go_string(value).ok_or_else(|| format!("unknown value {value}"))?,
                    );
                }
            }
            "WithConfig" => invocation.config = self.file(&values[0])?,
            "WithRules" | "WithRulesValidation" => {
                let flag = if option == "WithRules" { "-r" } else { "-V" };
                for value in values {
                    invocation.arg(flag);
                    invocation.arg(&self.file(value)?.display().to_string());
                }
            }
            "WithCaptureFile" => {
                let capture = self.capture(&values[0])?;
                invocation.set_option("engine.kind=replay");
                invocation.set_option(&format!("engine.replay.capture_file={}", capture.display()));
            }
            "WithOutputJSON" => invocation.set_option("json_output=true"),
            "WithAllEvents" => invocation.set_option("base_syscalls.all=true"),
            "WithMinRulePriority" => {
                invocation.set_option(&format!("priority={}", unquote(&values[0])))
            }
            "WithEnabledTags" => {
                invocation.set_option("rules[].disable.rule=*");
                values.iter().for_each(|tag| {
                    invocation.set_option(&format!("rules[].enable.tag={}", unquote(tag)))
                });
            }
            "WithDisabledTags" => {
                values.iter().for_each(|tag| {
                    invocation.set_option(&format!("rules[].disable.tag={}", unquote(tag)))
                });
            }
            "WithDisabledRules" => {
                values.iter().for_each(|rule| {
                    invocation.set_option(&format!("rules[].disable.rule={}", unquote(rule)))
                });
            }
            other => return Err(format!("unsupported option {other}")),
        }
        Ok(())
    }
}

fn unquote(value: &str) -> String {
    parse_go_string(value).unwrap_or_else(|| panic!("{value} is not a string literal"))
}

/// Parses a Go string literal.
pub(super) fn parse_go_string(value: &str) -> Option<String> {
    let value = value.trim();
    if let Some(raw) = value.strip_prefix('`') {
        return raw.strip_suffix('`').map(str::to_owned);
    }
    serde_json::from_str(value).ok()
}
