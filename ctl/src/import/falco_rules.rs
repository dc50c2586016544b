//! Converts the rule-related values in Falco's chart: `falcoctl`, `rules_files` and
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

/// The pull interval if `follow.every` is unset.
const DEFAULT_INTERVAL: &str = "168h";

/// The `rules.pull.interval` value that disables periodic pulls.
const INTERVAL_DISABLED: &str = "0s";

/// Where falcoctl installs artifact files.
const INSTALL_DIR: &str = "/etc/falco";

/// Where Falco's chart mounts `customRules`.
const FALCO_CUSTOM_DIR: &str = "/etc/falco/rules.d";

/// Where our chart mounts `customRules`.
const TIERCEL_CUSTOM_DIR: &str = "/etc/tiercel/rules.d";

/// A rule file that Falco loads by default, if it exists.
const LOCAL_FILE: &str = "/etc/falco/falco_rules.local.yaml";

/// The rule files that Falco loads, grouped by source.
#[derive(Debug, Default)]
struct RuleFiles {
    /// Names of files that come from artifacts.
    pulled: Vec<String>,
    /// Paths of files and directories that are mounted into the pod.
    local: Vec<String>,
}

/// A falcoctl action: `install` runs at pod startup, and `follow` runs periodically.
#[derive(Debug, Default)]
struct Action {
    is_enabled: bool,
    /// Artifact references, or `None` for the chart defaults.
    references: Option<Vec<String>>,
    plain_http: bool,
}

/// Sets `rules` and `agent.config.rules` in `target` based on the Falco chart's `values`.
pub(super) fn convert(values: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    convert_append_output(values, converter, target);

    // `rules_file` is the old name for `rules_files`.
    let rules_files = converter.take_list(values, "falco.rules_files");
    let rules_files = rules_files.or(converter.take_list(values, "falco.rules_file"));
    report_falcoctl_variables(&target["agent"], converter);
    let mounts = mount_paths(&target["agent"], converter);
    let files = classify_files(values, rules_files.as_deref(), &mounts, converter);

    let mut pull = convert_falcoctl(values, &files.pulled, &mounts, converter);
    select_files(&mut pull, files.pulled, rules_files.is_some(), converter);

    // Local files outside `customRules` may not exist.
    if files
        .local
        .iter()
        .any(|path| !path.starts_with(TIERCEL_CUSTOM_DIR))
    {
        set(target, "agent.config.rules.skip_missing", true.into());
    }
    set(target, "agent.config.rules.files", files.local.into());

    // `rules` is one of our chart's values, not Falco's. Setting it to `builtin` disables pulling
    // Falco's rules.
    if values.value["rules"] == "builtin" {
        for path in ["falcoctl", "falco.rules_files"] {
            if let Some(unused) = values.get(path) {
                converter.report_setting(&unused.path, "ignored because `rules` is `builtin`");
            }
        }
    } else {
        let is_only_falco = values.value["rules"] == "falco";
        let rules = if is_only_falco { "falco" } else { "both" };
        set(target, "rules", rules.into());
        set(target, "agent.config.rules.pull", pull);
    }
}

/// Selects the artifact files to load. `is_explicit` is true if `files` comes from
/// `falco.rules_files` rather than Falco's defaults.
fn select_files(
    pull: &mut Value,
    mut files: Vec<String>,
    is_explicit: bool,
    converter: &mut Converter,
) {
    let artifact_count = pull["artifacts"].as_array().map_or(0, Vec::len);
    let has_default_artifact = is_default_artifact(&text(&pull["artifacts"][0]));

    if files.is_empty() {
        *pull = json!({"artifacts": []});
    } else if !is_explicit && !has_default_artifact {
        // Other artifacts may not contain the default file. An empty list loads all of their files.
        files.clear();
    } else if files.len() < artifact_count {
        converter.report_setting(
            "falcoctl.config.artifact.install.refs",
            "as in Falco, only the files in `falco.rules_files` are loaded",
        );
    }
    pull["files"] = files.into();
}

/// Converts the falcoctl values to `rules.pull`, leaving its `files` option unset.
fn convert_falcoctl(
    values: &Section<'_>,
    files: &[String],
    mounts: &[String],
    converter: &mut Converter,
) -> Value {
    let install = take_action(values, "install", converter);
    let follow = take_action(values, "follow", converter);
    let every = converter.take_text(values, "falcoctl.config.artifact.follow.every");
    let interval = if follow.is_enabled {
        every.as_deref().unwrap_or(DEFAULT_INTERVAL)
    } else {
        INTERVAL_DISABLED
    };

    let mut pull = json!({"on_startup": install.is_enabled, "interval": interval});
    if install.plain_http || follow.plain_http {
        pull["plain_http"] = true.into();
    }

    // Plugin names are needed to distinguish plugin artifacts from rule artifacts.
    let plugins = values
        .get("falco.load_plugins")
        .map(|plugins| plugins.list())
        .unwrap_or_default();
    pull["artifacts"] = artifacts([&install, &follow], files, &plugins).into();

    report_custom_indexes(values, converter);
    if !install.is_enabled && interval == INTERVAL_DISABLED && !files.is_empty() {
        let reason = "the image does not include Falco's rules, so each node pulls them once; see \
             docs/tasks/air-gapped.md";
        converter.report_setting("falcoctl.artifact.install.enabled", reason);
    }

    add_credentials(values, mounts, converter, &mut pull);
    pull
}

/// Reads the `install` or `follow` values and reports unsupported arguments.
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
            _ => converter.report_setting(&path, "use `falcoctl.config.artifact` instead"),
        }
    }

    Action {
        is_enabled: true,
        references,
        plain_http,
    }
}

/// Returns the artifacts to pull for the rule `files`, in load order. Excludes plugin artifacts.
fn artifacts(actions: [&Action; 2], files: &[String], plugins: &[String]) -> Vec<String> {
    // An action without references uses the Falco chart's defaults.
    let mut references = Vec::new();
    let mut uses_defaults = false;
    for action in actions.into_iter().filter(|action| action.is_enabled) {
        match &action.references {
            Some(explicit) => references.extend(explicit.iter().cloned()),
            None => uses_defaults = true,
        }
    }
    references.retain(|reference| has_rules(reference, plugins));

    // Falco's image ships `DEFAULT_FILE` and `AUDIT_FILE`, so the Helm values can list these files
    // without naming an artifact. Add the official artifacts that contain them, unless a custom
    // artifact might provide them instead. Official artifacts have short names, while custom ones
    // have a registry prefix.
    let are_all_official = references.iter().all(|reference| !reference.contains('/'));
    let needs = |file: &str| files.iter().any(|listed| listed == file);
    if needs(DEFAULT_FILE) && (uses_defaults || are_all_official) {
        references.push(DEFAULT_ARTIFACT.to_owned());
    }
    if needs(AUDIT_FILE) && are_all_official {
        references.push(AUDIT_ARTIFACT.to_owned());
    }

    // Deduplicate, ignoring versions. The first reference wins.
    let mut artifacts: Vec<String> = Vec::new();
    for reference in references {
        if !artifacts
            .iter()
            .any(|existing| is_same_artifact(existing, &reference))
        {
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
        converter.report_setting(
            "falcoctl.config.indexes",
            "include the registry in `refs`, or set `agent.config.rules.pull.mirror`",
        );
    }
}

/// Sets `credentials_file` to a Docker config.json generated from falcoctl's registry logins. Falls
/// back to a config.json mounted in the pod.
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

/// Extracts the name from a reference, such as `my-rules` from `ghcr.io/org/my-rules:1`.
fn artifact_name(reference: &str) -> &str {
    reference
        .rsplit('/')
        .next()
        .and_then(|last| last.split([':', '@']).next())
        .unwrap_or_default()
}

fn is_default_artifact(reference: &str) -> bool {
    artifact_name(reference) == artifact_name(DEFAULT_ARTIFACT)
}

/// Compares two references, ignoring versions. A short name such as `falco-rules` matches any
/// registry.
fn is_same_artifact(first: &str, second: &str) -> bool {
    let prefixes = first.rsplit_once('/').zip(second.rsplit_once('/'));
    artifact_name(first) == artifact_name(second)
        && prefixes.is_none_or(|((first, _), (second, _))| first == second)
}

/// Guesses from its reference whether an artifact contains rules. Other artifacts are plugins,
/// which Tiercel does not pull.
fn has_rules(reference: &str, plugins: &[String]) -> bool {
    let name = artifact_name(reference);
    if name.ends_with("-rules") || reference.contains("/ruleset/") {
        return true;
    }

    let is_plugin = reference.contains("/plugin/")
        || ["container", "json", "k8saudit", "k8smeta"].contains(&name)
        || plugins.iter().any(|plugin| plugin == name);
    reference.contains('/') && !is_plugin
}

/// Reports pod environment variables that would have configured falcoctl.
fn report_falcoctl_variables(agent: &Value, converter: &mut Converter) {
    for variable in agent["env"].as_array().into_iter().flatten() {
        let name = text(&variable["name"]);
        if name.starts_with("FALCOCTL_ARTIFACT_") {
            converter.report_setting(&name, "use `falcoctl.config.artifact` instead");
        }
    }
}

/// Returns the agent's volume mount paths. Skips and reports mounts that have no volume or that
/// contain Falco configuration.
fn mount_paths(agent: &Value, converter: &mut Converter) -> Vec<String> {
    let items = |key: &str| agent[key].as_array().into_iter().flatten();
    let mut paths = Vec::new();
    for mount in items("volumeMounts") {
        let path = text(&mount["mountPath"]);
        let setting = format!("volumeMounts[{path}]");
        if !items("volumes").any(|volume| volume["name"] == mount["name"]) {
            converter.report_setting(&setting, "volume not found in `mounts.volumes`");
        } else if path.starts_with("/etc/falco/config.d") || path == "/etc/falco/falco.yaml" {
            converter.report_setting(&setting, "use `agent.config` instead");
        } else {
            paths.push(path);
        }
    }
    paths
}

/// Classifies each entry in `falco.rules_files` as pulled (from an artifact) or local (from
/// `customRules` or a volume mount). Uses Falco's defaults if `rules_files` is `None`.
fn classify_files(
    values: &Section<'_>,
    rules_files: Option<&[String]>,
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
    for entry in rules_files.unwrap_or(&default) {
        files.add(entry, &custom_rules, mounts, converter);
    }

    // Report `customRules` if nothing loads them. At this point, their paths have already been
    // rewritten to `TIERCEL_CUSTOM_DIR`.
    if !custom_rules.is_empty()
        && !files
            .local
            .iter()
            .any(|path| path.starts_with(TIERCEL_CUSTOM_DIR))
    {
        let reason = format!("`falco.rules_files` does not include {FALCO_CUSTOM_DIR}");
        converter.report_setting("customRules", &reason);
    }
    if files.pulled.is_empty() && files.local.is_empty() {
        let reason = "none of the files exist; using the built-in rules";
        converter.report_setting("falco.rules_files", reason);
    }
    files
}

impl RuleFiles {
    /// Adds a `falco.rules_files` entry to `local` if it is mounted in the pod, or to `pulled` if
    /// falcoctl would install it.
    fn add(
        &mut self,
        entry: &str,
        custom_rules: &[(String, String)],
        mounts: &[String],
        converter: &mut Converter,
    ) {
        let path = Path::new(entry);
        let file_name = path.file_name().unwrap_or_default().to_string_lossy();

        // Our chart mounts `customRules` in a different directory.
        let is_custom_dir = path == Path::new(FALCO_CUSTOM_DIR);
        let is_custom_file = path.parent() == Some(Path::new(FALCO_CUSTOM_DIR))
            && custom_rules.iter().any(|(name, _)| *name == file_name);
        if is_custom_file || (is_custom_dir && !custom_rules.is_empty()) {
            self.local
                .push(entry.replacen(FALCO_CUSTOM_DIR, TIERCEL_CUSTOM_DIR, 1));
        }

        // The entry is either inside a mount or the parent directory of one.
        let is_mounted = mounts
            .iter()
            .any(|mount| path.starts_with(mount) || Path::new(mount).parent() == Some(path));
        if is_mounted {
            self.local.push(entry.to_owned());
        } else if is_custom_file || is_custom_dir || path == Path::new(LOCAL_FILE) {
            // Either already added above, or an optional Falco default.
        } else if path.parent() == Some(Path::new(INSTALL_DIR)) {
            self.pulled.push(file_name.into_owned());
        } else {
            let setting = format!("falco.rules_files[{entry}]");
            converter.report_setting(&setting, "path is not on a mounted volume");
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

/// Converts an `append_output` item. Returns `None` if it adds neither text nor fields.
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

    // An extra field is either a field name or a map from a custom name to a format string.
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
