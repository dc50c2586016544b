//! The `receiver remove` command, which removes a receiver and its routes from the shared
//! configuration.

use anyhow::ensure;
use serde_json::Value;

use super::draft::{Draft, items};
use crate::client::Client;
use crate::output::Output;

pub(super) async fn remove(client: &Client, name: &str, output: &mut Output) -> anyhow::Result<()> {
    let mut draft = Draft::fetch(client).await?;

    let mut receivers = items(draft.config["receivers"].take());
    let matches_name = |receiver: &Value| receiver["name"] == name;
    ensure!(
        receivers.iter().any(matches_name),
        "unknown receiver `{name}`; see `tiercelctl receiver list`"
    );
    receivers.retain(|receiver| !matches_name(receiver));
    draft.config["receivers"] = receivers.into();
    remove_routes(&mut draft.config["route"], name);

    // If the configuration still refers to the receiver elsewhere, the cluster rejects the draft
    // with an error that points to the reference.
    let version = draft.apply(client).await?;
    Ok(output.line(&format!(
        "removed receiver `{name}` (configuration version {version})"
    ))?)
}

/// Removes the receiver's routes under `parent`. Routes with children are kept, because removing
/// them would affect other receivers.
fn remove_routes(parent: &mut Value, receiver: &str) {
    let Some(routes) = parent.get_mut("routes").and_then(Value::as_array_mut) else {
        return;
    };

    routes.retain_mut(|route| {
        remove_routes(route, receiver);
        let children = route["routes"].as_array();
        route["receiver"] != receiver || children.is_some_and(|children| !children.is_empty())
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keeps_routes_to_other_receivers() {
        let mut root = json!({"receiver": "log", "routes": [
            {"receiver": "chat"},
            {"receiver": "pager", "routes": [{"receiver": "chat"}]},
            {"receiver": "chat", "routes": [{"receiver": "mail"}]},
        ]});

        remove_routes(&mut root, "chat");

        let expected = json!([
            {"receiver": "pager", "routes": []},
            {"receiver": "chat", "routes": [{"receiver": "mail"}]},
        ]);
        assert_eq!(root["routes"], expected);
    }
}
