//! Checks `required_engine_version` and `required_plugin_versions`.

use super::decode::{ItemError, decode_scalar, decode_sequence};
use crate::rule::report::Code;
use tiercel_config::yaml::Node;

/// The engine version that `required_engine_version` is checked against. Matches Falco 0.45.
pub const ENGINE_VERSION: &str = "0.63.0";

/// The Falco plugins whose functionality is built in, and the versions whose fields we support.
const BUILTIN_PLUGINS: [(&str, &str); 4] = [
    ("container", "0.7.4"),
    ("json", "0.7.4"),
    ("k8saudit", "0.18.0"),
    ("k8smeta", "0.4.1"),
];

/// A `major.minor.patch` version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Version(u64, u64, u64);

impl Version {
    fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split('.').map(|number| number.parse().ok());
        let version = Self(numbers.next()??, numbers.next()??, numbers.next()??);
        numbers.next().is_none().then_some(version)
    }

    /// Returns whether this version is at least `required` and has the same major version.
    fn satisfies(self, required: Self) -> bool {
        self.0 == required.0 && self >= required
    }
}

/// Checks `required_engine_version`.
pub(crate) fn check_engine(node: &Node) -> Result<(), ItemError> {
    let text = decode_scalar(node)?;
    let required = match text.parse::<u64>() {
        Ok(minor) => Some(Version(0, minor, 0)),
        Err(_) => Version::parse(text),
    };
    let Some(required) = required else {
        return Err(ItemError::new(
            Code::YamlValidate,
            node,
            format!(
                "Unable to parse engine version '{text}' as a semver string. Expected \"x.y.z\" semver format."
            ),
        ));
    };

    let supported = Version::parse(ENGINE_VERSION).expect("ENGINE_VERSION is valid");
    if !supported.satisfies(required) {
        let message =
            format!("Rules require engine version {text}, but engine version is {ENGINE_VERSION}");
        return Err(ItemError::new(Code::Validate, node, message));
    }
    Ok(())
}

/// Checks `required_plugin_versions`. Each entry's plugin, or one of its alternatives, must be
/// supported. If none of an entry's plugins are built in, the failure is only a warning.
pub(crate) fn check_plugins(node: &Node) -> Result<(), ItemError> {
    for entry in decode_sequence(node)? {
        let candidates = plugin_and_alternatives(entry)?;
        if !candidates
            .iter()
            .any(|(name, version)| is_supported(name, version))
        {
            return Err(unsatisfied_error(entry, &candidates));
        }
    }
    Ok(())
}

/// Returns the names and versions of the plugins that would satisfy one entry.
fn plugin_and_alternatives(entry: &Node) -> Result<Vec<(&str, &str)>, ItemError> {
    let mut candidates = vec![decode_plugin(entry)?];
    let alternatives = entry.get("alternatives").map(decode_sequence).transpose()?;
    for alternative in alternatives.unwrap_or_default() {
        let (name, version) = decode_plugin(alternative)?;
        if candidates.iter().any(|(known, _)| *known == name) {
            let message = format!("Plugin '{name}' is listed twice in the same requirement");
            return Err(ItemError::new(Code::Validate, alternative, message));
        }
        candidates.push((name, version));
    }
    Ok(candidates)
}

/// Returns the error or warning for an entry with no supported candidate.
fn unsatisfied_error(entry: &Node, candidates: &[(&str, &str)]) -> ItemError {
    let list: Vec<String> = candidates
        .iter()
        .map(|(name, version)| format!("{name} (>= {version})"))
        .collect();
    let message = format!(
        "Plugin requirement not satisfied, must load one of: {}",
        list.join(", ")
    );

    let is_builtin = candidates
        .iter()
        .any(|(name, _)| BUILTIN_PLUGINS.iter().any(|(known, _)| known == name));
    if is_builtin {
        return ItemError::new(Code::Validate, entry, message);
    }

    let hint = "this plugin is not supported, so its rules are skipped; all other rules are loaded";
    ItemError {
        hint: Some(hint.to_owned()),
        ..ItemError::new(Code::UnknownPlugin, entry, message)
    }
}

/// Decodes a required plugin's name and version.
fn decode_plugin(node: &Node) -> Result<(&str, &str), ItemError> {
    let text = |key| match node.get(key) {
        Some(value) => decode_scalar(value),
        None => Err(ItemError::new(
            Code::YamlValidate,
            node,
            format!("Item has no mapping for key '{key}'"),
        )),
    };
    Ok((text("name")?, text("version")?))
}

fn is_supported(name: &str, version: &str) -> bool {
    let Some(required) = Version::parse(version) else {
        return false;
    };
    let builtin = BUILTIN_PLUGINS.iter().filter(|(plugin, _)| *plugin == name);
    builtin
        .filter_map(|(_, supported)| Version::parse(supported))
        .any(|supported| supported.satisfies(required))
}
