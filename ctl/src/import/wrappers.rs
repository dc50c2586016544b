//! Recognizes Kubernetes manifests and Compose files, and explains how to extract the configuration
//! from them.

use std::path::Path;

use anyhow::ensure;
use serde_json::Value;

/// Fails if `text` wraps a configuration instead of being one. The error lists the commands that
/// extract each candidate from `file`. They work with both the Go and the Python `yq`.
pub(super) fn reject(text: &str, file: &Path) -> anyhow::Result<()> {
    // The importers report syntax errors.
    let documents = tiercel_config::yaml::parse(text).unwrap_or_default();
    let file = shell_quote(&file.to_string_lossy());

    let mut commands = Vec::new();
    for document in documents {
        let document = document.to_json();
        commands.extend(kubernetes_commands(&document, &file));
        commands.extend(compose_commands(&document, &file));
    }

    ensure!(
        commands.is_empty(),
        "the configuration is wrapped in a Kubernetes object or Compose file\n\
         hint: extract it, and import the output instead:\n  {}",
        commands.join("\n  ")
    );
    Ok(())
}

fn kubernetes_commands(object: &Value, file: &str) -> Vec<String> {
    let filters = match object["kind"].as_str() {
        Some("HelmRelease") => vec![".spec.values".to_owned()],
        Some("ConfigMap") => data_filters(object, "data", ""),
        Some("Secret") => [
            data_filters(object, "data", " | @base64d"),
            data_filters(object, "stringData", ""),
        ]
        .concat(),
        _ => Vec::new(),
    };

    let (kind, name) = (&object["kind"], &object["metadata"]["name"]);
    let select = format!("select(.kind == {kind} and .metadata.name == {name})");
    let command = |filter| {
        let program = shell_quote(&format!("{select} | {filter}"));
        format!("yq -r {program} {file}")
    };
    filters.into_iter().map(command).collect()
}

/// Returns a `yq` filter for each YAML file in a section of a Secret or ConfigMap. If there are
/// none, returns one filter that prints the entries as environment variables.
fn data_filters(object: &Value, section: &str, decode: &str) -> Vec<String> {
    let Some(entries) = object[section].as_object() else {
        return Vec::new();
    };

    let files: Vec<_> = entries
        .keys()
        .filter(|key| key.ends_with(".yaml") || key.ends_with(".yml"))
        .map(|key| format!(".{section}[{}]{decode}", Value::from(key.as_str())))
        .collect();
    if !files.is_empty() {
        return files;
    }
    vec![format!(
        r#".{section} | to_entries | .[] | .key + "=" + (.value{decode})"#
    )]
}

/// Returns a command that prints the environment of each falcosidekick service.
fn compose_commands(document: &Value, file: &str) -> Vec<String> {
    let services = document["services"].as_object().into_iter().flatten();
    let sidekicks = services.filter(|(_, service)| image_name(service) == Some("falcosidekick"));

    // Compose resolves variables and `env_file`, but escapes each `$` in its output.
    let command = |(name, _): (&String, _)| {
        let program = shell_quote(&format!(
            r#".services[{}].environment | to_entries[] | "\(.key)=\(.value)" | gsub("[$]{{2}}"; "$")"#,
            Value::from(name.as_str())
        ));
        format!("docker compose -f {file} config --format json | jq -r {program}")
    };
    sidekicks.map(command).collect()
}

/// Returns a Compose service's image name without the registry, tag or digest.
fn image_name(service: &Value) -> Option<&str> {
    let image = service["image"].as_str()?;
    image.rsplit('/').next()?.split([':', '@']).next()
}

fn shell_quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn error_lists_extraction_commands_but_no_values() {
        let text = "
{kind: Namespace, metadata: {name: falco}}
---
{kind: HelmRelease, metadata: {name: falco}, spec: {values: {tty: true}}}
---
{kind: ConfigMap, metadata: {name: a}, data: {config.yaml: 'debug: true', README: b}}
---
{kind: Secret, metadata: {name: b}, data: {SLACK_WEBHOOKURL: aHR0cA==}, stringData: {c.yml: d}}
---
services:
  sidekick: {image: 'r:5000/falcosidekick:2', environment: [SLACK_WEBHOOKURL=http]}
  ui: {image: falcosecurity/falcosidekick-ui}
";
        let error = reject(text, Path::new("ada's.yaml")).unwrap_err();

        expect![[r#"
            the configuration is wrapped in a Kubernetes object or Compose file
            hint: extract it, and import the output instead:
              yq -r 'select(.kind == "HelmRelease" and .metadata.name == "falco") | .spec.values' 'ada'\''s.yaml'
              yq -r 'select(.kind == "ConfigMap" and .metadata.name == "a") | .data["config.yaml"]' 'ada'\''s.yaml'
              yq -r 'select(.kind == "Secret" and .metadata.name == "b") | .data | to_entries | .[] | .key + "=" + (.value | @base64d)' 'ada'\''s.yaml'
              yq -r 'select(.kind == "Secret" and .metadata.name == "b") | .stringData["c.yml"]' 'ada'\''s.yaml'
              docker compose -f 'ada'\''s.yaml' config --format json | jq -r '.services["sidekick"].environment | to_entries[] | "\(.key)=\(.value)" | gsub("[$]{2}"; "$")'"#]].assert_eq(&error.to_string());
    }

    #[test]
    fn plain_files_are_accepted() {
        for text in [
            "services: [{name: k8saudit-webhook}]\ncontroller: {kind: daemonset}",
            "SLACK_WEBHOOKURL=http://slack",
            "a: [",
        ] {
            reject(text, Path::new("values.yaml")).unwrap();
        }
    }
}
