//! Parses the JSON documents in a request body. Falco sends one alert per request; log shippers
//! send several, either newline-delimited or as an array.

use std::io::Read as _;

use axum::body::Body;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_ENCODING;
use flate2::read::MultiGzDecoder;
use serde::de::IgnoredAny;
use serde_json::{Deserializer, Value, json};
use tiercel_alert::lenient_json::{self, RepairError, RepairedJson};
use tiercel_http_server::{BodyError, read_body};

/// The maximum size of a request body. It's this large because the Kubernetes API server accepts
/// objects of up to 3 MiB, which Falco embeds in alerts as escaped strings.
pub(super) const BODY_BYTES_MAX: usize = 8 << 20;

/// The highest compression ratio that gzip can reach.
const GZIP_RATIO_MAX: usize = 1032;

/// A nested object or array with more values than this is stored as a string. This limits memory
/// use: each parsed value takes up to 500 bytes, and a body can contain millions of values.
const VALUES_MAX: usize = 10_000;

/// The maximum number of documents per request. Log shippers send a few thousand at most, but
/// millions of empty documents would fit in 8 MiB.
const DOCUMENTS_MAX: usize = 10_000;

/// How much of an invalid document to quote in the error, to help operators identify the sender.
const QUOTED_BYTES_MAX: usize = 128;

/// The output field that lists the keys whose values had to be repaired or stored as strings.
pub(super) const INVALID_JSON_FIELD: &str = "tiercel.invalid_json";

/// The result of parsing one JSON document.
pub(super) type Document = Result<Value, DocumentError>;

/// An error reading a request body.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("unsupported content encoding {0}, expected gzip or no compression")]
    UnsupportedEncoding(String),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error("failed to decompress the body: {0}")]
    Decompress(std::io::Error),
}

/// An error that affects only one document in a body.
#[derive(Debug, thiserror::Error)]
pub(super) enum DocumentError {
    #[error("the request has more than {DOCUMENTS_MAX} alerts; send the rest in separate requests")]
    TooMany,
    #[error("{error} in: {start}")]
    Invalid { error: JsonError, start: String },
}

#[derive(Debug, thiserror::Error)]
pub(super) enum JsonError {
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
    #[error(transparent)]
    Unrepairable(#[from] RepairError),
}

/// Reads a request body into a string, decompressing it if necessary.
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
    // Read one byte past the limit to detect oversized bodies.
    let read_bytes_max = BODY_BYTES_MAX + 1;

    // Preallocate, since untouched pages are free. Growing the vector would leave old buffers
    // behind, and the allocator is slow to release them.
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

/// Iterates over newline-delimited documents or an array of documents. Parsing is lazy because a
/// parsed document is many times larger than its source.
pub(super) fn documents(text: &str) -> impl Iterator<Item = Document> {
    Documents {
        rest: text,
        boundary_from_end: usize::MAX,
        count: 0,
    }
}

struct Documents<'a> {
    /// The unparsed input.
    rest: &'a str,
    /// The last result of `invalid_document_end`, as an offset from the end of the body. Caching it
    /// avoids rescanning the whole body for every invalid document.
    boundary_from_end: usize,
    count: usize,
}

impl Iterator for Documents<'_> {
    type Item = Document;

    fn next(&mut self) -> Option<Document> {
        let is_separator = |c: char| c.is_whitespace() || "[],\u{feff}".contains(c);
        self.rest = self.rest.trim_start_matches(is_separator);
        if self.rest.is_empty() {
            return None;
        }

        if self.count == DOCUMENTS_MAX {
            self.rest = "";
            return Some(Err(DocumentError::TooMany));
        }
        self.count += 1;

        let start = tiercel_alert::truncate(self.rest, QUOTED_BYTES_MAX);
        let (document, length) = self.parse_next();
        (_, self.rest) = tiercel_alert::split_at_boundary(self.rest, length);
        Some(document.map_err(|error| DocumentError::Invalid {
            error,
            start: start.to_owned(),
        }))
    }
}

impl Documents<'_> {
    /// Parses the next document, repairing it if necessary. Also returns the number of bytes
    /// consumed.
    fn parse_next(&mut self) -> (Result<Value, JsonError>, usize) {
        // Find the end of the document without building its values.
        let mut values = Deserializer::from_str(self.rest).into_iter::<IgnoredAny>();
        let syntax_error = values.next().and_then(Result::err);
        let end = match syntax_error {
            None => values.byte_offset(),
            Some(_) => self.invalid_document_end(),
        };
        let text = tiercel_alert::truncate(self.rest, end);

        match (
            lenient_json::repair_with_limit(text, VALUES_MAX),
            syntax_error,
        ) {
            (Err(error @ RepairError::TooManyValues), _) => (Err(error.into()), end),
            (Err(RepairError::Incomplete), Some(error)) => (Err(error.into()), end),
            (Ok(repaired), error) if error.is_some() || !repaired.keys.is_empty() => {
                let document = parse_repaired(&repaired).map_err(JsonError::Syntax);
                (document, repaired.original_len)
            }
            (Ok(_), _) | (Err(RepairError::Incomplete), None) => {
                let document = serde_json::from_str(text).map_err(JsonError::Syntax);
                (document, end)
            }
        }
    }

    /// Returns an upper bound for the end of an invalid document: the next line that starts with
    /// `{`.
    fn invalid_document_end(&mut self) -> usize {
        if self.boundary_from_end >= self.rest.len() {
            let boundary = self.rest.find("\n{").unwrap_or(self.rest.len());
            self.boundary_from_end = self.rest.len() - boundary;
        }
        self.rest.len() - self.boundary_from_end
    }
}

/// Parses a repaired document and lists the repaired keys in its output fields.
fn parse_repaired(repaired: &RepairedJson) -> serde_json::Result<Value> {
    let mut document: Value = serde_json::from_str(&repaired.text)?;
    if let Some(object) = document.as_object_mut() {
        let fields = object.entry("output_fields").or_insert_with(|| json!({}));
        if !fields.is_object() {
            *fields = json!({});
        }
        fields[INVALID_JSON_FIELD] = json!(repaired.keys);
    }
    Ok(document)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: &[&str]) {
        let actual: Vec<String> = documents(text)
            .map(|document| document.as_ref().map_or("invalid".into(), Value::to_string))
            .collect();
        assert_eq!(actual, expected, "{text}");
    }

    #[test]
    fn finds_valid_documents_among_invalid_ones() {
        // A blank body has no documents.
        check("", &[]);
        check(" \n", &[]);

        // Objects can be concatenated or span lines. An invalid one doesn't affect the others.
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

        // Each array element is a document, even if the array is truncated.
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
    fn repaired_documents_list_invalid_keys() {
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
    fn document_count_is_limited() {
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
