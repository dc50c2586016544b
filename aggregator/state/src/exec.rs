//! Decides whether a Kubernetes API request could have started an exec session.
//!
//! No ID links the two, so they're compared by pod, container, command and time. A detail that
//! either side lacks rules nobody out.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use tiercel_alert::{Alert, FieldValue, MASK, Text};

use crate::keys::hash_strings;
use crate::time::UnixMillis;

/// The tolerated difference between the API server's clock and the node's.
const CLOCK_SKEW_MS: u64 = 10_000;
/// The runtime waits this long for a client to open its streams before it starts the command.
const EXEC_DELAY_MS_MAX: u64 = 30_000;
/// An ephemeral container starts only after its image is pulled.
const DEBUG_DELAY_MS_MAX: u64 = 600_000;

/// A longer command may have been truncated on either side.
const COMMAND_BYTES_MAX: usize = 256;
/// Kubernetes enforces this limit.
const CONTAINER_BYTES_MAX: usize = 63;

/// An exec session, or an API request that could start one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exec {
    kind: ExecKind,
    /// A hash of the cluster, namespace and pod name.
    pub(crate) pod: u128,
    /// The session's start by the node's clock, or the request's time by the API server's.
    at: UnixMillis,
    container: Option<Text>,
    /// See [`normalize_command`].
    command: Option<Text>,
    /// Falco reports only the first word of a requested command.
    is_full_command: bool,
    /// Set only for requests.
    pub(crate) user: Option<Text>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ExecKind {
    Command,
    EphemeralContainer,
    Attach,
}

impl Exec {
    pub(crate) fn from_alert(alert: &Alert) -> Option<Self> {
        if &*alert.source == "k8s_audit" {
            Self::from_request(alert)
        } else {
            Self::from_session(alert)
        }
    }

    fn from_session(alert: &Alert) -> Option<Self> {
        alert.exec_session()?;
        let FieldValue::Unsigned(start_nanos) = alert.field("origin.start_ts")? else {
            return None;
        };

        Some(Self {
            kind: if alert.is_true("origin.is_debug") {
                ExecKind::EphemeralContainer
            } else {
                ExecKind::Command
            },
            pod: pod_key(alert)?,
            at: UnixMillis(start_nanos / 1_000_000),
            container: alert.text("container.name").and_then(container_name),
            command: alert.text("origin.entry").and_then(normalize_command),
            is_full_command: true,
            user: None,
        })
    }

    fn from_request(alert: &Alert) -> Option<Self> {
        let kind = match alert.text("ka.target.subresource")? {
            "exec" => ExecKind::Command,
            "ephemeralcontainers" => ExecKind::EphemeralContainer,
            "attach" => ExecKind::Attach,
            _ => return None,
        };
        if has_failed(alert) {
            return None;
        }

        let container = match kind {
            ExecKind::Command | ExecKind::Attach => "ka.uri.param[container]",
            ExecKind::EphemeralContainer => "ka.req.pod.ephemeralContainers.name",
        };
        let full_command = alert.text("ka.req.exec.command");
        let command = full_command.or(alert.text("ka.uri.param[command]"));

        Some(Self {
            kind,
            pod: pod_key(alert)?,
            at: UnixMillis(alert.time.0 / 1_000_000),
            container: single_value(alert, container).and_then(|name| container_name(&name)),
            command: command.and_then(normalize_command),
            is_full_command: full_command.is_some(),
            user: Some(alert.kubernetes_user()?.into()),
        })
    }

    /// Returns whether this request could have started or joined a session in the same pod.
    pub(crate) fn could_explain(&self, session: &Self) -> bool {
        let containers = self.container.as_ref().zip(session.container.as_ref());
        if containers.is_some_and(|(requested, actual)| requested != actual) {
            return false;
        }

        let precedes_start = self.at <= session.at.plus_ms(CLOCK_SKEW_MS);
        let delay_ms = session.at.since_ms(self.at.plus_ms(CLOCK_SKEW_MS));
        match (self.kind, session.kind) {
            (ExecKind::Command, ExecKind::Command) => {
                precedes_start && delay_ms <= EXEC_DELAY_MS_MAX && self.could_run(session)
            }
            (ExecKind::EphemeralContainer, ExecKind::EphemeralContainer) => {
                precedes_start && (containers.is_some() || delay_ms <= DEBUG_DELAY_MS_MAX)
            }
            (ExecKind::Attach, ExecKind::EphemeralContainer) => delay_ms == 0,
            _ => false,
        }
    }

    fn could_run(&self, session: &Self) -> bool {
        // A script's interpreter can precede the requested command.
        match self.command.as_deref().zip(session.command.as_deref()) {
            Some((requested, actual)) if self.is_full_command => actual
                .strip_suffix(requested)
                .is_some_and(|interpreter| !interpreter.contains(" -c")),
            Some((program, actual)) => actual.contains(program),
            None => true,
        }
    }
}

fn pod_key(alert: &Alert) -> Option<u128> {
    let (namespace, pod) = alert.own_or_target_pod()?;
    Some(hash_strings(0, [alert.cluster(), namespace, pod]))
}

fn has_failed(request: &Alert) -> bool {
    request.text("ka.auth.decision") == Some("forbid")
        || single_value(request, "ka.response.code")
            .is_some_and(|code| code.starts_with(['4', '5']))
}

fn single_value<'a>(alert: &'a Alert, field: &str) -> Option<Cow<'a, str>> {
    let [value] = <[_; 1]>::try_from(alert.field(field)?.to_strings()).ok()?;
    Some(value)
}

/// Returns `None` unless `name` is a valid Kubernetes container name.
fn container_name(name: &str) -> Option<Text> {
    let is_valid = (1..=CONTAINER_BYTES_MAX).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    is_valid.then(|| name.into())
}

/// Returns the command's words, surrounded by spaces. Omits directories, which the runtime adds to
/// a script's name, and characters that may have been replaced on one side. Returns `None` if the
/// command may be incomplete.
fn normalize_command(command: &str) -> Option<Text> {
    if command.len() > COMMAND_BYTES_MAX || command.contains(MASK) {
        return None;
    }

    let words = command
        .split(|c: char| !c.is_ascii_graphic())
        .filter_map(|word| word.rsplit('/').next())
        .filter(|word| !word.is_empty());
    let words = Vec::from_iter(words).join(" ");
    (!words.is_empty()).then(|| format!(" {words} ").into())
}
