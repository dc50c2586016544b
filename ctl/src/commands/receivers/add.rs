//! The `receiver add` command, which adds a receiver, its secret and a route to the shared
//! configuration. For an existing receiver, it changes only what the arguments name.

use std::path::Path;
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

const DEFAULT_PRIORITY: &str = "warning";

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

    /// Minimum priority of alerts to route to the receiver [default for a new receiver: warning].
    #[arg(long, conflicts_with = "archive")]
    priority: Option<String>,

    /// Add the receiver as an archive, which gets every alert and has no route.
    #[arg(long)]
    archive: bool,

    /// Don't send a test alert. The test alert is routed like a real one, so it can also reach
    /// other receivers.
    #[arg(long)]
    no_test: bool,
}

impl AddArguments {
    fn priority(&self) -> &str {
        self.priority.as_deref().unwrap_or(DEFAULT_PRIORITY)
    }
}

pub(super) async fn add(
    client: &Client,
    arguments: &AddArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let name = &arguments.name;
    let mut settings = parse_settings(&arguments.settings)?;
    // Prompt for the secret before fetching the configuration, which could otherwise go stale while
    // the user is typing.
    let secret = arguments.secret.as_deref().map(read_secret).transpose()?;

    let mut draft = Draft::fetch(client).await?;
    let is_new = find_receiver(&draft.config, name).is_none();

    // Finish the draft before storing the secret, because a rotation takes effect immediately.
    let mut secret_name = None;
    if let Some(key) = &arguments.secret {
        let key = key.trim_end_matches("_file");
        let directory = draft.secrets_directory();
        let name = name_secret(&draft.config, directory, arguments, key)?;
        let file = json!(directory.join(&name));
        set(&mut settings, &format!("{key}_file"), file)?;
        secret_name = Some(name);
    }
    put_receiver(&mut draft.config, arguments, settings)?;
    put_route(&mut draft.config, arguments, is_new)?;

    let mut is_secret_changed = false;
    if let Some((secret_name, secret)) = secret_name.zip(secret) {
        is_secret_changed = store_secret(client, &secret_name, secret).await?.changed;
        if is_secret_changed && !is_new {
            output.line(&format!("rotated secret `{secret_name}`"))?;
        }
    }

    if !draft.is_changed() {
        if !is_secret_changed {
            return Ok(output.line(&format!("already added: receiver `{name}` is up to date"))?);
        }
        return test(client, arguments, None, output).await;
    }

    let version = draft.apply(client).await?;
    output.line(&format!(
        "saved receiver `{name}` (configuration version {version})"
    ))?;
    test(client, arguments, is_new.then_some(version), output).await
}

/// Tests a receiver, and its route too if that was just added in `route_version`.
async fn test(
    client: &Client,
    arguments: &AddArguments,
    route_version: Option<u64>,
    output: &mut Output,
) -> anyhow::Result<()> {
    let name = &arguments.name;
    if arguments.no_test {
        return Ok(());
    }
    let before = fetch_receiver(client, name).await?;
    if before.mode != ReceiverMode::Notify {
        return Ok(());
    }

    let Some(version) = route_version else {
        return super::test(client, name, output).await;
    };
    send_test_alert(client, arguments, version, &before).await?;
    Ok(output.line(&format!(
        "test alert delivered to `{name}`; resolve the test incident once you see the message"
    ))?)
}

fn parse_settings(arguments: &[String]) -> anyhow::Result<Value> {
    let mut settings = json!({});
    for setting in arguments {
        let (key, value) = setting
            .split_once('=')
            .context("invalid setting: expected KEY=VALUE; for a secret, use --secret KEY")?;
        set(&mut settings, key, parse_value(value)?)?;
    }
    Ok(settings)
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

fn find_receiver<'a>(config: &'a Value, name: &str) -> Option<&'a Value> {
    let receivers = config["receivers"].as_array()?;
    receivers.iter().find(|receiver| receiver["name"] == name)
}

/// Returns the name of the uploaded secret that the receiver uses for `key`, or else a new name.
fn name_secret(
    config: &Value,
    directory: &Path,
    arguments: &AddArguments,
    key: &str,
) -> anyhow::Result<String> {
    let pointer = format!("/{}/{}_file", arguments.kind, key.replace('.', "/"));
    let current = find_receiver(config, &arguments.name)
        .and_then(|receiver| receiver.pointer(&pointer)?.as_str())
        .and_then(|file| Path::new(file).strip_prefix(directory).ok()?.to_str());
    if let Some(name) = current {
        return Ok(name.to_owned());
    }

    let is_forbidden = |character: char| !character.is_ascii_alphanumeric() && character != '-';
    let name = format!("{}-{key}", arguments.name).replace(is_forbidden, "_");

    // A receiver that was renamed still uses the secret with its old name.
    let file = json!(directory.join(&name)).to_string();
    ensure!(
        !config.to_string().contains(&file),
        "another setting uses the secret `{name}`; choose another name for the receiver"
    );
    Ok(name)
}

fn put_receiver(
    config: &mut Value,
    arguments: &AddArguments,
    settings: Value,
) -> anyhow::Result<()> {
    let AddArguments { name, kind, .. } = arguments;
    let mut receivers = items(config["receivers"].take());

    if let Some(existing) = receivers.iter_mut().find(|other| other["name"] == *name) {
        ensure!(
            existing.get(kind).is_some(),
            "receiver `{name}` has a different type; choose another name, or change the type with \
             `tiercelctl config apply`"
        );
        merge(&mut existing[kind], settings);
        if arguments.archive {
            existing["mode"] = "archive".into();
        }
    } else {
        let mode = if arguments.archive {
            "archive"
        } else {
            "notify"
        };
        receivers.push(json!({ "name": name, "mode": mode, kind: settings }));
    }

    config["receivers"] = receivers.into();
    Ok(())
}

/// Overwrites the settings that `new` has, and keeps the others. `url` and `url_file` are the same
/// setting.
fn merge(existing: &mut Value, new: Value) {
    match (existing, new) {
        (Value::Object(existing), Value::Object(new)) => {
            for (key, value) in new {
                match key.strip_suffix("_file") {
                    Some(inline_key) => existing.shift_remove(inline_key),
                    None => existing.shift_remove(&format!("{key}_file")),
                };
                merge(existing.entry(key).or_insert(Value::Null), value);
            }
        }
        (existing, new) => *existing = new,
    }
}

/// Adds a route for a new receiver, or changes the priority of the route that was added for it.
fn put_route(config: &mut Value, arguments: &AddArguments, is_new: bool) -> anyhow::Result<()> {
    let name = &arguments.name;
    if is_new && !arguments.archive {
        add_route(&mut config["route"], name, arguments.priority());
    } else if let Some(priority) = &arguments.priority {
        let matcher = find_priority_matcher(&mut config["route"], name).with_context(|| {
            format!(
                "receiver `{name}` has custom routes; omit --priority, and change them with \
                 `tiercelctl config apply`"
            )
        })?;
        *matcher = format!("priority <= {priority}").into();
    }
    Ok(())
}

/// Returns the matcher of a route that looks like one from [`add_route`].
fn find_priority_matcher<'a>(route: &'a mut Value, receiver: &str) -> Option<&'a mut Value> {
    let matchers = route["matchers"].as_array().map(Vec::as_slice);
    let matches_on_priority =
        matches!(matchers, Some([Value::String(matcher)]) if matcher.starts_with("priority <= "));
    if route["receiver"] == receiver && matches_on_priority {
        return route.pointer_mut("/matchers/0");
    }

    let mut children = route.get_mut("routes")?.as_array_mut()?.iter_mut();
    children.find_map(|child| find_priority_matcher(child, receiver))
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
        "priority": arguments.priority(),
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
                "{error}\nhint: the receiver was added; to fix it, run the command again with \
                 the correct settings"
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
    use clap::{Command, FromArgMatches as _};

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

    fn arguments(line: &str) -> AddArguments {
        let command = AddArguments::augment_args(Command::new("add").no_binary_name(true));
        AddArguments::from_arg_matches(&command.get_matches_from(line.split(' '))).unwrap()
    }

    fn edit(config: &mut Value, line: &str) -> anyhow::Result<()> {
        let arguments = arguments(line);
        let is_new = find_receiver(config, &arguments.name).is_none();
        put_receiver(config, &arguments, parse_settings(&arguments.settings)?)?;
        put_route(config, &arguments, is_new)
    }

    #[test]
    fn repeated_command_changes_only_what_differs() {
        let mut config = json!({"route": {"receiver": "log"}});
        let line = "chat slack channel=a --priority error";
        edit(&mut config, line).unwrap();
        let mut expected = config.clone();

        edit(&mut config, line).unwrap();
        edit(&mut config, "chat slack").unwrap();
        assert_eq!(config, expected);

        edit(&mut config, "chat slack --priority warning").unwrap();
        expected["route"]["routes"][0] = route_to("chat");
        assert_eq!(config, expected);
        assert!(edit(&mut config, "chat teams").is_err());
    }

    #[test]
    fn existing_receiver_keeps_its_other_settings() {
        let logs = |settings| json!([{"name": "logs", "matchers": ["a"], "loki": settings}]);
        let old = json!({"url": "a", "basic_auth": {"username": "ada", "password": "b"}});
        let mut config = json!({ "receivers": logs(old) });

        edit(&mut config, "logs loki basic_auth.password_file=/b").unwrap();

        let new = json!({"url": "a", "basic_auth": {"username": "ada", "password_file": "/b"}});
        assert_eq!(config["receivers"], logs(new));
    }

    #[test]
    fn renamed_receiver_keeps_its_secret_to_itself() {
        let config = json!({"receivers": [{"name": "team", "slack": {"url_file": "/s/chat-url"}}]});
        let name = |line| name_secret(&config, Path::new("/s"), &arguments(line), "url").ok();

        assert_eq!(name("team slack").as_deref(), Some("chat-url"));
        assert_eq!(name("ops.eu slack").as_deref(), Some("ops_eu-url"));
        assert_eq!(name("chat slack"), None);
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
