//! The `redaction` section, shared by the agent and the aggregator's HTTP input.

use std::fmt::Display;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::{Document, Located};

/// Masks passwords and tokens in alerts before they are written or sent. Rules see the original text.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Redaction {
    /// Whether to mask secrets. Default: true.
    enabled: Option<bool>,
    /// Regular expressions that match additional secrets, such as `--pin[ =](\d+)`. Capture groups
    /// are masked, or the entire match if there are no groups. Default: none.
    patterns: Vec<Located<String>>,
}

impl Redaction {
    /// Compiles the patterns and reports any that are invalid. Returns `None` if redaction is
    /// disabled.
    pub fn compile_patterns<T, E: Display>(
        &self,
        compile: impl Fn(&str) -> Result<T, E>,
        document: &mut Document,
    ) -> Option<Vec<T>> {
        let mut patterns = Vec::new();
        for text in &self.patterns {
            match compile(&text.value) {
                Ok(pattern) => patterns.push(pattern),
                Err(error) => {
                    // Keep only the reason. The preceding lines of the regex error just repeat the
                    // pattern.
                    let error = error.to_string();
                    let reason = error.rsplit("error: ").next().unwrap_or_default();
                    document.error(text, format!("expected a regular expression: {reason}"));
                }
            }
        }
        self.enabled.unwrap_or(true).then_some(patterns)
    }
}
