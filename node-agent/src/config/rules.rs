//! Validates the `rules` section.

use std::ops::RangeInclusive;
use std::time::Duration;

use tiercel_alert::Priority;
use tiercel_config::{Document, Located};
use tiercel_detection::correlation::MEMORY_BYTES;
use tiercel_detection::rule::{AdditionalField, OutputAddition, RuleOverride, Selector};
use tiercel_detection::sigma::{DEFAULT_LEVEL_MIN, LEVELS};
use tiercel_detection::{LoadOptions, Matching};
use tiercel_oci::Reference;

use super::raw::{RawAddition, RawMatching, RawPull, RawRuleOverride, RawRules, RawSelector};
use super::{PullConfig, RulesConfig};

/// Allowed range for `rules.correlation_memory`, in bytes. The minimum is enough for several
/// correlation rules to store one maximum-size partial match each.
const CORRELATION_MEMORY_RANGE: RangeInclusive<u64> = 64 << 10..=1 << 30;

pub(super) fn rules(raw: RawRules, with_audit_rules: bool, document: &mut Document) -> RulesConfig {
    let minimum_priority = raw
        .minimum_priority
        .and_then(|text| priority(&text, document));
    let minimum_sigma_level = raw
        .sigma
        .minimum_level
        .and_then(|text| sigma_level(&text, document));

    if let Some(size) = &raw.correlation_memory
        && !CORRELATION_MEMORY_RANGE.contains(&size.value.0)
    {
        document.error(size, "expected 64KiB to 1GiB");
    }
    let correlation_memory = raw
        .correlation_memory
        .and_then(|size| size.value.0.try_into().ok());

    RulesConfig {
        files: raw.files,
        sigma_files: raw.sigma.files,
        builtin: raw.builtin.unwrap_or(true),
        pull: raw.pull.and_then(|raw| pull(&raw, document)),
        options: LoadOptions {
            matching: match raw.matching {
                None | Some(RawMatching::First) => Matching::First,
                Some(RawMatching::All) => Matching::All,
            },
            minimum_priority: minimum_priority.unwrap_or(Priority::Debug),
            minimum_sigma_level: minimum_sigma_level.unwrap_or(DEFAULT_LEVEL_MIN),
            correlation_memory: correlation_memory.unwrap_or(MEMORY_BYTES),
            overrides: raw
                .overrides
                .iter()
                .flat_map(|raw| overrides(raw, document))
                .collect(),
            output_additions: raw.append_output.into_iter().map(output_addition).collect(),
            ..LoadOptions::default()
        },
        skip_missing: raw.skip_missing,
        watch: raw.watch.unwrap_or(true),
        settings_files: Vec::new(),
        with_audit_rules,
    }
}

fn priority(text: &Located<String>, document: &mut Document) -> Option<Priority> {
    let priority = Priority::from_name(&text.value);
    if priority.is_none() {
        let names = Priority::ALL
            .map(|priority| priority.name().to_lowercase())
            .join(", ");
        document.error(
            text,
            format!("expected one of {names}, found `{}`", text.value),
        );
    }
    priority
}

/// Maps a Sigma level to a priority.
fn sigma_level(text: &Located<String>, document: &mut Document) -> Option<Priority> {
    let level = LEVELS.into_iter().find(|(name, _)| *name == text.value);
    if level.is_none() {
        let names = LEVELS.map(|(name, _)| name).join(", ");
        document.error(
            text,
            format!("expected one of {names}, found `{}`", text.value),
        );
    }
    level.map(|(_, priority)| priority)
}

/// Validates `rules.pull`. Returns `None` if there are no valid artifacts.
fn pull(raw: &Located<RawPull>, document: &mut Document) -> Option<PullConfig> {
    let RawPull {
        artifacts: raw_artifacts,
        files,
        on_startup,
        interval,
        mirror,
        credentials_file,
        ca_file,
        plain_http,
    } = raw.value.clone();

    if raw_artifacts.is_none() {
        document.error(
            raw,
            "expected `artifacts` to list what to pull, such as [\"falco-rules:5\"]",
        );
    }
    if let Some(mirror) = &mirror
        && mirror.value.contains("://")
    {
        document.error(
            mirror,
            "expected HOST or HOST/PATH without a scheme; for HTTP, set `plain_http`",
        );
    }

    let mut artifacts = Vec::new();
    for text in raw_artifacts.iter().flatten() {
        match Reference::parse(&text.value, mirror.as_ref().map(|mirror| &*mirror.value)) {
            Some(reference) => artifacts.push(reference),
            None => document.error(
                text,
                "expected a name such as falco-rules:5, HOST/NAME:TAG or HOST/NAME@DIGEST",
            ),
        }
    }

    let on_startup = on_startup.unwrap_or(true);

    // A zero interval disables update checks.
    let interval = interval
        .map(|interval| interval.0)
        .filter(|interval| *interval > Duration::ZERO);
    let config = PullConfig {
        artifacts,
        files,
        on_startup,
        interval,
        credentials_file,
        ca_file,
        plain_http,
    };
    (!config.artifacts.is_empty()).then_some(config)
}

/// Validates one `rules.overrides` entry. As in Falco, an entry with both a rule and a tag yields
/// an override for each.
fn overrides(raw: &Located<RawRuleOverride>, document: &mut Document) -> Vec<RuleOverride> {
    let RawRuleOverride { enable, disable } = &raw.value;
    let enabled = enable.is_some();

    let mut overrides = Vec::new();
    if let Some(RawSelector { rule, tag }) = enable.as_ref().xor(disable.as_ref()) {
        let selectors = [
            rule.clone().map(Selector::Name),
            tag.clone().map(Selector::Tag),
        ];
        for selector in selectors.into_iter().flatten() {
            overrides.push(RuleOverride { selector, enabled });
        }
    }

    if overrides.is_empty() {
        document.error(
            raw,
            "expected either `enable` or `disable`, with `rule` or `tag`",
        );
    }
    overrides
}

/// Converts one `rules.append_output` entry.
fn output_addition(raw: RawAddition) -> OutputAddition {
    let plain = raw.fields.into_iter().map(AdditionalField::Field);
    let formatted =
        raw.formatted_fields
            .into_iter()
            .map(|(key, format)| AdditionalField::Formatted {
                key: key.into(),
                format,
            });
    OutputAddition {
        rule: raw.rule,
        source: raw.source,
        tags: raw.tags,
        text: raw.text,
        fields: plain.chain(formatted).collect(),
    }
}
