//! Drops invalid settings that would prevent the aggregators from starting. Even a working
//! falcosidekick configuration can contain invalid settings, because in falcosidekick each one
//! breaks only the output that it belongs to.

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::converter::Converter;
use super::options::{discard_receiver, merge, remove, write_aggregator_files};
use super::section::text;

/// Runs `tiercel-aggregator check` on parts of a converted configuration.
#[derive(Debug)]
pub(super) struct Checker<'a> {
    /// Path to the `tiercel-aggregator` binary.
    pub(super) binary: &'a Path,
    /// Directory for the configuration under test. Every check overwrites the files.
    pub(super) directory: &'a Path,
    /// The base configuration that the converted settings are merged into.
    pub(super) base: &'a Value,
}

impl Checker<'_> {
    /// Removes the sections and receivers that the aggregator rejects, and reports them.
    pub(super) fn remove_rejected(
        &self,
        converted: &mut Value,
        converter: &mut Converter,
    ) -> anyhow::Result<()> {
        if self.validation_error(converted.clone())?.is_none() {
            return Ok(());
        }
        // An error in the base configuration is left for the aggregator to report.
        if self.validation_error(json!({}))?.is_some() {
            return Ok(());
        }

        self.remove_rejected_sections(converted, converter)?;
        self.remove_rejected_receivers(converted, converter)
    }

    /// Checks each section in isolation, except for `route` and `receivers`.
    fn remove_rejected_sections(
        &self,
        converted: &mut Value,
        converter: &mut Converter,
    ) -> anyhow::Result<()> {
        for (key, section) in converted.as_object().cloned().unwrap_or_default() {
            if key == "route" || key == "receivers" {
                continue;
            }

            let Some(error) = self.validation_error(json!({&key: section}))? else {
                continue;
            };

            // If a single option is to blame, keep the rest of the section. A bad template
            // shouldn't disable the custom tags, for example.
            let reason = format!("ignored: {error}");
            if let Some(option) = self.invalid_option(&key, &section) {
                converter.report_setting(&format!("{key}.{option}"), &reason);
                remove(&mut converted[&key], option);
            } else {
                converter.report_setting(&key, &reason);
                remove(converted, &key);
            }
        }
        Ok(())
    }

    /// Returns the first option whose removal makes the section valid.
    fn invalid_option<'s>(&self, key: &str, section: &'s Value) -> Option<&'s String> {
        section.as_object()?.keys().find(|option| {
            let mut rest = section.clone();
            remove(&mut rest, option);
            matches!(self.validation_error(json!({key: rest})), Ok(None))
        })
    }

    /// Checks each receiver in isolation.
    fn remove_rejected_receivers(
        &self,
        converted: &mut Value,
        converter: &mut Converter,
    ) -> anyhow::Result<()> {
        let receivers = converted["receivers"].as_array().cloned();
        for receiver in receivers.unwrap_or_default() {
            let name = &receiver["name"];

            // Archives can't be routed to, so add a route only if the receiver already had one.
            let mut route = json!({"receiver": "unused", "routes": []});
            if has_route(converted, name) {
                route["routes"] = json!([{"receiver": name}]);
            }

            let isolated =
                json!({"route": route, "receivers": [discard_receiver("unused"), receiver]});
            if let Some(error) = self.validation_error(isolated)? {
                converter.report_setting(
                    &text(name),
                    &format!("this output will not receive alerts: {error}"),
                );
                remove_receiver(converted, name);
            }
        }
        Ok(())
    }

    /// Merges `part` into the base configuration and checks the result. Returns the error message,
    /// if any, without the source snippet.
    fn validation_error(&self, part: Value) -> anyhow::Result<Option<String>> {
        let mut config = self.base.clone();
        merge(&mut config, part);
        let file = write_aggregator_files(config, self.directory)?;

        let output = Command::new(self.binary)
            .args(["check", "--config"])
            .arg(file)
            .output()
            .with_context(|| format!("failed to run {}", self.binary.display()))?;
        if output.status.success() {
            return Ok(None);
        }

        let stderr = String::from_utf8_lossy(&output.stderr);
        let last_error = stderr
            .lines()
            .rev()
            .find_map(|line| line.strip_prefix("error: "));
        Ok(Some(
            last_error
                .unwrap_or("configuration check failed")
                .to_owned(),
        ))
    }
}

/// Returns whether the root route or one of its children uses `receiver`.
fn has_route(config: &Value, receiver: &Value) -> bool {
    let root = &config["route"];
    let mut children = root["routes"].as_array().into_iter().flatten();
    root["receiver"] == *receiver || children.any(|route| route["receiver"] == *receiver)
}

/// Removes a receiver and its routes.
fn remove_receiver(config: &mut Value, name: &Value) {
    if let Some(Value::Array(receivers)) = config.pointer_mut("/receivers") {
        receivers.retain(|receiver| receiver["name"] != *name);
    }
    if let Some(Value::Array(routes)) = config.pointer_mut("/route/routes") {
        routes.retain(|route| route["receiver"] != *name);
    }

    // The root route must have a receiver.
    if config["route"]["receiver"] == *name {
        config["route"]["receiver"] = "discard".into();
        if let Value::Array(receivers) = &mut config["receivers"] {
            receivers.push(discard_receiver("discard"));
        }
    }
}
