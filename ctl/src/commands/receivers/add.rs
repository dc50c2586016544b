//! `receiver add`: adds a receiver with its secret and its route to the shared configuration.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use serde_json::{Map, Value, json};
use tiercel_rest::{NewSecret, Receiver, ReceiverMode, Receivers, Secret, StoredSecret};

use super::RECEIVERS;
use super::draft::{Draft, items, parse};
use crate::client::Client;
use crate::output::{Output, message};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Debug, Args)]
pub(crate) struct AddArguments {
    /// A name of your choice, such as chat.
    name: String,

    /// The kind of the receiver, such as slack, pagerduty or webhook.
    kind: String,

    /// Settings of this kind, such as channel=alerts, basic_auth.username=ada or 'to=[a@example.org]'.
    #[arg(value_name = "KEY=VALUE")]
    settings: Vec<String>,

    /// Ask for a secret, or read it from standard input. The cluster stores it in a file on each
    /// member, and sets KEY_file to that file.
    #[arg(long, value_name = "KEY")]
    secret: Option<String>,

    /// The receiver gets the alerts with this priority or a more severe one.
    #[arg(long, default_value = "warning", conflicts_with_all = ["archive", "replace"])]
    priority: String,

    /// Add an archive, which gets every alert and has no route.
    #[arg(long)]
    archive: bool,

    /// Replace the settings and the secret of an existing receiver, and keep its mode and its routes.
    #[arg(long)]
    replace: bool,

    /// Send no test. A test alert also reaches the other receivers whose routes match it.
    #[arg(long)]
    no_test: bool,
}

pub(super) async fn add(
    client: &Client,
    arguments: &AddArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let name = &arguments.name;
    let mut receiver = receiver_of(arguments)?;
    // Ask for the secret before reading the configuration, which could become outdated while the
    // user types.
    let secret = arguments.secret.as_deref().map(read_secret).transpose()?;

    let mut draft = Draft::read(client).await?;

    if let Some((key, secret)) = arguments.secret.as_ref().zip(secret) {
        let new = NewSecret { secret };
        let StoredSecret { file } = client.post("/api/v1/config/secrets", &new).await?;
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
        "applied version {version} with the receiver {name}"
    ))?;

    if arguments.no_test {
        return Ok(());
    }
    let before = state_of(client, name).await?;
    if before.mode != ReceiverMode::Notify {
        return Ok(());
    }
    if needs_route {
        send_test_alert(client, arguments, version, &before).await?;
        return Ok(output.line(&format!("{name} has accepted the test alert; resolve its incident when you have seen the message"))?);
    }
    super::test(client, name, output).await
}

fn receiver_of(arguments: &AddArguments) -> anyhow::Result<Value> {
    let mut settings = json!({});
    for setting in &arguments.settings {
        let (key, value) = setting
            .split_once('=')
            .context("a setting has no `=`; expected KEY=VALUE, and --secret KEY for a secret")?;
        set(&mut settings, key, value_of(value)?)?;
    }

    let mode = if arguments.archive {
        "archive"
    } else {
        "notify"
    };
    Ok(json!({ "name": arguments.name, "mode": mode, &arguments.kind: settings }))
}

/// Parses the value of a `KEY=VALUE` setting as a list, a number or a boolean. Any other value
/// stays a text, even if YAML would read it as something else.
fn value_of(text: &str) -> anyhow::Result<Value> {
    if text.starts_with('[') && text.ends_with(']') {
        return parse(text);
    }
    match serde_json::from_str(text) {
        Ok(value @ (Value::Bool(_) | Value::Number(_))) => Ok(value),
        Ok(_) | Err(_) => Ok(text.into()),
    }
}

/// Sets a key such as `basic_auth.username`.
fn set(settings: &mut Value, key: &str, value: Value) -> anyhow::Result<()> {
    let mut place = settings;
    for part in key.split('.') {
        ensure!(place.is_null() || place.is_object(), "`{key}` is set twice");
        place = &mut place[part];
    }
    ensure!(place.is_null(), "`{key}` is set twice");
    *place = value;
    Ok(())
}

fn read_secret(key: &str) -> anyhow::Result<Secret> {
    let text = if io::stdin().is_terminal() {
        rpassword::prompt_password(format!("{key} (is not shown): "))
    } else {
        io::read_to_string(io::stdin())
    };
    let text = text.context("failed to read the secret")?;
    Ok(Secret(text.trim().to_owned()))
}

fn put_receiver(config: &mut Value, receiver: Value, replaces: bool) -> anyhow::Result<()> {
    let name = receiver["name"].as_str().unwrap_or_default().to_owned();
    let mut receivers = items(config["receivers"].take());

    match receivers.iter_mut().find(|known| known["name"] == name) {
        Some(known) if replaces => *known = with_options_of(known, receiver),
        Some(_) => bail!("the receiver {name} exists; choose another name, or set --replace"),
        None if replaces => bail!("there is no receiver {name} to replace"),
        None => receivers.push(receiver),
    }
    config["receivers"] = receivers.into();
    Ok(())
}

/// Returns `receiver` with the options of the existing receiver `known` that do not depend on the
/// kind, such as `mode`. Otherwise replacing the secret of an archive would turn the archive into a
/// notifying receiver without a route.
fn with_options_of(known: &Value, mut receiver: Value) -> Value {
    if let Some(receiver) = receiver.as_object_mut() {
        for key in ["mode", "delivery", "action_links", "matchers"] {
            match known.get(key) {
                Some(value) => receiver.insert(key.to_owned(), value.clone()),
                None => receiver.shift_remove(key),
            };
        }
    }
    receiver
}

/// Adds a route without taking an alert from any other receiver.
///
/// A route keeps only the alerts that none of its children matches. So the new route can join the
/// children of the top route only if the last of them matches all alerts. Otherwise the top route
/// becomes such a last child of a new top route.
fn add_route(top: &mut Value, receiver: &str, priority: &str) {
    let last_child = top["routes"].as_array().and_then(|routes| routes.last());
    if !last_child.is_some_and(matches_all) {
        *top = json!({ "receiver": top["receiver"], "routes": [top] });
    }

    let route = json!({
        "receiver": receiver,
        "matchers": [format!("priority <= {priority}")],
        "continue": true,
    });
    top["routes"] = [vec![route], items(top["routes"].take())].concat().into();
}

fn matches_all(route: &Value) -> bool {
    let has_no_test = |route: &Map<String, Value>| {
        !route.contains_key("matchers") && !route.contains_key("condition")
    };
    route.as_object().is_some_and(has_no_test)
}

async fn state_of(client: &Client, name: &str) -> anyhow::Result<Receiver> {
    let Receivers { receivers } = client.get(RECEIVERS, &[]).await?;
    let found = receivers.into_iter().find(|known| known.name == name);
    found.with_context(|| format!("the member cannot use {name}; see `tiercelctl cluster doctor`"))
}

/// Sends a test alert through the normal routing, and waits until the receiver has got a
/// notification.
async fn send_test_alert(
    client: &Client,
    arguments: &AddArguments,
    version: u64,
    before: &Receiver,
) -> anyhow::Result<()> {
    let name = &arguments.name;
    // With a rule and a host of its own, the alert is no duplicate and joins no earlier thread.
    let event = json!({
        "rule": format!("Test of the receiver {name}"),
        "priority": arguments.priority,
        "hostname": format!("test-{version}"),
        "source": "tiercelctl",
        "output": "This alert tests the routing. Resolve its incident when you have seen it.",
    });
    let _: Value = client
        .post("/api/v1/events/add", &json!({ "event": event }))
        .await?;
    message(&format!("waiting until {name} has accepted a test alert"));

    let deadline = Instant::now() + DELIVERY_TIMEOUT;
    while Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = state_of(client, name).await?;
        if now.delivered > before.delivered {
            return Ok(());
        }
        if let Some(error) = now
            .last_error
            .filter(|_| now.last_error_at != before.last_error_at)
        {
            bail!(
                "{error}\nhint: the receiver was added; to correct it, repeat the command with --replace, and without --priority"
            );
        }
    }
    bail!(
        "the test alert was not delivered within {} s\nhint: see `tiercelctl silence list`, \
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
    fn new_routes_take_no_alert_from_the_existing_ones() {
        let existing = json!({
            "receiver": "log",
            "routes": [{"receiver": "pager", "matchers": ["priority <= critical"]}],
        });
        let mut top = existing.clone();

        add_route(&mut top, "chat", "warning");
        add_route(&mut top, "mail", "warning");

        let routes = [route_to("mail"), route_to("chat"), existing];
        assert_eq!(top, json!({"receiver": "log", "routes": routes}));
    }

    #[test]
    fn replaced_archive_stays_an_archive() {
        let known =
            json!({"name": "logs", "matchers": ["priority <= error"], "loki": {"url": "a"}});
        let mut config = json!({ "receivers": [known] });
        let new = json!({"name": "logs", "mode": "notify", "loki": {"url": "b"}});

        put_receiver(&mut config, new, true).unwrap();

        let expected =
            json!({"name": "logs", "matchers": ["priority <= error"], "loki": {"url": "b"}});
        assert_eq!(config["receivers"], json!([expected]));
    }

    #[test]
    fn settings_are_texts_unless_they_are_lists_numbers_or_booleans() {
        let mut settings = json!({});
        for (key, text) in [
            ("channel", "#alerts"),
            ("title", "{{ rule }}: now"),
            ("to", "[a@example.org]"),
            ("tls.port", "465"),
        ] {
            set(&mut settings, key, value_of(text).unwrap()).unwrap();
        }

        let expected = json!({
            "channel": "#alerts", "title": "{{ rule }}: now", "to": ["a@example.org"], "tls": {"port": 465},
        });
        assert_eq!(settings, expected);
        assert!(set(&mut settings, "channel.name", json!("a")).is_err());
    }
}
