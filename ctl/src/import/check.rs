//! Keeps one bad setting from stopping the aggregators. In falcosidekick, such a setting would have
//! broken only its own output.

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::converter::Converter;
use super::options::{discard, merge, remove};
use super::section::text;
use crate::output::yaml;

/// Runs `tiercel-aggregator check` on parts of a converted configuration.
#[derive(Debug)]
pub(super) struct Check<'a> {
    /// Path of `tiercel-aggregator`.
    pub(super) program: &'a Path,
    /// The file that each run of the check overwrites with the configuration to test.
    pub(super) file: &'a Path,
    /// The configuration to which the converted one is added.
    pub(super) base: &'a Value,
}

impl Check<'_> {
    /// Removes the sections and receivers that the aggregator rejects, and reports them.
    pub(super) fn remove_rejected(
        &self,
        converted: &mut Value,
        converter: &mut Converter,
    ) -> anyhow::Result<()> {
        if self.error(converted.clone())?.is_none() {
            return Ok(());
        }
        // An error in the base configuration is left for the aggregator to report.
        if self.error(json!({}))?.is_some() {
            return Ok(());
        }

        self.remove_rejected_sections(converted, converter)?;
        self.remove_rejected_receivers(converted, converter)
    }

    /// Removes and reports the sections that the aggregator rejects. Each section is checked on its
    /// own; `route` and `receivers` are skipped.
    fn remove_rejected_sections(
        &self,
        converted: &mut Value,
        converter: &mut Converter,
    ) -> anyhow::Result<()> {
        for (key, section) in converted.as_object().cloned().unwrap_or_default() {
            if key == "route" || key == "receivers" {
                continue;
            }

            // Run the aggregator's check on the base configuration with only this section added.
            // `None` means that the aggregator accepts it.
            let Some(error) = self.error(json!({&key: section}))? else {
                continue;
            };

            // If one option is to blame, the rest of the section is kept. The rest can be
            // important, such as `tls` next to a bad template.
            let reason = format!("not used: {error}");
            if let Some(option) = self.invalid_option(&key, &section) {
                converter.leave_out(&format!("{key}.{option}"), &reason);
                remove(&mut converted[&key], option);
            } else {
                converter.leave_out(&key, &reason);
                remove(converted, &key);
            }
        }
        Ok(())
    }

    /// Returns the first option of a section without which the section passes the check.
    fn invalid_option<'s>(&self, key: &str, section: &'s Value) -> Option<&'s String> {
        section.as_object()?.keys().find(|option| {
            let mut rest = section.clone();
            remove(&mut rest, option);
            matches!(self.error(json!({key: rest})), Ok(None))
        })
    }

    /// Checks each receiver in a configuration of its own.
    fn remove_rejected_receivers(
        &self,
        converted: &mut Value,
        converter: &mut Converter,
    ) -> anyhow::Result<()> {
        let receivers = converted["receivers"].as_array().cloned();
        for receiver in receivers.unwrap_or_default() {
            let name = &receiver["name"];

            // The receiver gets a route only if it had one, because archives must not have any.
            let mut route = json!({"receiver": "unused", "routes": []});
            if has_route(converted, name) {
                route["routes"] = json!([{"receiver": name}]);
            }

            let alone = json!({"route": route, "receivers": [discard("unused"), receiver]});
            if let Some(error) = self.error(alone)? {
                converter.leave_out(&text(name), &format!("this output gets no alerts: {error}"));
                remove_receiver(converted, name);
            }
        }
        Ok(())
    }

    /// Checks the base configuration with this part added. If the check fails, returns its error
    /// message without the lines that quote the file.
    fn error(&self, part: Value) -> anyhow::Result<Option<String>> {
        let mut config = self.base.clone();
        merge(&mut config, part);
        std::fs::write(self.file, yaml(&config)?)
            .with_context(|| format!("failed to write {}", self.file.display()))?;

        let output = Command::new(self.program)
            .args(["check", "--config"])
            .arg(self.file)
            .output()
            .with_context(|| format!("failed to run {}", self.program.display()))?;
        if output.status.success() {
            return Ok(None);
        }

        let stderr = String::from_utf8_lossy(&output.stderr);
        let last_error = stderr
            .lines()
            .rev()
            .find_map(|line| line.strip_prefix("error: "));
        Ok(Some(last_error.unwrap_or("the check failed").to_owned()))
    }
}

/// Returns whether the top route or one of its children sends to this receiver.
fn has_route(config: &Value, receiver: &Value) -> bool {
    let top = &config["route"];
    let mut children = top["routes"].as_array().into_iter().flatten();
    top["receiver"] == *receiver || children.any(|route| route["receiver"] == *receiver)
}

/// Removes a receiver and the routes to it.
fn remove_receiver(config: &mut Value, name: &Value) {
    if let Some(Value::Array(receivers)) = config.pointer_mut("/receivers") {
        receivers.retain(|receiver| receiver["name"] != *name);
    }
    if let Some(Value::Array(routes)) = config.pointer_mut("/route/routes") {
        routes.retain(|route| route["receiver"] != *name);
    }

    // The top route always needs a receiver.
    if config["route"]["receiver"] == *name {
        config["route"]["receiver"] = "discard".into();
        if let Value::Array(receivers) = &mut config["receivers"] {
            receivers.push(discard("discard"));
        }
    }
}
