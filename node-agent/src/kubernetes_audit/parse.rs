//! Finds the audit events in a JSON document. Each record is recognized by its fields, because
//! platforms and log shippers wrap events in any combination of envelopes.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value as Json, json};
use tiercel_alert::Timestamp;
use tiercel_detection::event::AuditEvent;

use super::cut_lists::LIST_KEYS;
use super::gke;
use super::raw_json::{DEPTH_MAX, RawJson, Tree};
use super::split::{DOCUMENT_BYTES_MAX, find_appended_object};

/// How many arrays and objects may enclose an event. AKS records in OTLP need ten.
const ENVELOPE_DEPTH_MAX: usize = 16;

/// How often an event may have been encoded as text. Decoding copies it each time.
const ENCODINGS_MAX: usize = 3;

const AKS_AUDIT_CATEGORIES: [&str; 2] = ["kube-audit", "kube-audit-admin"];

/// Name prefixes of the streams in an EKS log group.
const EKS_STREAMS: [&str; 3] = ["kube-", "authenticator", "cloud-controller-manager"];
const EKS_AUDIT_STREAM: &str = "kube-apiserver-audit";

#[derive(Debug)]
pub(super) enum Record {
    /// An event, not yet numbered, and the size of its text.
    Event { event: AuditEvent, bytes: usize },
    /// An entry from one of the platform's other logs.
    Ignored,
    /// Anything else, with the reason.
    Invalid(&'static str),
}

const NOT_JSON: Record = Record::Invalid("not a JSON object");
const TRUNCATED: Record = Record::Invalid("truncated JSON");
const NOT_AUDIT: Record = Record::Invalid("data not recognized as a k8s audit event");
const TOO_DEEP: Record = Record::Invalid("too many nested envelopes");

type Emit<'a> = &'a mut dyn FnMut(Record);

/// Calls `emit` for each record, in order. Events without any timestamp get `now`.
pub(super) fn parse(document: &[u8], now: Timestamp, emit: Emit<'_>) {
    let envelope = Envelope {
        time: now,
        depth: 0,
        encodings: 0,
        is_ignored: false,
        is_oversized: document.len() > DOCUMENT_BYTES_MAX,
    };
    contain(emit, |emit| {
        let (head, appended) = document.split_at(find_appended_object(document).unwrap_or(0));
        envelope.parse_text(head, emit);
        envelope.parse_text(appended, emit);
    });
}

/// Runs `parse`, and emits an invalid record if it panics.
fn contain(emit: Emit<'_>, parse: impl FnOnce(Emit<'_>)) {
    if tiercel_panic::contain("audit record", || parse(emit)).is_err() {
        emit(Record::Invalid("internal error"));
    }
}

/// What the enclosing values say about a record.
#[derive(Clone, Copy)]
struct Envelope {
    /// The time for an event that has none. Truncation removes an event's timestamps first.
    time: Timestamp,
    depth: usize,
    encodings: usize,
    is_ignored: bool,
    is_oversized: bool,
}

/// What an object holds.
enum Content<'a> {
    Event,
    GkeEntry,
    List(RawJson<'a>),
    Message(RawJson<'a>),
    OtlpBody(RawJson<'a>),
}

impl Envelope {
    fn parse_text(self, text: &[u8], emit: Emit<'_>) {
        for value in RawJson::sequence(text) {
            if !value.is_object() && !value.is_array() {
                return emit(NOT_JSON);
            }
            self.parse_value(value, emit);
        }
    }

    fn parse_value(self, value: RawJson<'_>, emit: Emit<'_>) {
        contain(emit, |emit| self.unwrap_value(value, emit));
    }

    fn unwrap_value(mut self, value: RawJson<'_>, emit: Emit<'_>) {
        self.depth += 1;
        if self.depth > ENVELOPE_DEPTH_MAX {
            return emit(TOO_DEEP);
        }
        if value.is_array() {
            return value.items().for_each(|item| self.parse_value(item, emit));
        }

        match self.read_fields(value) {
            // Go encodes an empty list as null.
            Some(Content::List(list)) if list.text == b"null" => {}
            Some(Content::List(list)) => self.parse_value(list, emit),
            Some(Content::Event) => {
                let tree = value.to_tree();
                tiercel_panic::plant("audit", &tree.value);
                emit(self.event(value, tree));
            }
            Some(Content::GkeEntry) => {
                let tree = value.to_tree();
                emit(match gke::to_event(tree.value) {
                    Some(event) => self.event(
                        value,
                        Tree {
                            value: event,
                            ..tree
                        },
                    ),
                    None if value.is_truncated => TRUNCATED,
                    None => Record::Ignored,
                });
            }
            _ if self.is_ignored => emit(Record::Ignored),
            Some(Content::Message(message)) if message.is_object() => {
                self.parse_value(message, emit)
            }
            Some(Content::Message(message)) => {
                self.parse_decoded(message.string().map(String::into_bytes), emit)
            }
            Some(Content::OtlpBody(body)) => self.parse_decoded(decode_otlp_body(body), emit),
            None => emit(NOT_AUDIT),
        }
    }

    /// Applies an object's metadata to the envelope, and returns the object's content.
    fn read_fields<'a>(&mut self, object: RawJson<'a>) -> Option<Content<'a>> {
        let mut content = None;
        for (key, value) in object.fields() {
            let text = || value.string().unwrap_or_default();
            match key.as_str() {
                "kind" if text() == "Event" => return Some(Content::Event),
                // The items in an `EventList` have no `kind`.
                "auditID" | "stageTimestamp" => return Some(Content::Event),
                "protoPayload" | "logName" => content = Some(Content::GkeEntry),
                key if LIST_KEYS.contains(&key) => content = Some(Content::List(value)),
                "message" => content = content.or(Some(Content::Message(value))),
                "properties" => content = value.get("log").map(Content::Message).or(content),
                "body" => content = content.or(Some(Content::OtlpBody(value))),

                "category" => self.is_ignored |= !AKS_AUDIT_CATEGORIES.contains(&text().as_str()),
                "messageType" => self.is_ignored |= text() == "CONTROL_MESSAGE",
                "logStream" | "logStreamName" | "log_stream" => {
                    self.is_ignored |= is_other_eks_stream(&text())
                }

                "time" | "timestamp" => {
                    let time = parse_time(&text()).or_else(|| unix_time(value, 1_000_000));
                    self.time = time.unwrap_or(self.time);
                }
                "timeUnixNano" => self.time = unix_time(value, 1).unwrap_or(self.time),
                _ => {}
            }
        }
        content
    }

    fn parse_decoded(mut self, text: Option<Vec<u8>>, emit: Emit<'_>) {
        self.encodings += 1;
        match text.as_deref().map(<[u8]>::trim_ascii) {
            _ if self.encodings > ENCODINGS_MAX => emit(TOO_DEEP),
            Some(text @ [b'{' | b'[', ..]) => self.parse_text(text, emit),
            Some(_) | None => emit(NOT_JSON),
        }
    }

    fn event(self, source: RawJson<'_>, tree: Tree) -> Record {
        // Platforms truncate the text inside an intact envelope, and the agent truncates oversized
        // documents. Anything else is a partial write.
        if source.is_truncated && self.encodings == 0 && !self.is_oversized {
            return TRUNCATED;
        }

        let Tree {
            mut value,
            is_truncated,
        } = tree;
        let time = value["stageTimestamp"].as_str().and_then(parse_time);
        let has = |key: &str| value.get(key).is_some();
        if !(time.is_some() || has("verb") || has("user") || (is_truncated && has("stage"))) {
            return NOT_AUDIT;
        }

        // Without an ID, rules would see none of the `ka.*` fields.
        if !has("auditID") {
            value["auditID"] = "".into();
        }
        if is_truncated {
            if !value["annotations"].is_object() {
                value["annotations"] = json!({});
            }
            value["annotations"][AuditEvent::TRUNCATED_ANNOTATION] = Json::from("true");
        }
        Record::Event {
            event: AuditEvent {
                number: 0,
                time: time.unwrap_or(self.time),
                value,
            },
            bytes: source.text.len(),
        }
    }
}

fn is_other_eks_stream(name: &str) -> bool {
    EKS_STREAMS.iter().any(|prefix| name.starts_with(prefix)) && !name.starts_with(EKS_AUDIT_STREAM)
}

fn parse_time(text: &str) -> Option<Timestamp> {
    let time: jiff::Timestamp = text.parse().ok()?;
    u64::try_from(time.as_nanosecond()).ok().map(Timestamp)
}

/// Parses an integer that may be quoted. Zero means that the time is unknown.
fn unix_time(value: RawJson<'_>, unit_ns: u64) -> Option<Timestamp> {
    let units: u64 = str::from_utf8(value.text)
        .ok()?
        .trim_matches('"')
        .parse()
        .ok()?;
    (units > 0).then_some(Timestamp(units.checked_mul(unit_ns)?))
}

fn decode_otlp_body(body: RawJson<'_>) -> Option<Vec<u8>> {
    let (kind, value) = body.fields().next().filter(|_| !body.is_truncated)?;
    match kind.as_str() {
        "stringValue" => value.string().map(String::into_bytes),
        "bytesValue" => BASE64_STANDARD.decode(value.string()?).ok(),
        _ => Some(otlp_to_json(Some(body), 0)),
    }
}

/// Converts an OTLP `AnyValue` to plain JSON text.
fn otlp_to_json(any: Option<RawJson<'_>>, depth: usize) -> Vec<u8> {
    let any = any.filter(|_| depth < DEPTH_MAX);
    let Some((kind, value)) = any.and_then(|any| any.fields().next()) else {
        return b"null".into();
    };
    let [open, close] = match kind.as_str() {
        "kvlistValue" => *b"{}",
        "arrayValue" => *b"[]",
        "intValue" => {
            return value
                .string()
                .map_or_else(|| value.text.into(), String::into_bytes);
        }
        _ => return value.text.into(),
    };

    let mut json = vec![open];
    for item in value.get("values").into_iter().flat_map(RawJson::items) {
        if json.len() > 1 {
            json.push(b',');
        }
        if open == b'{' {
            json.extend(item.get("key").map_or(&b"\"\""[..], |key| key.text));
            json.push(b':');
            json.extend(otlp_to_json(item.get("value"), depth + 1));
        } else {
            json.extend(otlp_to_json(Some(item), depth + 1));
        }
    }
    json.push(close);
    json
}
