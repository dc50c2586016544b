//! Converts the values of Falco's chart that select rules: those of falcoctl, `rules_files` and `append_output`.

use std::path::Path;

use serde_json::{Value, json};

use super::converter::{Converter, Section, set, text};

const DEFAULT_ARTIFACT: &str = "falco-rules:5";
const DEFAULT_FILE: &str = "falco_rules.yaml";
const AUDIT_ARTIFACT: &str = "k8saudit-rules:0";
const AUDIT_FILE: &str = "k8s_audit_rules.yaml";
const DEFAULT_INDEX: &str = "https://falcosecurity.github.io/falcoctl/index.yaml";

/// Where falcoctl installs files, and where both charts mount `customRules`.
const INSTALLED: &str = "/etc/falco";
const CUSTOM_OF_FALCO: &str = "/etc/falco/rules.d";
const CUSTOM: &str = "/etc/tiercel/rules.d";

pub(super) fn convert(values: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    let additions = converter
        .take(values, "falco.append_output")
        .map(|list| list.children())
        .unwrap_or_default();
    let additions: Vec<_> = additions.iter().filter_map(addition).collect();
    if !additions.is_empty() {
        set(target, "agent.config.rules.append_output", additions.into());
    }
    let listed = ["falco.rules_files", "falco.rules_file"].map(|path| converter.take(values, path));
    let listed = listed
        .into_iter()
        .flatten()
        .next()
        .map(|files| files.list());
    let mounts = mount_paths(converter, target);
    let (mut pulled, local) = files(values, listed.as_deref(), &mounts, converter);
    let mut pull = pull(values, &pulled, &mounts, converter);
    let artifacts = pull["artifacts"].as_array().map_or(0, Vec::len);
    if pulled.is_empty() {
        pull = json!({"artifacts": []});
    } else if listed.is_none() && name(&text(&pull["artifacts"][0])) != name(DEFAULT_ARTIFACT) {
        pulled.clear();
    } else if pulled.len() < artifacts {
        converter.leave_out(
            "falcoctl.config.artifact.install.refs",
            "as in Falco, only the files in `falco.rules_files` are loaded",
        );
    }
    pull["files"] = pulled.into();
    if local.iter().any(|path| !path.starts_with(CUSTOM)) {
        set(target, "agent.config.rules.skip_missing", true.into());
    }
    set(target, "agent.config.rules.files", local.into());
    if values.value["rules"] == "builtin" {
        return ["falcoctl", "falco.rules_files"]
            .into_iter()
            .filter_map(|path| values.get(path))
            .for_each(|it| converter.leave_out(&it.path, "`rules` is builtin"));
    }
    set(target, "rules", "falco".into());
    set(target, "agent.config.rules.pull", pull);
}

/// Returns `rules.pull` without its files.
fn pull(
    values: &Section<'_>,
    files: &[String],
    mounts: &[String],
    converter: &mut Converter,
) -> Value {
    let plugins = values
        .get("falco.load_plugins")
        .map(|plugins| plugins.list())
        .unwrap_or_default();
    let mut take = |path: &str| converter.take(values, &format!("falcoctl.{path}"));
    let mut pull = json!({"at_start": true, "interval": take("config.artifact.follow.every").map_or("168h".to_owned(), |it| it.text())});
    let mut references = Vec::new();
    let mut has_default = false;
    let mut with_arguments = Vec::new();
    for (action, option, off) in [
        ("install", "at_start", json!(false)),
        ("follow", "interval", json!("0s")),
    ] {
        let given = take(&format!("config.artifact.{action}.refs")).map(|it| it.list());
        if take(&format!("artifact.{action}.enabled")).is_some_and(|it| it.text() == "false") {
            pull[option] = off;
            continue;
        }
        has_default |= given.is_none();
        references.extend(
            given
                .into_iter()
                .flatten()
                .filter(|reference| has_rules(reference, &plugins)),
        );
        let arguments = take(&format!("artifact.{action}.args"))
            .map(|it| it.list())
            .unwrap_or_default();
        for argument in arguments {
            match argument.split('=').next() {
                Some("--plain-http") if !argument.ends_with("=false") => {
                    pull["plain_http"] = true.into()
                }
                Some("--plain-http" | "--verbose" | "--log-format" | "--log-level") => {}
                Some(_) | None => with_arguments.push(format!("falcoctl.artifact.{action}.args")),
            }
        }
    }
    let is_offline = pull["at_start"] == false && pull["interval"] == "0s";
    // Falco's image has these files. An artifact of the user can have them too.
    let is_official = references.iter().all(|reference| !reference.contains('/'));
    let needs = |file: &str| files.iter().any(|listed| listed == file);
    references.extend(
        (needs(DEFAULT_FILE) && (has_default || is_official)).then(|| DEFAULT_ARTIFACT.to_owned()),
    );
    references.extend((needs(AUDIT_FILE) && is_official).then(|| AUDIT_ARTIFACT.to_owned()));
    let mut artifacts: Vec<String> = Vec::new();
    for reference in references {
        if !artifacts.iter().any(|known| is_same(known, &reference)) {
            artifacts.push(reference);
        }
    }
    // The others need the macros of this one.
    artifacts.sort_by_key(|reference| name(reference) != name(DEFAULT_ARTIFACT));
    pull["artifacts"] = if artifacts.is_empty() {
        json!([DEFAULT_ARTIFACT])
    } else {
        artifacts.into()
    };
    let login = |it: &Section<'_>| {
        let [registry, user, password] =
            ["registry", "user", "password"].map(|key| text(&it.value[key]));
        (registry, json!({"username": user, "password": password}))
    };
    let logins = take("config.registry.auth.basic")
        .map(|all| all.children().iter().map(login).collect::<Value>());
    let has_own_index = take("config.indexes").is_some_and(|all| {
        all.children()
            .iter()
            .any(|it| it.value["url"] != DEFAULT_INDEX)
    });
    with_arguments
        .iter()
        .for_each(|path| converter.leave_out(path, "set `falcoctl.config.artifact`"));
    if has_own_index {
        converter.leave_out(
            "falcoctl.config.indexes",
            "write the registry into `refs`, or set `agent.config.rules.pull.mirror`",
        );
    }
    if is_offline && !files.is_empty() {
        let reason =
            "the image has no rules of Falco, so each node pulls them once; see docs/air-gapped.md";
        converter.leave_out("falcoctl.artifact.install.enabled", reason);
    }
    if let Some(logins) = logins {
        let text = json!({"auths": logins}).to_string();
        converter.add_secret(
            "credentials_file",
            "falcoctl.config.registry.auth.basic",
            &text,
            &mut pull,
        );
    } else if let Some(path) = mounts.iter().find(|path| path.contains("/.docker")) {
        pull["credentials_file"] = format!(
            "{}/config.json",
            path.trim_end_matches("config.json").trim_end_matches('/')
        )
        .into();
    }
    pull
}

/// Returns the last part of the repository.
fn name(reference: &str) -> &str {
    reference
        .rsplit('/')
        .next()
        .and_then(|last| last.split([':', '@']).next())
        .unwrap_or_default()
}

/// Compares without versions. A short name stands for that name in any registry.
fn is_same(first: &str, second: &str) -> bool {
    let places = first.rsplit_once('/').zip(second.rsplit_once('/'));
    name(first) == name(second) && places.is_none_or(|((first, _), (second, _))| first == second)
}

/// The others are plugins, which are built in.
fn has_rules(reference: &str, plugins: &[String]) -> bool {
    let name = name(reference);
    let is_plugin = ["container", "json", "k8saudit", "k8smeta"].contains(&name)
        || plugins.iter().any(|it| it == name);
    name.ends_with("-rules")
        || reference.contains("/ruleset/")
        || reference.contains('/') && !reference.contains("/plugin/") && !is_plugin
}

/// Returns the paths of the mounts that the chart keeps, and reports what falcoctl or Falco would have read from the pod.
fn mount_paths(converter: &mut Converter, target: &Value) -> Vec<String> {
    let all = |key: &str| target["agent"][key].as_array().into_iter().flatten();
    for name in all("env")
        .map(|it| text(&it["name"]))
        .filter(|name| name.starts_with("FALCOCTL_ARTIFACT_"))
    {
        converter.leave_out(&name, "set `falcoctl.config.artifact`");
    }
    let mut paths = Vec::new();
    for mount in all("volumeMounts") {
        let path = text(&mount["mountPath"]);
        let name = format!("volumeMounts[{path}]");
        if !all("volumes").any(|volume| volume["name"] == mount["name"]) {
            converter.leave_out(&name, "`mounts.volumes` lacks its volume");
        } else if path.starts_with("/etc/falco/config.d") || path == "/etc/falco/falco.yaml" {
            converter.leave_out(&name, "set `agent.config`");
        } else {
            paths.push(path);
        }
    }
    paths
}

/// Returns the names of the files of artifacts, and the paths of all others.
fn files(
    values: &Section<'_>,
    listed: Option<&[String]>,
    mounts: &[String],
    converter: &mut Converter,
) -> (Vec<String>, Vec<String>) {
    let default = [
        format!("{INSTALLED}/{DEFAULT_FILE}"),
        format!("{INSTALLED}/falco_rules.local.yaml"),
        CUSTOM_OF_FALCO.to_owned(),
    ];
    let custom: Vec<_> = values
        .get("customRules")
        .iter()
        .flat_map(Section::entries)
        .map(|(name, _)| name)
        .collect();
    let (mut pulled, mut local) = (Vec::new(), Vec::new());
    for entry in listed.unwrap_or(&default) {
        let path = Path::new(entry);
        let file = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let is_mounted = mounts
            .iter()
            .any(|mount| path.starts_with(mount) || Path::new(mount).parent() == Some(path));
        let is_custom = path.parent() == Some(Path::new(CUSTOM_OF_FALCO)) && custom.contains(&file);
        if is_custom || path == Path::new(CUSTOM_OF_FALCO) && !custom.is_empty() {
            local.push(entry.replacen(CUSTOM_OF_FALCO, CUSTOM, 1));
        }
        if is_mounted {
            local.push(entry.clone());
        } else if is_custom || default[1..].iter().any(|known| path == Path::new(known)) {
        } else if path.parent() == Some(Path::new(INSTALLED)) {
            pulled.push(file);
        } else {
            converter.leave_out(
                &format!("falco.rules_files[{entry}]"),
                "no volume has this path",
            );
        }
    }
    if !custom.is_empty() && !local.iter().any(|path| path.starts_with(CUSTOM)) {
        converter.leave_out(
            "customRules",
            &format!("`falco.rules_files` lacks {CUSTOM_OF_FALCO}"),
        );
    }
    if pulled.is_empty() && local.is_empty() {
        converter.leave_out(
            "falco.rules_files",
            "none of them exists, so the built-in rules are used",
        );
    }
    (pulled, local)
}

fn addition(entry: &Section<'_>) -> Option<Value> {
    let mut addition = json!({});
    let fields = entry
        .get("extra_fields")
        .and_then(|fields| fields.value.as_array().cloned())
        .unwrap_or_default();
    let (formatted, plain): (Vec<_>, Vec<_>) = fields.into_iter().partition(Value::is_object);
    entry.get("extra_output").or(entry.get("extra_fields"))?;
    for (from, to) in [
        ("match.rule", "rule"),
        ("match.source", "source"),
        ("match.tags", "tags"),
        ("extra_output", "text"),
    ] {
        entry
            .get(from)
            .into_iter()
            .for_each(|value| addition[to] = value.value.clone());
    }
    addition["fields"] = plain.into();
    formatted
        .into_iter()
        .for_each(|field| super::merge(&mut addition["formatted_fields"], field));
    Some(addition)
}
