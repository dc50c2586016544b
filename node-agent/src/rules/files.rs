//! Finds, reads and loads rule files.

use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use tiercel_agent_capture::recorded_kinds;
use tiercel_agent_host::health::report_problem;
use tiercel_alert::Priority;
use tiercel_config::sigma;
use tiercel_detection::event::KindSet;
use tiercel_detection::rule::{Diagnostic, Selector};
use tiercel_detection::{LoadOptions, LoadReport, Matching, RuleFile, RuleSet};

use super::builtin;
use crate::config::{CaptureSource, RulesConfig};

/// Largest rule file. All official files together have 140 kB, a list of a million hashes has 70
/// MB.
const FILE_BYTES_MAX: u64 = 128 << 20;

/// Paths whose absence is not reported: Falco lists them by default, but most installations do not
/// have them.
const OPTIONAL: [&str; 2] = ["/etc/falco/falco_rules.local.yaml", "/etc/falco/rules.d"];

/// The longest expanded condition that is sent to the cluster. Longer conditions contain a threat
/// feed.
const DESCRIBED_BYTES_MAX: usize = 128 << 10;

/// The result of loading rule files.
#[derive(Debug)]
pub struct LoadedRules {
    pub rules: RuleSet,
    /// The errors and warnings.
    pub report: LoadReport,
    pub digests: Vec<FileDigest>,
    /// A digest of all files and of the options that select rules. The cluster uses it to compare
    /// the nodes.
    pub sha256: String,
    /// A message for each override that selects no rule, and one if the Sigma files have no usable
    /// rule.
    pub unused_overrides: Vec<String>,
}

impl LoadedRules {
    /// Returns the reasons why the rules, although valid, detect less than the configuration
    /// suggests.
    pub fn warnings(&self) -> impl Iterator<Item = &str> {
        let none = (self.report.rules_enabled == 0)
            .then_some("no rule is enabled, so nothing is detected without a rule bundle");
        none.into_iter()
            .chain(self.unused_overrides.iter().map(String::as_str))
    }

    /// Describes the rules for the cluster: see [`v1::Rules`](tiercel_proto::v1::Rules).
    pub fn description(&self) -> Bytes {
        let mut document = self.rules.describe_conditions();
        for items in ["rules", "macros"] {
            for item in document[items].as_array_mut().into_iter().flatten() {
                shorten_condition(item);
            }
        }

        let described = document["rules"].as_array_mut().into_iter().flatten();
        for (described, rule) in described.zip(self.rules.rules()) {
            described["position"] = json!({"file": rule.position.file, "line": rule.position.line});
        }

        let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
        serde_json::to_writer(&mut gzip, &document).expect("writing to memory does not fail");
        gzip.finish()
            .expect("writing to memory does not fail")
            .into()
    }
}

/// Replaces a very long condition with its digest, so that the cluster still shows whether nodes
/// differ.
fn shorten_condition(item: &mut Value) {
    if let Value::String(condition) = &mut item["details"]["condition_compiled"]
        && condition.len() > DESCRIBED_BYTES_MAX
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
    /// The SHA-256 of its text, in hexadecimal.
    pub sha256: String,
}

/// The rule files from registries.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Pulled {
    /// No artifacts are configured.
    #[default]
    Unused,
    /// The node has no copy, and the first attempt has not ended.
    Pending,
    /// The node has no copy.
    Missing,
    Files(Vec<RuleFile>),
}

/// Which files a directory stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    /// Only the files directly in the directory, as in Falco.
    Top,
    /// The files in all subdirectories too.
    Any,
}

/// A rule file cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("failed to read rules {}", .path.display())]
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
    load_for(config, &Pulled::Unused, None)
}

/// Reads and loads the configured rules, with a warning for each rule that needs other events than
/// the `recorded` ones. `None` disables the warnings, for sources such as capture files.
///
/// # Errors
/// If a file or directory cannot be read. Errors in the rules are in the report.
pub fn load_for(
    config: &RulesConfig,
    pulled: &Pulled,
    recorded: Option<KindSet>,
) -> Result<LoadedRules, ReadError> {
    let mut files = base_files(config, pulled);
    for file in read_each(&config.sigma_files, Depth::Any, open) {
        files.push(file?);
    }
    files.extend(read(&configured(config))?);
    Ok(compile(&files, config, recorded))
}

/// Returns the paths of `rules.files`. With `skip_missing`, leaves out the paths that do not exist,
/// and reports them as a health problem.
pub(super) fn configured(config: &RulesConfig) -> Vec<PathBuf> {
    if !config.skip_missing {
        return config.files.clone();
    }

    let (missing, present): (Vec<_>, _) = config
        .files
        .iter()
        .cloned()
        .partition(|path| path.try_exists().is_ok_and(|exists| !exists));

    let missing: Vec<_> = missing
        .iter()
        .filter(|path| !OPTIONAL.map(Path::new).contains(&path.as_path()))
        .map(|path| path.display().to_string())
        .collect();
    let missing = missing.join(", ");
    report_problem(
        "rule_files",
        (!missing.is_empty()).then(|| format!("skipped rules that do not exist: {missing}")),
    );
    present
}

/// Returns the kinds of events that the source records; `None` unless the source is the kernel.
pub fn recorded_by(source: &CaptureSource) -> Option<KindSet> {
    match source {
        CaptureSource::Kernel { .. } => Some(recorded_kinds()),
        CaptureSource::Recording(_) | CaptureSource::Nothing => None,
    }
}

/// Returns the files that are loaded before the configured ones: the built-in rules, those from
/// registries, or both.
pub(super) fn base_files(config: &RulesConfig, pulled: &Pulled) -> Vec<RuleFile> {
    let (needs_builtin, pulled) = match pulled {
        Pulled::Unused => (config.files.is_empty(), &[][..]),
        Pulled::Pending | Pulled::Missing => (true, &[][..]),
        Pulled::Files(files) => (false, &files[..]),
    };

    let mut files = Vec::new();
    if config.builtin || needs_builtin {
        files = builtin_files(config);
    }
    files.extend_from_slice(pulled);
    files
}

pub(super) fn builtin_files(config: &RulesConfig) -> Vec<RuleFile> {
    if config.with_audit {
        builtin::with_audit()
    } else {
        builtin::files()
    }
}

/// Loads rules from the text of files. `recorded` has the event types that the agent captures, so
/// that rules for other types cause a warning; it is `None` for capture files.
pub(super) fn compile(
    files: &[RuleFile],
    config: &RulesConfig,
    recorded: Option<KindSet>,
) -> LoadedRules {
    let options = LoadOptions {
        recorded,
        ..config.options.clone()
    };
    let (rules, report) = RuleSet::load(files, &options);
    let digests = digests(files);
    let sha256 = combined_digest(&digests, &options, &report);

    // An override enables or disables rules. This list has a message for each override that selects no
    // rule, and also takes the message about Sigma files without a usable rule.
    let mut unused_overrides = unused_overrides(&rules, &options);
    if !config.sigma_files.is_empty() && report.sigma.loaded == 0 {
        unused_overrides.push(format!("rules.sigma.files has no effect. {}", report.sigma));
    }

    LoadedRules {
        rules,
        report,
        digests,
        sha256,
        unused_overrides,
    }
}

/// Returns one digest of all files, and of the options that change which rules can match.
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

/// Returns a message for each override that selects no rule.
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
            Selector::Name(name) => format!("an override has no effect: no rule is named `{name}`"),
            Selector::Tag(tag) => format!("an override has no effect: no rule has the tag `{tag}`"),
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

/// Reads files. A directory stands for its `*.yaml` and `*.yml` files in alphabetical order.
///
/// # Errors
/// If a file or directory cannot be read.
pub fn read(paths: &[PathBuf]) -> Result<Vec<RuleFile>, ReadError> {
    read_each(paths, Depth::Top, open).into_iter().collect()
}

/// Reads the files that a command-line tool is given: first the Sigma files in all subdirectories,
/// then the files that [`read`] finds.
///
/// # Errors
/// If a file or directory cannot be read.
pub fn read_with_sigma(paths: &[PathBuf]) -> Result<Vec<RuleFile>, ReadError> {
    let top = expand_all(paths, Depth::Top)?;
    let mut nested = expand_all(paths, Depth::Any)?;
    nested.retain(|file| !top.contains(file));

    let mut files = read(&nested)?;
    files.retain(|file| sigma::is_file(&file.text));
    files.extend(read(&top)?);
    Ok(files)
}

fn open(path: &Path) -> io::Result<fs::File> {
    fs::File::open(path)
}

/// Reads files as [`read`] does, but continues after an error.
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

/// Returns the configured paths, and the rule files in those that are directories.
pub(crate) fn with_contents(config: &RulesConfig) -> Vec<PathBuf> {
    let rule_paths = config.files.iter().map(|path| (path, Depth::Top));
    let sigma_paths = config.sigma_files.iter().map(|path| (path, Depth::Any));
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

/// Returns the YAML files of a directory in alphabetical order, or the path itself if it is a file.
fn expand(path: &Path, depth: Depth) -> Result<Vec<PathBuf>, ReadError> {
    let failed = |source| ReadError {
        path: path.to_owned(),
        source,
    };
    if !fs::metadata(path).map_err(failed)?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }

    let mut files = match depth {
        Depth::Top => {
            fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect())
        }
        Depth::Any => sigma::find(path),
    }
    .map_err(failed)?;

    files.retain(|file| {
        let is_yaml = file
            .extension()
            .is_some_and(|extension| extension == "yaml" || extension == "yml");
        is_yaml && file.is_file()
    });
    files.sort();
    Ok(files)
}

/// Opens a rule file for the daemon, and rejects a named pipe. A blocking read of a pipe or a
/// terminal would prevent all later reloads.
pub(super) fn open_without_blocking(path: &Path) -> io::Result<fs::File> {
    let file = fs::File::options()
        .read(true)
        .custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY)
        .open(path)?;
    if file.metadata()?.file_type().is_fifo() {
        Err(io::Error::other("it is a pipe; use a file"))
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

    // The read has a limit too: devices and files in /proc have more content than their size says.
    let mut text = String::with_capacity(size.try_into().unwrap_or(0));
    let read = file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text)?;
    if read as u64 > FILE_BYTES_MAX {
        Err(too_large())
    } else {
        Ok(text)
    }
}

/// Returns the SHA-256 in hexadecimal.
pub(super) fn sha256(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA256, bytes))
}

#[cfg(test)]
mod tests {
    use jiff::tz::TimeZone;
    use tiercel_detection::{Engine, OutputContext};

    use super::*;

    #[test]
    fn directory_stands_for_its_yaml_files_in_alphabetical_order() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["b.yaml", "a.yml", "note.txt", "c.yaml.bak"] {
            fs::write(folder.path().join(name), name).unwrap();
        }
        fs::create_dir(folder.path().join("d.yaml")).unwrap();
        let texts: Vec<_> = read(&[folder.path().to_owned()])
            .unwrap()
            .into_iter()
            .map(|file| file.text)
            .collect();
        assert_eq!(texts, ["a.yml", "b.yaml"]);
    }

    #[test]
    fn error_names_the_missing_file() {
        let error = read(&["/nowhere/rules.yaml".into()]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "failed to read rules /nowhere/rules.yaml"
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

    /// Rules with four lists of 65,536 items each load and match. Together the lists have more
    /// items than the YAML parser accepts by default.
    #[test]
    fn threat_feeds_are_loaded_and_described() {
        let mut text = String::new();

        // A case is `(field, pattern, more, fires, quiet)`. Its list has the items of `pattern`,
        // with `#` replaced by `0.0` to `255.255`, and the items in `more`. Its rule must match the
        // value `fires`, and must not match the value `quiet`.
        for (field, pattern, more, fires, quiet) in [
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
                "- list: {field}s\n  items: [{items}, {more}]\n\
                 - {{rule: {field}, desc: d, condition: evt.type = connect and {field} in ({field}s), output: o, \
                 priority: INFO, examples: {{fires: {}, quiet: {}}}}}\n",
                example(fires),
                example(quiet)
            );
        }

        // The rules load, and their description for the cluster stays within its limit. The paths
        // of so large a list are not among those whose files the agent recognises by inode.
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
            "they would displace the paths of other rules"
        );

        // All eight examples, two for each rule, run without a failure.
        let context = OutputContext::new("".into(), TimeZone::UTC);
        assert_eq!(
            Engine::new(loaded.rules, context).check_examples(),
            (8, Vec::new())
        );
    }

    #[test]
    fn default_rules_load_without_errors() {
        let (_, report) = RuleSet::load(&builtin::files(), &LoadOptions::default());
        assert!(report.is_ok(), "{report}");
        assert!(report.rules_enabled >= 20, "{report}");
    }

    #[test]
    fn default_and_official_rules_need_only_recorded_events() {
        let options = LoadOptions {
            recorded: Some(recorded_kinds()),
            ..LoadOptions::default()
        };

        // A rule that needs an event which the agent does not record causes a `LINT` warning.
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
        let folder =
            std::env::var_os("TIERCEL_COMPAT_DIR").map(|folder| Path::new(&folder).join("rules"));
        let Some(folder) = folder.filter(|folder| folder.is_dir()) else {
            return tiercel_skip::skip("TIERCEL_COMPAT_DIR has no rules; run `make compat-data`");
        };
        let names = [
            "falco_rules.yaml",
            "falco-incubating_rules.yaml",
            "falco-sandbox_rules.yaml",
        ];
        let mut files = read(&names.map(|name| folder.join(name))).unwrap();
        for file in &mut files {
            file.text = file.text.replace("\n  enabled: false", "");
        }
        check(&files);
    }
}
