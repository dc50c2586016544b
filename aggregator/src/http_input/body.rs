//! Reads the JSON documents in the body of a request: one alert as sent by Falco, or several as sent by log shippers, on
//! lines or in an array.

use std::io::Read as _;
use std::time::Duration;

use actix_web::http::header::{CONTENT_ENCODING, CONTENT_LENGTH};
use actix_web::{HttpRequest, web};
use flate2::read::MultiGzDecoder;
use serde_json::{Deserializer, Value, json};
use tiercel_alert::lenient_json::{self, CorrectedJson};
use tokio::sync::Semaphore;

/// Limit for bodies. The API server of Kubernetes accepts objects of 3 MiB, and Falco writes them as an escaped text.
pub(super) const BODY_BYTES_MAX: usize = 8 << 20;

/// Bodies up to this size need no permit.
const SMALL_BODY_BYTES_MAX: usize = 256 << 10;

/// Limit for larger bodies in memory. Further requests wait.
static LARGE_BODIES: Semaphore = Semaphore::const_new(4);

/// Time limit for receiving a body, including the wait for a permit.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// Limit for the documents of a request. Log shippers send some thousands at most, and 8 MiB can contain millions of empty ones.
const DOCUMENTS_MAX: usize = 10_000;

/// Part of an invalid document that the error quotes, so that an operator finds its sender.
const QUOTED_BYTES_MAX: usize = 128;

/// Field that lists the members that were not valid JSON. They are stored as text.
pub(super) const INVALID_JSON_FIELD: &str = "tiercel.invalid_json";

/// A JSON document, or why it is invalid.
pub(super) type Document = Result<Value, String>;

pub(super) async fn read(
    request: &HttpRequest,
    payload: web::Payload,
) -> Result<Vec<Document>, String> {
    let header = |name| {
        request
            .headers()
            .get(name)
            .map(|value| value.to_str().unwrap_or("unknown"))
    };
    let is_gzip = match header(CONTENT_ENCODING) {
        None | Some("identity") => false,
        Some("gzip") => true,
        Some(other) => {
            return Err(format!(
                "the body is compressed with {other}, expected gzip or no compression"
            ));
        }
    };
    let bytes: Option<usize> = header(CONTENT_LENGTH).and_then(|text| text.parse().ok());
    let is_small = !is_gzip && bytes.is_some_and(|bytes| bytes <= SMALL_BODY_BYTES_MAX);
    let reading = async {
        let permit = if is_small {
            None
        } else {
            LARGE_BODIES.acquire().await.ok()
        };
        (permit, payload.to_bytes_limited(BODY_BYTES_MAX).await)
    };
    let too_large = || format!("the body is larger than {BODY_BYTES_MAX} bytes");
    let (_permit, body) = match tokio::time::timeout(BODY_TIMEOUT, reading).await {
        Ok((permit, Ok(Ok(body)))) => (permit, body),
        Ok((_, Ok(Err(error)))) => return Err(format!("failed to read the body: {error}")),
        Ok((_, Err(_))) => return Err(too_large()),
        Err(_) => return Err(format!("the body was not received within {BODY_TIMEOUT:?}")),
    };
    if !is_gzip {
        return Ok(documents(&String::from_utf8_lossy(&body)));
    }
    let mut inflated = Vec::new();
    let mut decoder = MultiGzDecoder::new(&*body).take(BODY_BYTES_MAX as u64 + 1);
    decoder
        .read_to_end(&mut inflated)
        .map_err(|error| format!("failed to decompress the body: {error}"))?;
    if inflated.len() > BODY_BYTES_MAX {
        return Err(too_large());
    }
    Ok(documents(&String::from_utf8_lossy(&inflated)))
}

/// Splits a text into its documents, on lines or in an array. Invalid ones are corrected if possible. Otherwise, it continues
/// with the next line that begins an object.
pub(super) fn documents(text: &str) -> Vec<Document> {
    let is_separator =
        |character: char| character.is_whitespace() || "[],\u{feff}".contains(character);
    let mut rest = text.trim_start_matches(is_separator);
    // Length of the rest from the next line that begins an object.
    let mut lines_left = usize::MAX;
    let mut documents = Vec::new();
    while !rest.is_empty() {
        if documents.len() == DOCUMENTS_MAX {
            documents.push(Err(format!(
                "the request has more than {DOCUMENTS_MAX} alerts; send the rest in further requests"
            )));
            break;
        }
        let mut values = Deserializer::from_str(rest).into_iter();
        let Some(parsed) = values.next() else { break };
        let mut end = values.byte_offset();
        if parsed.is_err() {
            if lines_left >= rest.len() {
                lines_left = rest.find("\n{").map_or(0, |line| rest.len() - line);
            }
            end = rest.len() - lines_left;
        }
        let corrected = lenient_json::correct(&rest[..end])
            .filter(|it| parsed.is_err() || !it.members.is_empty());
        let start = &rest[..rest.floor_char_boundary(QUOTED_BYTES_MAX)];
        let invalid = |error| format!("{error} of: {start}");
        let (document, end) = match corrected {
            Some(corrected) => (valid(&corrected).map_err(invalid), corrected.original_len),
            None => (parsed.map_err(invalid), end),
        };
        documents.push(document);
        rest = rest[end..].trim_start_matches(is_separator);
    }
    documents
}

/// Parses a corrected document and lists the corrected members in it.
fn valid(corrected: &CorrectedJson) -> serde_json::Result<Value> {
    let mut document: Value = serde_json::from_str(&corrected.text)?;
    if let Some(members) = document.as_object_mut() {
        let fields = members.entry("output_fields").or_insert_with(|| json!({}));
        if !fields.is_object() {
            *fields = json!({});
        }
        fields[INVALID_JSON_FIELD] = json!(corrected.members);
    }
    Ok(document)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: &[&str]) {
        let shown: Vec<String> = documents(text)
            .iter()
            .map(|document| document.as_ref().map_or("invalid".into(), Value::to_string))
            .collect();
        assert_eq!(shown, expected, "{text}");
    }

    #[test]
    fn valid_documents_are_found_beside_invalid_ones() {
        check("", &[]);
        check(" \n", &[]);
        check("{\"a\":1}\n", &["{\"a\":1}"]);
        check(
            "{\"a\":1}{\"a\":2} {\"a\":3}\r\n\r\n{\"a\":4}",
            &["{\"a\":1}", "{\"a\":2}", "{\"a\":3}", "{\"a\":4}"],
        );
        check(
            "{\"a\":1}\n{\"a\":\n{\"a\":3}\n",
            &["{\"a\":1}", "invalid", "{\"a\":3}"],
        );
        check(
            "{\n  \"a\": {\n    \"b\": 1\n  }\n}\n{\"a\":2}",
            &["{\"a\":{\"b\":1}}", "{\"a\":2}"],
        );
        check("{\"a\":1} trailing text", &["{\"a\":1}", "invalid"]);
        check("text", &["invalid"]);
        check("[]", &[]);
        check(
            " [{\"a\":1}, 2,\n{\"a\":3}]",
            &["{\"a\":1}", "2", "{\"a\":3}"],
        );
        check(
            "[{\"a\":1}, {\"a\":2}, {\"a\":",
            &["{\"a\":1}", "{\"a\":2}", "invalid"],
        );
        check("\u{feff}{\"a\":1}", &["{\"a\":1}"]);
    }

    #[test]
    fn corrected_documents_list_their_invalid_members() {
        check(
            r#"[{"a":NaN},{"a":1,"output_fields":{"b":[1,]}}]"#,
            &[
                r#"{"a":"NaN","output_fields":{"tiercel.invalid_json":["a"]}}"#,
                r#"{"a":1,"output_fields":{"b":[1],"tiercel.invalid_json":["b"]}}"#,
            ],
        );
        check(r#"{"a" 1}{"a":2}"#, &["invalid", r#"{"a":2}"#]);
    }

    #[test]
    fn number_of_documents_is_limited() {
        for (text, separator) in [("{}", ""), ("{}", "\n"), ("{", "\n"), ("1", "\n")] {
            let documents = documents(&[text; DOCUMENTS_MAX + 5].join(separator));
            assert_eq!(documents.len(), DOCUMENTS_MAX + 1);
            assert!(
                documents
                    .last()
                    .unwrap()
                    .as_ref()
                    .unwrap_err()
                    .contains("send the rest")
            );
        }
        let array = documents(&format!("[{}]", ["{}"; DOCUMENTS_MAX + 5].join(",")));
        assert_eq!(array.len(), DOCUMENTS_MAX + 1);
        assert!(
            array
                .last()
                .unwrap()
                .as_ref()
                .unwrap_err()
                .contains("send the rest")
        );
    }
}
