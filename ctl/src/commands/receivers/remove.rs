//! `receiver remove`: removes a receiver with its routes from the shared configuration.

use anyhow::ensure;
use serde_json::Value;

use super::draft::{Draft, items};
use crate::client::Client;
use crate::output::Output;

pub(super) async fn remove(client: &Client, name: &str, output: &mut Output) -> anyhow::Result<()> {
    let mut draft = Draft::read(client).await?;

    let mut receivers = items(draft.config["receivers"].take());
    let is_named = |receiver: &Value| receiver["name"] == name;
    ensure!(
        receivers.iter().any(is_named),
        "there is no receiver {name}; see `tiercelctl receiver list`"
    );
    receivers.retain(|receiver| !is_named(receiver));
    draft.config["receivers"] = receivers.into();
    remove_routes(&mut draft.config["route"], name);

    // The cluster refuses the draft if another place still names the receiver, and shows that place.
    let version = draft.apply(client).await?;
    Ok(output.line(&format!(
        "applied version {version} without the receiver {name}"
    ))?)
}

/// Removes the routes to the receiver below `parent`. A route with children stays, because its
/// removal would take alerts from other receivers.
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
    fn routes_to_other_receivers_stay() {
        let mut top = json!({"receiver": "log", "routes": [
            {"receiver": "chat"},
            {"receiver": "pager", "routes": [{"receiver": "chat"}]},
            {"receiver": "chat", "routes": [{"receiver": "mail"}]},
        ]});

        remove_routes(&mut top, "chat");

        let expected = json!([
            {"receiver": "pager", "routes": []},
            {"receiver": "chat", "routes": [{"receiver": "mail"}]},
        ]);
        assert_eq!(top["routes"], expected);
    }
}
