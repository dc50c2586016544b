//! Files that contain a configuration: Secrets, ConfigMaps, HelmReleases and Compose files.

use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::converter::{Converter, Section};
use super::{Input, parse};

/// Returns the YAML or the variables within a file, or the input itself if it is no such file.
pub(super) fn unwrap(input: Input, converter: &mut Converter) -> anyhow::Result<Input> {
    let Input::Text(text) = &input else {
        return Ok(input);
    };
    let Ok(file) = parse(text) else {
        return Ok(input);
    };
    let root = Section::root(&file);
    Ok(match file["kind"].as_str() {
        Some("Secret" | "ConfigMap") => data(&root)?,
        Some("HelmRelease") => {
            if let Some(others) = root.get("spec.valuesFrom") {
                converter.leave_out(&others.path, "import these objects too");
            }
            Input::Text(
                root.get("spec.values")
                    .context("the HelmRelease has no `spec.values`")?
                    .value
                    .to_string(),
            )
        }
        _ if file["services"].is_object() => service(&root, converter)?,
        _ => input,
    })
}

/// Returns the one YAML file in an object, or else its keys as variables.
fn data(object: &Section<'_>) -> anyhow::Result<Input> {
    let mut entries = object
        .get("data")
        .map(|data| data.entries())
        .unwrap_or_default();
    for (key, value) in entries
        .iter_mut()
        .filter(|_| object.value["kind"] == "Secret")
    {
        let decoded = STANDARD
            .decode(&value)
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok());
        *value = decoded.with_context(|| format!("data.{key} is not text in Base64"))?;
    }
    entries.extend(object.get("stringData").iter().flat_map(Section::entries));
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

/// Returns the variables of falcosidekick in a Compose file.
fn service(file: &Section<'_>, converter: &mut Converter) -> anyhow::Result<Input> {
    let is_falcosidekick = |service: &Section<'_>| {
        let name = service.value["image"]
            .as_str()
            .and_then(|image| image.rsplit('/').next()?.split([':', '@']).next());
        name == Some("falcosidekick")
    };
    const INCOMPLETE: &str =
        "the file refers to variables; import the output of `docker compose config`";
    let services: Vec<_> = file
        .items("services")
        .into_iter()
        .filter(is_falcosidekick)
        .collect();
    let [service] = &services[..] else {
        bail!(
            "expected one service with the image falcosidekick, found {}",
            services.len()
        )
    };
    for other in ["env_file", "volumes", "configs"]
        .into_iter()
        .filter_map(|key| service.get(key))
    {
        converter.leave_out(
            &other.path,
            "if one of these files has settings, import it too",
        );
    }
    let environment = service
        .get("environment")
        .context("the service has no `environment`; import its configuration file")?;
    let mut variables = environment.entries();
    if environment.value.is_array() {
        // The value of a name without `=` is in the environment of Compose.
        let pair = |item: &String| {
            item.split_once('=')
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
        };
        variables = environment
            .list()
            .iter()
            .map(pair)
            .collect::<Option<_>>()
            .context(INCOMPLETE)?;
    }
    anyhow::ensure!(
        variables.iter().all(|(_, value)| !value.contains("${")),
        INCOMPLETE
    );
    Ok(Input::Variables(variables))
}
