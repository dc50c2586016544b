//! Validates the raw configuration and applies defaults.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use tiercel_alert::Text;
use tiercel_certs::KeyPairFiles;
use tiercel_config::{ByteSize, Document, Located, TimeSpan};
use tiercel_detection::search::{Lists, SearchCondition};
use tiercel_history::{ClickHouseOptions, Retention};
use tiercel_http_client::{HttpOptions, OptionError, is_confidential, read_secret};
use tiercel_notify::{CustomFields, Receivers, check_label, read_matchers};
use tiercel_raft::{BackupRecipients, Member, MemberId, check_address};
use tiercel_state::{Access, Audience, GroupBy, InhibitRule, Policy, Route, Router, TimeInterval};
use tiercel_tls::{ClientRole, check_cluster_name};

use crate::raw::{
    RawAgentCa, RawApiProxy, RawBackend, RawBackup, RawClientRole, RawCluster, RawConfig, RawDedup,
    RawHistory, RawInhibitRule, RawKubernetes, RawListen, RawMember, RawOidc, RawOidcRole,
    RawRateLimit, RawRoute, RawSharedConfig, RawToken, RawWatchdog,
};
use crate::reachability::Reachability;
use crate::time_intervals::{find_intervals, parse_intervals};
use crate::{
    AgentCaSettings, ApiProxy, ApiSettings, ApiToken, BackupRetention, BackupSchedule, Cluster,
    Config, DEFAULT_DATA_DIR, Directories, HttpInputTls, KubernetesSettings, Listen, OidcRole,
    OidcSettings, ServiceAccount, SharedConfig, TlsFiles, Watchdog, http_input,
};

const fn seconds(seconds: u64) -> TimeSpan {
    TimeSpan(Duration::from_secs(seconds))
}

const DURATION_MIN: TimeSpan = TimeSpan(Duration::from_millis(1));
/// Maximum for the deduplication window, the grouping intervals and similar settings. This bounds
/// memory use because findings are kept for twice their window or interval.
const WINDOW_MAX: TimeSpan = seconds(24 * 3600);
const WINDOW_RANGE: RangeInclusive<TimeSpan> = DURATION_MIN..=WINDOW_MAX;

/// The default heartbeat interval and election timeout are conservative because a spurious election
/// costs more than a late one. A slow fsync or a busy machine must not trigger an election.
const HEARTBEAT_INTERVAL_DEFAULT: TimeSpan = TimeSpan(Duration::from_millis(250));
/// Must be well above the leader lease, which is half the maximum election timeout. The margin
/// gives a candidate and a voter time to persist their votes before another member starts a
/// competing election.
const ELECTION_TIMEOUT_MIN_DEFAULT: TimeSpan = seconds(2);
const ELECTION_TIMEOUT_MAX_DEFAULT: TimeSpan = seconds(3);
/// The election timeout must tolerate a few lost heartbeats.
const HEARTBEATS_PER_ELECTION_MIN: u32 = 3;
/// Checksumming reads a copy of the state, but the cost is negligible at this interval.
const CHECKSUM_INTERVAL_DEFAULT: TimeSpan = seconds(300);

/// Maximum size of the shared settings. Each version is a single Raft log entry, and every member
/// keeps ten versions in memory. The limit is only half of the API's request body limit, because a
/// request contains the whole file, encoded as JSON.
const SHARED_BYTES_MAX: usize = 128 << 10;

const DEDUP_WINDOW_DEFAULT: TimeSpan = seconds(300);
const RATE_LIMIT_DEFAULT: u32 = 60;
const SUMMARY_INTERVAL_DEFAULT: TimeSpan = seconds(60);

const OFFLINE_AFTER_DEFAULT: TimeSpan = seconds(60);
/// A healthy agent can be silent for 45 seconds: 10 between heartbeats, 25 to detect that its
/// aggregator failed, and 10 to try a second aggregator that is also down.
const OFFLINE_AFTER_MIN: TimeSpan = seconds(45);

/// A group's first finding is sent immediately because any delay helps an attacker.
const GROUP_WAIT_DEFAULT: TimeSpan = seconds(0);
const GROUP_INTERVAL_DEFAULT: TimeSpan = seconds(300);
const REPEAT_INTERVAL_DEFAULT: TimeSpan = seconds(4 * 3600);
const ROUTE_DEPTH_MAX: usize = 16;
/// Route conditions can't use these fields because they aren't set yet.
const POST_ROUTING_FIELDS: [&str; 3] = ["outcome", "notified", "fingerprint"];
const RESOLVE_TIMEOUT_DEFAULT: TimeSpan = seconds(300);

/// Backups can't be too frequent because each one needs memory for a copy of the whole state.
const BACKUP_INTERVAL_MIN: TimeSpan = seconds(60);
const BACKUP_INTERVAL_DEFAULT: TimeSpan = seconds(24 * 3600);
const BACKUPS_KEPT_DEFAULT: BackupRetention = BackupRetention::Newest(14);

/// The watchdog checks every second whether a notification is due.
const WATCHDOG_INTERVAL_MIN: TimeSpan = seconds(1);
const WATCHDOG_INTERVAL_DEFAULT: TimeSpan = seconds(60);

/// Must be shorter than the cluster's retention period for removed agents. Otherwise, a removed
/// agent could renew its certificate.
const RENEWAL_GRACE_MAX: TimeSpan = seconds(365 * 24 * 3600);
const RENEWAL_GRACE_DEFAULT: TimeSpan = seconds(90 * 24 * 3600);

const KUBERNETES_URL_DEFAULT: &str = "https://kubernetes.default.svc";
const SERVICE_ACCOUNT_DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Validates the per-machine settings. Invalid values are reported to `document` and replaced
/// with defaults.
pub(super) fn validate(raw: RawConfig, document: &mut Document) -> Config {
    check_member_id(raw.member.id.as_ref(), &raw.cluster, document);

    let agent_token_file = raw.agent_ca.as_ref().and_then(|ca| ca.token_file.clone());

    Config {
        directories: Arc::new(directories(&raw, document)),
        member_id: raw.member.id.map(|id| id.value),
        member_name: raw.member.name,
        data_dir: raw.data_dir.unwrap_or_else(|| DEFAULT_DATA_DIR.into()),
        listen: listen(raw.listen, document),
        http_input_tls: raw.http_input_tls.map(|tls| HttpInputTls {
            cert_file: tls.cert_file,
            key_file: tls.key_file,
            client_ca_file: tls.client_ca_file,
        }),
        tls: TlsFiles {
            ca: raw.tls.ca_file,
            certificate: raw.tls.cert_file,
            key: raw.tls.key_file,
        },
        cluster: cluster(raw.cluster, document),
        api: ApiSettings {
            tokens: tokens(raw.api.tokens, document),
            agent_token_file,
            admin_name: raw.api.admin_name,
            admin_password_file: raw.api.admin_password_file,
            proxy: api_proxy(raw.api.proxy, document),
        },
        ca_key_file: raw.tls.ca_key_file,
        agent_ca: raw.agent_ca.map(|ca| agent_ca(ca, document)),
        memory_limit: raw.memory_limit.map(|limit| memory_limit(limit, document)),
        notes: raw.notes,
        file_errors: Vec::new(),
        // Filled in by the caller.
        text: String::new(),
        key_hashes: document.key_hashes(),
        // Keep this field last because the initializers above add warnings.
        warnings: document.warnings(),
    }
}

fn directories(raw: &RawConfig, document: &Document) -> Directories {
    let data_dir = raw
        .data_dir
        .as_deref()
        .unwrap_or(Path::new(DEFAULT_DATA_DIR));
    Directories::new(raw.directories.clone(), data_dir, document)
}

/// Validates the shared settings. Invalid values are reported to `document` and replaced with
/// defaults.
pub(super) fn validate_shared(
    raw: RawSharedConfig,
    directories: &Directories,
    document: &mut Document,
) -> SharedConfig {
    // This comes first, because validating a section opens its files.
    let files = directories.confine(document);

    let source = document.part::<RawSharedConfig>();
    if source.text.len() > SHARED_BYTES_MAX {
        let message = format!(
            "the shared configuration is {} bytes, expected at most {SHARED_BYTES_MAX}",
            source.text.len()
        );
        document.error(&document.root(), message);
    }

    if let (Some(oidc), None) = (&raw.oidc, &raw.external_url) {
        let message = "`oidc` requires `external_url`, which the provider redirects to";
        document.error(&oidc.issuer_url, message);
    }

    // Receivers, time intervals and lists come first, because routes refer to them by name.
    let external_url = raw.external_url.map(|url| external_url(url, document));
    let custom_fields = http_input::custom_fields(&raw.http_input);
    let (receivers, names) = tiercel_notify::build(
        document,
        &raw.receivers,
        external_url.as_deref(),
        &custom_fields,
    );
    let receiver_names = ReceiverNames {
        names: names.iter().map(String::as_str).collect(),
        receivers: &receivers,
    };
    let time_intervals = parse_intervals(raw.time_intervals, document);
    let definitions = Definitions {
        receiver_names: &receiver_names,
        time_intervals,
        lists: raw.lists,
        custom_fields: &custom_fields,
    };

    let mut config = SharedConfig {
        policy: policy(raw.dedup, raw.rate_limit, document),
        agents_offline_after: document
            .in_range(
                raw.agents.offline_after,
                OFFLINE_AFTER_MIN..=WINDOW_MAX,
                OFFLINE_AFTER_DEFAULT,
            )
            .0,
        honor_hostnames: raw
            .agents
            .honor_hostnames
            .iter()
            .map(|name| name.as_str().into())
            .collect(),
        router: Router {
            root: root_route(raw.route, &definitions, document),
            inhibit_rules: raw
                .inhibit_rules
                .into_iter()
                .map(|rule| inhibit_rule(rule, &custom_fields, document))
                .collect(),
        },
        watchdog: raw
            .watchdog
            .map(|watchdog| self::watchdog(watchdog, &receiver_names, document)),
        clickhouse: clickhouse(&raw.history, &receivers, document),
        receivers,
        unused_receivers: Vec::new(),
        routing_warnings: Vec::new(),
        external_url,
        files,
        retention: retention(raw.history, document),
        backup_recipients: backup_recipients(raw.backup.as_ref(), document),
        backups: raw
            .backup
            .and_then(|backup| backup_schedule(backup, document)),
        oidc: raw.oidc.and_then(|oidc| self::oidc(oidc, document)),
        http_input: http_input::validate(raw.http_input, document),
        source,
        database: None,
        base_version: None,
        warnings: Vec::new(),
    };

    let reachability = Reachability::of(&config.router.root);
    for (key, receivers) in &reachability.blocking_routes {
        let message = format!(
            "`{key}` makes the later routes to `{}` unreachable",
            receivers.join("`, `")
        );
        let help = "set `continue: true` on this route, or move it below them";
        let route = document.root().child(key);
        document.warn(&route, message.clone(), help.to_owned());
        config.routing_warnings.push(message);
    }

    // `names` only lines up with `raw.receivers` if every receiver has a name. A missing name is
    // already an error, so the warnings about unused receivers can wait until it is fixed.
    if names.len() == raw.receivers.len() {
        for (name, entry) in names.into_iter().zip(&raw.receivers) {
            if is_unused(&name, &config, &reachability) {
                let message =
                    format!("receiver `{name}` gets no alerts because no route reaches it");
                let help = "add a route to it at the top of `route.routes`, or remove it";
                document.warn(&entry.child("name"), message.clone(), help.to_owned());
                config.routing_warnings.push(message);
                config.unused_receivers.push(name);
            }
        }
    }

    config.warnings = document.warnings();
    config
}

/// Archives bypass routing, so only notification receivers can be unused.
fn is_unused(receiver: &str, config: &SharedConfig, reachability: &Reachability) -> bool {
    let is_routed = reachability.receivers.contains(receiver);
    let is_watchdog = config
        .watchdog
        .as_ref()
        .is_some_and(|watchdog| &*watchdog.receiver == receiver);
    config.receivers.notifier(receiver).is_some() && !is_routed && !is_watchdog
}

fn agent_ca(raw: RawAgentCa, document: &mut Document) -> AgentCaSettings {
    let TimeSpan(renewal_grace) = document.in_range(
        raw.renewal_grace,
        ..=RENEWAL_GRACE_MAX,
        RENEWAL_GRACE_DEFAULT,
    );
    AgentCaSettings {
        files: KeyPairFiles {
            certificate: raw.cert_file,
            key: raw.key_file,
        },
        renewal_grace,
        kubernetes: raw.kubernetes.map(|raw| kubernetes(raw, document)),
    }
}

fn service_account(account: &Located<String>, document: &mut Document) -> ServiceAccount {
    let (namespace, name) = account.value.split_once('/').unwrap_or_default();
    if namespace.is_empty() || name.is_empty() {
        document.error(
            account,
            "expected NAMESPACE/NAME, such as tiercel/tiercel-agent",
        );
    }
    ServiceAccount {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    }
}

fn kubernetes(raw: RawKubernetes, document: &mut Document) -> KubernetesSettings {
    if let Some(cluster) = &raw.cluster
        && let Err(error) = check_cluster_name(&cluster.value)
    {
        document.error(cluster, error.to_string());
    }

    let service_account_file = |file| Path::new(SERVICE_ACCOUNT_DIRECTORY).join(file);
    KubernetesSettings {
        cluster: raw.cluster.map(|name| name.value).unwrap_or_default(),
        agent_account: service_account(&raw.service_account, document),
        audit_account: raw
            .audit_service_account
            .map(|account| service_account(&account, document)),
        api_server: HttpOptions {
            url: Some(raw.url.unwrap_or_else(|| KUBERNETES_URL_DEFAULT.to_owned())),
            ca_file: Some(
                raw.ca_file
                    .unwrap_or_else(|| service_account_file("ca.crt")),
            ),
            bearer_token_file: Some(
                raw.token_file
                    .unwrap_or_else(|| service_account_file("token")),
            ),
            ..HttpOptions::default()
        },
    }
}

fn external_url(url: Located<String>, document: &mut Document) -> String {
    if !["http://", "https://"]
        .iter()
        .any(|scheme| url.value.starts_with(scheme))
    {
        document.error(
            &url,
            "expected http://host[:port][/path] or https://host[:port][/path]",
        );
    }
    url.value
}

/// Checks that `member.id` is consistent with `cluster.members` and `cluster.join`.
fn check_member_id(id: Option<&Located<MemberId>>, cluster: &RawCluster, document: &mut Document) {
    match (id, cluster.members.first()) {
        (Some(id), _) if cluster.join.is_some() => {
            document.error(
                id,
                "a joining member gets its ID from the cluster; remove `member.id`",
            );
        }
        (Some(id), Some(_))
            if cluster
                .members
                .iter()
                .all(|member| member.value.id != id.value) =>
        {
            document.error(
                id,
                format!("member {} is not in `cluster.members`", id.value),
            );
        }
        (None, Some(first)) if cluster.join.is_none() => {
            document.error(
                first,
                "`member.id` is required with `cluster.members`; set it to this member's ID in \
                 the list",
            );
        }
        (_, _) => {}
    }
}

/// Resolves the listen addresses and reports any that are invalid or duplicated.
fn listen(raw: RawListen, document: &mut Document) -> Listen {
    let raw = [
        raw.ingest,
        raw.raft,
        raw.http_input,
        raw.api,
        raw.api_http,
        raw.metrics,
    ];

    // Same order as `raw`. An empty string disables a listener.
    let defaults = [
        "127.0.0.1:5050",
        "127.0.0.1:5051",
        "127.0.0.1:2801",
        "127.0.0.1:2802",
        "",
        "",
    ];

    let mut addresses = defaults.map(str::to_owned);
    for (effective, configured) in addresses.iter_mut().zip(&raw) {
        if let Some(address) = configured {
            effective.clone_from(&address.value);
        }
    }

    for address in raw.into_iter().flatten() {
        // With port 0, the OS picks a different port for each listener.
        let listeners = addresses.iter().filter(|other| **other == address.value);
        if !address.value.ends_with(":0") && listeners.count() > 1 {
            document.error(&address, "another listener has the same address");
        }

        self::validate_address(address, document);
    }

    let [ingest, raft, http_input, api, api_http, metrics] = addresses;
    Listen {
        ingest,
        raft,
        http_input,
        api,
        api_http: Some(api_http).filter(|address| !address.is_empty()),
        metrics: Some(metrics).filter(|address| !address.is_empty()),
    }
}

fn validate_address(address: Located<String>, document: &mut Document) -> String {
    if let Err(error) = check_address(&address.value) {
        document.error(&address, error.to_string());
    }
    address.value
}

/// Validates the `cluster` section and applies its defaults.
fn cluster(raw: RawCluster, document: &mut Document) -> Cluster {
    // Keep the source locations for the cross-field checks below.
    let interval_location = raw.heartbeat_interval.clone();
    let TimeSpan(interval) = document.in_range(
        raw.heartbeat_interval,
        DURATION_MIN..,
        HEARTBEAT_INTERVAL_DEFAULT,
    );

    let timeout = raw.election_timeout;
    let timeout_location = timeout.min.clone().or_else(|| timeout.max.clone());
    let TimeSpan(min) =
        document.in_range(timeout.min, DURATION_MIN.., ELECTION_TIMEOUT_MIN_DEFAULT);
    let TimeSpan(max) =
        document.in_range(timeout.max, DURATION_MIN.., ELECTION_TIMEOUT_MAX_DEFAULT);

    // The defaults are consistent with each other, so report conflicts at a key that the user set.
    if let Some(key) = &timeout_location
        && min >= max
    {
        document.error(
            key,
            "`min` must be less than `max`, or all members would start elections at the same time",
        );
    }
    if min < interval * HEARTBEATS_PER_ELECTION_MIN {
        let requirement =
            format!("must be at least {HEARTBEATS_PER_ELECTION_MIN} heartbeat intervals");
        if let Some(key) = &timeout_location {
            document.error(key, format!("`min` {requirement}"));
        } else if let Some(key) = &interval_location {
            document.error(
                key,
                format!("`election_timeout.min` is {min:?}, but {requirement}"),
            );
        }
    }

    Cluster {
        bootstrap: raw.bootstrap,
        join_token_file: raw.join.map(|join| join.token_file),
        config_file: raw.config_file,
        members: members(raw.members, document),
        heartbeat_interval: interval,
        election_timeout_min: min,
        election_timeout_max: max,
        checksum_interval: document
            .in_range(
                raw.checksum_interval,
                DURATION_MIN..,
                CHECKSUM_INTERVAL_DEFAULT,
            )
            .0,
    }
}

fn members(raw: Vec<Located<RawMember>>, document: &mut Document) -> BTreeMap<MemberId, Member> {
    let mut members = BTreeMap::new();
    for member in raw {
        if members.contains_key(&member.value.id) {
            document.error(
                &member,
                format!("member {} is listed twice", member.value.id),
            );
        }
        let RawMember { id, raft, ingest } = member.value;
        members.insert(
            id,
            Member::at(
                validate_address(raft, document),
                validate_address(ingest, document),
            ),
        );
    }
    members
}

fn policy(dedup: RawDedup, limit: RawRateLimit, document: &mut Document) -> Policy {
    Policy {
        dedup_window_ms: milliseconds(document.in_range(
            dedup.window,
            WINDOW_RANGE,
            DEDUP_WINDOW_DEFAULT,
        )),
        rule_rate_per_minute: document.in_range(limit.per_minute, 1.., RATE_LIMIT_DEFAULT),
        rule_burst: document.in_range(limit.burst, 1.., RATE_LIMIT_DEFAULT),
        summary_interval_ms: milliseconds(document.in_range(
            limit.summary_interval,
            WINDOW_RANGE,
            SUMMARY_INTERVAL_DEFAULT,
        )),
    }
}

struct ReceiverNames<'a> {
    /// The names of all receivers, including those with errors.
    names: Vec<&'a str>,
    receivers: &'a Receivers,
}

impl ReceiverNames<'_> {
    /// Returns the receiver name, reporting an error if the receiver doesn't exist or is an
    /// archive.
    fn resolve(&self, name: &Located<String>, document: &mut Document) -> Text {
        if !self.names.contains(&name.value.as_str()) {
            document.unknown_name(name, "receiver", &self.names);
        } else if self
            .receivers
            .archives()
            .any(|(archive, _)| archive == name.value)
        {
            let message = format!(
                "receiver `{}` is an archive, which bypasses routing and gets every alert; set \
                 `mode: notify` to route notifications to it",
                name.value
            );
            document.error(name, message);
        }
        name.value.as_str().into()
    }
}

/// Named definitions that routes can reference.
struct Definitions<'a> {
    receiver_names: &'a ReceiverNames<'a>,
    time_intervals: Vec<Arc<TimeInterval>>,
    lists: Lists,
    custom_fields: &'a CustomFields,
}

/// Route settings that child routes inherit.
#[derive(Debug, Clone)]
struct RouteSettings {
    receiver: Text,
    /// `None` sends each finding separately.
    group_by: Option<Vec<Text>>,
    group_wait: TimeSpan,
    group_interval: TimeSpan,
    repeat_interval: TimeSpan,
    /// `None` uses the receiver type's default.
    thread_by_incident: Option<bool>,
}

fn root_route(
    raw: Located<RawRoute>,
    definitions: &Definitions<'_>,
    document: &mut Document,
) -> Route {
    if raw.value.receiver.is_none() {
        document.error(&raw, "missing key `route.receiver`");
    }
    if let Some(condition) = raw.value.matchers.first().or(raw.value.condition.as_ref()) {
        document.error(
            condition,
            "the root route must match all alerts; move `matchers` and `condition` to a child \
             route under `routes`",
        );
    }

    let defaults = RouteSettings {
        receiver: Text::default(),
        group_by: None,
        group_wait: GROUP_WAIT_DEFAULT,
        group_interval: GROUP_INTERVAL_DEFAULT,
        repeat_interval: REPEAT_INTERVAL_DEFAULT,
        thread_by_incident: None,
    };
    route(raw, &defaults, 0, definitions, document)
}

/// Converts a route and its children. Unset values are inherited from `parent`.
fn route(
    raw: Located<RawRoute>,
    parent: &RouteSettings,
    depth: usize,
    definitions: &Definitions<'_>,
    document: &mut Document,
) -> Route {
    if depth > ROUTE_DEPTH_MAX {
        document.error(
            &raw,
            format!("routes are nested more than {ROUTE_DEPTH_MAX} levels deep"),
        );
        return Route::root(parent.receiver.clone(), Vec::new());
    }

    let raw = raw.value;
    let settings = RouteSettings {
        receiver: raw.receiver.map_or_else(
            || parent.receiver.clone(),
            |name| definitions.receiver_names.resolve(&name, document),
        ),
        group_by: match raw.group_by {
            None => parent.group_by.clone(),
            // As in Alertmanager, `...` groups by all labels, which effectively disables grouping.
            Some(labels) if labels.iter().any(|label| label.value == "...") => None,
            Some(names) => Some(labels(&names, definitions.custom_fields, document)),
        },
        group_wait: document.in_range(raw.group_wait, ..=WINDOW_MAX, parent.group_wait),
        group_interval: document.in_range(raw.group_interval, WINDOW_RANGE, parent.group_interval),
        repeat_interval: document.in_range(
            raw.repeat_interval,
            WINDOW_RANGE,
            parent.repeat_interval,
        ),
        thread_by_incident: raw.incidents.or(parent.thread_by_incident),
    };

    let children = raw
        .routes
        .into_iter()
        .map(|child| route(child, &settings, depth + 1, definitions, document))
        .collect();

    Route {
        matchers: read_matchers(&raw.matchers, definitions.custom_fields, document),
        condition: raw
            .condition
            .and_then(|text| condition(&text, &definitions.lists, document)),
        active_time_intervals: find_intervals(
            &raw.active_time_intervals,
            &definitions.time_intervals,
            document,
        ),
        mute_time_intervals: find_intervals(
            &raw.mute_time_intervals,
            &definitions.time_intervals,
            document,
        ),
        group_by: settings.group_by.map(|labels| GroupBy {
            labels,
            wait_ms: milliseconds(settings.group_wait),
            interval_ms: milliseconds(settings.group_interval),
            repeat_interval_ms: milliseconds(settings.repeat_interval),
        }),
        audience: audience(
            definitions.receiver_names.receivers,
            &settings.receiver,
            settings.thread_by_incident,
        ),
        wants_changes: definitions
            .receiver_names
            .receivers
            .may_want_changes(&settings.receiver),
        receiver: settings.receiver,
        continue_matching: raw.r#continue,
        children,
    }
}

/// By default, human-facing receivers get one thread per incident group.
fn audience(receivers: &Receivers, name: &str, thread_by_incident: Option<bool>) -> Audience {
    if !thread_by_incident.unwrap_or_else(|| receivers.is_human_facing(name)) {
        Audience::Integrations
    } else if receivers.can_raise_priority(name) {
        Audience::EscalatingPager
    } else {
        Audience::People
    }
}

/// Parses a route's condition.
fn condition(
    text: &Located<String>,
    lists: &Lists,
    document: &mut Document,
) -> Option<Arc<SearchCondition>> {
    // A line break in YAML can add a space to a regular expression.
    warn_about_folded_patterns(text, document);

    let condition = match SearchCondition::with_lists(&text.value, lists) {
        Ok(condition) => condition,
        Err(error) => {
            document.error_at(text, error.offset, error.message, error.hint);
            return None;
        }
    };

    if let Some(field) = condition
        .fields()
        .iter()
        .find(|field| POST_ROUTING_FIELDS.contains(&field.name()))
    {
        document.error(
            text,
            format!("`{}` is only available after routing", field.name()),
        );
        return None;
    }

    Some(Arc::new(condition))
}

/// Warns if YAML joined lines inside the quoted pattern of a `regex` operator.
fn warn_about_folded_patterns(text: &Located<String>, document: &mut Document) {
    for (position, operator) in text.value.match_indices("regex") {
        let (_, rest) = tiercel_alert::split_at_boundary(&text.value, position + operator.len());
        let pattern = rest.trim_start();
        let Some(quote @ ('"' | '\'')) = pattern.chars().next() else {
            continue;
        };

        // The pattern ends at the next unescaped quote.
        let mut quotes = pattern.match_indices(quote).skip(1);
        let is_escaped = |offset| tiercel_alert::truncate(pattern, offset).ends_with('\\');
        if let Some((end, _)) = quotes.find(|(end, _)| !is_escaped(*end)) {
            let start = text.value.len() - pattern.len();
            document.warn_if_folded(text, start..start + end + 1);
        }
    }
}

fn labels(
    names: &[Located<String>],
    custom_fields: &CustomFields,
    document: &mut Document,
) -> Vec<Text> {
    for name in names {
        check_label(name, &name.value, custom_fields, document);
    }
    names
        .iter()
        .map(|name| name.value.as_str().into())
        .collect()
}

fn inhibit_rule(
    raw: RawInhibitRule,
    custom_fields: &CustomFields,
    document: &mut Document,
) -> InhibitRule {
    for matchers in [&raw.source_matchers, &raw.target_matchers] {
        if matchers.value.is_empty() {
            document.error(matchers, "expected at least one matcher");
        }
    }

    InhibitRule {
        source: read_matchers(&raw.source_matchers.value, custom_fields, document),
        target: read_matchers(&raw.target_matchers.value, custom_fields, document),
        equal: labels(&raw.equal, custom_fields, document),
        equal_if_missing: raw.equal_if_missing,
        for_ms: milliseconds(document.in_range(
            raw.resolve_timeout,
            WINDOW_RANGE,
            RESOLVE_TIMEOUT_DEFAULT,
        )),
    }
}

fn memory_limit(limit: Located<ByteSize>, document: &mut Document) -> u64 {
    const MIN: ByteSize = ByteSize(128 << 20);
    document.in_range(Some(limit), MIN.., MIN).0
}

pub(super) fn retention(raw: RawHistory, document: &mut Document) -> Retention {
    let default = Retention::default();
    Retention {
        age_max: document
            .in_range(
                raw.retention_time,
                DURATION_MIN..,
                TimeSpan(default.age_max),
            )
            .0,
        bytes_max: raw
            .retention_size
            .map_or(default.bytes_max, |ByteSize(bytes)| bytes),
    }
}

fn clickhouse(
    raw: &RawHistory,
    receivers: &Receivers,
    document: &mut Document,
) -> Option<ClickHouseOptions> {
    let backend = raw
        .backend
        .as_ref()
        .filter(|backend| backend.value == RawBackend::ClickHouse)?;
    let Some(section) = &raw.clickhouse else {
        document.error(
            backend,
            "`history.clickhouse` is required and must include the ClickHouse URL",
        );
        return None;
    };

    // Only an unfiltered `clickhouse` receiver stores activity. An unavailable receiver could be
    // one, and has already been reported.
    let has_writer = receivers
        .archives()
        .any(|(_, archive)| archive.activity().is_some());
    if !has_writer && receivers.unavailable().next().is_none() {
        document.error(
            backend,
            "searches would miss alerts that aren't written to ClickHouse; add a `clickhouse` \
             receiver without `matchers`",
        );
    }

    if document.is_forbidden(section) {
        return None;
    }

    let (http, extra) = document.read_with_extra_keys::<HttpOptions>(section, &["table"])?;
    if let Err(OptionError { key, reason }) = http.client(&[]) {
        document.error_in(section, key, reason);
    }

    let table = extra
        .get("table")
        .and_then(|table| document.read(table))
        .unwrap_or_else(|| "falco".to_owned());
    Some(ClickHouseOptions { http, table })
}

fn backup_recipients(raw: Option<&RawBackup>, document: &mut Document) -> BackupRecipients {
    let mut recipients = BackupRecipients::default();
    for key in raw.iter().flat_map(|raw| &raw.recipients) {
        if let Err(error) = recipients.add(&key.value) {
            document.error(key, error.to_string());
        }
    }
    recipients
}

fn backup_schedule(raw: RawBackup, document: &mut Document) -> Option<BackupSchedule> {
    let has_schedule = raw.interval.is_some() || raw.keep.is_some() || raw.include_history;
    if has_schedule && raw.directory.is_none() {
        let section = document.root().child("backup");
        document.error(
            &section,
            "missing key `directory`, which scheduled backups require",
        );
    }
    let directory = raw
        .directory
        .filter(|directory| !document.is_forbidden(directory))?;

    let keep = raw.keep.map_or(BACKUPS_KEPT_DEFAULT, |text| {
        backup_retention(&text, document)
    });
    let TimeSpan(interval) =
        document.in_range(raw.interval, BACKUP_INTERVAL_MIN.., BACKUP_INTERVAL_DEFAULT);
    Some(BackupSchedule {
        interval,
        directory: directory.value,
        keep,
        include_history: raw.include_history,
    })
}

/// Parses `backup.keep`, which is either a count or a maximum age.
fn backup_retention(text: &Located<String>, document: &mut Document) -> BackupRetention {
    let keep = match text.value.parse() {
        Ok(0) => None,
        Ok(count) => Some(BackupRetention::Newest(count)),
        Err(_) => TimeSpan::try_from(text.value.clone())
            .ok()
            .map(|TimeSpan(age)| BackupRetention::MaxAge(age)),
    };

    keep.unwrap_or_else(|| {
        document.error(
            text,
            format!(
                "expected a number such as 14 or an age such as 30d, found `{}`",
                text.value
            ),
        );
        BACKUPS_KEPT_DEFAULT
    })
}

fn watchdog(raw: RawWatchdog, receivers: &ReceiverNames<'_>, document: &mut Document) -> Watchdog {
    let interval = document
        .in_range(
            raw.interval,
            WATCHDOG_INTERVAL_MIN..,
            WATCHDOG_INTERVAL_DEFAULT,
        )
        .0;
    Watchdog {
        receiver: receivers.resolve(&raw.receiver, document),
        interval,
    }
}

/// Converts the bearer tokens. Names must be unique because they identify authors in the audit log.
fn tokens(raw: Vec<RawToken>, document: &mut Document) -> Vec<ApiToken> {
    let mut tokens: Vec<ApiToken> = Vec::new();
    for RawToken {
        name,
        role,
        token_file,
    } in raw
    {
        if tokens.iter().any(|token| token.name == name.value) {
            document.error(&name, format!("token `{}` is listed twice", name.value));
        }
        tokens.push(ApiToken {
            name: name.value,
            role: client_role(role),
            token_file,
        });
    }
    tokens
}

fn client_role(raw: RawClientRole) -> ClientRole {
    match raw {
        RawClientRole::Viewer => ClientRole::Viewer,
        RawClientRole::Analyst => ClientRole::Analyst,
        RawClientRole::Responder => ClientRole::Responder,
        RawClientRole::Admin => ClientRole::Admin,
    }
}

/// Validates the single sign-on settings and applies their defaults. Returns `None` if they name a
/// forbidden file.
fn oidc(raw: RawOidc, document: &mut Document) -> Option<OidcSettings> {
    // TLS is the only guarantee that the ID token signing keys come from the provider.
    let issuer_url = raw.issuer_url.value.parse();
    if !issuer_url.is_ok_and(|url| is_confidential(&url)) {
        document.error(&raw.issuer_url, "expected an https URL");
    }

    for file in raw.ca_file.iter().chain(&raw.client_secret_file) {
        if document.is_forbidden(file) {
            return None;
        }
        if let Err(error) = read_secret(&file.value) {
            document.error(file, error.to_string());
        }
    }

    let roles = raw
        .roles
        .into_iter()
        .map(|role| oidc_role(role, document))
        .collect();
    Some(OidcSettings {
        name: raw.name.unwrap_or_else(|| "single sign-on".to_owned()),
        issuer_url: raw.issuer_url.value,
        ca_file: raw.ca_file.map(|file| file.value),
        client_id: raw.client_id,
        client_secret_file: raw.client_secret_file.map(|file| file.value),
        auth_method: raw.token_endpoint_auth_method,
        scopes: raw
            .scopes
            .unwrap_or_else(|| ["openid", "profile", "email"].map(str::to_owned).into()),
        user_claim: raw.user_claim,
        groups_claim: raw.groups_claim.unwrap_or_else(|| "groups".to_owned()),
        roles,
    })
}

fn oidc_role(raw: RawOidcRole, document: &mut Document) -> OidcRole {
    if let Some(scope) = &raw.scope
        && let Err(error) = SearchCondition::parse(&scope.value)
    {
        document.error(scope, error.message);
    }

    OidcRole {
        group: raw.group,
        access: Access {
            role: client_role(raw.role),
            scope: raw
                .scope
                .map_or_else(Text::default, |scope| scope.value.into()),
        },
    }
}

/// Parses the trusted proxy addresses. `user_header` requires at least one.
fn api_proxy(raw: RawApiProxy, document: &mut Document) -> ApiProxy {
    let RawApiProxy {
        addresses: raw_addresses,
        user_header,
    } = raw;

    let mut addresses = Vec::new();
    for text in &raw_addresses {
        match text
            .value
            .parse::<IpNet>()
            .or_else(|_| text.value.parse::<IpAddr>().map(IpNet::from))
        {
            Ok(network) => addresses.push(network),
            Err(_) => document.error(
                text,
                "expected an address such as 10.0.0.7 or a network such as 10.1.0.0/16",
            ),
        }
    }

    if let Some(header) = user_header.as_ref().filter(|_| raw_addresses.is_empty()) {
        document.error(
            header,
            "`api.proxy.addresses` is required because only trusted proxies may send this header",
        );
    }

    ApiProxy {
        addresses,
        user_header: user_header.map(|header| header.value),
    }
}

fn milliseconds(TimeSpan(duration): TimeSpan) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
