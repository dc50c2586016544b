//! Search parameter parsing.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use tiercel_alert::Priority;
use tiercel_detection::field::properties::is_property;
use tiercel_detection::search::matcher::Matcher;
use tiercel_detection::search::{SearchCondition, SearchError, label, quote};
use tiercel_history::{Filter, Query};
use tiercel_state::UnixMillis;

use crate::ApiError;

/// Default number of alerts per page.
const LIMIT_DEFAULT: usize = 100;

/// Maximum number of alerts per page. A full page is about 2 MiB.
const LIMIT_MAX: usize = 1000;

/// Parameters that select alerts.
const SEARCH_PARAMETERS: [&str; 11] = [
    "condition",
    "rule",
    "priority",
    "hostname",
    "source",
    "fingerprint",
    "since",
    "until",
    "text",
    "match",
    "after",
];

const PAGE_PARAMETERS: [&str; 2] = ["limit", "cursor"];

/// Maximum number of matchers per search.
const MATCHERS_MAX: usize = 32;

/// Parses search parameters into a query restricted to `scope`. Ignores empty parameters, because
/// HTML forms send them for blank fields. Also ignores the parameters in `extra_names`, which the
/// caller handles itself.
pub(crate) fn parse(
    pairs: Vec<(String, String)>,
    extra_names: &[&str],
    now: UnixMillis,
    scope: Option<SearchCondition>,
) -> Result<Query, ApiError> {
    // `match` can be repeated, so parse it separately.
    let matcher_conditions = conditions(&matchers(&pairs)?)?;
    let pairs = pairs
        .into_iter()
        .filter(|(name, _)| name != "match" && !extra_names.contains(&name.as_str()));
    let mut parameters = Parameters::new(pairs, &[&SEARCH_PARAMETERS, extra_names].concat())?;

    let conditions = [
        scope,
        parameters.take_condition()?,
        parameters.take("rule", |text| wildcard_condition("rule", text))?,
        parameters.take("hostname", |text| wildcard_condition("hostname", text))?,
        parameters.take("source", |text| wildcard_condition("source", text))?,
        parameters.take("priority", parse_priority)?,
        parameters.take("fingerprint", parse_fingerprint)?,
        parameters.take("text", |text| SearchCondition::parse(&quote(text)))?,
    ];

    Ok(Query {
        filter: Filter {
            conditions: conditions
                .into_iter()
                .flatten()
                .chain(matcher_conditions)
                .collect(),
            ..Filter::default()
        },
        since: parameters.take("since", |text| parse_time_or_age(text, now))?,
        until: parameters.take("until", |text| parse_time_or_age(text, now))?,
        after: parameters.take("after", FromStr::from_str)?,
        ..Query::default()
    })
}

/// Like [`parse`], but also accepts `limit` and `cursor`. Unpaginated endpoints reject these
/// parameters instead of silently ignoring them.
pub(crate) fn parse_page(
    pairs: Vec<(String, String)>,
    extra_names: &[&str],
    now: UnixMillis,
    scope: Option<SearchCondition>,
) -> Result<Query, ApiError> {
    let names: Vec<_> = PAGE_PARAMETERS
        .into_iter()
        .filter(|name| !extra_names.contains(name))
        .collect();
    let page_pairs = pairs
        .iter()
        .filter(|(name, _)| names.contains(&name.as_str()));
    let mut page = Parameters::new(page_pairs.cloned(), &names)?;

    Ok(Query {
        before: page.take("cursor", FromStr::from_str)?,
        limit: page.take("limit", parse_limit)?.unwrap_or(LIMIT_DEFAULT),
        ..parse(pairs, &[&names, extra_names].concat(), now, scope)?
    })
}

/// The request parameters that haven't been parsed yet, by name.
struct Parameters(BTreeMap<String, String>);

impl Parameters {
    fn new(
        pairs: impl IntoIterator<Item = (String, String)>,
        names: &[&str],
    ) -> Result<Self, ApiError> {
        let mut map = BTreeMap::new();
        for (name, value) in pairs {
            if !names.contains(&name.as_str()) {
                return Err(unknown_parameter(&name, names));
            }
            if map.contains_key(&name) {
                return Err(ApiError::invalid_parameter(
                    &name,
                    "specified more than once",
                    "remove the duplicate",
                ));
            }
            map.insert(name, value);
        }
        map.retain(|_, value: &mut String| !value.is_empty());
        Ok(Self(map))
    }

    fn take<T, E: std::fmt::Display>(
        &mut self,
        name: &'static str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, ApiError> {
        let Some(text) = self.0.remove(name) else {
            return Ok(None);
        };
        parse(&text)
            .map(Some)
            .map_err(|error| ApiError::invalid_parameter(name, error, hint(name)))
    }

    fn take_condition(&mut self) -> Result<Option<SearchCondition>, ApiError> {
        let text = self.0.remove("condition").unwrap_or_default();
        if text.trim().is_empty() {
            return Ok(None);
        }

        let condition = SearchCondition::parse_or_free_text(&text).map_err(|error| {
            let reason = format!("{} at offset {}", error.message, error.offset);
            let hint = error.hint.unwrap_or_else(|| {
                "see GET /api/v1/fields and POST /api/v1/conditions/check".to_owned()
            });
            ApiError::invalid_parameter("condition", reason, hint)
        })?;
        Ok(Some(condition))
    }
}

fn unknown_parameter(name: &str, names: &[&str]) -> ApiError {
    let nearest = names.iter().max_by(|left, right| {
        strsim::jaro_winkler(left, name).total_cmp(&strsim::jaro_winkler(right, name))
    });
    let nearest = nearest.expect("`names` is not empty");
    let hint = format!(
        "did you mean {nearest}? valid parameters: {}",
        names.join(", ")
    );
    ApiError::invalid_parameter(name, "no such parameter", hint)
}

fn hint(name: &str) -> &'static str {
    match name {
        "priority" => {
            "use emergency, alert, critical, error, warning, notice, informational or debug; more \
             severe priorities also match"
        }
        "since" | "until" => {
            "use an RFC 3339 timestamp such as 2026-01-31T12:00:00Z, or a duration such as 15m, \
             24h or 7days"
        }
        "limit" => "use a number from 1 to 1000",
        "cursor" => "use the `next_cursor` field from the previous page",
        "after" => "use the `head` field from a previous response",
        "fingerprint" => "use the 32 hexadecimal digits from an alert's `fingerprint` field",
        _ => "use * as a wildcard in rule, hostname and source",
    }
}

/// Checks that `name` is a known field.
pub(crate) fn check_field(parameter: &'static str, name: &str) -> Result<(), ApiError> {
    match label::hint(name).filter(|_| !is_property(name)) {
        Some(hint) => Err(ApiError::invalid_parameter(
            parameter,
            format!("unknown field {name}"),
            hint,
        )),
        None => Ok(()),
    }
}

/// Parses `match`, the only repeatable parameter. An alert must satisfy all the matchers.
pub(crate) fn matchers(pairs: &[(String, String)]) -> Result<Vec<Matcher>, ApiError> {
    let pairs: Vec<_> = pairs.iter().filter(|(name, _)| name == "match").collect();
    let usage_hint = format!(
        "use up to {MATCHERS_MAX} matchers, such as proc.name = cat, user.uid < 1000 or rule =~ \
         \"Read.*\""
    );
    if pairs.len() > MATCHERS_MAX {
        return Err(ApiError::invalid_parameter(
            "match",
            format!("specified {} times", pairs.len()),
            usage_hint,
        ));
    }

    let values = pairs
        .iter()
        .map(|(_, text)| text.trim())
        .filter(|text| !text.is_empty());
    let parse = |text| {
        Matcher::parse(text)
            .map_err(|error| ApiError::invalid_parameter("match", error, usage_hint.as_str()))
    };
    values.map(parse).collect()
}

pub(crate) fn conditions<'a>(
    matchers: impl IntoIterator<Item = &'a Matcher>,
) -> Result<Vec<SearchCondition>, ApiError> {
    let invalid =
        |error| ApiError::invalid_parameter("match", error, "use a label name such as proc.name");
    matchers
        .into_iter()
        .map(|matcher| matcher.condition().map_err(invalid))
        .collect()
}

/// Returns a warning for each matcher with an unrecognized label.
pub(crate) fn warnings(matchers: &[Matcher]) -> Vec<String> {
    let names = matchers.iter().map(|matcher| matcher.parts().0);
    names
        .filter_map(|name| Some(format!("unknown label `{name}`; {}", label::hint(name)?)))
        .collect()
}

/// Returns a case-insensitive condition that matches the entire value, with `*` as the only
/// wildcard.
fn wildcard_condition(field: &str, text: &str) -> Result<SearchCondition, SearchError> {
    let mut glob = String::new();
    for character in text.chars() {
        if matches!(character, '?' | '[' | '\\') {
            glob.push('\\');
        }
        glob.push(character);
    }
    SearchCondition::parse(&format!("{field} iglob {}", quote(&glob)))
}

fn parse_priority(text: &str) -> Result<SearchCondition, String> {
    let priority = Priority::from_name(text).ok_or_else(|| format!("invalid priority `{text}`"))?;
    SearchCondition::parse(&format!("priority <= {}", priority.name()))
        .map_err(|error| error.to_string())
}

fn parse_fingerprint(text: &str) -> Result<SearchCondition, String> {
    let is_valid = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let condition =
        SearchCondition::parse(&format!("fingerprint = {}", quote(&text.to_lowercase())));
    condition
        .ok()
        .filter(|_| is_valid)
        .ok_or_else(|| format!("invalid fingerprint `{text}`"))
}

/// Parses a nonzero duration of at most `max`. Returns `default` if the parameter is missing.
pub(crate) fn parse_duration(
    parameter: &'static str,
    text: Option<&str>,
    default: Duration,
    max: Duration,
    hint: &'static str,
) -> Result<Duration, ApiError> {
    let duration = text.map_or(Ok(default), humantime::parse_duration);
    let duration = duration.map_err(|error| ApiError::invalid_parameter(parameter, error, hint))?;
    if duration.is_zero() || duration > max {
        return Err(ApiError::invalid_parameter(parameter, "out of range", hint));
    }
    Ok(duration)
}

/// Parses the `limit` parameter for an unpaginated list.
pub(crate) fn parse_limit_or(text: Option<&str>, default: usize) -> Result<usize, ApiError> {
    let text = text.filter(|text| !text.is_empty());
    let limit = text.map_or(Ok(default), parse_limit);
    limit.map_err(|error| ApiError::invalid_parameter("limit", error, hint("limit")))
}

fn parse_limit(text: &str) -> Result<usize, String> {
    let limit = text
        .parse()
        .ok()
        .filter(|limit| (1..=LIMIT_MAX).contains(limit));
    limit.ok_or_else(|| format!("`{text}` is not a number from 1 to {LIMIT_MAX}"))
}

/// Parses a cursor that is a plain offset. Lists from the replicated state use this kind of cursor.
pub(crate) fn parse_offset(cursor: Option<&str>) -> Result<usize, ApiError> {
    let text = cursor.filter(|text| !text.is_empty()).unwrap_or("0");
    text.parse().map_err(|_| {
        ApiError::invalid_parameter("cursor", format!("invalid cursor `{text}`"), hint("cursor"))
    })
}

/// Parses the `since` parameter for a list that isn't a search, such as the audit log.
pub(crate) fn parse_since(text: &str, now: UnixMillis) -> Result<UnixMillis, ApiError> {
    parse_time_or_age(text, now)
        .map_err(|error| ApiError::invalid_parameter("since", error, hint("since")))
}

fn parse_time_or_age(text: &str, now: UnixMillis) -> Result<UnixMillis, String> {
    if let Ok(age) = humantime::parse_duration(text) {
        return Ok(subtract_age(now, age));
    }
    let timestamp = text
        .parse::<jiff::Timestamp>()
        .map_err(|_| format!("invalid timestamp or duration `{text}`"))?;
    u64::try_from(timestamp.as_millisecond())
        .map(UnixMillis)
        .map_err(|_| format!("`{text}` is before 1970"))
}

fn subtract_age(now: UnixMillis, age: Duration) -> UnixMillis {
    let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
    UnixMillis(now.0.saturating_sub(age_ms))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use schemars::{Schema, schema_for};

    use super::*;

    const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

    fn parse_query(text: &str) -> Result<Query, ApiError> {
        parse_page(decode_pairs(text), &[], NOW, None)
    }

    fn decode_pairs(text: &str) -> Vec<(String, String)> {
        serde_urlencoded::from_str(text).unwrap()
    }

    #[test]
    fn accepted_parameters_match_documentation() {
        let schemas = [
            schema_for!(tiercel_rest::SearchQuery),
            schema_for!(tiercel_rest::PageQuery),
        ]
        .map(Schema::to_value);
        let documented = schemas
            .iter()
            .flat_map(|schema| schema["properties"].as_object().unwrap().keys());
        assert_eq!(
            documented.map(String::as_str).collect::<BTreeSet<_>>(),
            SEARCH_PARAMETERS
                .into_iter()
                .chain(PAGE_PARAMETERS)
                .collect()
        );
    }

    #[test]
    fn parses_absolute_and_relative_times() {
        let since = |text: &str| {
            parse_query(&format!("since={text}"))
                .unwrap()
                .since
                .unwrap()
                .0
        };
        assert_eq!(since("15m"), NOW.0 - 15 * 60 * 1000);
        assert_eq!(since("2026-01-31T12:00:00Z"), 1_769_860_800_000);
        assert_eq!(since("2026-01-31T13:00:00.5%2B01:00"), 1_769_860_800_500);
    }

    #[test]
    fn ignores_empty_parameters() {
        let query =
            parse_query("rule=&priority=&hostname=&source=&since=&until=&text=&limit=&cursor=")
                .unwrap();
        assert_eq!((query.limit, query.since, query.before), (100, None, None));
        assert!(query.filter.conditions.is_empty());
    }

    #[test]
    fn unpaginated_search_rejects_pagination_parameters() {
        for text in ["limit=5", "cursor=1-1"] {
            let error = parse(decode_pairs(text), &[], NOW, None).unwrap_err();
            assert!(error.to_string().contains("no such parameter"), "{error}");
        }
    }

    #[track_caller]
    fn assert_rejected(text: &str, expected: &str) {
        let ApiError::InvalidParameter { message, hint } = parse_query(text).unwrap_err() else {
            panic!("expected `InvalidParameter`")
        };
        let actual = format!("{message}; {hint}");
        assert!(actual.contains(expected), "{actual}");
    }

    #[test]
    fn errors_include_hints() {
        assert_rejected(
            "limit=0",
            "parameter limit: `0` is not a number from 1 to 1000",
        );
        assert_rejected("limit=1001", "a number from 1 to 1000");
        assert_rejected("limit=ten", "a number from 1 to 1000");
        assert_rejected("priority=loud", "invalid priority `loud`; use emergency");
        assert_rejected(
            "since=yesterday",
            "invalid timestamp or duration `yesterday`; use an RFC 3339 timestamp",
        );
        assert_rejected("cursor=7", "invalid cursor `7`");
        assert_rejected("fingerprint=abc", "32 hexadecimal digits");
        assert_rejected("host=web-1", "did you mean hostname?");
        assert_rejected("limt=5", "did you mean limit?");
        assert_rejected("rule=a&rule=b", "specified more than once");
        assert_rejected(
            &format!("text={}", "a".repeat(10_000)),
            "exceeds the limit of 8192",
        );
        assert_rejected(
            "condition=proc.nmae%3Dcat",
            "unknown field proc.nmae at offset 0; did you mean proc.name?",
        );
        assert_rejected("condition=rule", "expected an operator");
    }
}
