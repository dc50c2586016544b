//! Files that contain a configuration: Secrets, ConfigMaps, HelmReleases and Compose files.

use anyhow::{Context as _, bail, ensure};

use super::converter::Converter;
use super::input::{Input, Variables, parse};
use super::secrets::decode_base64;
use super::section::Section;

/// Returns the configuration inside a Kubernetes object or a Compose file. Any other input is
/// returned as it is.
pub(super) fn unwrap(input: Input, converter: &mut Converter) -> anyhow::Result<Input> {
    let Input::Text(text) = &input else {
        return Ok(input);
    };
    let Ok(file) = parse(text) else {
        return Ok(input);
    };

    let root = Section::root(&file);
    match file["kind"].as_str() {
        Some("Secret" | "ConfigMap") => from_data(&root),
        Some("HelmRelease") => from_helm_release(&root, converter),
        _ if file["services"].is_object() => from_compose(&root, converter),
        _ => Ok(input),
    }
}

/// Returns the YAML file in a Kubernetes Secret or ConfigMap. If no key is named like a YAML file,
/// all entries are returned as environment variables.
fn from_data(object: &Section<'_>) -> anyhow::Result<Input> {
    let mut entries = object
        .get("data")
        .map(|data| data.entries())
        .unwrap_or_default();
    if object.value["kind"] == "Secret" {
        for (key, value) in &mut entries {
            *value = decode_base64(value)
                .with_context(|| format!("data.{key} is not text in Base64"))?;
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
            "the object contains {} YAML files; save the right one, and import it",
            files.len()
        ),
    }
}

/// Returns the values in a HelmRelease of Flux.
fn from_helm_release(release: &Section<'_>, converter: &mut Converter) -> anyhow::Result<Input> {
    if let Some(others) = release.get("spec.valuesFrom") {
        converter.leave_out(&others.path, "import these objects too");
    }
    let values = release
        .get("spec.values")
        .context("the HelmRelease has no `spec.values`")?;
    Ok(Input::Text(values.value.to_string()))
}

/// Returns the variables of falcosidekick in a Compose file.
fn from_compose(file: &Section<'_>, converter: &mut Converter) -> anyhow::Result<Input> {
    let mut services = file.items("services");
    services.retain(|service| image_name(service) == Some("falcosidekick"));
    let [service] = &services[..] else {
        bail!(
            "expected one service with the image falcosidekick, found {}",
            services.len()
        )
    };

    for key in ["env_file", "volumes", "configs"] {
        if let Some(files) = service.get(key) {
            converter.leave_out(
                &files.path,
                "if one of these files has settings, import it too",
            );
        }
    }

    let environment = service
        .get("environment")
        .context("the service has no `environment`; import its configuration file")?;
    Ok(Input::Variables(compose_variables(&environment)?))
}

/// Returns the name of the image of a Compose service, without registry, tag and digest.
fn image_name<'a>(service: &Section<'a>) -> Option<&'a str> {
    let image = service.value["image"].as_str()?;
    image.rsplit('/').next()?.split([':', '@']).next()
}

/// Reads the `environment` of a Compose service, which is a mapping or a list of `NAME=value`.
fn compose_variables(environment: &Section<'_>) -> anyhow::Result<Variables> {
    const INCOMPLETE: &str =
        "the file refers to variables; import the output of `docker compose config`";

    let mut variables = Vec::new();
    if environment.value.is_array() {
        for item in environment.list() {
            // For a name without `=`, Compose takes the value from its own environment.
            let (name, value) = item.split_once('=').context(INCOMPLETE)?;
            variables.push((name.to_owned(), value.to_owned()));
        }
    } else {
        variables = environment.entries();
    }

    ensure!(
        variables.iter().all(|(_, value)| !value.contains("${")),
        INCOMPLETE
    );
    Ok(variables)
}
