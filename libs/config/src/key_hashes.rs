//! Finds the keys that differ between two versions of a configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use serde_json::{Value, json};

use crate::reader::children;
use crate::yaml::{Node, NodeValue};

/// A map from configuration keys to value hashes. Values are hashed because they may be secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyHashes(BTreeMap<String, u64>);

impl KeyHashes {
    pub(crate) fn new(root: &Node) -> Self {
        let mut hashes = Self::default();
        hashes.add(root, "");
        hashes
    }

    /// Adds a hash for every value in `node`. List items are hashed individually if they all have a
    /// `name`; otherwise the list is hashed as a whole.
    fn add(&mut self, node: &Node, key: &str) {
        let item_key = |item: &Node| {
            item.get("name")
                .and_then(Node::scalar)
                .map(|name| format!("{key}[{name}]"))
        };
        match &node.value {
            NodeValue::Mapping(entries) if !entries.is_empty() => {
                for child in children(node, key) {
                    self.add(child.value, &child.key);
                }
            }
            NodeValue::Sequence(items)
                if !items.is_empty() && items.iter().all(|item| item_key(item).is_some()) =>
            {
                for item in items {
                    self.add(item, &item_key(item).unwrap_or_default());
                }
            }
            NodeValue::Null
            | NodeValue::Scalar(_)
            | NodeValue::Sequence(_)
            | NodeValue::Mapping(_) => {
                self.0.insert(key.to_owned(), hash(&node.to_json()));
            }
        }
    }

    /// Returns the keys that were added, removed or changed, such as `route.routes` or
    /// `receivers[pager].webhook.url`. If a list item with a `name` was added or removed, it's
    /// reported as a single key, such as `receivers[pager]`.
    pub fn changed(&self, new: &Self) -> Vec<String> {
        let keys: BTreeSet<&String> = self.0.keys().chain(new.0.keys()).collect();
        let changed = keys
            .into_iter()
            .filter(|key| self.0.get(*key) != new.0.get(*key));

        // If a named item exists in only one version, report the item instead of each key in it.
        let changed = changed.map(|key| {
            let mut items = key
                .match_indices(']')
                .filter_map(|(end, _)| key.get(..=end));
            items
                .find(|item| !self.has_item(item) || !new.has_item(item))
                .unwrap_or(key)
        });

        changed
            .collect::<BTreeSet<_>>()
            .into_iter()
            .map(str::to_owned)
            .collect()
    }

    /// Returns whether `key` has a scalar or list value other than null, false or an empty list.
    pub fn is_set(&self, key: &str) -> bool {
        let unset = [json!(null), json!(false), json!([])].map(|value| hash(&value));
        self.0.get(key).is_some_and(|hash| !unset.contains(hash))
    }

    fn has_item(&self, item: &str) -> bool {
        self.0
            .range(item.to_owned()..)
            .next()
            .is_some_and(|(key, _)| key.starts_with(item))
    }
}

fn hash(value: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.to_string().hash(&mut hasher);
    hasher.finish()
}
