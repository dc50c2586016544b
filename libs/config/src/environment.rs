//! Environment variables that override values of the configuration file.

use crate::yaml::{self, Node, NodeValue, SyntaxError};

/// Returns the variables of this process. Those that are not UTF-8 are left out: they belong to
/// other programs.
pub fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

/// The value of a variable. Lists and mappings are written in YAML's flow style.
pub(crate) fn parse(text: &str) -> Result<Node, SyntaxError> {
    if !text.starts_with(['[', '{']) {
        return Ok(Node::unplaced(NodeValue::Scalar(text.to_owned())));
    }

    let documents = yaml::parse(text)?;
    Ok(documents
        .into_iter()
        .next()
        .unwrap_or_else(|| Node::unplaced(NodeValue::Null)))
}

/// Replaces the value at `path`, which lists the names of the keys from `node` down. Missing keys
/// are added.
pub(crate) fn replace(node: &mut Node, path: &[&str], value: Node) {
    let Some((name, rest)) = path.split_first() else {
        *node = value;
        return;
    };

    if !matches!(node.value, NodeValue::Mapping(_)) {
        node.value = NodeValue::Mapping(Vec::new());
    }
    let NodeValue::Mapping(entries) = &mut node.value else {
        unreachable!("made a mapping just above")
    };

    let index = entries
        .iter()
        .position(|(key, _)| key.scalar() == Some(name))
        .unwrap_or_else(|| {
            let key = Node::unplaced(NodeValue::Scalar((*name).to_owned()));
            entries.push((key, Node::unplaced(NodeValue::Null)));
            entries.len() - 1
        });
    replace(&mut entries[index].1, rest, value);
}
