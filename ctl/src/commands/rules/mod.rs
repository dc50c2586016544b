//! The `rules` commands.

mod bundles;
mod sources;

use std::path::PathBuf;

use clap::Subcommand;
use tiercel_rest::{Macro, Rule, RuleDefinition, RuleDetails, Rules};

use crate::client::{Client, Connection, encode_segment};
use crate::output::{Output, optional, warn};
use crate::table::Table;

const RULES: &str = "/api/v1/rules";

#[derive(Debug, Subcommand)]
pub(crate) enum RulesCommand {
    /// List rules with their agent and alert counts, and flag rules that differ between agents.
    List,
    /// Show a rule with its condition and macros.
    Show {
        /// Rule name.
        name: String,
    },
    /// Create a signing key for rule bundles and print its public key.
    Keygen {
        /// File to write the private key to. If the file already exists, the command just prints
        /// its public key.
        file: PathBuf,
    },
    /// Validate and sign rule files, and distribute them as a bundle that replaces the agents'
    /// rules.
    Push(bundles::PushArguments),
    /// List rule bundles and their rollout progress.
    Status,
    /// Show how a rule bundle differs from the previous bundle for the same pool of nodes.
    Diff {
        /// Bundle version.
        #[arg(value_name = "VERSION")]
        number: u64,
    },
    /// Roll out a rule bundle to all nodes in its pool without waiting for the canary nodes.
    Promote {
        /// Bundle version.
        #[arg(value_name = "VERSION")]
        number: u64,
    },
    /// Roll back a rule bundle, reverting its agents to the previous bundle.
    Rollback {
        /// Bundle version to roll back.
        #[arg(value_name = "VERSION")]
        number: u64,
        /// Roll back every bundle in the same pool.
        #[arg(long)]
        pool: bool,
    },
}

pub(crate) async fn run(
    connection: &Connection,
    command: &RulesCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    let client = || Client::new(connection);
    match command {
        RulesCommand::List => list(&client()?, output).await,
        RulesCommand::Show { name } => show(&client()?, name, output).await,
        RulesCommand::Keygen { file } => bundles::keygen(file, output),
        RulesCommand::Push(arguments) => bundles::push(&client()?, arguments, output).await,
        RulesCommand::Status => bundles::status(&client()?, output).await,
        RulesCommand::Diff { number } => bundles::diff(&client()?, *number, output).await,
        RulesCommand::Promote { number } => bundles::promote(&client()?, *number, output).await,
        RulesCommand::Rollback { number, pool } => {
            bundles::rollback(&client()?, *number, *pool, output).await
        }
    }
}

async fn list(client: &Client, output: &mut Output) -> anyhow::Result<()> {
    let response: Rules = client.get(RULES, &[]).await?;
    if !response.complete {
        warn(&["rules from some agents are not available yet".to_owned()]);
    }
    output.list(&response.rules, table, "no rules")
}

/// Shows a rule. If agents define it differently, shows each definition.
async fn show(client: &Client, name: &str, output: &mut Output) -> anyhow::Result<()> {
    let rule: RuleDetails = client
        .get(&format!("{RULES}/{}", encode_segment(name.trim())), &[])
        .await?;
    output.document(&rule, |rule| {
        rule.definitions
            .iter()
            .flat_map(format_definition)
            .collect()
    })
}

fn table(rules: &[Rule]) -> Table {
    let mut table = Table::new(&["PRIORITY", "AGENTS", "ALERTS", "NAME", "NOTES"])
        .with_wide_columns(&["LAST ALERT", "SOURCE", "TAGS"]);

    for rule in rules {
        let mut notes = Vec::new();
        if rule.definitions > 1 {
            notes.push(format!("{} different definitions", rule.definitions));
        }
        if !rule.enabled {
            notes.push("disabled".to_owned());
        }

        table.row(&[
            rule.priority.as_str(),
            &rule.agents.to_string(),
            &rule.alerts.to_string(),
            &rule.name,
            &notes.join(", "),
            &optional(rule.last_alert_at.as_ref()),
            &rule.source,
            &rule.tags.join(", "),
        ]);
    }
    table
}

/// Formats one rule definition, followed by a blank line.
fn format_definition(definition: &RuleDefinition) -> Vec<String> {
    let mut agents = definition.agents.join(", ");
    let more = definition.agents_total - definition.agents.len();
    if more > 0 {
        agents.push_str(&format!(" and {more} more"));
    }

    let mut table = Table::new(&[]);
    table.row(&["agents", &agents]);
    table.row(&["file", &format!("{}:{}", definition.file, definition.line)]);
    table.row(&["priority", definition.priority.as_str()]);
    table.row(&["source", &definition.source]);
    table.row(&["tags", &definition.tags.join(", ")]);
    table.row(&["enabled", &definition.enabled.to_string()]);
    table.row(&["description", &one_line(&definition.description)]);
    table.row(&["condition", &one_line(&definition.condition)]);
    for Macro { name, condition } in &definition.macros {
        table.row(&["macro", &format!("{name}: {}", one_line(condition))]);
    }
    table.row(&["output", &one_line(&definition.output)]);
    table.row(&[""]);
    table.body_lines()
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn list_shows_different_definitions() {
        let rule = json!({"name": "Shell", "priority": "Critical", "agents": 3, "definitions": 2, "alerts": 7});
        let lines = table(&[from_value(rule).unwrap()])
            .without_wide_columns()
            .lines();
        assert_eq!(
            lines[1],
            "Critical  3       7       Shell  2 different definitions, disabled"
        );
    }

    #[test]
    fn definition_has_one_line_for_each_value() {
        let rule = json!({"agents": ["web-1"], "agents_total": 12, "file": "r.yaml", "line": 7,
            "condition": "a\n  and outer", "macros": [{"name": "outer", "condition": "b"}]});
        let lines = format_definition(&from_value(rule).unwrap());
        assert!(
            lines.contains(&"agents       web-1 and 11 more".to_owned()),
            "{lines:#?}"
        );
        assert!(
            lines.contains(&"condition    a and outer".to_owned()),
            "{lines:#?}"
        );
        assert!(
            lines.contains(&"macro        outer: b".to_owned()),
            "{lines:#?}"
        );
    }
}
