//! Validates the `outputs` section.

use std::mem::swap;
use std::time::Duration;

use tiercel_config::{Document, Located, TimeSpan};

use super::raw::{RawFile, RawGrpc, RawHttp, RawOutputs, RawProgram, RawServerTls};
use super::values::{address, existing_file};
use super::{
    FallbackConfig, FileOutput, Format, GrpcOutput, HttpOutput, JsonKeys, OutputsConfig,
    ProgramOutput, SyslogOutput, TlsFiles,
};

/// Falco's socket path, so that existing clients work without reconfiguration.
const GRPC_SOCKET: &str = "/run/falco/falco.sock";

/// Matches the HTTP output's default timeout.
const PROGRAM_TIMEOUT_DEFAULT: TimeSpan = TimeSpan(Duration::from_secs(5));
/// Allowed timeouts for the program output. With a timeout above the maximum, a busy node would
/// fill the output's queue before a hung program was killed.
const PROGRAM_TIMEOUT_RANGE: std::ops::RangeInclusive<TimeSpan> =
    TimeSpan(Duration::from_millis(1))..=TimeSpan(Duration::from_secs(60));

const FALLBACK_AFTER_RANGE: std::ops::RangeInclusive<TimeSpan> =
    TimeSpan(Duration::from_secs(1))..=TimeSpan(Duration::from_hours(24));

pub(super) fn outputs(raw: RawOutputs, document: &mut Document) -> OutputsConfig {
    OutputsConfig {
        stdout: is_enabled(raw.stdout.enabled.as_ref())
            .then(|| raw.stdout.format.unwrap_or(Format::Text)),
        file: file(raw.file, document),
        syslog: is_enabled(raw.syslog.enabled.as_ref()).then(|| SyslogOutput {
            socket: raw.syslog.socket.unwrap_or_else(|| "/dev/log".into()),
            format: raw.syslog.format.unwrap_or(Format::Text),
        }),
        program: program(raw.program, document),
        http: http(raw.http, document),
        grpc: grpc(raw.grpc, document),
        json_keys: JsonKeys::default(),
    }
}

/// Moves the output that sets `fallback_after` out of `raw` and validates that output. Returns
/// `None` if no enabled output sets `fallback_after`.
pub(super) fn take_fallback(
    raw: &mut RawOutputs,
    has_cluster: bool,
    document: &mut Document,
) -> Option<FallbackConfig> {
    let mut delays = Vec::new();
    let mut is_fallback = |enabled: &Option<Located<bool>>, delay: &Option<Located<TimeSpan>>| {
        if let (None, Some(delay)) = (enabled, delay) {
            document.error(delay, "has no effect without `enabled: true`");
        }

        let delay = delay.as_ref().filter(|_| is_enabled(enabled.as_ref()));
        delays.extend(delay.cloned());
        delay.is_some()
    };

    let mut fallback = RawOutputs::default();
    if is_fallback(&raw.stdout.enabled, &raw.stdout.fallback_after) {
        swap(&mut raw.stdout, &mut fallback.stdout);
    }
    if is_fallback(&raw.file.enabled, &raw.file.fallback_after) {
        swap(&mut raw.file, &mut fallback.file);
    }
    if is_fallback(&raw.syslog.enabled, &raw.syslog.fallback_after) {
        swap(&mut raw.syslog, &mut fallback.syslog);
    }
    if is_fallback(&raw.program.enabled, &raw.program.fallback_after) {
        swap(&mut raw.program, &mut fallback.program);
    }
    fallback.http = raw
        .http
        .take_if(|http| is_fallback(&http.value.enabled, &http.value.fallback_after));

    let (delay, extra) = delays.split_first()?;
    if !has_cluster {
        document.error(delay, "has no effect without `uplink.aggregators`; remove it to send every alert to this output");
    }
    for delay in extra {
        document.error(delay, "only one output can be the fallback");
    }

    let after = document.in_range(Some(delay.clone()), FALLBACK_AFTER_RANGE, delay.value);
    Some(FallbackConfig {
        after: after.0,
        output: outputs(fallback, document),
    })
}

fn is_enabled(enabled: Option<&Located<bool>>) -> bool {
    enabled.is_some_and(|enabled| enabled.value)
}

fn file(raw: RawFile, document: &mut Document) -> Option<FileOutput> {
    let enabled = raw.enabled.filter(|enabled| enabled.value)?;
    let path = required(raw.path, "path", &enabled, document)?;
    Some(FileOutput {
        path: path.into(),
        format: raw.format.unwrap_or(Format::Json),
    })
}

fn program(raw: RawProgram, document: &mut Document) -> Option<ProgramOutput> {
    let enabled = raw.enabled.filter(|enabled| enabled.value)?;
    let timeout = document
        .in_range(raw.timeout, PROGRAM_TIMEOUT_RANGE, PROGRAM_TIMEOUT_DEFAULT)
        .0;
    let command = required(raw.command, "command", &enabled, document)?;
    Some(ProgramOutput {
        command,
        keep_alive: raw.keep_alive,
        timeout,
        format: raw.format.unwrap_or(Format::Json),
    })
}

fn http(raw: Option<Located<RawHttp>>, document: &mut Document) -> Option<HttpOutput> {
    let raw = raw.filter(|raw| is_enabled(raw.value.enabled.as_ref()))?;
    let output = HttpOutput {
        options: raw.value.options.clone(),
        format: raw.value.format.unwrap_or(Format::Json),
    };
    if let Err(error) = output.client() {
        document.error(&raw.child(error.key), error.reason);
    }
    Some(output)
}

/// Returns the gRPC listeners for `listen` and `socket`, deduplicated.
fn grpc(raw: RawGrpc, document: &mut Document) -> Vec<GrpcOutput> {
    if !raw.enabled.is_some_and(|enabled| enabled.value) {
        return Vec::new();
    }
    let listener = grpc_listener(raw.listen, raw.tls, document);
    let extra_socket = raw
        .socket
        .map(GrpcOutput::Unix)
        .filter(|socket| Some(socket) != listener.as_ref());
    listener.into_iter().chain(extra_socket).collect()
}

/// Validates `grpc.listen`, which is a Unix socket or a TCP address. TCP requires client
/// certificates.
fn grpc_listener(
    listen: Option<Located<String>>,
    tls: Option<RawServerTls>,
    document: &mut Document,
) -> Option<GrpcOutput> {
    let Some(listen) = listen else {
        return Some(GrpcOutput::Unix(GRPC_SOCKET.into()));
    };
    if let Some(path) = listen.value.strip_prefix("unix://") {
        return Some(GrpcOutput::Unix(path.into()));
    }

    let address = address(&listen, document)?;
    let Some(RawServerTls {
        cert_file,
        key_file,
        client_ca_file: Some(client_ca_file),
    }) = tls
    else {
        document.error(
            &listen,
            "a TCP address requires `tls` with `client_ca_file`; for local clients, use \
             unix://PATH instead",
        );
        return None;
    };

    let tls = TlsFiles {
        ca: existing_file(client_ca_file, document),
        certificate: existing_file(cert_file, document),
        key: existing_file(key_file, document),
    };
    Some(GrpcOutput::Tcp { address, tls })
}

fn required<T>(
    value: Option<T>,
    name: &str,
    enabled: &Located<bool>,
    document: &mut Document,
) -> Option<T> {
    if value.is_none() {
        document.error(
            enabled,
            format!("`{name}` is required if the output is enabled"),
        );
    }
    value
}
