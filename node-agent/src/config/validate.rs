//! Turns the raw file into a validated configuration by applying defaults and checking ranges and
//! dependencies between keys.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use tiercel_agent_capture::{CGROUP_RATE_LIMIT_DEFAULT, Scope};
use tiercel_agent_enrich::containers::{ApiServer, ContainerOptions, RuntimeSockets};
use tiercel_agent_journal::JournalConfig;
use tiercel_agent_uplink::JoinConfig;
use tiercel_alert::{Redactor, SecretPattern, with_cluster};
use tiercel_config::{ByteSize, Document, Located, TimeSpan};
use tiercel_detection::TimeFormat;
use tiercel_http_client::Url;
use tiercel_proto::bundle::PublicKey;
use tiercel_tls::check_cluster_name;

use super::outputs::{outputs, take_fallback};
use super::raw::{
    RawAuditWebhook, RawCapture, RawConfig, RawContainers, RawDns, RawEventDrops, RawJournal,
    RawKubernetesApi, RawKubernetesAudit, RawNode, RawScope, RawSource, RawTls, RawUplink,
};
use super::rules::rules;
use super::values::{address, existing_file, network};
use super::{
    BundlesConfig, CaptureConfig, CaptureSource, Config, DEFAULT_INDICATORS, DnsConfig, DropAction,
    DropPolicy, FallbackConfig, KubernetesAuditConfig, SelfProtectionConfig, SpoolConfig, TlsFiles,
    UplinkConfig, WebhookConfig, WebhookTls,
};

/// Allowed ring buffer sizes. The kernel requires whole pages, and anything over 1 GiB is most
/// likely a typo in the unit.
const RING_BUFFER_SIZE_RANGE: std::ops::RangeInclusive<ByteSize> =
    ByteSize(4096)..=ByteSize(1 << 30);
/// Enough for a noisy host (six 1 kB alerts per second) to ride out a day-long aggregator outage.
const SPOOL_SIZE_DEFAULT: ByteSize = ByteSize(512 << 20);
/// The spool needs room for one segment; a smaller spool could not hold a single batch.
const SPOOL_SIZE_MIN: ByteSize = ByteSize(1 << 20);
const SPOOL_DIRECTORY_DEFAULT: &str = "/var/lib/tiercel/spool";
/// Enough for a week of entries on a host that runs two commands per second.
const JOURNAL_SIZE_DEFAULT: ByteSize = ByteSize(128 << 20);
const JOURNAL_SIZE_MIN: ByteSize = ByteSize(1 << 20);
const JOURNAL_AGE_DEFAULT: TimeSpan = TimeSpan(Duration::from_hours(7 * 24));
/// An incident shows at least the hour of activity before its first warning-level alert, so the
/// journal must keep entries that long.
const JOURNAL_AGE_MIN: TimeSpan = TimeSpan(Duration::from_hours(1));
/// The longest allowed wait for container metadata or a file hash. Anything longer would delay
/// alerts too much.
const ENRICHMENT_TIMEOUT_MAX: TimeSpan = TimeSpan(Duration::from_secs(10));
/// Long enough to hash a 100 MB executable, but too short for a person to notice.
const HASH_TIMEOUT_DEFAULT: TimeSpan = TimeSpan(Duration::from_millis(500));
const HASH_TIMEOUT_RANGE: std::ops::RangeInclusive<TimeSpan> =
    TimeSpan(Duration::ZERO)..=ENRICHMENT_TIMEOUT_MAX;
/// Falco's port, so that probes and scrapers that are set up for Falco keep working.
const WEBSERVER_LISTEN_DEFAULT: SocketAddr =
    SocketAddr::new(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 8765);
/// Falco's URL path, so that an existing webhook configuration only has to change the host and
/// port.
const AUDIT_PATH_DEFAULT: &str = "/k8s-audit";
/// Cloud platforms can delay their logs by several minutes.
const AUDIT_IDLE_TIMEOUT_DEFAULT: TimeSpan = TimeSpan(Duration::from_mins(15));
/// The in-cluster API server address.
const KUBERNETES_API_URL_DEFAULT: &str = "https://kubernetes.default.svc";
const SERVICE_ACCOUNT_DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Validates every key. Errors are reported to `document`, and invalid values fall back to their
/// defaults so that a single pass finds all errors.
pub(super) fn validate(mut raw: RawConfig, hostname: &str, document: &mut Document) -> Config {
    let name = raw
        .node
        .name
        .clone()
        .map_or_else(|| hostname.to_owned(), |name| node_name(name, document));
    let node_name = with_cluster(&name, cluster_name(&raw.node, document));
    let kubernetes_audit = kubernetes_audit(raw.kubernetes_audit, &raw.uplink, document);

    // The Kubernetes API provides both container metadata and the node labels that select rule
    // bundles.
    let uses_api = raw.containers.kubernetes_api.enabled || raw.node.kubernetes_labels;
    let api = if uses_api {
        kubernetes_api(&raw.containers.kubernetes_api, &name, document)
    } else {
        None
    };

    let has_cluster = !raw.uplink.aggregators.is_empty();
    let fallback = take_fallback(&mut raw.outputs, has_cluster, document);
    let uplink = uplink(raw.uplink, fallback, document);
    Config {
        bundles: bundles(
            &raw.rules.public_keys,
            raw.node,
            &node_name,
            api.clone(),
            uplink.as_ref(),
            document,
        ),
        // 0 becomes `None`, which derives the thread count from the core count.
        threads: usize::from(raw.rules.threads).try_into().ok(),
        rules: rules(raw.rules, kubernetes_audit.is_enabled(), document),
        capture: capture(raw.capture, document),
        dns: dns(&raw.dns, document),
        hash_timeout: document
            .in_range(
                raw.hashes.alert_timeout,
                HASH_TIMEOUT_RANGE,
                HASH_TIMEOUT_DEFAULT,
            )
            .0,
        indicator_files: raw
            .indicators
            .files
            .unwrap_or_else(|| vec![DEFAULT_INDICATORS.into()]),
        kubernetes_audit,
        containers: containers(raw.containers, api, document),
        journal: journal(raw.journal, uplink.as_ref(), &node_name, document),
        uplink,
        // The caller parses this section separately.
        response: super::ResponseSection::Off,
        response_directory: super::response::DEFAULT_RESPONSE_DIRECTORY.into(),
        outputs: outputs(raw.outputs, document),
        redactor: raw
            .redaction
            .compile_patterns(SecretPattern::new, document)
            .map(|user_patterns| Redactor { user_patterns }),
        self_protection: SelfProtectionConfig {
            syscalls: raw.self_protection.syscalls.unwrap_or(true),
            enforce: raw.self_protection.enforce.unwrap_or(false),
        },
        webserver_listen: raw
            .webserver
            .listen
            .and_then(|listen| address(&listen, document))
            .or(Some(WEBSERVER_LISTEN_DEFAULT)),
        time_format: TimeFormat::default(),
        webserver: super::WebserverOptions::default(),
        snapshots: None,
        time_limit: None,
        node_name,
        key_hashes: document.key_hashes(),
    }
}

/// Validates the `journal` section. Returns `None` if the journal is disabled, or if it has no
/// consumer (an uplink or a `json_file`).
fn journal(
    raw: RawJournal,
    uplink: Option<&UplinkConfig>,
    node_name: &str,
    document: &mut Document,
) -> Option<JournalConfig> {
    let max_size = document.in_range(raw.max_size, JOURNAL_SIZE_MIN.., JOURNAL_SIZE_DEFAULT);
    let max_age = document.in_range(raw.max_age, JOURNAL_AGE_MIN.., JOURNAL_AGE_DEFAULT);
    let has_consumer = uplink.is_some() || raw.json_file.is_some();

    let spool = uplink.map_or_else(
        || SPOOL_DIRECTORY_DEFAULT.into(),
        |uplink| uplink.spool.directory.clone(),
    );
    (has_consumer && raw.enabled.unwrap_or(true)).then(|| JournalConfig {
        directory: raw.directory.unwrap_or_else(|| spool.join("journal")),
        max_size: max_size.0,
        max_age: max_age.0,
        json_file: raw.json_file,
        hostname: node_name.to_owned(),
    })
}

fn node_name(name: Located<String>, document: &mut Document) -> String {
    let is_blank = |c: char| c.is_whitespace() || c.is_control();
    if name.value.is_empty() || name.value.chars().any(is_blank) {
        document.error(&name, "expected a name without whitespace");
    }
    if name.value.contains('@') {
        document.error(&name, "expected a name without `@`; use `node.cluster`");
    }
    name.value
}

fn cluster_name<'a>(node: &'a RawNode, document: &mut Document) -> &'a str {
    let Some(cluster) = &node.cluster else {
        return "";
    };
    if let Err(error) = check_cluster_name(&cluster.value) {
        document.error(cluster, error.to_string());
    }
    &cluster.value
}

/// Validates `rules.public_keys`, which are used to verify rule bundle signatures. Returns `None`,
/// which disables bundles, if there are no keys or there is no uplink.
fn bundles(
    keys: &[Located<String>],
    node: RawNode,
    node_name: &str,
    api: Option<ApiServer>,
    uplink: Option<&UplinkConfig>,
    document: &mut Document,
) -> Option<BundlesConfig> {
    let mut public_keys = Vec::new();
    for key in keys {
        match key.value.parse::<PublicKey>() {
            Ok(key) => public_keys.push(key),
            Err(error) => document.error(key, error.to_string()),
        }
    }

    // Keys without an uplink aren't an error, because a host may be given the keys before it joins
    // a cluster.
    let uplink = uplink?;
    if public_keys.is_empty() {
        return None;
    }

    // Bundles select nodes by label. Labels come from the configuration and, if
    // `node.kubernetes_labels` is set, from the Kubernetes API.
    let mut labels = node.labels;
    labels.insert("hostname".to_owned(), node_name.to_owned());
    Some(BundlesConfig {
        public_keys,
        labels,
        kubernetes_api: api.filter(|_| node.kubernetes_labels),
        directory: uplink.spool.directory.clone(),
    })
}

fn capture(raw: RawCapture, document: &mut Document) -> CaptureConfig {
    let size = raw.ring_buffer_size.clone();
    let ring_buffer_size = document
        .in_range(
            raw.ring_buffer_size,
            RING_BUFFER_SIZE_RANGE,
            ring_buffer_size_default(),
        )
        .0;
    if let Some(size) = size.filter(|size| !size.value.0.is_power_of_two()) {
        document.error(&size, "expected a power of two, such as 8MiB");
    }

    let source = capture_source(raw.source, raw.recording, ring_buffer_size, document);

    CaptureConfig {
        source,
        cgroup_rate_limit: raw.cgroup_rate_limit.unwrap_or(CGROUP_RATE_LIMIT_DEFAULT),
        kernel_filtering: raw.kernel_filtering.unwrap_or(true),
        event_drops: event_drops(raw.event_drops, document),
        scope: scope(raw.scope, document),
    }
}

fn dns(raw: &RawDns, document: &mut Document) -> DnsConfig {
    let resolvers = raw
        .resolvers
        .iter()
        .filter_map(|entry| network(entry, document));
    DnsConfig {
        capture: raw.capture.unwrap_or(true),
        resolvers: resolvers.collect(),
        resolve_names_in_rules: raw.resolve_names_in_rules,
    }
}

/// Returns the event source, checking that `capture.source` and `capture.recording` are consistent.
fn capture_source(
    source: Option<Located<RawSource>>,
    recording: Option<Located<PathBuf>>,
    ring_buffer_size: u64,
    document: &mut Document,
) -> CaptureSource {
    match (source, recording) {
        (Some(source), Some(path)) if source.value == RawSource::Recording => {
            CaptureSource::Recording(existing_file(path, document))
        }
        (Some(source), None) if source.value == RawSource::Recording => {
            document.error(
                &source,
                "`capture.recording` is required with `source: recording`",
            );
            CaptureSource::Recording(PathBuf::new())
        }
        (Some(source), None) if source.value == RawSource::None => CaptureSource::Disabled,
        (_, recording) => {
            if let Some(path) = recording {
                document.error(&path, "has no effect without `source: recording`");
            }
            // If the size is out of range, the caller has already reported it.
            let ring_buffer_size = u32::try_from(ring_buffer_size).unwrap_or(u32::MAX);
            CaptureSource::Kernel { ring_buffer_size }
        }
    }
}

fn event_drops(raw: RawEventDrops, document: &mut Document) -> DropPolicy {
    let default = DropPolicy::default();
    let actions = raw.actions.map_or(default.actions, |actions| {
        let ignore = actions
            .iter()
            .find(|action| action.value == DropAction::Ignore);
        if let Some(ignore) = ignore
            && actions.len() > 1
        {
            document.error(ignore, "`ignore` cannot be combined with other actions");
        }
        actions.into_iter().map(|action| action.value).collect()
    });
    DropPolicy {
        threshold: document.in_range(raw.threshold, 0.0..=1.0, default.threshold),
        actions,
        rate: document.in_range(raw.rate, 0.0.., default.rate),
        max_burst: document.in_range(raw.max_burst, 1.0.., default.max_burst),
    }
}

fn scope(raw: RawScope, document: &mut Document) -> Scope {
    match (raw.cgroup, raw.process_tree) {
        (None, None) => Scope::Host,
        (Some(path), None) => {
            if !path.value.is_dir() {
                document.error(
                    &path,
                    "expected a cgroup directory, such as /sys/fs/cgroup/system.slice",
                );
            }
            Scope::Cgroup(path.value)
        }
        (None, process @ Some(_)) => Scope::ProcessTree(document.in_range(process, 1.., 1)),
        (Some(_), Some(process)) => {
            document.error(&process, "`cgroup` and `process_tree` cannot be combined");
            Scope::Host
        }
    }
}

fn kubernetes_audit(
    raw: RawKubernetesAudit,
    uplink: &RawUplink,
    document: &mut Document,
) -> KubernetesAuditConfig {
    let spool = uplink.spool.directory.clone();
    let TimeSpan(idle_timeout) = raw.idle_timeout.unwrap_or(AUDIT_IDLE_TIMEOUT_DEFAULT);
    KubernetesAuditConfig {
        webhook: raw
            .webhook
            .and_then(|webhook| audit_webhook(webhook, document)),
        file: raw.file,
        read_from_start: false,
        state_directory: Some(spool.unwrap_or_else(|| SPOOL_DIRECTORY_DEFAULT.into())),
        idle_timeout: (!idle_timeout.is_zero()).then_some(idle_timeout),
    }
}

fn audit_webhook(raw: RawAuditWebhook, document: &mut Document) -> Option<WebhookConfig> {
    if let Some(path) = &raw.path
        && (!path.value.starts_with('/') || path.value.contains(['{', '}', '?', '#']))
    {
        document.error(
            path,
            format!(
                "expected a path such as {AUDIT_PATH_DEFAULT}, found `{}`",
                path.value
            ),
        );
    }

    let webhook = WebhookConfig {
        listen: address(&raw.listen, document)?,
        path: raw
            .path
            .map_or_else(|| AUDIT_PATH_DEFAULT.to_owned(), |path| path.value),
        tls: raw.tls.map(|tls| WebhookTls {
            certificate: existing_file(tls.cert_file, document),
            key: existing_file(tls.key_file, document),
            client_ca: tls.client_ca_file.map(|path| existing_file(path, document)),
        }),
        bearer_token_file: raw
            .bearer_token_file
            .map(|path| existing_file(path, document)),
    };
    if webhook.is_open_to_network() && !raw.allow_unauthenticated {
        document.error(
            &raw.listen,
            "any host that can reach this address could forge audit events; set \
             `bearer_token_file` or `tls.client_ca_file`",
        );
    }
    Some(webhook)
}

/// Validates the `containers` section. `api` may be set just for node labels, so it's only used
/// here if this section enables it.
fn containers(
    raw: RawContainers,
    api: Option<ApiServer>,
    document: &mut Document,
) -> ContainerOptions {
    let default = ContainerOptions::default();

    let sockets = RuntimeSockets {
        docker: socket_paths(raw.sockets.docker, default.sockets.docker, document),
        podman: socket_paths(raw.sockets.podman, default.sockets.podman, document),
        podman_rootless: raw
            .sockets
            .podman_rootless
            .unwrap_or(default.sockets.podman_rootless),
        cri: socket_paths(raw.sockets.cri, default.sockets.cri, document),
    };

    let timeout_range = TimeSpan(Duration::ZERO)..=ENRICHMENT_TIMEOUT_MAX;
    let default_timeout = TimeSpan(default.metadata_timeout);
    let metadata_timeout = document.in_range(raw.metadata_timeout, timeout_range, default_timeout);

    ContainerOptions {
        metadata_timeout: metadata_timeout.0,
        label_max_len: raw.label_max_len.unwrap_or(default.label_max_len),
        sockets,
        kubernetes_api: api.filter(|_| raw.kubernetes_api.enabled),
    }
}

/// Validates one container runtime's socket paths.
fn socket_paths(
    configured: Option<Vec<Located<PathBuf>>>,
    default: Vec<PathBuf>,
    document: &mut Document,
) -> Vec<PathBuf> {
    let Some(paths) = configured else {
        return default;
    };
    for path in paths.iter().filter(|path| !path.value.is_absolute()) {
        document.error(path, "expected an absolute path");
    }
    paths.into_iter().map(|path| path.value).collect()
}

/// Validates the Kubernetes API settings. The token file isn't opened, because it may be created
/// after the agent starts.
fn kubernetes_api(
    raw: &RawKubernetesApi,
    node_name: &str,
    document: &mut Document,
) -> Option<ApiServer> {
    let url = match &raw.url {
        Some(configured) => https_url(configured, document)?,
        None => KUBERNETES_API_URL_DEFAULT
            .parse()
            .expect("default API server URL is valid"),
    };
    let service_account_file = |name: &str| PathBuf::from(SERVICE_ACCOUNT_DIRECTORY).join(name);
    Some(ApiServer {
        url,
        ca_file: raw.ca_file.clone().map_or_else(
            || service_account_file("ca.crt"),
            |path| existing_file(path, document),
        ),
        token_file: raw
            .token_file
            .clone()
            .unwrap_or_else(|| service_account_file("token")),
        node_name: raw.node.clone().unwrap_or_else(|| node_name.to_owned()),
    })
}

/// Parses an HTTPS URL. Plain HTTP is rejected because it would send the token unencrypted.
fn https_url(text: &Located<String>, document: &mut Document) -> Option<Url> {
    let url = text
        .value
        .parse::<Url>()
        .ok()
        .filter(|url| url.scheme() == "https" && url.has_host());
    if url.is_none() {
        document.error(text, "expected https://host[:port]");
    }
    url
}

/// Validates the `uplink` section. Returns `None` if no aggregators are configured.
fn uplink(
    raw: RawUplink,
    fallback: Option<FallbackConfig>,
    document: &mut Document,
) -> Option<UplinkConfig> {
    let join_server = raw.join.as_ref().map(|join| &join.server);
    if let Some(server) = join_server
        && raw.aggregators.is_empty()
    {
        document.error(server, "has no effect without `uplink.aggregators`");
    }
    let addresses = raw.aggregators.iter().chain(join_server);
    for address in addresses.filter(|address| !is_host_and_port(&address.value)) {
        document.error(
            address,
            format!("expected host:port, found `{}`", address.value),
        );
    }

    let first = raw.aggregators.first()?;
    let Some(RawTls {
        ca_file,
        cert_file,
        key_file,
    }) = raw.tls
    else {
        document.error(
            first,
            "`uplink.tls` is required; `tiercel-certs issue agent NAME` creates the files",
        );
        return None;
    };

    let spool = SpoolConfig {
        directory: raw
            .spool
            .directory
            .unwrap_or_else(|| SPOOL_DIRECTORY_DEFAULT.into()),
        max_size: document
            .in_range(raw.spool.max_size, SPOOL_SIZE_MIN.., SPOOL_SIZE_DEFAULT)
            .0,
    };
    Some(UplinkConfig {
        aggregators: raw
            .aggregators
            .into_iter()
            .map(|address| address.value)
            .collect(),
        server_name: raw.server_name,
        tls: TlsFiles {
            // The files don't have to exist yet. The agent can start without them and creates them
            // when it joins the cluster.
            ca: ca_file.value,
            certificate: cert_file.value,
            key: key_file.value,
        },
        join: raw.join.map(|join| JoinConfig {
            server: join.server.value,
            token_file: join.token_file,
        }),
        spool,
        fallback,
    })
}

/// Returns whether `text` has the form `host:port`.
pub fn is_host_and_port(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        let bracketed = host.starts_with('[') && host.ends_with(']');
        !host.is_empty()
            && (bracketed || !host.contains([':', '/']))
            && port.parse::<u16>().is_ok_and(|port| port > 0)
    })
}

/// Returns the default ring buffer size. It's based on the machine's total CPU count rather than
/// the CPUs available to the agent, because every CPU writes to the ring buffers.
fn ring_buffer_size_default() -> ByteSize {
    let cpus = nix::unistd::sysconf(nix::unistd::SysconfVar::_NPROCESSORS_CONF);
    ByteSize(if matches!(cpus, Ok(Some(..=4))) {
        4 << 20
    } else {
        8 << 20
    })
}
