//! Configuration overrides from environment variables.

use crate::yaml::{self, Node, NodeValue, SyntaxError};

/// Returns this process's environment variables. Non-UTF-8 variables are skipped, since they belong
/// to other programs.
pub fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

/// Parses a variable's value. Lists and mappings use YAML flow style.
pub(crate) fn parse(text: &str) -> Result<Node, SyntaxError> {
    if !text.starts_with(['[', '{']) {
        return Ok(Node::synthetic(NodeValue::Scalar(text.to_owned())));
    }

    let documents = yaml::parse(text)?;
    Ok(documents
        .into_iter()
        .next()
        .unwrap_or_else(|| Node::synthetic(NodeValue::Null)))
}

/// Replaces the value at `path`, relative to `node`, creating any missing keys.
pub(crate) fn replace(node: &mut Node, path: &[&str], value: Node) {
    let Some((name, rest)) = path.split_first() else {
        *node = value;
        return;
    };

    if !matches!(node.value, NodeValue::Mapping(_)) {
        node.value = NodeValue::Mapping(Vec::new());
    }
    let NodeValue::Mapping(entries) = &mut node.value else {
        unreachable!("the node was just converted to a mapping")
    };

    let index = entries
        .iter()
        .position(|(key, _)| key.scalar() == Some(name))
        .unwrap_or_else(|| {
            let key = Node::synthetic(NodeValue::Scalar((*name).to_owned()));
            entries.push((key, Node::synthetic(NodeValue::Null)));
            entries.len() - 1
        });
    replace(&mut entries[index].1, rest, value);
}
