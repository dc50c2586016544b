//! Finds, reads and loads rule files.

use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use tiercel_agent_capture::capturable_kinds;
use tiercel_agent_host::health::{Check, report_problem};
use tiercel_agent_response::Enforcement;
use tiercel_alert::Priority;
use tiercel_config::sigma;
use tiercel_detection::event::KindSet;
use tiercel_detection::rule::{Diagnostic, Selector};
use tiercel_detection::{LoadOptions, LoadReport, Matching, RuleFile, RuleSet};

use super::builtin;
use crate::config::{CaptureSource, RulesConfig};

/// Maximum rule file size. Falco's official rule files total 140 kB, and a list of a million hashes
/// takes 70 MB.
const FILE_BYTES_MAX: u64 = 128 << 20;

/// Paths that `skip_missing` omits without reporting a health problem. Falco lists them by default,
/// but most installations don't have them.
const OPTIONAL_PATHS: [&str; 2] = ["/etc/falco/falco_rules.local.yaml", "/etc/falco/rules.d"];

/// Maximum size of an expanded condition sent to the cluster. In practice, only conditions that use
/// huge lists, such as threat feeds, exceed it.
const CONDITION_BYTES_MAX: usize = 128 << 10;

/// The result of loading rule files.
#[derive(Debug)]
pub struct LoadedRules {
    pub rules: RuleSet,
    /// The errors and warnings.
    pub report: LoadReport,
    pub digests: Vec<FileDigest>,
    /// A digest of all files and rule selection options. The cluster uses it to compare nodes.
    pub sha256: String,
    /// Warnings for overrides that match no rules, plus one if the Sigma files contain no usable
    /// rules.
    pub config_warnings: Vec<String>,
    pub enforcement: Enforcement,
}

impl LoadedRules {
    /// Returns warnings for a valid rule set that detects less than its configuration suggests.
    pub fn warnings(&self) -> impl Iterator<Item = &str> {
        let no_rules = (self.report.rules_enabled == 0)
            .then_some("no rules are enabled; nothing will be detected without a rule bundle");
        no_rules
            .into_iter()
            .chain(self.config_warnings.iter().map(String::as_str))
    }

    /// Returns a gzipped JSON description of the rules for the cluster. See
    /// [`v1::Rules`](tiercel_proto::v1::Rules).
    pub fn description(&self) -> Bytes {
        let mut document = self.rules.describe_conditions();
        for section in ["rules", "macros"] {
            for item in document[section].as_array_mut().into_iter().flatten() {
                shorten_condition(item);
            }
        }

        let descriptions = document["rules"].as_array_mut().into_iter().flatten();
        for (description, rule) in descriptions.zip(self.rules.rules()) {
            description["position"] =
                json!({"file": rule.position.file, "line": rule.position.line});
        }

        let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
        serde_json::to_writer(&mut gzip, &document).expect("writing to memory does not fail");
        gzip.finish()
            .expect("writing to memory does not fail")
            .into()
    }
}

/// Replaces an oversized condition with its digest, which still lets the cluster spot differences
/// between nodes.
fn shorten_condition(item: &mut Value) {
    if let Value::String(condition) = &mut item["details"]["condition_compiled"]
        && condition.len() > CONDITION_BYTES_MAX
    {
        *condition = format!(
            "({} bytes, SHA-256 {})",
            condition.len(),
            sha256(condition.as_bytes())
        );
    }
}

/// Identifies the content of a rule file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileDigest {
    pub name: String,
    /// The hex-encoded SHA-256 of the contents.
    pub sha256: String,
}

/// Rule files pulled from registries.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum PulledRules {
    /// No artifacts are configured.
    #[default]
    NotConfigured,
    /// Nothing is cached, and the first pull is still in progress.
    Pending,
    /// Nothing is cached, and the pull failed.
    Missing,
    Files(Vec<RuleFile>),
}

/// How deep to search a directory for rule files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    /// Include only the files directly in the directory, as Falco does.
    TopLevel,
    /// Include all subdirectories.
    Recursive,
}

/// An error reading a rule file.
#[derive(Debug, thiserror::Error)]
#[error("failed to read rules from {}", .path.display())]
pub struct ReadError {
    /// The file or directory.
    pub path: PathBuf,
    #[source]
    pub source: io::Error,
}

/// Reads and loads the configured rules.
///
/// # Errors
/// If a file or directory cannot be read. Errors in the rules are in the report.
pub fn load(config: &RulesConfig) -> Result<LoadedRules, ReadError> {
    load_for(config, &PulledRules::NotConfigured, None)
}

/// Reads and loads the configured and pulled rules, warning about any that need events outside
/// `captured_kinds`. If `captured_kinds` is `None`, as when replaying a capture file, these
/// warnings are disabled.
///
/// # Errors
/// If a file or directory cannot be read. Errors in the rules are in the report.
pub fn load_for(
    config: &RulesConfig,
    pulled: &PulledRules,
    captured_kinds: Option<KindSet>,
) -> Result<LoadedRules, ReadError> {
    let mut files = base_files(config, pulled);
    for file in read_each(&config.sigma_files, Depth::Recursive, tiercel_disk::open) {
        files.push(file?);
    }
    files.extend(read(&configured_paths(config))?);
    Ok(compile(&files, config, captured_kinds))
}

/// Returns the paths in `rules.files`. With `skip_missing`, missing paths are omitted and reported
/// as a health problem.
pub(super) fn configured_paths(config: &RulesConfig) -> Vec<PathBuf> {
    if !config.skip_missing {
        return config.files.clone();
    }

    let missing = skipped_paths(config).map(|path| path.display().to_string());
    let missing = Vec::from_iter(missing).join(", ");
    report_problem(
        Check::RuleFiles,
        (!missing.is_empty()).then(|| format!("skipped missing rule files: {missing}")),
    );
    config
        .files
        .iter()
        .filter(|path| !is_missing(path))
        .cloned()
        .collect()
}

/// Returns the paths that `skip_missing` omits, other than the optional ones.
pub(super) fn skipped_paths(config: &RulesConfig) -> impl Iterator<Item = &PathBuf> {
    config.files.iter().filter(|path| {
        config.skip_missing
            && is_missing(path)
            && !OPTIONAL_PATHS.map(Path::new).contains(&path.as_path())
    })
}

fn is_missing(path: &Path) -> bool {
    path.try_exists().is_ok_and(|exists| !exists)
}

/// Returns the event kinds that a kernel source captures, or `None` for other sources.
pub fn kinds_captured_by(source: &CaptureSource) -> Option<KindSet> {
    match source {
        CaptureSource::Kernel { .. } => Some(capturable_kinds()),
        CaptureSource::Recording(_) | CaptureSource::Disabled => None,
    }
}

/// Returns the files loaded ahead of the configured ones: built-in rules, pulled rules, or both.
pub(super) fn base_files(config: &RulesConfig, pulled: &PulledRules) -> Vec<RuleFile> {
    let (needs_builtin, pulled) = match pulled {
        PulledRules::NotConfigured => (config.files.is_empty(), &[][..]),
        PulledRules::Pending | PulledRules::Missing => (true, &[][..]),
        PulledRules::Files(files) => (false, &files[..]),
    };

    let mut files = Vec::new();
    if config.builtin || needs_builtin {
        files = builtin_files(config);
    }
    files.extend_from_slice(pulled);
    files
}

pub(super) fn builtin_files(config: &RulesConfig) -> Vec<RuleFile> {
    if config.with_audit_rules {
        builtin::files_with_audit()
    } else {
        builtin::files()
    }
}

/// Compiles rule files. If `captured_kinds` is set, warns about rules that need other kinds of
/// events.
pub(super) fn compile(
    files: &[RuleFile],
    config: &RulesConfig,
    captured_kinds: Option<KindSet>,
) -> LoadedRules {
    let options = LoadOptions {
        captured_kinds,
        ..config.options.clone()
    };
    let (rules, report) = RuleSet::load(files, &options);
    let digests = digests(files);
    let sha256 = combined_digest(&digests, &options, &report);

    let mut config_warnings = unused_overrides(&rules, &options);
    if !config.sigma_files.is_empty() && report.sigma.loaded == 0 {
        config_warnings.push(format!("rules.sigma.files has no effect. {}", report.sigma));
    }

    LoadedRules {
        rules,
        report,
        digests,
        sha256,
        config_warnings,
        enforcement: Enforcement::IMMEDIATE,
    }
}

/// Hashes all files together with the options that affect which rules can match.
fn combined_digest(digests: &[FileDigest], options: &LoadOptions, report: &LoadReport) -> String {
    let mut parts: Vec<_> = digests
        .iter()
        .map(|file| format!("{} {}\n", file.sha256, file.name))
        .collect();

    if options.minimum_priority != Priority::Debug {
        parts.push(options.minimum_priority.name().to_owned());
    }
    if options.matching == Matching::All {
        parts.push("all".to_owned());
    }
    if report.sigma.below_level > 0 {
        parts.push(format!("Sigma {}", options.minimum_sigma_level.name()));
    }
    parts.extend(
        options
            .overrides
            .iter()
            .map(|rule_override| format!("{rule_override:?}")),
    );

    sha256(parts.concat().as_bytes())
}

/// Returns a warning for each override that matches no rules.
fn unused_overrides(rules: &RuleSet, options: &LoadOptions) -> Vec<String> {
    let mut messages = Vec::new();
    for rule_override in &options.overrides {
        let selector = &rule_override.selector;
        if rules
            .rules()
            .iter()
            .any(|rule| selector.selects(&rule.name, &rule.tags))
        {
            continue;
        }
        messages.push(match selector {
            Selector::Name(name) => format!("override has no effect: no rule is named `{name}`"),
            Selector::Tag(tag) => format!("override has no effect: no rule has the tag `{tag}`"),
        });
    }
    messages
}

pub(super) fn digests(files: &[RuleFile]) -> Vec<FileDigest> {
    files
        .iter()
        .map(|file| FileDigest {
            name: file.name.clone(),
            sha256: sha256(file.text.as_bytes()),
        })
        .collect()
}

/// Reads rule files, expanding each directory to its `*.yaml` and `*.yml` files in alphabetical
/// order.
///
/// # Errors
/// If a file or directory cannot be read.
pub fn read(paths: &[PathBuf]) -> Result<Vec<RuleFile>, ReadError> {
    read_each(paths, Depth::TopLevel, tiercel_disk::open)
        .into_iter()
        .collect()
}

/// Reads paths given on the command line: first the Sigma files in all subdirectories, then the
/// files that [`read`] finds.
///
/// # Errors
/// If a file or directory cannot be read.
pub fn read_with_sigma(paths: &[PathBuf]) -> Result<Vec<RuleFile>, ReadError> {
    let top_level = expand_all(paths, Depth::TopLevel)?;
    let mut nested = expand_all(paths, Depth::Recursive)?;
    nested.retain(|file| !top_level.contains(file));

    let mut files = read(&nested)?;
    files.retain(|file| sigma::is_file(&file.text));
    files.extend(read(&top_level)?);
    Ok(files)
}

/// Like [`read`], but continues after an error.
pub(super) fn read_each(
    paths: &[PathBuf],
    depth: Depth,
    open: fn(&Path) -> io::Result<fs::File>,
) -> Vec<Result<RuleFile, ReadError>> {
    let mut results = Vec::new();
    for path in paths {
        match expand(path, depth) {
            Ok(files) => results.extend(files.iter().map(|file| read_file(file, open))),
            Err(error) => results.push(Err(error)),
        }
    }
    results
}

fn read_file(path: &Path, open: fn(&Path) -> io::Result<fs::File>) -> Result<RuleFile, ReadError> {
    let text = open(path).and_then(read_text).map_err(|source| ReadError {
        path: path.to_owned(),
        source,
    })?;
    Ok(RuleFile {
        name: path.display().to_string(),
        text,
    })
}

/// Returns the configured paths, plus the rule files inside any directories among them.
pub(crate) fn expanded_paths(config: &RulesConfig) -> Vec<PathBuf> {
    let rule_paths = config.files.iter().map(|path| (path, Depth::TopLevel));
    let sigma_paths = config
        .sigma_files
        .iter()
        .map(|path| (path, Depth::Recursive));
    let paths = rule_paths.chain(sigma_paths);

    let contents = paths
        .clone()
        .filter(|(path, _)| path.is_dir())
        .flat_map(|(path, depth)| expand(path, depth).unwrap_or_default());
    paths
        .map(|(path, _)| path.clone())
        .chain(contents)
        .collect()
}

/// Formats a diagnostic as one line with its position.
pub(super) fn one_line(diagnostic: &Diagnostic) -> String {
    let location = diagnostic.locations.last().map(|location| {
        let position = &location.position;
        format!(
            "{}:{}:{}: {} ",
            position.file, position.line, position.column, location.item_name
        )
    });
    let hint = diagnostic
        .hint
        .as_ref()
        .map(|hint| format!(" ({hint})"))
        .unwrap_or_default();
    format!(
        "{}{}: {}{hint}",
        location.unwrap_or_default(),
        diagnostic.code.name(),
        diagnostic.message
    )
}

fn expand_all(paths: &[PathBuf], depth: Depth) -> Result<Vec<PathBuf>, ReadError> {
    let mut files = Vec::new();
    for path in paths {
        files.extend(expand(path, depth)?);
    }
    Ok(files)
}

/// Returns a directory's YAML files in alphabetical order, or the path itself if it is a file.
fn expand(path: &Path, depth: Depth) -> Result<Vec<PathBuf>, ReadError> {
    let read_error = |source| ReadError {
        path: path.to_owned(),
        source,
    };
    if !fs::metadata(path).map_err(read_error)?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }

    let mut files = match depth {
        Depth::TopLevel => {
            fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect())
        }
        Depth::Recursive => sigma::list_files(path),
    }
    .map_err(read_error)?;

    files.retain(|file| {
        let is_yaml = file
            .extension()
            .is_some_and(|extension| extension == "yaml" || extension == "yml");
        is_yaml && file.is_file()
    });
    files.sort();
    Ok(files)
}

/// Opens a rule file for the daemon in non-blocking mode, and rejects named pipes. Blocking on a
/// pipe or terminal would stall all future reloads.
pub(super) fn open_without_blocking(path: &Path) -> io::Result<fs::File> {
    let file = tiercel_disk::open(path)?;
    fcntl(&file, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;

    if file.metadata()?.file_type().is_fifo() {
        Err(io::Error::other(
            "named pipes are not supported; use a regular file",
        ))
    } else {
        Ok(file)
    }
}

/// Reads a file of at most [`FILE_BYTES_MAX`] bytes.
fn read_text(file: fs::File) -> io::Result<String> {
    let too_large = || {
        io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("the file exceeds {FILE_BYTES_MAX} bytes"),
        )
    };
    let size = file.metadata()?.len();
    if size > FILE_BYTES_MAX {
        return Err(too_large());
    }

    // Limit the read as well, since devices and /proc files underreport their size.
    let mut text = String::with_capacity(size.try_into().unwrap_or(0));
    let bytes_read = file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text)?;
    if bytes_read as u64 > FILE_BYTES_MAX {
        Err(too_large())
    } else {
        Ok(text)
    }
}

/// Returns the hex-encoded SHA-256 of `bytes`.
pub(super) fn sha256(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA256, bytes))
}

#[cfg(test)]
mod tests {
    use jiff::tz::TimeZone;
    use tiercel_detection::{Engine, OutputContext};

    use super::*;

    #[test]
    fn rejects_planted_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("rules.yaml");
        std::os::unix::fs::symlink("/etc/passwd", &link).unwrap();
        if std::os::unix::fs::lchown(&link, Some(4_711), None).is_err() {
            return tiercel_skip::skip("needs root");
        }

        assert!(read(&[link]).is_err());
    }

    #[test]
    fn expands_directory_to_sorted_yaml_files() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["b.yaml", "a.yml", "note.txt", "c.yaml.bak"] {
            fs::write(dir.path().join(name), name).unwrap();
        }
        fs::create_dir(dir.path().join("d.yaml")).unwrap();
        let contents: Vec<_> = read(&[dir.path().to_owned()])
            .unwrap()
            .into_iter()
            .map(|file| file.text)
            .collect();
        assert_eq!(contents, ["a.yml", "b.yaml"]);
    }

    #[test]
    fn error_names_the_missing_file() {
        let error = read(&["/nowhere/rules.yaml".into()]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "failed to read rules from /nowhere/rules.yaml"
        );
    }

    #[test]
    fn only_enabled_rules_need_the_environment() {
        let check = |enabled: bool| {
            let text = format!(
                "- {{macro: m, condition: proc.env contains X}}\n\
                 - {{rule: r, desc: d, condition: evt.type = execve and m, output: o, priority: INFO, enabled: {enabled}}}\n"
            );
            let (rules, report) = RuleSet::load(
                &[RuleFile {
                    name: "r.yaml".into(),
                    text,
                }],
                &LoadOptions::default(),
            );
            assert!(report.is_ok(), "{report}");
            tiercel_agent_capture::reads_environment(&rules)
        };
        assert!(check(true));
        assert!(!check(false));
    }

    /// Four lists of 65,536 items each exceed the YAML parser's default limit, but must still load
    /// and match.
    #[test]
    fn threat_feeds_are_loaded_and_described() {
        let mut text = String::new();

        // Each list holds `extra_items` plus `pattern` with `#` expanded to `0.0` through
        // `255.255`.
        for (field, pattern, extra_items, fires, quiet) in [
            ("fd.sip", "10.#.7", "'::1'", "10.200.3.7", "10.200.3.8"),
            (
                "fd.snet",
                "10.#.9/25",
                "10.200.0.0/16, '::/0'",
                "10.200.3.200",
                "10.201.3.200",
            ),
            ("proc.name", "miner-#", "a b", "miner-0.0", "miner-0"),
            ("proc.exepath", "/opt/#", "/", "/opt/255.255", "/opt/256.0"),
        ] {
            let item =
                |number: u32| pattern.replace('#', &format!("{}.{}", number % 256, number / 256));
            let items = (0..1 << 16).map(item).collect::<Vec<_>>().join(", ");
            let example = |value| format!("[{{evt.type: connect, {field}: {value}}}]");
            text += &format!(
                "- list: {field}s\n  items: [{items}, {extra_items}]\n\
                 - {{rule: {field}, desc: d, condition: evt.type = connect and {field} in ({field}s), output: o, \
                 priority: INFO, examples: {{fires: {}, quiet: {}}}}}\n",
                example(fires),
                example(quiet)
            );
        }

        // The description stays within its size limit, and `literal_paths` omits the paths in these
        // large lists.
        let config = crate::config::Config::parse("", "", [], "host")
            .unwrap()
            .rules;
        let loaded = compile(
            &[RuleFile {
                name: "feeds.yaml".into(),
                text,
            }],
            &config,
            None,
        );
        assert!(loaded.report.is_ok(), "{}", loaded.report);
        assert!(loaded.description().len() < tiercel_proto::RULES_BYTES_MAX);
        assert!(
            loaded.rules.literal_paths().is_empty(),
            "feed paths would crowd out other rules' paths"
        );

        // All eight examples, two per rule, pass.
        let context = OutputContext::new("".into(), TimeZone::UTC);
        assert_eq!(
            Engine::new(loaded.rules, context).check_examples(),
            (8, Vec::new())
        );
    }

    #[test]
    fn builtin_rules_load_without_errors() {
        let (_, report) = RuleSet::load(&builtin::files(), &LoadOptions::default());
        assert!(report.is_ok(), "{report}");
        assert!(report.rules_enabled >= 20, "{report}");
    }

    #[test]
    fn builtin_rules_need_only_forks_that_create_a_user_namespace() {
        let (rules, _) = RuleSet::load(&builtin::files(), &LoadOptions::default());
        let clone_newuser = 1 << 20;
        assert_eq!(rules.required_fork_flags(), Some(clone_newuser));
    }

    #[test]
    fn builtin_and_falco_rules_need_only_captured_events() {
        let options = LoadOptions {
            captured_kinds: Some(capturable_kinds()),
            ..LoadOptions::default()
        };

        // Rules that need events the agent doesn't capture produce a `LINT` warning.
        let check = |files: &[RuleFile]| {
            let (_, report) = RuleSet::load(files, &options);
            assert!(
                report
                    .warnings()
                    .all(|warning| !warning.code.name().starts_with("LINT")),
                "{report}"
            );
        };
        check(&builtin::files());

        // Falco's official rules are checked too, including those that are disabled by default.
        let dir = std::env::var_os("TIERCEL_COMPAT_DIR").map(|dir| Path::new(&dir).join("rules"));
        let Some(dir) = dir.filter(|dir| dir.is_dir()) else {
            return tiercel_skip::skip("TIERCEL_COMPAT_DIR has no rules; run `make compat-data`");
        };
        let names = [
            "falco_rules.yaml",
            "falco-incubating_rules.yaml",
            "falco-sandbox_rules.yaml",
        ];
        let mut files = read(&names.map(|name| dir.join(name))).unwrap();
        for file in &mut files {
            file.text = file.text.replace("\n  enabled: false", "");
        }
        check(&files);
    }
}
