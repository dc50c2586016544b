//! Handlers for posted alerts and for `/test`.

use std::fmt::Write as _;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::header::{AUTHORIZATION, RETRY_AFTER};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use tiercel_aggregator_config::InputAuth;
use tiercel_alert::{Alert, FieldValue, Priority, Timestamp};
use tiercel_api::{Rejection, RejectionReason};
use tiercel_http_server::remote_address;
use tiercel_raft::ProposeError;
use tiercel_state::{Sender, SenderKind, StoredAlert};

use super::HttpInput;
use super::body::{self, Document, INVALID_JSON_FIELD};

/// The rule name for test alerts. Matches falcosidekick.
const TEST_RULE: &str = "Test rule";

/// The default alert source. Matches falcosidekick.
const SOURCE_DEFAULT: &str = "syscalls";

/// The source for test alerts.
const SOURCE_INTERNAL: &str = "internal";

/// The maximum length of each string quoted from a rejected alert in logs and responses.
const EXCERPT_BYTES_MAX: usize = 256;

/// The maximum number of rejections to log and return per request. The rest are only counted.
const REPORTED_REJECTIONS_MAX: usize = 20;

/// Stores the valid alerts in a request.
pub(super) async fn alerts(
    State(input): State<Arc<HttpInput>>,
    request: Parts,
    body: Body,
) -> Response {
    if let Some(response) = reject_unauthorized(&request, &input) {
        return response;
    }

    // The body is dropped at the end of the `match`, so it isn't held while we wait on the cluster.
    let mut alerts = Vec::new();
    let mut rejected = Vec::new();
    match body::read(&request.headers, body).await {
        Ok(text) => {
            for document in body::documents(&text) {
                match document_to_alert(&input, sender(&request), document) {
                    Ok(alert) => alerts.push(alert),
                    Err(rejection) => rejected.push(rejection),
                }
            }
        }
        // There's no document to take the rule and hostname from.
        Err(error) => rejected.push(rejection(
            RejectionReason::Body,
            &error.to_string(),
            &Value::Null,
        )),
    }

    if alerts.is_empty() && rejected.is_empty() {
        rejected.push(rejection(
            RejectionReason::Body,
            "the body is empty",
            &Value::Null,
        ));
    }
    respond(&request, &input, alerts, rejected).await
}

/// Rejects all methods except POST, as falcosidekick does.
pub(super) async fn wrong_method(request: Parts, State(input): State<Arc<HttpInput>>) -> Response {
    // Don't report GET and HEAD requests, which come from load balancers and browsers. A request
    // with any other method may contain an alert.
    if !matches!(request.method, Method::GET | Method::HEAD) {
        let message = format!("method {}, expected POST", request.method);
        report_rejections(
            &request,
            &input,
            vec![rejection(RejectionReason::Method, &message, &Value::Null)],
        );
    }
    input.metrics.inputs.count_request(false);
    text_response(
        StatusCode::BAD_REQUEST,
        "Please send with post http method\n",
    )
}

/// Generates a test alert and handles it like a real one.
pub(super) async fn test(request: Parts, State(input): State<Arc<HttpInput>>) -> Response {
    if let Some(response) = reject_unauthorized(&request, &input) {
        return response;
    }
    let alert = input
        .parser
        .parse_alert(&test_alert(now(&input)), sender(&request));
    respond(&request, &input, alert.into_iter().collect(), Vec::new()).await
}

/// Returns an error response unless the sender may post alerts.
fn reject_unauthorized(request: &Parts, input: &HttpInput) -> Option<Response> {
    let auth = input.parser.config().get().http_input.auth;
    if auth.allows(presented_token(request).as_deref()) {
        return None;
    }

    let (status, message) = match auth {
        InputAuth::Unconfigured if input.requires_client_certificate => return None,
        InputAuth::Unconfigured => (
            StatusCode::FORBIDDEN,
            "the HTTP input is disabled; to enable it, set `http_input.token_file` or \
             `http_input.allow_unauthenticated` in the shared configuration",
        ),
        InputAuth::Open | InputAuth::Token(_) | InputAuth::Closed => (
            StatusCode::UNAUTHORIZED,
            "missing or invalid token; use the token in `http_input.token_file`",
        ),
    };
    report_rejections(
        request,
        input,
        vec![rejection(RejectionReason::Token, message, &Value::Null)],
    );
    input.metrics.inputs.count_request(false);
    Some(text_response(status, format!("{message}\n")))
}

/// Returns the bearer token or basic auth password. Falco needs the latter because it only supports
/// credentials in the URL.
fn presented_token(request: &Parts) -> Option<String> {
    let header = request.headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, credentials) = header.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(credentials.trim().to_owned());
    }

    let decoded = BASE64_STANDARD.decode(credentials.trim()).ok()?;
    let (_, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    scheme
        .eq_ignore_ascii_case("basic")
        .then(|| password.to_owned())
}

/// Stores the valid alerts, reports the rejected ones, and builds the response.
async fn respond(
    request: &Parts,
    input: &HttpInput,
    alerts: Vec<StoredAlert>,
    rejected: Vec<Rejection>,
) -> Response {
    let stored = alerts.len();
    let (rule, hostname) = alerts
        .first()
        .map(|alert| (alert.rule.clone(), alert.hostname.clone()))
        .unwrap_or_default();

    // The rejections can take up megabytes, so build the response now and let `report_rejections`
    // free them before we wait on the cluster.
    let response_if_stored = if rejected.is_empty() {
        StatusCode::OK.into_response()
    } else {
        bad_request(stored, &rejected)
    };
    report_rejections(request, input, rejected);

    let response = match input.spool.store(alerts).await {
        Ok(()) => response_if_stored,
        Err(error) => {
            // Report the whole request as one rejection, identified by its first alert.
            let rejection = Rejection {
                reason: RejectionReason::NotStored,
                message: error.to_string(),
                rule: excerpt(&rule),
                hostname: excerpt(&hostname),
                alerts: stored as u64,
            };
            report_rejections(request, input, vec![rejection]);
            unavailable(&error)
        }
    };

    input
        .metrics
        .inputs
        .count_request(response.status().is_success());
    response
}

fn report_rejections(request: &Parts, input: &HttpInput, rejected: Vec<Rejection>) {
    let at = input.metrics.view.now();
    let sender = sender(request).name;
    for (index, rejection) in rejected.into_iter().enumerate() {
        if index < REPORTED_REJECTIONS_MAX {
            let Rejection {
                reason,
                message,
                rule,
                hostname,
                alerts,
            } = &rejection;
            tracing::warn!(%sender, reason = reason.name(), rule, hostname, alerts, "rejected alert: {message}");
        }
        input
            .metrics
            .inputs
            .record_rejection(at, &sender, rejection);
    }
}

/// Identifies the client by its IP address.
fn sender(request: &Parts) -> Sender {
    let address = remote_address(request).ip().to_canonical().to_string();
    Sender {
        kind: SenderKind::HttpInput,
        name: address.into(),
    }
}

/// Converts a document to an alert, applies falcosidekick's defaults, and routes the alert.
fn document_to_alert(
    input: &HttpInput,
    sender: Sender,
    document: Document,
) -> Result<StoredAlert, Rejection> {
    let document = document.map_err(|error| {
        rejection(
            RejectionReason::Json,
            &format!("failed to parse alert: {error}"),
            &Value::Null,
        )
    })?;
    let mut alert = Alert::from_falco_value(&document)
        .map_err(|error| rejection(RejectionReason::Alert, &error.to_string(), &document))?;

    if let Some(redactor) = &input.parser.config().get().http_input.redactor {
        redactor.redact(&mut alert);
    }

    // `body::documents` adds this field when it repairs values or stores them as strings.
    if alert.field(INVALID_JSON_FIELD).is_some() {
        input.metrics.inputs.count_corrected();
    }

    if &*alert.rule == TEST_RULE {
        alert.source = SOURCE_INTERNAL.into();
    } else if alert.source.is_empty() {
        alert.source = SOURCE_DEFAULT.into();
    }

    // A missing or invalid timestamp parses as 0.
    if alert.time == Timestamp(0) {
        alert.time = now(input);
    }

    input
        .parser
        .parse_alert(&alert, sender)
        .map_err(|error| rejection(RejectionReason::Alert, &error.to_string(), &document))
}

fn rejection(reason: RejectionReason, message: &str, document: &Value) -> Rejection {
    let string_field = |key: &str| {
        excerpt(
            document
                .get(key)
                .and_then(Value::as_str)
                .unwrap_or_default(),
        )
    };
    Rejection {
        reason,
        message: excerpt(message),
        rule: string_field("rule"),
        hostname: string_field("hostname"),
        alerts: 1,
    }
}

/// Truncates `text` and strips control characters to prevent log injection.
fn excerpt(text: &str) -> String {
    let text = tiercel_alert::truncate(text, EXCERPT_BYTES_MAX);
    text.chars()
        .filter(|character| !character.is_control())
        .collect()
}

fn bad_request(stored: usize, rejected: &[Rejection]) -> Response {
    let mut body = "Please send a valid request body\n".to_owned();
    for Rejection { message, rule, .. } in rejected.iter().take(REPORTED_REJECTIONS_MAX) {
        let rule = if rule.is_empty() {
            String::new()
        } else {
            format!(" (rule {rule})")
        };
        writeln!(body, "{message}{rule}").expect("writing to a string");
    }
    writeln!(body, "stored {stored} alerts, rejected {}", rejected.len())
        .expect("writing to a string");
    text_response(StatusCode::BAD_REQUEST, body)
}

/// Usually long enough to elect a new leader.
const RETRY_AFTER_SECONDS: u64 = 3;

fn unavailable(error: &ProposeError) -> Response {
    let hint = match error {
        ProposeError::Busy => "the alert was not stored; retry at a lower rate",
        ProposeError::NotLeader { .. }
        | ProposeError::NoQuorum { .. }
        | ProposeError::Stopping
        | ProposeError::Unknown => {
            "the alert may have been stored; retrying may create a duplicate"
        }
    };

    let headers = [(RETRY_AFTER, RETRY_AFTER_SECONDS)];
    let body = format!("{error}\n{hint}\n");
    (StatusCode::SERVICE_UNAVAILABLE, headers, body).into_response()
}

fn test_alert(time: Timestamp) -> Alert {
    let name = || FieldValue::Text("tiercel".into());
    Alert {
        time,
        rule: TEST_RULE.into(),
        priority: Priority::Debug,
        source: SOURCE_INTERNAL.into(),
        hostname: "tiercel".into(),
        output: "This is a test from tiercel".into(),
        fields: vec![("proc.name".into(), name()), ("user.name".into(), name())],
        tags: ["example".into(), "test".into()].into(),
        processes: Vec::new(),
    }
}

fn now(input: &HttpInput) -> Timestamp {
    Timestamp(input.metrics.view.now().0.saturating_mul(1_000_000))
}

fn text_response(status: StatusCode, body: impl Into<String>) -> Response {
    (status, body.into()).into_response()
}
