//! The `receiver add` command, which adds a receiver, its secret and a route to the shared
//! configuration.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use serde_json::{Map, Value, json};
use tiercel_rest::{Empty, Receiver, ReceiverMode, Receivers};

use super::RECEIVERS;
use super::draft::{Draft, items, parse};
use crate::client::Client;
use crate::commands::config::{read_secret, store_secret};
use crate::output::{Output, message};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Debug, Args)]
pub(crate) struct AddArguments {
    /// Receiver name, such as chat.
    name: String,

    /// Receiver type, such as slack, pagerduty or webhook.
    #[arg(value_name = "TYPE")]
    kind: String,

    /// Type-specific settings, such as channel=alerts, basic_auth.username=ada or
    /// 'to=[a@example.org]'.
    #[arg(value_name = "KEY=VALUE")]
    settings: Vec<String>,

    /// Name of a secret setting, such as url. Prompts for the value, or reads it from standard
    /// input. The cluster stores the value in a file on each member and sets KEY_file to that
    /// file's path.
    #[arg(long, value_name = "KEY")]
    secret: Option<String>,

    /// Minimum priority of alerts to route to the receiver.
    #[arg(long, default_value = "warning", conflicts_with_all = ["archive", "replace"])]
    priority: String,

    /// Add the receiver as an archive, which gets every alert and has no route.
    #[arg(long)]
    archive: bool,

    /// Replace an existing receiver's settings and secret, keeping its mode and routes.
    #[arg(long)]
    replace: bool,

    /// Don't send a test alert. The test alert is routed like a real one, so it can also reach
    /// other receivers.
    #[arg(long)]
    no_test: bool,
}

pub(super) async fn add(
    client: &Client,
    arguments: &AddArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let name = &arguments.name;
    let mut receiver = build_receiver(arguments)?;
    // Prompt for the secret before fetching the configuration, which could otherwise go stale while
    // the user is typing.
    let secret = arguments.secret.as_deref().map(read_secret).transpose()?;

    let mut draft = Draft::fetch(client).await?;

    if let Some((key, secret)) = arguments.secret.as_ref().zip(secret) {
        let file = store_secret(client, secret).await?.file;
        let key = format!("{}_file", key.trim_end_matches("_file"));
        set(&mut receiver[&arguments.kind], &key, file.into())?;
    }
    put_receiver(&mut draft.config, receiver, arguments.replace)?;
    let needs_route = !arguments.archive && !arguments.replace;
    if needs_route {
        add_route(&mut draft.config["route"], name, &arguments.priority);
    }

    let version = draft.apply(client).await?;
    output.line(&format!(
        "saved receiver `{name}` (configuration version {version})"
    ))?;

    if arguments.no_test {
        return Ok(());
    }
    let before = fetch_receiver(client, name).await?;
    if before.mode != ReceiverMode::Notify {
        return Ok(());
    }
    if needs_route {
        send_test_alert(client, arguments, version, &before).await?;
        return Ok(output.line(&format!(
            "test alert delivered to `{name}`; resolve the test incident once you see the message"
        ))?);
    }
    super::test(client, name, output).await
}

fn build_receiver(arguments: &AddArguments) -> anyhow::Result<Value> {
    let mut settings = json!({});
    for setting in &arguments.settings {
        let (key, value) = setting
            .split_once('=')
            .context("invalid setting: expected KEY=VALUE; for a secret, use --secret KEY")?;
        set(&mut settings, key, parse_value(value)?)?;
    }

    let mode = if arguments.archive {
        "archive"
    } else {
        "notify"
    };
    Ok(json!({ "name": arguments.name, "mode": mode, &arguments.kind: settings }))
}

/// Parses a setting's value as a list, number or boolean. Anything else remains a string, even if
/// YAML would interpret it differently.
fn parse_value(text: &str) -> anyhow::Result<Value> {
    if text.starts_with('[') && text.ends_with(']') {
        return parse(text);
    }
    match serde_json::from_str(text) {
        Ok(value @ (Value::Bool(_) | Value::Number(_))) => Ok(value),
        Ok(_) | Err(_) => Ok(text.into()),
    }
}

/// Sets the value at a dotted key such as `basic_auth.username`. Fails if the key is already set.
fn set(settings: &mut Value, key: &str, value: Value) -> anyhow::Result<()> {
    let mut slot = settings;
    for part in key.split('.') {
        ensure!(slot.is_null() || slot.is_object(), "`{key}` is set twice");
        slot = &mut slot[part];
    }
    ensure!(slot.is_null(), "`{key}` is set twice");
    *slot = value;
    Ok(())
}

fn put_receiver(config: &mut Value, receiver: Value, replace: bool) -> anyhow::Result<()> {
    let name = receiver["name"].as_str().unwrap_or_default().to_owned();
    let mut receivers = items(config["receivers"].take());

    match receivers
        .iter_mut()
        .find(|existing| existing["name"] == name)
    {
        Some(existing) if replace => *existing = inherit_options(existing, receiver),
        Some(_) => bail!("receiver `{name}` already exists; choose another name or use --replace"),
        None if replace => bail!("cannot replace receiver `{name}`: it does not exist"),
        None => receivers.push(receiver),
    }
    config["receivers"] = receivers.into();
    Ok(())
}

/// Copies the options that all receiver types share, such as `mode`, from `existing` to `receiver`.
/// Without this, replacing an archive's secret would turn the archive into a regular receiver with
/// no route.
fn inherit_options(existing: &Value, mut receiver: Value) -> Value {
    if let Some(receiver) = receiver.as_object_mut() {
        for key in ["mode", "delivery", "action_links", "matchers"] {
            match existing.get(key) {
                Some(value) => receiver.insert(key.to_owned(), value.clone()),
                None => receiver.shift_remove(key),
            };
        }
    }
    receiver
}

/// Adds a route without diverting alerts from any other receiver.
///
/// A route handles only the alerts that none of its children match, so a new child could take
/// alerts away from the root's receiver. That can't happen if the root's last child is a catch-all.
/// If it isn't, the old root first becomes the catch-all child of a new root.
fn add_route(root: &mut Value, receiver: &str, priority: &str) {
    let last_child = root["routes"].as_array().and_then(|routes| routes.last());
    if !last_child.is_some_and(is_catch_all) {
        *root = json!({ "receiver": root["receiver"], "routes": [root] });
    }

    let route = json!({
        "receiver": receiver,
        "matchers": [format!("priority <= {priority}")],
        "continue": true,
    });
    root["routes"] = [vec![route], items(root["routes"].take())].concat().into();
}

fn is_catch_all(route: &Value) -> bool {
    let is_unconditional = |route: &Map<String, Value>| {
        !route.contains_key("matchers") && !route.contains_key("condition")
    };
    route.as_object().is_some_and(is_unconditional)
}

async fn fetch_receiver(client: &Client, name: &str) -> anyhow::Result<Receiver> {
    let Receivers { receivers } = client.get(RECEIVERS, &[]).await?;
    let found = receivers.into_iter().find(|receiver| receiver.name == name);
    found.with_context(|| {
        format!(
            "receiver `{name}` is not available on the connected member; run `tiercelctl cluster \
         doctor`"
        )
    })
}

/// Sends a test alert through the normal routes and waits for a notification to be delivered.
async fn send_test_alert(
    client: &Client,
    arguments: &AddArguments,
    version: u64,
    before: &Receiver,
) -> anyhow::Result<()> {
    let name = &arguments.name;
    // A unique rule and hostname keep the alert from being deduplicated or added to an existing
    // notification thread.
    let alert = json!({
        "rule": format!("Test alert for receiver {name}"),
        "priority": arguments.priority,
        "hostname": format!("test-{version}"),
        "source": "tiercelctl",
        "output": "This is a routing test. You can resolve this incident.",
    });
    let Empty {} = client.post("/api/v1/alerts", &alert).await?;
    message(&format!("waiting for a test alert to reach `{name}`"));

    let deadline = Instant::now() + DELIVERY_TIMEOUT;
    while Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
        let current = fetch_receiver(client, name).await?;
        if current.delivered > before.delivered {
            return Ok(());
        }
        if let Some(error) = current
            .last_error
            .filter(|_| current.last_error_at != before.last_error_at)
        {
            bail!(
                "{error}\nhint: the receiver was added; to fix its settings, rerun the command \
                 with --replace and without --priority"
            );
        }
    }
    bail!(
        "the test alert was not delivered within {} seconds\nhint: see `tiercelctl silence list`, \
         `tiercelctl receiver list` and `tiercelctl cluster doctor`",
        DELIVERY_TIMEOUT.as_secs()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route_to(receiver: &str) -> Value {
        json!({"receiver": receiver, "matchers": ["priority <= warning"], "continue": true})
    }

    #[test]
    fn new_routes_do_not_divert_alerts() {
        let existing = json!({
            "receiver": "log",
            "routes": [{"receiver": "pager", "matchers": ["priority <= critical"]}],
        });
        let mut root = existing.clone();

        add_route(&mut root, "chat", "warning");
        add_route(&mut root, "mail", "warning");

        let routes = [route_to("mail"), route_to("chat"), existing];
        assert_eq!(root, json!({"receiver": "log", "routes": routes}));
    }

    #[test]
    fn replaced_archive_stays_an_archive() {
        let existing =
            json!({"name": "logs", "matchers": ["priority <= error"], "loki": {"url": "a"}});
        let mut config = json!({ "receivers": [existing] });
        let new = json!({"name": "logs", "mode": "notify", "loki": {"url": "b"}});

        put_receiver(&mut config, new, true).unwrap();

        let expected =
            json!({"name": "logs", "matchers": ["priority <= error"], "loki": {"url": "b"}});
        assert_eq!(config["receivers"], json!([expected]));
    }

    #[test]
    fn setting_values_default_to_strings() {
        let mut settings = json!({});
        for (key, text) in [
            ("channel", "#alerts"),
            ("title", "{{ rule }}: now"),
            ("to", "[a@example.org]"),
            ("tls.port", "465"),
        ] {
            set(&mut settings, key, parse_value(text).unwrap()).unwrap();
        }

        let expected = json!({
            "channel": "#alerts", "title": "{{ rule }}: now", "to": ["a@example.org"], "tls": {"port": 465},
        });
        assert_eq!(settings, expected);
        assert!(set(&mut settings, "channel.name", json!("a")).is_err());
    }
}
