//! Reads the JSON documents in the body of a request: one alert as sent by Falco, or several as
//! sent by log shippers, on lines or in an array.

use std::io::Read as _;

use axum::body::Body;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_ENCODING;
use flate2::read::MultiGzDecoder;
use serde::de::IgnoredAny;
use serde_json::{Deserializer, Value, json};
use tiercel_alert::lenient_json::{self, CorrectedJson, Uncorrectable};
use tiercel_http_server::{BodyError, read_body};

/// Limit for bodies. The API server of Kubernetes accepts objects of 3 MiB, and Falco writes them
/// as an escaped text.
pub(super) const BODY_BYTES_MAX: usize = 8 << 20;

/// The highest compression ratio that gzip can reach.
const GZIP_RATIO_MAX: usize = 1032;

/// An object or array within a document becomes a text if it has more values than this. A parsed
/// value takes up to 500 bytes, and a body can contain millions.
const VALUES_MAX: usize = 10_000;

/// Limit for the documents of a request. Log shippers send some thousands at most, and 8 MiB can
/// contain millions of empty ones.
const DOCUMENTS_MAX: usize = 10_000;

/// Part of an invalid document that the error quotes, so that an operator finds its sender.
const QUOTED_BYTES_MAX: usize = 128;

/// Field that lists the members that were not valid JSON. They are stored as text.
pub(super) const INVALID_JSON_FIELD: &str = "tiercel.invalid_json";

/// A JSON document, or why it is invalid.
pub(super) type Document = Result<Value, DocumentError>;

/// Why a request body cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("the body is compressed with {0}, expected gzip or no compression")]
    UnsupportedEncoding(String),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error("failed to decompress the body: {0}")]
    Decompress(std::io::Error),
}

/// Why one document in a body is rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum DocumentError {
    #[error("the request has more than {DOCUMENTS_MAX} alerts; send the rest in further requests")]
    TooMany,
    #[error("{error} of: {start}")]
    Invalid { error: JsonError, start: String },
}

#[derive(Debug, thiserror::Error)]
pub(super) enum JsonError {
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
    #[error(transparent)]
    Uncorrectable(#[from] Uncorrectable),
}

/// Reads the body of a request as a text, and decompresses it if necessary.
pub(super) async fn read(headers: &HeaderMap, body: Body) -> Result<String, ReadError> {
    let encoding = headers.get(CONTENT_ENCODING);
    let is_gzip = match encoding.map(|value| value.to_str().unwrap_or("unknown")) {
        None | Some("identity") => false,
        Some("gzip") => true,
        Some(other) => {
            return Err(ReadError::UnsupportedEncoding(other.to_owned()));
        }
    };

    let mut bytes = read_body(body, BODY_BYTES_MAX).await?;
    if is_gzip {
        bytes = decompress(&bytes)?;
    }

    Ok(String::from_utf8(bytes)
        .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()))
}

fn decompress(compressed: &[u8]) -> Result<Vec<u8>, ReadError> {
    // One byte more than the limit is read, to notice a body that exceeds it.
    let read_bytes_max = BODY_BYTES_MAX + 1;

    // Reserved memory costs nothing until it is written. A growing vector would leave its outgrown
    // buffers to the allocator, which keeps them for a while.
    let mut bytes = Vec::with_capacity(read_bytes_max.min(compressed.len() * GZIP_RATIO_MAX));
    MultiGzDecoder::new(compressed)
        .take(read_bytes_max as u64)
        .read_to_end(&mut bytes)
        .map_err(ReadError::Decompress)?;

    if bytes.len() > BODY_BYTES_MAX {
        let bytes_max = BODY_BYTES_MAX;
        return Err(BodyError::TooLarge { bytes_max }.into());
    }
    Ok(bytes)
}

/// Returns the documents of a text, which are on lines or in an array. They are parsed one at a
/// time, because a parsed document is many times as large as its text.
pub(super) fn documents(text: &str) -> impl Iterator<Item = Document> {
    Documents {
        rest: text,
        next_line_rest: usize::MAX,
        count: 0,
    }
}

struct Documents<'a> {
    /// The text after the documents that were returned.
    rest: &'a str,
    /// Cache for `end_of_invalid`: the distance from its last result to the end of the body.
    /// Without it, each of many invalid documents would search the whole body.
    next_line_rest: usize,
    count: usize,
}

impl Iterator for Documents<'_> {
    type Item = Document;

    fn next(&mut self) -> Option<Document> {
        let is_separator = |letter: char| letter.is_whitespace() || "[],\u{feff}".contains(letter);
        self.rest = self.rest.trim_start_matches(is_separator);
        if self.rest.is_empty() {
            return None;
        }

        if self.count == DOCUMENTS_MAX {
            self.rest = "";
            return Some(Err(DocumentError::TooMany));
        }
        self.count += 1;

        let start = &self.rest[..self.rest.floor_char_boundary(QUOTED_BYTES_MAX)];
        let (document, length) = self.parse_first();
        self.rest = &self.rest[length..];
        Some(document.map_err(|error| DocumentError::Invalid {
            error,
            start: start.to_owned(),
        }))
    }
}

impl Documents<'_> {
    /// Parses the first document of the rest, corrected if necessary. Also returns its length.
    fn parse_first(&mut self) -> (Result<Value, JsonError>, usize) {
        // This finds the end of the document without building its values.
        let mut values = Deserializer::from_str(self.rest).into_iter::<IgnoredAny>();
        let syntax_error = values.next().and_then(Result::err);
        let end = match syntax_error {
            None => values.byte_offset(),
            Some(_) => self.end_of_invalid(),
        };
        let text = &self.rest[..end];

        match (lenient_json::correct_within(text, VALUES_MAX), syntax_error) {
            (Err(error @ Uncorrectable::TooManyValues), _) => (Err(error.into()), end),
            (Err(Uncorrectable::Incomplete), Some(error)) => (Err(error.into()), end),
            (Ok(corrected), error) if error.is_some() || !corrected.members.is_empty() => {
                let document = valid(&corrected).map_err(JsonError::Syntax);
                (document, corrected.original_len)
            }
            (Ok(_), _) | (Err(Uncorrectable::Incomplete), None) => {
                let document = serde_json::from_str(text).map_err(JsonError::Syntax);
                (document, end)
            }
        }
    }

    /// Returns where an invalid document ends at the latest: at the next line that begins an
    /// object.
    fn end_of_invalid(&mut self) -> usize {
        if self.next_line_rest >= self.rest.len() {
            let line = self.rest.find("\n{").unwrap_or(self.rest.len());
            self.next_line_rest = self.rest.len() - line;
        }
        self.rest.len() - self.next_line_rest
    }
}

/// Parses a document whose invalid JSON was corrected, and lists the corrected members in its
/// output fields.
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
            .map(|document| document.as_ref().map_or("invalid".into(), Value::to_string))
            .collect();
        assert_eq!(shown, expected, "{text}");
    }

    #[test]
    fn valid_documents_are_found_beside_invalid_ones() {
        // Each check has a body and the documents that are found in it, where "invalid" stands for
        // a part that cannot be parsed. A blank body has no documents.
        check("", &[]);
        check(" \n", &[]);

        // Objects can follow each other and span lines. An invalid part does not hide the others.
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

        // The items of an array are documents, even if the array is cut off.
        check("[]", &[]);
        check(
            " [{\"a\":1}, 2,\n{\"a\":3}]",
            &["{\"a\":1}", "2", "{\"a\":3}"],
        );
        check(
            "[{\"a\":1}, {\"a\":2}, {\"a\":",
            &["{\"a\":1}", "{\"a\":2}", "invalid"],
        );

        // A byte order mark is ignored.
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
            let documents: Vec<_> = documents(&[text; DOCUMENTS_MAX + 5].join(separator)).collect();
            assert_eq!(documents.len(), DOCUMENTS_MAX + 1);
            assert!(
                documents
                    .last()
                    .unwrap()
                    .as_ref()
                    .unwrap_err()
                    .to_string()
                    .contains("send the rest")
            );
        }
        let array: Vec<_> =
            documents(&format!("[{}]", ["{}"; DOCUMENTS_MAX + 5].join(","))).collect();
        assert_eq!(array.len(), DOCUMENTS_MAX + 1);
        assert!(
            array
                .last()
                .unwrap()
                .as_ref()
                .unwrap_err()
                .to_string()
                .contains("send the rest")
        );
    }
}
