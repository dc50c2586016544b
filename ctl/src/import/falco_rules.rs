//! Converts the values of Falco's chart that select rules: those of falcoctl, `rules_files` and
//! `append_output`.

use std::path::Path;

use serde_json::{Value, json};

use super::converter::Converter;
use super::options::{merge, set};
use super::section::{Section, text};

const DEFAULT_ARTIFACT: &str = "falco-rules:5";
const DEFAULT_FILE: &str = "falco_rules.yaml";
const AUDIT_ARTIFACT: &str = "k8saudit-rules:0";
const AUDIT_FILE: &str = "k8s_audit_rules.yaml";
const DEFAULT_INDEX: &str = "https://falcosecurity.github.io/falcoctl/index.yaml";

/// The time between two pulls, unless the values set `follow.every`.
const DEFAULT_INTERVAL: &str = "168h";

/// The value of `rules.pull.interval` with which the agent does not repeat the pull.
const NO_INTERVAL: &str = "0s";

/// Where falcoctl installs the files of artifacts.
const INSTALL_DIR: &str = "/etc/falco";

/// Where Falco's chart mounts `customRules`.
const FALCO_CUSTOM_DIR: &str = "/etc/falco/rules.d";

/// Where our chart mounts `customRules`.
const CUSTOM_DIR: &str = "/etc/tiercel/rules.d";

/// A rule file that Falco loads by default, if it exists.
const LOCAL_FILE: &str = "/etc/falco/falco_rules.local.yaml";

/// The rule files that Falco loads, by their origin.
#[derive(Debug, Default)]
struct RuleFiles {
    /// Names of files that come from artifacts.
    pulled: Vec<String>,
    /// Paths of files and directories that are mounted into the pod.
    local: Vec<String>,
}

/// What falcoctl is set to do when the pod starts (`install`) or at intervals (`follow`).
#[derive(Debug, Default)]
struct Action {
    is_enabled: bool,
    /// The artifacts. `None` stands for the defaults of the chart.
    references: Option<Vec<String>>,
    plain_http: bool,
}

/// Sets `rules` and `agent.config.rules`. `values` are those of Falco's chart, and `target` gets
/// those of our chart.
pub(super) fn convert(values: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    convert_append_output(values, converter, target);

    // Sort the rule files that Falco loads into those that falcoctl pulls from a registry and the
    // local ones, which are mounted into the pod. `rules_file` is the older name of `rules_files`.
    let listed = converter.take_list(values, "falco.rules_files");
    let listed = listed.or(converter.take_list(values, "falco.rules_file"));
    report_falcoctl_variables(&target["agent"], converter);
    let mounts = mount_paths(&target["agent"], converter);
    let files = classify_files(values, listed.as_deref(), &mounts, converter);

    // `pull` says which artifacts the agent pulls, and which of their files it loads.
    let mut pull = convert_falcoctl(values, &files.pulled, &mounts, converter);
    select_files(&mut pull, files.pulled, listed.is_some(), converter);

    // Local files outside of `customRules` may not exist, so the agent must skip missing ones.
    if files.local.iter().any(|path| !path.starts_with(CUSTOM_DIR)) {
        set(target, "agent.config.rules.skip_missing", true.into());
    }
    set(target, "agent.config.rules.files", files.local.into());

    // `rules` is a value of our own chart. With `builtin`, no rules of Falco are pulled.
    if values.value["rules"] == "builtin" {
        for path in ["falcoctl", "falco.rules_files"] {
            if let Some(unused) = values.get(path) {
                converter.leave_out(&unused.path, "`rules` is builtin");
            }
        }
    } else {
        let is_only_falco = values.value["rules"] == "falco";
        let rules = if is_only_falco { "falco" } else { "both" };
        set(target, "rules", rules.into());
        set(target, "agent.config.rules.pull", pull);
    }
}

/// Sets which files of the artifacts are loaded. `is_listed` is true if `files` come from
/// `falco.rules_files`, and false if they are Falco's default.
fn select_files(
    pull: &mut Value,
    mut files: Vec<String>,
    is_listed: bool,
    converter: &mut Converter,
) {
    let artifact_count = pull["artifacts"].as_array().map_or(0, Vec::len);
    let has_default_artifact = is_default_artifact(&text(&pull["artifacts"][0]));

    if files.is_empty() {
        *pull = json!({"artifacts": []});
    } else if !is_listed && !has_default_artifact {
        // Other artifacts may lack the default file. An empty list loads all of their files.
        files.clear();
    } else if files.len() < artifact_count {
        converter.leave_out(
            "falcoctl.config.artifact.install.refs",
            "as in Falco, only the files in `falco.rules_files` are loaded",
        );
    }
    pull["files"] = files.into();
}

/// Converts the values of falcoctl to `rules.pull`, except for its option `files`.
/// `files` are the names of the rule files to pull, and `mounts` are the paths of the volume
/// mounts.
fn convert_falcoctl(
    values: &Section<'_>,
    files: &[String],
    mounts: &[String],
    converter: &mut Converter,
) -> Value {
    // falcoctl pulls artifacts when the pod starts (`install`) and at intervals (`follow`).
    let install = take_action(values, "install", converter);
    let follow = take_action(values, "follow", converter);
    let every = converter.take_text(values, "falcoctl.config.artifact.follow.every");
    let interval = if follow.is_enabled {
        every.as_deref().unwrap_or(DEFAULT_INTERVAL)
    } else {
        NO_INTERVAL
    };

    let mut pull = json!({"on_startup": install.is_enabled, "interval": interval});
    if install.plain_http || follow.plain_http {
        pull["plain_http"] = true.into();
    }

    // The names of the plugins are needed to tell their artifacts from those with rules.
    let plugins = values
        .get("falco.load_plugins")
        .map(|plugins| plugins.list())
        .unwrap_or_default();
    pull["artifacts"] = artifacts([&install, &follow], files, &plugins).into();

    report_custom_indexes(values, converter);
    if !install.is_enabled && interval == NO_INTERVAL && !files.is_empty() {
        let reason = "the image has no rules of Falco, so each node pulls them once; see docs/tasks/air-gapped.md";
        converter.leave_out("falcoctl.artifact.install.enabled", reason);
    }

    add_credentials(values, mounts, converter, &mut pull);
    pull
}

/// Reads the values of the action `install` or `follow`, and reports unsupported arguments.
fn take_action(values: &Section<'_>, name: &str, converter: &mut Converter) -> Action {
    let references = converter.take_list(values, &format!("falcoctl.config.artifact.{name}.refs"));
    let enabled = converter.take_text(values, &format!("falcoctl.artifact.{name}.enabled"));
    if enabled.as_deref() == Some("false") {
        return Action::default();
    }

    let mut plain_http = false;
    let path = format!("falcoctl.artifact.{name}.args");
    for argument in converter.take_list(values, &path).unwrap_or_default() {
        match argument.split('=').next() {
            Some("--plain-http") => plain_http |= !argument.ends_with("=false"),
            Some("--verbose" | "--log-format" | "--log-level") => {}
            _ => converter.leave_out(&path, "set `falcoctl.config.artifact`"),
        }
    }

    Action {
        is_enabled: true,
        references,
        plain_http,
    }
}

/// Returns the artifacts to pull, in the order of loading. `files` are the names of the rule files
/// that must be in them. `actions` are falcoctl's `install` and `follow`. Artifacts of `plugins`
/// are left out.
fn artifacts(actions: [&Action; 2], files: &[String], plugins: &[String]) -> Vec<String> {
    // An action without references uses the defaults of Falco's chart.
    let mut references = Vec::new();
    let mut uses_defaults = false;
    for action in actions.into_iter().filter(|action| action.is_enabled) {
        match &action.references {
            Some(named) => references.extend(named.iter().cloned()),
            None => uses_defaults = true,
        }
    }
    references.retain(|reference| has_rules(reference, plugins));

    // Falco's image ships `DEFAULT_FILE` and `AUDIT_FILE`, so the values may load them without
    // naming an artifact. Add their artifacts, unless a custom artifact may provide the files.
    // An official artifact has a short name; a custom one names its registry before a `/`.
    let are_all_official = references.iter().all(|reference| !reference.contains('/'));
    let needs = |file: &str| files.iter().any(|listed| listed == file);
    if needs(DEFAULT_FILE) && (uses_defaults || are_all_official) {
        references.push(DEFAULT_ARTIFACT.to_owned());
    }
    if needs(AUDIT_FILE) && are_all_official {
        references.push(AUDIT_ARTIFACT.to_owned());
    }

    // Keep only the first reference to each artifact, whatever its version.
    let mut artifacts: Vec<String> = Vec::new();
    for reference in references {
        if !artifacts.iter().any(|known| is_same(known, &reference)) {
            artifacts.push(reference);
        }
    }
    if artifacts.is_empty() {
        artifacts.push(DEFAULT_ARTIFACT.to_owned());
    }

    // The default artifact comes first, because other artifacts use its macros.
    artifacts.sort_by_key(|reference| !is_default_artifact(reference));
    artifacts
}

fn report_custom_indexes(values: &Section<'_>, converter: &mut Converter) {
    let Some(indexes) = converter.take(values, "falcoctl.config.indexes") else {
        return;
    };
    if indexes
        .children()
        .iter()
        .any(|index| index.value["url"] != DEFAULT_INDEX)
    {
        converter.leave_out(
            "falcoctl.config.indexes",
            "write the registry into `refs`, or set `agent.config.rules.pull.mirror`",
        );
    }
}

/// Sets `credentials_file`, which has the format of Docker's config.json: to a new file with the
/// logins of falcoctl, or else to a config.json that is mounted into the pod.
fn add_credentials(
    values: &Section<'_>,
    mounts: &[String],
    converter: &mut Converter,
    pull: &mut Value,
) {
    const LOGINS: &str = "falcoctl.config.registry.auth.basic";

    if let Some(logins) = converter.take(values, LOGINS) {
        let mut auths = json!({});
        for login in logins.children() {
            let field = |key: &str| text(&login.value[key]);
            auths[field("registry")] =
                json!({"username": field("user"), "password": field("password")});
        }
        let content = json!({"auths": auths}).to_string();
        converter.add_secret("credentials_file", LOGINS, &content, pull);
    } else if let Some(path) = mounts.iter().find(|path| path.contains("/.docker")) {
        let directory = path.trim_end_matches("config.json").trim_end_matches('/');
        pull["credentials_file"] = format!("{directory}/config.json").into();
    }
}

/// Returns the name of an artifact: `ghcr.io/org/my-rules:1` has the name `my-rules`.
fn name(reference: &str) -> &str {
    reference
        .rsplit('/')
        .next()
        .and_then(|last| last.split([':', '@']).next())
        .unwrap_or_default()
}

fn is_default_artifact(reference: &str) -> bool {
    name(reference) == name(DEFAULT_ARTIFACT)
}

/// Returns whether two references name the same artifact, in any version. A short name such as
/// `falco-rules` stands for that name in any registry.
fn is_same(first: &str, second: &str) -> bool {
    let places = first.rsplit_once('/').zip(second.rsplit_once('/'));
    name(first) == name(second) && places.is_none_or(|((first, _), (second, _))| first == second)
}

/// Guesses from its reference whether an artifact contains rules. Other artifacts are plugins,
/// which Tiercel does not pull.
fn has_rules(reference: &str, plugins: &[String]) -> bool {
    let name = name(reference);
    if name.ends_with("-rules") || reference.contains("/ruleset/") {
        return true;
    }

    let is_plugin = reference.contains("/plugin/")
        || ["container", "json", "k8saudit", "k8smeta"].contains(&name)
        || plugins.iter().any(|plugin| plugin == name);
    reference.contains('/') && !is_plugin
}

/// Reports the environment variables of the pod that would have configured falcoctl.
fn report_falcoctl_variables(agent: &Value, converter: &mut Converter) {
    for variable in agent["env"].as_array().into_iter().flatten() {
        let name = text(&variable["name"]);
        if name.starts_with("FALCOCTL_ARTIFACT_") {
            converter.leave_out(&name, "set `falcoctl.config.artifact`");
        }
    }
}

/// Returns the paths of the volume mounts of the agent. Mounts that have no volume, or that contain
/// the configuration of Falco, are reported instead.
fn mount_paths(agent: &Value, converter: &mut Converter) -> Vec<String> {
    let items = |key: &str| agent[key].as_array().into_iter().flatten();
    let mut paths = Vec::new();
    for mount in items("volumeMounts") {
        let path = text(&mount["mountPath"]);
        let setting = format!("volumeMounts[{path}]");
        if !items("volumes").any(|volume| volume["name"] == mount["name"]) {
            converter.leave_out(&setting, "`mounts.volumes` lacks its volume");
        } else if path.starts_with("/etc/falco/config.d") || path == "/etc/falco/falco.yaml" {
            converter.leave_out(&setting, "set `agent.config`");
        } else {
            paths.push(path);
        }
    }
    paths
}

/// Finds out where each entry of `falco.rules_files` comes from. `listed` is `None` if the values
/// do not have that setting. A file is either pulled from an artifact or local, that is, in
/// `customRules` or in one of the volume `mounts`.
fn classify_files(
    values: &Section<'_>,
    listed: Option<&[String]>,
    mounts: &[String],
    converter: &mut Converter,
) -> RuleFiles {
    let default = [
        format!("{INSTALL_DIR}/{DEFAULT_FILE}"),
        LOCAL_FILE.to_owned(),
        FALCO_CUSTOM_DIR.to_owned(),
    ];
    let custom_rules = values
        .get("customRules")
        .map(|rules| rules.entries())
        .unwrap_or_default();

    let mut files = RuleFiles::default();
    for entry in listed.unwrap_or(&default) {
        files.add(entry, &custom_rules, mounts, converter);
    }

    // Report `customRules` if no entry of `falco.rules_files` loads them. `add` has already changed
    // the directory in such entries to `CUSTOM_DIR`, where our chart mounts these files.
    if !custom_rules.is_empty() && !files.local.iter().any(|path| path.starts_with(CUSTOM_DIR)) {
        let reason = format!("`falco.rules_files` lacks {FALCO_CUSTOM_DIR}");
        converter.leave_out("customRules", &reason);
    }
    if files.pulled.is_empty() && files.local.is_empty() {
        let reason = "none of them exists, so the built-in rules are used";
        converter.leave_out("falco.rules_files", reason);
    }
    files
}

impl RuleFiles {
    /// Adds an entry of `falco.rules_files`. `custom_rules` are the names and texts of the files in
    /// `customRules`, and `mounts` are the paths of the volume mounts. The entry goes to `local` if
    /// its file is mounted into the pod, and to `pulled` if falcoctl would install it.
    fn add(
        &mut self,
        entry: &str,
        custom_rules: &[(String, String)],
        mounts: &[String],
        converter: &mut Converter,
    ) {
        let path = Path::new(entry);
        let file_name = path.file_name().unwrap_or_default().to_string_lossy();

        // Our chart mounts `customRules` in another directory.
        let is_custom_dir = path == Path::new(FALCO_CUSTOM_DIR);
        let is_custom_file = path.parent() == Some(Path::new(FALCO_CUSTOM_DIR))
            && custom_rules.iter().any(|(name, _)| *name == file_name);
        if is_custom_file || (is_custom_dir && !custom_rules.is_empty()) {
            self.local
                .push(entry.replacen(FALCO_CUSTOM_DIR, CUSTOM_DIR, 1));
        }

        // The entry is within a mount, or it is a directory into which something is mounted.
        let is_mounted = mounts
            .iter()
            .any(|mount| path.starts_with(mount) || Path::new(mount).parent() == Some(path));
        if is_mounted {
            self.local.push(entry.to_owned());
        } else if is_custom_file || is_custom_dir || path == Path::new(LOCAL_FILE) {
            // The entry was added above, or it is a default of Falco that need not exist.
        } else if path.parent() == Some(Path::new(INSTALL_DIR)) {
            self.pulled.push(file_name.into_owned());
        } else {
            let setting = format!("falco.rules_files[{entry}]");
            converter.leave_out(&setting, "no volume has this path");
        }
    }
}

fn convert_append_output(values: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    let Some(list) = converter.take(values, "falco.append_output") else {
        return;
    };
    let additions: Vec<_> = list.children().iter().filter_map(output_addition).collect();
    if !additions.is_empty() {
        set(target, "agent.config.rules.append_output", additions.into());
    }
}

/// Converts an item of `append_output`. Returns `None` if the item adds neither text nor fields.
fn output_addition(item: &Section<'_>) -> Option<Value> {
    let fields = item.get("extra_fields");
    if fields.is_none() && item.get("extra_output").is_none() {
        return None;
    }

    let mut addition = json!({});
    for (setting, option) in [
        ("match.rule", "rule"),
        ("match.source", "source"),
        ("match.tags", "tags"),
        ("extra_output", "text"),
    ] {
        if let Some(found) = item.get(setting) {
            addition[option] = found.value.clone();
        }
    }

    // An extra field is the name of a field, or a mapping from a new name to a format.
    let fields = fields
        .and_then(|fields| fields.value.as_array().cloned())
        .unwrap_or_default();
    let (formatted, plain): (Vec<_>, Vec<_>) = fields.into_iter().partition(Value::is_object);
    addition["fields"] = plain.into();
    for field in formatted {
        merge(&mut addition["formatted_fields"], field);
    }
    Some(addition)
}
