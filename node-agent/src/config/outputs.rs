//! Checks `outputs` and `uplink.fallback`.

use std::time::Duration;

use tiercel_config::{Document, Located, TimeSpan};

use super::raw::{RawFallback, RawFile, RawGrpc, RawHttp, RawOutputs, RawProgram, RawServerTls};
use super::values::{address, existing_file};
use super::{
    FallbackConfig, FileOutput, Format, GrpcOutput, HttpOutput, JsonKeys, OutputsConfig,
    ProgramOutput, SyslogOutput, TlsFiles,
};

/// Falco's socket, so that its clients need no configuration.
const GRPC_SOCKET: &str = "/run/falco/falco.sock";

/// The default timeout of the program output, the same as for the HTTP output.
const TIMEOUT_DEFAULT: TimeSpan = TimeSpan(Duration::from_secs(5));
/// The allowed timeouts of the program output. With a longer timeout, the queue of a busy node
/// would be full before the first attempt has failed.
const TIMEOUTS: std::ops::RangeInclusive<TimeSpan> =
    TimeSpan(Duration::from_millis(1))..=TimeSpan(Duration::from_secs(60));

/// The default wait before the fallback output is used. It is longer than an election, a restart
/// of the cluster or a short network failure.
const FALLBACK_AFTER_DEFAULT: TimeSpan = TimeSpan(Duration::from_secs(60));
const FALLBACK_AFTER: std::ops::RangeInclusive<TimeSpan> =
    TimeSpan(Duration::from_secs(1))..=TimeSpan(Duration::from_hours(24));

pub(super) fn outputs(raw: RawOutputs, document: &mut Document) -> OutputsConfig {
    OutputsConfig {
        stdout: is_on(raw.stdout.enabled.as_ref())
            .then(|| raw.stdout.format.unwrap_or(Format::Text)),
        file: file(raw.file, document),
        syslog: is_on(raw.syslog.enabled.as_ref()).then(|| SyslogOutput {
            socket: raw.syslog.socket.unwrap_or_else(|| "/dev/log".into()),
            format: raw.syslog.format.unwrap_or(Format::Text),
        }),
        program: program(raw.program, document),
        http: http(raw.http, document),
        grpc: grpc(raw.grpc, document),
        json_keys: JsonKeys::default(),
    }
}

/// Checks `uplink.fallback`. Returns `None` if no output is enabled in it.
pub(super) fn fallback(
    raw: RawFallback,
    has_cluster: bool,
    document: &mut Document,
) -> Option<FallbackConfig> {
    let RawFallback {
        after,
        stdout,
        file,
        syslog,
        program,
        http,
    } = raw;

    // Collects the `enabled: true` keys with their positions in the file, so that an error can
    // point to them.
    let http_enabled = http.as_ref().and_then(|http| http.value.enabled.as_ref());
    let others = [
        &stdout.enabled,
        &file.enabled,
        &syslog.enabled,
        &program.enabled,
    ];
    let switches = others.into_iter().flatten().chain(http_enabled);
    let enabled: Vec<_> = switches.filter(|enabled| enabled.value).cloned().collect();

    let after = document
        .in_range(after, FALLBACK_AFTER, FALLBACK_AFTER_DEFAULT)
        .0;

    // The outputs are checked in the same way as the section `outputs`. gRPC cannot be the
    // fallback.
    let raw = RawOutputs {
        stdout,
        file,
        syslog,
        program,
        http,
        grpc: RawGrpc::default(),
    };
    let output = outputs(raw, document);

    let first = enabled.first()?;
    if !has_cluster {
        document.error(
            first,
            "has no effect without `uplink.aggregators`; use `outputs`, which receive every alert",
        );
    }
    for other in &enabled[1..] {
        document.error(other, "only one output can be the fallback");
    }
    Some(FallbackConfig { after, output })
}

fn is_on(enabled: Option<&Located<bool>>) -> bool {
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
    let timeout = document.in_range(raw.timeout, TIMEOUTS, TIMEOUT_DEFAULT).0;
    let command = required(raw.command, "command", &enabled, document)?;
    Some(ProgramOutput {
        command,
        keep_alive: raw.keep_alive,
        timeout,
        format: raw.format.unwrap_or(Format::Json),
    })
}

fn http(raw: Option<Located<RawHttp>>, document: &mut Document) -> Option<HttpOutput> {
    let raw = raw.filter(|raw| is_on(raw.value.enabled.as_ref()))?;
    let output = HttpOutput {
        options: raw.value.options.clone(),
        format: raw.value.format.unwrap_or(Format::Json),
    };
    if let Err(error) = output.client() {
        document.error(&raw.child(error.key), error.reason);
    }
    Some(output)
}

/// Returns the listeners of the gRPC API: `listen`, and `socket` unless it is the same.
fn grpc(raw: RawGrpc, document: &mut Document) -> Vec<GrpcOutput> {
    if !raw.enabled.is_some_and(|enabled| enabled.value) {
        return Vec::new();
    }
    let first = grpc_listener(raw.listen, raw.tls, document);
    let second = raw
        .socket
        .map(GrpcOutput::Unix)
        .filter(|socket| Some(socket) != first.as_ref());
    first.into_iter().chain(second).collect()
}

/// Checks `grpc.listen`, which is a Unix socket or a TCP address that requires client certificates.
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
            "`tls` with `client_ca_file` is required; for local clients, use unix://PATH instead",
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
