//! Converts the values of Falco's chart that select rules: those of falcoctl, `rules_files` and `append_output`.

use std::path::Path;

use serde_json::{Value, json};

use super::converter::{Converter, Section, set, text};

const DEFAULT_ARTIFACT: &str = "falco-rules:5";
const DEFAULT_FILE: &str = "falco_rules.yaml";
const DEFAULT_INDEX: &str = "https://falcosecurity.github.io/falcoctl/index.yaml";

/// Where falcoctl installs files, and where both charts mount `customRules`.
const INSTALLED: &str = "/etc/falco";
const CUSTOM_OF_FALCO: &str = "/etc/falco/rules.d";
const CUSTOM: &str = "/etc/tiercel/rules.d";

pub(super) fn convert(values: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    let additions = converter.take(values, "falco.append_output").map(|list| list.children()).unwrap_or_default();
    let additions: Vec<_> = additions.iter().filter_map(addition).collect();
    if !additions.is_empty() {
        set(target, "agent.config.rules.append_output", additions.into());
    }
    let mut pull = pull(values, converter, target);
    let listed = ["falco.rules_files", "falco.rules_file"].map(|path| converter.take(values, path));
    let listed = listed.into_iter().flatten().next().map(|files| files.list());
    let (mut pulled, local) = files(values, listed.as_deref(), converter, target);
    let artifacts = pull["artifacts"].as_array().map_or(0, Vec::len);
    if listed.is_none() && !pull["artifacts"][0].as_str().is_some_and(|first| name(first) == name(DEFAULT_ARTIFACT)) {
        pulled.clear();
    } else if pulled.is_empty() {
        pull = json!({"artifacts": []});
    } else if pulled.len() < artifacts {
        converter.leave_out(
            "falcoctl.config.artifact.install.refs",
            "as in Falco, only the files in `falco.rules_files` are loaded",
        );
    }
    pull["files"] = pulled.into();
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
fn pull(values: &Section<'_>, converter: &mut Converter, target: &mut Value) -> Value {
    let plugins = values.get("falco.load_plugins").map(|plugins| plugins.list()).unwrap_or_default();
    let mut take = |path: &str| converter.take(values, &format!("falcoctl.{path}"));
    let mut pull = json!({"at_start": true, "interval": take("config.artifact.follow.every").map_or("168h".to_owned(), |it| it.text())});
    let mut artifacts: Vec<String> = Vec::new();
    for (action, option, off) in [("install", "at_start", json!(false)), ("follow", "interval", json!("0s"))] {
        let references = take(&format!("config.artifact.{action}.refs")).map(|it| it.list()).unwrap_or_default();
        if take(&format!("artifact.{action}.enabled")).is_some_and(|it| it.text() == "false") {
            pull[option] = off;
            continue;
        }
        for reference in references.into_iter().filter(|reference| has_rules(reference, &plugins)) {
            if artifacts.iter().all(|known| name(known) != name(&reference)) {
                artifacts.push(reference);
            }
        }
        if take(&format!("artifact.{action}.args")).is_some_and(|it| it.text().contains("--plain-http")) {
            pull["plain_http"] = true.into();
        }
    }
    // The others need the macros of this one.
    artifacts.sort_by_key(|reference| name(reference) != name(DEFAULT_ARTIFACT));
    pull["artifacts"] = if artifacts.is_empty() { json!([DEFAULT_ARTIFACT]) } else { artifacts.into() };
    let login = |it: &Section<'_>| ["registry", "user", "password"].map(|key| text(&it.value[key])).join(",");
    let logins = take("config.registry.auth.basic").map(|all| all.children().iter().map(login).collect::<Vec<_>>());
    let has_own_index =
        take("config.indexes").is_some_and(|all| all.children().iter().any(|it| it.value["url"] != DEFAULT_INDEX));
    if has_own_index {
        converter.leave_out(
            "falcoctl.config.indexes",
            "write the registry into `refs`, or set `agent.config.rules.pull.mirror`",
        );
    }
    if let Some(logins) = logins {
        converter.add_secret("credentials_file", "falcoctl.config.registry.auth.basic", &logins.join(";"), &mut pull);
    } else if let Some(path) = mount_paths(target).into_iter().find(|path| path.contains("/.docker")) {
        pull["credentials_file"] =
            format!("{}/config.json", path.trim_end_matches("config.json").trim_end_matches('/')).into();
    }
    pull
}

/// Returns the last part of the repository.
fn name(reference: &str) -> &str {
    reference.rsplit('/').next().and_then(|last| last.split([':', '@']).next()).unwrap_or_default()
}

/// The others are plugins, which are built in.
fn has_rules(reference: &str, plugins: &[String]) -> bool {
    let name = name(reference);
    let is_plugin = ["container", "json", "k8saudit", "k8smeta"].contains(&name) || plugins.iter().any(|it| it == name);
    name.ends_with("-rules")
        || reference.contains("/ruleset/")
        || reference.contains('/') && !reference.contains("/plugin/") && !is_plugin
}

fn mount_paths(target: &Value) -> Vec<String> {
    target["agent"]["volumeMounts"].as_array().into_iter().flatten().map(|mount| text(&mount["mountPath"])).collect()
}

/// Returns the names of the files of artifacts, and the paths of all others. Unlike Falco, the agent does not skip missing ones.
fn files(
    values: &Section<'_>,
    listed: Option<&[String]>,
    converter: &mut Converter,
    target: &Value,
) -> (Vec<String>, Vec<String>) {
    let default = [
        format!("{INSTALLED}/{DEFAULT_FILE}"),
        format!("{INSTALLED}/falco_rules.local.yaml"),
        CUSTOM_OF_FALCO.to_owned(),
    ];
    let custom: Vec<_> = values.get("customRules").iter().flat_map(Section::entries).map(|(name, _)| name).collect();
    let mounts = mount_paths(target);
    let (mut pulled, mut local) = (Vec::new(), Vec::new());
    for entry in listed.unwrap_or(&default) {
        let path = Path::new(entry);
        let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let is_mounted = mounts.iter().any(|mount| path.starts_with(mount) || Path::new(mount).parent() == Some(path));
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
            converter.leave_out(&format!("falco.rules_files[{entry}]"), "no volume has this path");
        }
    }
    if !custom.is_empty() && !local.iter().any(|path| path.starts_with(CUSTOM)) {
        converter.leave_out("customRules", &format!("`falco.rules_files` lacks {CUSTOM_OF_FALCO}"));
    }
    (pulled, local)
}

fn addition(entry: &Section<'_>) -> Option<Value> {
    let mut addition = json!({});
    let fields = entry.get("extra_fields").and_then(|fields| fields.value.as_array().cloned()).unwrap_or_default();
    let (formatted, plain): (Vec<_>, Vec<_>) = fields.into_iter().partition(Value::is_object);
    entry.get("extra_output").or(entry.get("extra_fields"))?;
    for (from, to) in
        [("match.rule", "rule"), ("match.source", "source"), ("match.tags", "tags"), ("extra_output", "text")]
    {
        entry.get(from).into_iter().for_each(|value| addition[to] = value.value.clone());
    }
    addition["fields"] = plain.into();
    formatted.into_iter().for_each(|field| super::merge(&mut addition["formatted_fields"], field));
    Some(addition)
}
