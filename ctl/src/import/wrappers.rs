//! Extracts configuration from Secrets, ConfigMaps, HelmReleases and Compose files.

use anyhow::{Context as _, bail, ensure};

use super::converter::Converter;
use super::input::{Input, Variables, parse};
use super::secrets::decode_base64;
use super::section::Section;

/// Returns the configuration inside a Kubernetes object or Compose file. Any other input is
/// returned unchanged.
pub(super) fn unwrap(input: Input, converter: &mut Converter) -> anyhow::Result<Input> {
    let Input::Text(text) = &input else {
        return Ok(input);
    };
    let Ok(file) = parse(text) else {
        return Ok(input);
    };

    let root = Section::root(&file);
    match file["kind"].as_str() {
        Some("Secret" | "ConfigMap") => from_secret_or_config_map(&root),
        Some("HelmRelease") => from_helm_release(&root, converter),
        _ if file["services"].is_object() => from_compose(&root, converter),
        _ => Ok(input),
    }
}

/// Returns the YAML file in a Secret or ConfigMap. If no key has a YAML extension, treats the
/// entries as environment variables.
fn from_secret_or_config_map(object: &Section<'_>) -> anyhow::Result<Input> {
    let mut entries = object
        .get("data")
        .map(|data| data.entries())
        .unwrap_or_default();
    if object.value["kind"] == "Secret" {
        for (key, value) in &mut entries {
            *value = decode_base64(value)
                .with_context(|| format!("data.{key} is not Base64-encoded text"))?;
        }
    }
    if let Some(plain) = object.get("stringData") {
        entries.extend(plain.entries());
    }

    let files: Vec<_> = entries
        .iter()
        .filter(|(key, _)| key.ends_with(".yaml") || key.ends_with(".yml"))
        .collect();
    match files[..] {
        [] => Ok(Input::Variables(entries)),
        [(_, text)] => Ok(Input::Text(text.clone())),
        _ => bail!(
            "object contains {} YAML files; extract the one you want and import it directly",
            files.len()
        ),
    }
}

/// Returns the values in a Flux HelmRelease.
fn from_helm_release(release: &Section<'_>, converter: &mut Converter) -> anyhow::Result<Input> {
    if let Some(values_from) = release.get("spec.valuesFrom") {
        converter.report_setting(
            &values_from.path,
            "import the referenced objects separately",
        );
    }
    let values = release
        .get("spec.values")
        .context("the HelmRelease has no `spec.values`")?;
    Ok(Input::Text(values.value.to_string()))
}

/// Returns falcosidekick's environment variables from a Compose file.
fn from_compose(file: &Section<'_>, converter: &mut Converter) -> anyhow::Result<Input> {
    let mut services = file.children_at("services");
    services.retain(|service| image_name(service) == Some("falcosidekick"));
    let [service] = &services[..] else {
        bail!(
            "expected one service using the falcosidekick image, found {}",
            services.len()
        )
    };

    for key in ["env_file", "volumes", "configs"] {
        if let Some(files) = service.get(key) {
            converter.report_setting(
                &files.path,
                "if these files contain settings, import them separately",
            );
        }
    }

    let environment = service
        .get("environment")
        .context("the service has no `environment`; import its configuration file")?;
    Ok(Input::Variables(compose_variables(&environment)?))
}

/// Returns a Compose service's image name without the registry, tag or digest.
fn image_name<'a>(service: &Section<'a>) -> Option<&'a str> {
    let image = service.value["image"].as_str()?;
    image.rsplit('/').next()?.split([':', '@']).next()
}

/// Reads the `environment` of a Compose service, which is a mapping or a list of `NAME=value`.
fn compose_variables(environment: &Section<'_>) -> anyhow::Result<Variables> {
    const UNRESOLVED_VARIABLES: &str =
        "file contains unresolved variables; import the output of `docker compose config` instead";

    let mut variables = Vec::new();
    if environment.value.is_array() {
        for item in environment.list() {
            // For a name without `=`, Compose takes the value from its own environment.
            let (name, value) = item.split_once('=').context(UNRESOLVED_VARIABLES)?;
            variables.push((name.to_owned(), value.to_owned()));
        }
    } else {
        variables = environment.entries();
    }

    ensure!(
        variables.iter().all(|(_, value)| !value.contains("${")),
        UNRESOLVED_VARIABLES
    );
    Ok(variables)
}
