//! Checks `required_engine_version` and `required_plugin_versions`.

use super::decode::{ItemError, scalar_of, sequence_of};
use crate::rule::report::Code;
use tiercel_config::yaml::Node;

/// The version that `required_engine_version` is compared with. Falco 0.45 has the same one.
pub const ENGINE_VERSION: &str = "0.63.0";

/// Falco plugins whose functions are built in, with the versions whose fields are supported.
const PLUGINS: [(&str, &str); 4] = [
    ("container", "0.7.4"),
    ("json", "0.7.4"),
    ("k8saudit", "0.18.0"),
    ("k8smeta", "0.4.1"),
];

/// Major, minor and patch number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Version(u64, u64, u64);

impl Version {
    fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split('.').map(|number| number.parse().ok());
        let version = Self(numbers.next()??, numbers.next()??, numbers.next()??);
        numbers.next().is_none().then_some(version)
    }

    /// Returns whether the major version is the same and the version is not older.
    fn satisfies(self, required: Self) -> bool {
        self.0 == required.0 && self >= required
    }
}

/// Checks `required_engine_version`.
pub(crate) fn check_engine(node: &Node) -> Result<(), ItemError> {
    let text = scalar_of(node)?;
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

    let ours = Version::parse(ENGINE_VERSION).expect("ENGINE_VERSION is valid");
    if !ours.satisfies(required) {
        let message =
            format!("Rules require engine version {text}, but engine version is {ENGINE_VERSION}");
        return Err(ItemError::new(Code::Validate, node, message));
    }
    Ok(())
}

/// Checks `required_plugin_versions`. For each entry, the plugin or one of its alternatives must be
/// supported. If an entry names only plugins that are not built in, the returned problem is only a
/// warning.
pub(crate) fn check_plugins(node: &Node) -> Result<(), ItemError> {
    for entry in sequence_of(node)? {
        let wanted = plugin_and_alternatives(entry)?;
        if !wanted
            .iter()
            .any(|(name, version)| is_present(name, version))
        {
            return Err(unsatisfied(entry, &wanted));
        }
    }
    Ok(())
}

/// Returns the names and versions of the plugins that would satisfy one entry.
fn plugin_and_alternatives(entry: &Node) -> Result<Vec<(&str, &str)>, ItemError> {
    let mut wanted = vec![plugin(entry)?];
    let alternatives = entry.get("alternatives").map(sequence_of).transpose()?;
    for alternative in alternatives.unwrap_or_default() {
        let (name, version) = plugin(alternative)?;
        if wanted.iter().any(|(known, _)| *known == name) {
            let message = format!("Plugin '{name}' occurs twice in one requirement");
            return Err(ItemError::new(Code::Validate, alternative, message));
        }
        wanted.push((name, version));
    }
    Ok(wanted)
}

/// Returns the error or warning for an entry for which none of the `wanted` plugins is present.
fn unsatisfied(entry: &Node, wanted: &[(&str, &str)]) -> ItemError {
    let list: Vec<String> = wanted
        .iter()
        .map(|(name, version)| format!("{name} (>= {version})"))
        .collect();
    let message = format!(
        "Plugin requirement not satisfied, must load one of: {}",
        list.join(", ")
    );

    let is_built_in = wanted
        .iter()
        .any(|(name, _)| PLUGINS.iter().any(|(known, _)| known == name));
    if is_built_in {
        return ItemError::new(Code::Validate, entry, message);
    }

    let hint = "this plugin is not supported: its rules are omitted, all others are loaded";
    ItemError {
        hint: Some(hint.to_owned()),
        ..ItemError::new(Code::UnknownPlugin, entry, message)
    }
}

/// Returns the name and the version of a required plugin.
fn plugin(node: &Node) -> Result<(&str, &str), ItemError> {
    let text = |key| match node.get(key) {
        Some(value) => scalar_of(value),
        None => Err(ItemError::new(
            Code::YamlValidate,
            node,
            format!("Item has no mapping for key '{key}'"),
        )),
    };
    Ok((text("name")?, text("version")?))
}

fn is_present(name: &str, version: &str) -> bool {
    let Some(required) = Version::parse(version) else {
        return false;
    };
    let present = PLUGINS.iter().filter(|(plugin, _)| *plugin == name);
    present
        .filter_map(|(_, ours)| Version::parse(ours))
        .any(|ours| ours.satisfies(required))
}
