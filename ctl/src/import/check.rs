//! Keeps one bad setting from stopping the aggregators. With falcosidekick, it would have broken only its own output.

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::converter::{Converter, discard, text};
use super::merge;
use crate::output::yaml;

/// Runs `tiercel-aggregator check` on parts of a converted configuration.
#[derive(Debug)]
pub(super) struct Check<'a> {
    pub(super) program: &'a Path,
    /// It is overwritten.
    pub(super) file: &'a Path,
    /// The configuration to which the converted one is added.
    pub(super) base: &'a Value,
}

impl Check<'_> {
    /// Removes the receivers and sections that are refused. An error in `base` is left for the aggregator to report.
    pub(super) fn remove_refused(
        &self,
        converted: &mut Value,
        converter: &mut Converter,
    ) -> anyhow::Result<()> {
        if self.error(converted.clone())?.is_none() || self.error(json!({}))?.is_some() {
            return Ok(());
        }
        for (key, value) in converted.as_object().cloned().unwrap_or_default() {
            if !["route", "receivers"].contains(&&*key)
                && let Some(error) = self.error(json!({&key: value}))?
            {
                // The rest of a section can matter, such as `tls` beside a bad template.
                let is_culprit = |name: &&String| {
                    let mut rest = value.clone();
                    rest.as_object_mut().map(|all| all.shift_remove(*name));
                    self.error(json!({&key: rest}))
                        .is_ok_and(|error| error.is_none())
                };
                let (path, parent, name) = match value
                    .as_object()
                    .and_then(|all| all.keys().find(is_culprit))
                {
                    Some(name) => (format!("{key}.{name}"), &mut converted[&key], name),
                    None => (key.clone(), &mut *converted, &key),
                };
                converter.leave_out(&path, &format!("not used: {error}"));
                parent.as_object_mut().map(|all| all.shift_remove(name));
            }
        }
        for receiver in converted["receivers"]
            .as_array()
            .cloned()
            .unwrap_or_default()
        {
            let mut route = json!({"receiver": "unused", "routes": []});
            // Archives must not have a route.
            let is_its = |route: &Value| route["receiver"] == receiver["name"];
            if is_its(&converted["route"])
                || converted["route"]["routes"]
                    .as_array()
                    .is_some_and(|all| all.iter().any(is_its))
            {
                route["routes"] = json!([{"receiver": receiver["name"]}]);
            }
            if let Some(error) =
                self.error(json!({"route": route, "receivers": [discard("unused"), receiver]}))?
            {
                converter.leave_out(
                    &text(&receiver["name"]),
                    &format!("this output gets no alerts: {error}"),
                );
                remove_receiver(converted, &receiver["name"]);
            }
        }
        Ok(())
    }

    /// Returns the message without the lines that quote the file.
    fn error(&self, part: Value) -> anyhow::Result<Option<String>> {
        let mut config = self.base.clone();
        merge(&mut config, part);
        std::fs::write(self.file, yaml(&config)?)
            .with_context(|| format!("failed to write {}", self.file.display()))?;
        let output = Command::new(self.program)
            .args(["check", "--config"])
            .arg(self.file)
            .output();
        let output = output.with_context(|| format!("failed to run {}", self.program.display()))?;
        let errors = String::from_utf8_lossy(&output.stderr);
        let error = errors
            .lines()
            .rev()
            .find_map(|line| line.strip_prefix("error: "))
            .unwrap_or("the check failed");
        Ok((!output.status.success()).then(|| error.to_owned()))
    }
}

fn remove_receiver(config: &mut Value, name: &Value) {
    for (list, key) in [("/receivers", "name"), ("/route/routes", "receiver")] {
        config
            .pointer_mut(list)
            .and_then(Value::as_array_mut)
            .into_iter()
            .for_each(|all| all.retain(|it| it[key] != *name));
    }
    if config["route"]["receiver"] == *name {
        config["route"]["receiver"] = "discard".into();
        config["receivers"]
            .as_array_mut()
            .into_iter()
            .for_each(|all| all.push(discard("discard")));
    }
}
