//! Custom template filters and functions.

use std::time::{Duration, SystemTime};

use minijinja::value::Serde;
use minijinja::{Environment, Error, ErrorKind, Value};
use tiercel_alert::{FieldValue, LIST_DEPTH_MAX};
use tiercel_state::{UnixMillis, rfc3339};

use super::markup::{Markup, escape_html};

/// An alert's output fields, as a JSON object.
type Fields = serde_json::Map<String, serde_json::Value>;

/// Registers all custom filters and functions.
pub(super) fn register(environment: &mut Environment<'_>) {
    // Truncation.
    environment.add_filter("shorten", |text: String, chars_max: usize| {
        shorten(&text, chars_max)
    });
    environment.add_filter("shorten_bytes", |text: String, bytes_max: usize| {
        shorten_bytes(&text, bytes_max)
    });

    // Service-specific escaping.
    environment.add_filter("escape_slack", |text: String| escape_html(&text));
    environment.add_filter("escape_html", |text: String| escape_html(&text));
    environment.add_filter("escape_markdown", |text: String| {
        Markup::Markdown.escape(&text)
    });
    environment.add_filter("escape_tag", |text: String| escape_tag(&text));
    environment.add_filter("mute_mentions", |text: String| mute_mentions(&text));

    // Conversions.
    environment.add_filter("format_links", |links: Value, format: String| {
        format_links(&links, &format)
    });
    environment.add_filter("json_text", |value: Value| {
        serde_json::to_string(&value).ok()
    });
    environment.add_filter("sha256", |text: String| {
        hex::encode(ring::digest::digest(&ring::digest::SHA256, text.as_bytes()))
    });
    environment.add_filter("string_lists", |Serde(fields): Serde<Fields>| {
        to_string_lists(&fields)
    });
    environment.add_filter("color_number", |color: String| {
        u32::from_str_radix(color.trim_start_matches('#'), 16).ok()
    });
    environment.add_filter("unix", |time: String, unit: String| {
        to_unix_time(&time, &unit)
    });
    environment.add_filter("after", |time: String, duration: String| {
        add_duration(&time, &duration)
    });
    environment.add_filter("severity", |priority: String| severity(&priority));

    // Filters that operate on multiple alerts.
    environment.add_filter("common", |Serde(maps): Serde<Vec<Fields>>| {
        Value::from(Serde(common(maps)))
    });

    environment.add_function("now", || rfc3339(SystemTime::now().into()));
}

/// `priority | severity`: converts a priority to the `severity` label that falcosidekick sends to
/// Alertmanager.
fn severity(priority: &str) -> &'static str {
    match priority {
        "Error" | "Warning" => "warning",
        "Notice" | "Informational" | "Debug" => "information",
        _ => "critical",
    }
}

/// `maps | common`: keeps the entries that have the same value in every map.
fn common(maps: Vec<Fields>) -> Fields {
    maps.into_iter().reduce(intersection).unwrap_or_default()
}

fn intersection(left: Fields, right: Fields) -> Fields {
    left.into_iter()
        .filter(|(key, value)| right.get(key) == Some(value))
        .collect()
}

/// `shorten(100)`: truncates a string to a number of characters, including a trailing `…`.
pub(crate) fn shorten(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }
    let kept: String = text.chars().take(chars_max.saturating_sub(1)).collect();
    format!("{kept}…")
}

/// `shorten_bytes(100)`: truncates a string by its JSON-encoded size, for services with byte
/// limits. `漢` takes three bytes, a newline takes two, and most other control characters take six.
fn shorten_bytes(text: &str, bytes_max: usize) -> String {
    // The cumulative size after each character.
    let sizes = text.chars().scan(0, |sum, c| {
        *sum += size_in_json(c);
        Some(*sum)
    });

    match sizes.clone().last() {
        Some(bytes) if bytes > bytes_max => {
            let kept = sizes
                .take_while(|sum| sum + '…'.len_utf8() <= bytes_max)
                .count();
            format!("{}…", text.chars().take(kept).collect::<String>())
        }
        Some(_) | None => text.to_owned(),
    }
}

fn size_in_json(c: char) -> usize {
    match c {
        '"' | '\\' | '\n' | '\r' | '\t' => 2,
        '\0'..' ' => 6,
        _ => c.len_utf8(),
    }
}

/// Escapes a tag value for the InfluxDB line protocol, which doesn't support backslashes or empty
/// tags.
fn escape_tag(text: &str) -> String {
    if text.is_empty() {
        "_".to_owned()
    } else {
        text.chars().map(escape_tag_char).collect()
    }
}

fn escape_tag_char(c: char) -> String {
    match c {
        ',' | '=' | ' ' => format!("\\{c}"),
        '\\' => "/".to_owned(),
        _ if c.is_control() => "_".to_owned(),
        _ => c.to_string(),
    }
}

/// `format_links("{text}: {url}")`: formats all links on a single line.
fn format_links(links: &Value, format: &str) -> Result<String, Error> {
    let mut formatted = Vec::new();
    for link in links.try_iter()? {
        let text = link.get_attr("text")?.to_string();
        let url = link.get_attr("url")?.to_string();
        formatted.push(format.replace("{text}", &text).replace("{url}", &url));
    }
    Ok(formatted.join(" | "))
}

/// Inserts a zero-width space after each `@` so that `@all`, `@channel` and usernames don't ping
/// anyone.
fn mute_mentions(text: &str) -> String {
    text.replace('@', "@\u{200b}")
}

/// Reduces a string to letters, digits and underscores, so that an alert can't inject separators or
/// wildcards into a message broker subject or topic.
pub(crate) fn slugify(text: &str) -> String {
    let words = text
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());
    let slug = words.collect::<Vec<_>>().join("_").to_ascii_lowercase();
    if slug.is_empty() {
        "_".to_owned()
    } else {
        slug
    }
}

/// `unix("ms")`: converts a timestamp to Unix time in `s`, `ms` or `ns`.
fn to_unix_time(time: &str, unit: &str) -> Result<i64, Error> {
    let time = parse_timestamp(time)?;
    match unit {
        "s" => Ok(time.as_second()),
        "ms" => Ok(time.as_millisecond()),
        "ns" => Ok(i64::try_from(time.as_nanosecond()).unwrap_or(i64::MAX)),
        _ => Err(invalid_operation(format!(
            "expected `s`, `ms` or `ns`, found `{unit}`"
        ))),
    }
}

/// `output_fields | string_lists`: converts each field to a list of strings, because a field's type
/// can vary between rules.
fn to_string_lists(fields: &Fields) -> Value {
    let values = fields
        .iter()
        .map(|(name, value)| (name.as_str(), FieldValue::from_json(value, LIST_DEPTH_MAX)));
    let values = values.filter(|(_, value)| !value.to_strings().is_empty());
    Value::from_pairs(values.map(|(name, value)| (name, Value::from(Serde(value.to_strings())))))
}

/// `time | after("1h")`: adds a duration to a timestamp.
fn add_duration(time: &str, duration: &str) -> Result<String, Error> {
    let tiercel_config::TimeSpan(duration) =
        tiercel_config::TimeSpan::try_from(duration.to_owned())
            .map_err(|error| invalid_operation(error.to_string()))?;
    let milliseconds = u64::try_from(parse_timestamp(time)?.as_millisecond()).unwrap_or_default();
    Ok(rfc3339(
        UnixMillis(0)
            .plus(Duration::from_millis(milliseconds))
            .plus(duration),
    ))
}

fn parse_timestamp(time: &str) -> Result<jiff::Timestamp, Error> {
    time.parse()
        .map_err(|error| invalid_operation(format!("invalid timestamp `{time}`: {error}")))
}

fn invalid_operation(reason: String) -> Error {
    Error::new(ErrorKind::InvalidOperation, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shorten_adds_ellipsis_at_char_boundary() {
        assert_eq!(shorten("añb", 3), "añb");
        assert_eq!(shorten("añbc", 3), "añ…");
        assert_eq!(shorten("日本語", 2), "日…");
        assert_eq!(shorten("ab", 0), "…");
        for (text, bytes_max, expected) in [
            ("日本", 6, "日本"),
            ("日本語", 6, "日…"),
            ("\"\n\u{1}a", 11, "\"\n\u{1}a"),
            ("\"\n\u{1}a", 10, "\"\n…"),
            ("", 0, ""),
        ] {
            assert_eq!(shorten_bytes(text, bytes_max), expected);
        }
    }

    #[test]
    fn slugify_strips_separators_and_wildcards() {
        assert_eq!(
            slugify(" Write below /etc (rpm.d) > *"),
            "write_below_etc_rpm_d"
        );
        assert_eq!(slugify("日本語"), "_");
    }

    #[test]
    fn converts_timestamps() {
        let time = "2001-01-01T01:10:00.123456789Z";
        let converted = ["s", "ms", "ns"].map(|unit| to_unix_time(time, unit).unwrap());
        assert_eq!(
            converted,
            [978_311_400, 978_311_400_123, 978_311_400_123_456_789]
        );
        assert_eq!(
            add_duration(time, "90m").unwrap(),
            "2001-01-01T02:40:00.123Z"
        );
        assert!(
            to_unix_time("yesterday", "s").is_err()
                && to_unix_time(time, "h").is_err()
                && add_duration(time, "soon").is_err()
        );
    }

    #[test]
    fn neutralizes_mentions() {
        assert_eq!(
            escape_html("<!channel> & <@U1>"),
            "&lt;!channel&gt; &amp; &lt;@U1&gt;"
        );
        assert!(!mute_mentions("@channel @all").contains("@channel"));
    }
}
