//! Converts the file as written to the configuration: applies defaults, and checks ranges and
//! names.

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
use tiercel_http_client::{HttpOptions, OptionError, is_confidential};
use tiercel_notify::{AlertTemplate, Receivers, check_label, read_matchers};
use tiercel_raft::{Member, NodeId, check_address};
use tiercel_state::{Access, GroupBy, InhibitRule, Policy, Route, Router, TimeInterval};
use tiercel_tls::ClientRole;

use crate::raw::{
    RawAgentCa, RawApiProxy, RawBackend, RawBackup, RawClientRole, RawCluster, RawConfig, RawDedup,
    RawHistory, RawInhibitRule, RawKubernetes, RawListen, RawMember, RawOidc, RawOidcRole,
    RawRateLimit, RawRoute, RawSharedConfig, RawToken, RawWatchdog,
};
use crate::time_intervals::{find_intervals, time_intervals};
use crate::{
    AgentCaSettings, ApiProxy, ApiSettings, ApiToken, BackupRetention, Cluster, Config,
    DEFAULT_DATA_DIR, HttpInputTls, KubernetesSettings, Listen, OidcRole, OidcSettings, Schedule,
    SharedConfig, TlsFiles, Watchdog,
};

const fn seconds(seconds: u64) -> TimeSpan {
    TimeSpan(Duration::from_secs(seconds))
}

const SHORTEST: TimeSpan = TimeSpan(Duration::from_millis(1));
/// Limit for windows and intervals. It bounds memory, because findings are kept for twice as long
/// as their window or interval.
const LONGEST: TimeSpan = seconds(24 * 3600);
const WINDOW_RANGE: RangeInclusive<TimeSpan> = SHORTEST..=LONGEST;

/// The defaults of heartbeat and election timeout are long, because an unnecessary election costs
/// more than a late one: a slow fsync or a busy machine must not cause one.
const HEARTBEAT_INTERVAL_DEFAULT: TimeSpan = TimeSpan(Duration::from_millis(250));
/// The default must be well above the leader's lease, which is half of the longest election
/// timeout. A vote needs the time in between to reach two disks, before another node becomes a
/// candidate.
const ELECTION_TIMEOUT_MIN_DEFAULT: TimeSpan = seconds(2);
const ELECTION_TIMEOUT_MAX_DEFAULT: TimeSpan = seconds(3);
/// An election timeout must outlast some lost heartbeats.
const HEARTBEATS_PER_ELECTION_MIN: u32 = 3;
/// A checksum reads a copy of the state: the cost is not noticeable at this interval.
const CHECKSUM_INTERVAL_DEFAULT: TimeSpan = seconds(300);

/// Limit for the sections that all members share. Each member keeps ten versions in memory, and a
/// version is one entry of the log. The limit is half of the largest body that the API accepts,
/// because the API gets the whole file as JSON.
const SHARED_BYTES_MAX: usize = 128 << 10;

const DEDUP_WINDOW_DEFAULT: TimeSpan = seconds(300);
const RATE_LIMIT_DEFAULT: u32 = 60;
const SUMMARY_INTERVAL_DEFAULT: TimeSpan = seconds(60);

const OFFLINE_AFTER_DEFAULT: TimeSpan = seconds(60);
/// A healthy agent can be silent for 45 seconds: 10 between heartbeats, 25 to notice that its
/// aggregator has failed, and 10 to try a second failed aggregator.
const OFFLINE_AFTER_MIN: TimeSpan = seconds(45);

/// The first finding of a group is sent at once, because every delay helps an attacker.
const GROUP_WAIT_DEFAULT: TimeSpan = seconds(0);
const GROUP_INTERVAL_DEFAULT: TimeSpan = seconds(300);
const REPEAT_INTERVAL_DEFAULT: TimeSpan = seconds(4 * 3600);
const ROUTE_DEPTH_MAX: usize = 16;
/// Properties that an alert gets only after routing, so that conditions of routes cannot test them.
const ROUTING_RESULTS: [&str; 3] = ["outcome", "notified", "fingerprint"];
const RESOLVE_TIMEOUT_DEFAULT: TimeSpan = seconds(300);

/// Each backup needs memory for a copy of the whole state.
const BACKUP_INTERVAL_MIN: TimeSpan = seconds(60);
const BACKUP_INTERVAL_DEFAULT: TimeSpan = seconds(24 * 3600);
const BACKUPS_KEPT_DEFAULT: BackupRetention = BackupRetention::Newest(14);

/// The watchdog checks every second whether a notification is due.
const WATCHDOG_INTERVAL_MIN: TimeSpan = seconds(1);
const WATCHDOG_INTERVAL_DEFAULT: TimeSpan = seconds(60);

/// Limit for `agent_ca.renewal_grace`. It must be shorter than the time for which the state
/// remembers removed agents, so that a removed agent cannot renew its certificate.
const RENEWAL_GRACE_MAX: TimeSpan = seconds(365 * 24 * 3600);
const RENEWAL_GRACE_DEFAULT: TimeSpan = seconds(90 * 24 * 3600);

const KUBERNETES_URL_DEFAULT: &str = "https://kubernetes.default.svc";
const SERVICE_ACCOUNT_DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Checks the sections of this node. Errors are reported to `document`, and an invalid value is
/// replaced by its default.
pub(super) fn validate(raw: RawConfig, shared: SharedConfig, document: &mut Document) -> Config {
    check_node_id(raw.member.id.as_ref(), &raw.cluster, document);

    let agent_token_file = raw.agent_ca.as_ref().and_then(|ca| ca.token_file.clone());

    Config {
        node_id: raw.member.id.map(|id| id.value),
        node_name: raw.member.name,
        data_dir: raw.data_dir.unwrap_or_else(|| DEFAULT_DATA_DIR.into()),
        listen: listen(raw.listen, document),
        http_input_tls: raw.http_input.tls.map(|tls| HttpInputTls {
            cert_file: tls.cert_file,
            key_file: tls.key_file,
            client_ca_file: tls.client_ca_file,
        }),
        custom_fields: raw.http_input.custom_fields,
        custom_tags: raw.http_input.custom_tags,
        templated_fields: templated_fields(raw.http_input.templated_fields, document),
        bracket_replacer: raw.http_input.bracket_replacer,
        http_input_token_file: raw.http_input.token_file,
        http_input_redactor: raw
            .http_input
            .redaction
            .compile_patterns(tiercel_alert::SecretPattern::new, document)
            .map(|patterns| tiercel_alert::Redactor { patterns }),
        tls: TlsFiles {
            ca: raw.tls.ca_file,
            certificate: raw.tls.cert_file,
            key: raw.tls.key_file,
        },
        cluster: cluster(raw.cluster, document),
        clickhouse: clickhouse(&raw.history, document),
        retention: retention(raw.history, document),
        backups: raw.backup.map(|backup| schedule(backup, document)),
        api: ApiSettings {
            tokens: tokens(raw.api.tokens, document),
            agent_token_file,
            admin_name: raw.api.admin_name,
            admin_password_file: raw.api.admin_password_file,
            proxy: api_proxy(raw.api.proxy, document),
            oidc: raw.api.oidc.map(|oidc| self::oidc(oidc, document)),
        },
        ca_key_file: raw.tls.ca_key_file,
        agent_ca: raw.agent_ca.map(|ca| agent_ca(ca, document)),
        notes: raw.notes,
        file_errors: Vec::new(),
        // The caller fills in the text of the file.
        text: String::new(),
        shared: Arc::new(shared),
        // The keys of the sections of this node, by which a reload finds out what has changed.
        keys: document.part::<RawConfig>().keys,
        // This field must be the last, because the lines above add the warnings to the document.
        warnings: document.warnings(),
    }
}

/// Checks the sections that all members share. Errors are reported to `document`, and an invalid
/// value is replaced by its default.
pub(super) fn validate_shared(raw: RawSharedConfig, document: &mut Document) -> SharedConfig {
    // `source` has the text and the keys of the shared sections, without the rest of the file.
    let source = document.part::<RawSharedConfig>();
    if source.text.len() > SHARED_BYTES_MAX {
        let message = format!(
            "the sections that all members share have {} bytes, expected at most {SHARED_BYTES_MAX}",
            source.text.len()
        );
        document.error(&document.root(), message);
    }

    // Receivers, time intervals and lists come first, because routes refer to them by name.
    let external_url = raw.external_url.map(|url| external_url(url, document));
    let (receivers, names) =
        tiercel_notify::build(document, &raw.receivers, external_url.as_deref());
    let receiver_names = ReceiverNames {
        names: names.iter().map(String::as_str).collect(),
        receivers: &receivers,
    };
    let time_intervals = time_intervals(raw.time_intervals, document);
    let definitions = Definitions {
        receivers: &receiver_names,
        time_intervals,
        lists: raw.lists,
    };

    let mut config = SharedConfig {
        policy: policy(raw.dedup, raw.rate_limit, document),
        // `in_range` takes the configured value, the permitted range and the default.
        agents_offline_after: document
            .in_range(
                raw.agents.offline_after,
                OFFLINE_AFTER_MIN..=LONGEST,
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
                .map(|rule| inhibit_rule(rule, document))
                .collect(),
        },
        watchdog: raw
            .watchdog
            .map(|watchdog| self::watchdog(watchdog, &receiver_names, document)),
        receivers,
        unused_receivers: Vec::new(),
        external_url,
        source,
    };

    // The loop pairs `names` with the entries, which works only if every entry has a name. An entry
    // without a name is an error anyway, so the warnings can wait until it is corrected.
    if names.len() == raw.receivers.len() {
        for (name, entry) in names.into_iter().zip(&raw.receivers) {
            if is_unused(&name, &config) {
                document.warn(
                    &entry.child("name"),
                    format!("no route uses the receiver `{name}`, so it gets no alerts"),
                    "name it in `route.receiver` or in one of `route.routes`".to_owned(),
                );
                config.unused_receivers.push(name);
            }
        }
    }
    config
}

/// Archives need no route, so only a notifying receiver can be unused.
fn is_unused(receiver: &str, config: &SharedConfig) -> bool {
    let routes = config.router.root.all();
    let is_routed = routes.iter().any(|(_, route)| &*route.receiver == receiver);
    let is_watchdog = config
        .watchdog
        .as_ref()
        .is_some_and(|watchdog| &*watchdog.receiver == receiver);
    config.receivers.get(receiver).is_some() && !is_routed && !is_watchdog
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

fn kubernetes(raw: RawKubernetes, document: &mut Document) -> KubernetesSettings {
    let account = &raw.service_account;
    let (namespace, name) = account.value.split_once('/').unwrap_or_default();
    if namespace.is_empty() || name.is_empty() {
        document.error(
            account,
            "expected NAMESPACE/NAME, such as tiercel/tiercel-agent",
        );
    }

    let of_this_pod = |file| Path::new(SERVICE_ACCOUNT_DIRECTORY).join(file);
    KubernetesSettings {
        agent_user: format!("system:serviceaccount:{namespace}:{name}"),
        api_server: HttpOptions {
            url: Some(raw.url.unwrap_or_else(|| KUBERNETES_URL_DEFAULT.to_owned())),
            ca_file: Some(raw.ca_file.unwrap_or_else(|| of_this_pod("ca.crt"))),
            bearer_token_file: Some(raw.token_file.unwrap_or_else(|| of_this_pod("token"))),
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

/// Checks that `member.id` fits `cluster.members` and `cluster.join`.
fn check_node_id(id: Option<&Located<NodeId>>, cluster: &RawCluster, document: &mut Document) {
    match (id, cluster.members.first()) {
        (Some(id), _) if cluster.join.is_some() => {
            document.error(
                id,
                "a member that joins receives its ID from the cluster; remove `member.id`",
            );
        }
        (Some(id), Some(_))
            if cluster
                .members
                .iter()
                .all(|member| member.value.id != id.value) =>
        {
            document.error(id, format!("node {} is not in `cluster.members`", id.value));
        }
        (None, Some(first)) if cluster.join.is_none() => {
            document.error(
                first,
                "`member.id` is required with `cluster.members`: the ID of this member in the list",
            );
        }
        (_, _) => {}
    }
}

/// Returns the addresses of the listeners, and reports invalid and duplicate ones to `document`.
fn listen(raw: RawListen, document: &mut Document) -> Listen {
    let raw = [raw.ingest, raw.raft, raw.http_input, raw.api, raw.api_http];

    // The defaults have the order of `raw`. The empty text means that `api_http` is off.
    let defaults = [
        "127.0.0.1:5050",
        "127.0.0.1:5051",
        "127.0.0.1:2801",
        "127.0.0.1:2802",
        "",
    ];

    let mut addresses = defaults.map(str::to_owned);
    for (used, configured) in addresses.iter_mut().zip(&raw) {
        if let Some(address) = configured {
            used.clone_from(&address.value);
        }
    }

    for address in raw.into_iter().flatten() {
        // With port 0, the system chooses another port for each listener.
        let listeners = addresses.iter().filter(|used| **used == address.value);
        if !address.value.ends_with(":0") && listeners.count() > 1 {
            document.error(&address, "another listener has the same address");
        }

        // This reports an address that is not host:port. Its result is not needed.
        self::address(address, document);
    }

    let [ingest, raft, http_input, api, api_http] = addresses;
    Listen {
        ingest,
        raft,
        http_input,
        api,
        api_http: Some(api_http).filter(|address| !address.is_empty()),
    }
}

fn address(address: Located<String>, document: &mut Document) -> String {
    if let Err(error) = check_address(&address.value) {
        document.error(&address, error.to_string());
    }
    address.value
}

fn templated_fields(
    raw: BTreeMap<String, Located<String>>,
    document: &mut Document,
) -> Vec<(Text, Arc<AlertTemplate>)> {
    let mut fields = Vec::new();
    for (name, source) in raw {
        match AlertTemplate::compile(&source.value) {
            Ok(template) => fields.push((name.into(), Arc::new(template))),
            Err(error) => document.error(&source, error.to_string()),
        }
    }
    fields
}

/// Checks the section `cluster`, and fills in its defaults. Errors are reported to `document`.
fn cluster(raw: RawCluster, document: &mut Document) -> Cluster {
    // `in_range` takes the configured value, the permitted range and the default. The `_key`
    // variables keep the place of a configured value in the file, for later errors.
    let interval_key = raw.heartbeat_interval.clone();
    let TimeSpan(interval) = document.in_range(
        raw.heartbeat_interval,
        SHORTEST..,
        HEARTBEAT_INTERVAL_DEFAULT,
    );

    let timeout = raw.election_timeout;
    let timeout_key = timeout.min.clone().or_else(|| timeout.max.clone());
    let TimeSpan(min) = document.in_range(timeout.min, SHORTEST.., ELECTION_TIMEOUT_MIN_DEFAULT);
    let TimeSpan(max) = document.in_range(timeout.max, SHORTEST.., ELECTION_TIMEOUT_MAX_DEFAULT);

    // The defaults agree with each other, so an error is shown at a key that is configured.
    if let Some(key) = &timeout_key
        && min >= max
    {
        document.error(
            key,
            "`min` must be below `max`, or all nodes become candidates at the same time",
        );
    }
    if min < interval * HEARTBEATS_PER_ELECTION_MIN {
        let requirement =
            format!("must be at least {HEARTBEATS_PER_ELECTION_MIN} heartbeat intervals");
        if let Some(key) = &timeout_key {
            document.error(key, format!("`min` {requirement}"));
        } else if let Some(key) = &interval_key {
            document.error(
                key,
                format!("`election_timeout.min` is {min:?}, but {requirement}"),
            );
        }
    }

    Cluster {
        bootstrap: raw.bootstrap,
        join_token_file: raw.join.map(|join| join.token_file),
        members: members(raw.members, document),
        heartbeat_interval: interval,
        election_timeout_min: min,
        election_timeout_max: max,
        checksum_interval: document
            .in_range(raw.checksum_interval, SHORTEST.., CHECKSUM_INTERVAL_DEFAULT)
            .0,
    }
}

fn members(raw: Vec<Located<RawMember>>, document: &mut Document) -> BTreeMap<NodeId, Member> {
    let mut members = BTreeMap::new();
    for member in raw {
        if members.contains_key(&member.value.id) {
            document.error(&member, format!("node {} is listed twice", member.value.id));
        }
        let RawMember { id, raft, ingest } = member.value;
        members.insert(
            id,
            Member::at(address(raft, document), address(ingest, document)),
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
    /// Checks that a receiver exists and sends notifications.
    fn find(&self, name: &Located<String>, document: &mut Document) -> Text {
        if !self.names.contains(&name.value.as_str()) {
            document.unknown_name(name, "receiver", &self.names);
        } else if self
            .receivers
            .archives()
            .any(|(archive, _)| archive == name.value)
        {
            let message = format!(
                "receiver `{}` is an archive, which gets every alert without a route; for notifications, set `mode: notify`",
                name.value
            );
            document.error(name, message);
        }
        name.value.as_str().into()
    }
}

/// What routes refer to by name.
struct Definitions<'a> {
    receivers: &'a ReceiverNames<'a>,
    time_intervals: Vec<Arc<TimeInterval>>,
    lists: Lists,
}

/// Settings of a route that its children inherit.
#[derive(Debug, Clone)]
struct Inherited {
    receiver: Text,
    /// The labels of `group_by`. With `None`, each finding is sent alone.
    labels: Option<Vec<Text>>,
    wait: TimeSpan,
    interval: TimeSpan,
    repeat: TimeSpan,
    /// Whether an incident is one thread. With `None`, that depends on the kind of the receiver.
    incidents: Option<bool>,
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
            "the top route must match all alerts; move `matchers` and `condition` to a child in `routes`",
        );
    }

    let defaults = Inherited {
        receiver: Text::default(),
        labels: None,
        wait: GROUP_WAIT_DEFAULT,
        interval: GROUP_INTERVAL_DEFAULT,
        repeat: REPEAT_INTERVAL_DEFAULT,
        incidents: None,
    };
    route(raw, &defaults, 0, definitions, document)
}

/// Converts a route and its children. Settings that the route does not have are those of `parent`.
fn route(
    raw: Located<RawRoute>,
    parent: &Inherited,
    depth: usize,
    definitions: &Definitions<'_>,
    document: &mut Document,
) -> Route {
    if depth > ROUTE_DEPTH_MAX {
        document.error(
            &raw,
            format!("routes are nested more than {ROUTE_DEPTH_MAX} deep"),
        );
        return Route::root(parent.receiver.clone(), Vec::new());
    }

    let raw = raw.value;
    let own = Inherited {
        receiver: raw.receiver.map_or_else(
            || parent.receiver.clone(),
            |name| definitions.receivers.find(&name, document),
        ),
        labels: match raw.group_by {
            None => parent.labels.clone(),
            // As in Alertmanager, `...` groups by all labels. Each finding is then a group of its
            // own, so grouping is turned off.
            Some(labels) if labels.iter().any(|label| label.value == "...") => None,
            Some(names) => Some(labels(&names, document)),
        },
        // The last argument of `in_range` is the value to use if the route has none.
        wait: document.in_range(raw.group_wait, ..=LONGEST, parent.wait),
        interval: document.in_range(raw.group_interval, WINDOW_RANGE, parent.interval),
        repeat: document.in_range(raw.repeat_interval, WINDOW_RANGE, parent.repeat),
        incidents: raw.incidents.or(parent.incidents),
    };

    let children = raw
        .routes
        .into_iter()
        .map(|child| route(child, &own, depth + 1, definitions, document))
        .collect();

    Route {
        matchers: read_matchers(&raw.matchers, document),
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
        group_by: own.labels.map(|labels| GroupBy {
            labels,
            wait_ms: milliseconds(own.wait),
            interval_ms: milliseconds(own.interval),
            repeat_interval_ms: milliseconds(own.repeat),
        }),
        // By default, receivers that people read get one thread for each incident.
        incidents: own
            .incidents
            .unwrap_or_else(|| definitions.receivers.receivers.is_for_people(&own.receiver)),
        receiver: own.receiver,
        continue_matching: raw.r#continue,
        children,
    }
}

/// Parses the condition of a route.
fn condition(
    text: &Located<String>,
    lists: &Lists,
    document: &mut Document,
) -> Option<Arc<SearchCondition>> {
    // A line break in YAML can add a space to a regular expression.
    warn_of_folded_patterns(text, document);

    let condition = match SearchCondition::with_lists(&text.value, lists) {
        Ok(condition) => condition,
        Err(error) => {
            document.error_at(text, error.offset, error.message, error.hint);
            return None;
        }
    };

    // A route cannot depend on the results of routing, such as the outcome of the alert.
    if let Some(field) = condition
        .fields()
        .iter()
        .find(|field| ROUTING_RESULTS.contains(&field.name()))
    {
        document.error(
            text,
            format!("`{}` is known only after routing", field.name()),
        );
        return None;
    }

    Some(Arc::new(condition))
}

/// Warns if YAML has joined lines within the quoted pattern after an operator `regex`.
fn warn_of_folded_patterns(text: &Located<String>, document: &mut Document) {
    for (position, operator) in text.value.match_indices("regex") {
        let pattern = text.value[position + operator.len()..].trim_start();
        let Some(quote @ ('"' | '\'')) = pattern.chars().next() else {
            continue;
        };

        // The pattern ends at the next quote that is not escaped.
        let mut quotes = pattern.match_indices(quote).skip(1);
        if let Some((end, _)) = quotes.find(|(end, _)| !pattern[..*end].ends_with('\\')) {
            let start = text.value.len() - pattern.len();
            document.warn_of_folding(text, start..start + end + 1);
        }
    }
}

fn labels(names: &[Located<String>], document: &mut Document) -> Vec<Text> {
    for name in names {
        check_label(name, &name.value, document);
    }
    names
        .iter()
        .map(|name| name.value.as_str().into())
        .collect()
}

fn inhibit_rule(raw: RawInhibitRule, document: &mut Document) -> InhibitRule {
    for matchers in [&raw.source_matchers, &raw.target_matchers] {
        if matchers.value.is_empty() {
            document.error(matchers, "expected at least one matcher");
        }
    }

    InhibitRule {
        source: read_matchers(&raw.source_matchers.value, document),
        target: read_matchers(&raw.target_matchers.value, document),
        equal: labels(&raw.equal, document),
        equal_if_missing: raw.equal_if_missing,
        for_ms: milliseconds(document.in_range(
            raw.resolve_timeout,
            WINDOW_RANGE,
            RESOLVE_TIMEOUT_DEFAULT,
        )),
    }
}

fn retention(raw: RawHistory, document: &mut Document) -> Retention {
    let default = Retention::default();
    Retention {
        age_max: document
            .in_range(raw.retention_time, SHORTEST.., TimeSpan(default.age_max))
            .0,
        bytes_max: raw
            .retention_size
            .map_or(default.bytes_max, |ByteSize(bytes)| bytes),
    }
}

fn clickhouse(raw: &RawHistory, document: &mut Document) -> Option<ClickHouseOptions> {
    let backend = raw
        .backend
        .as_ref()
        .filter(|backend| backend.value == RawBackend::ClickHouse)?;
    let Some(section) = &raw.clickhouse else {
        document.error(
            backend,
            "`history.clickhouse` is required, with the URL of ClickHouse",
        );
        return None;
    };

    let (http, given) = document.read_with_further_keys::<HttpOptions>(section, &["table"])?;
    if let Err(OptionError { key, reason }) = http.client(&[]) {
        document.error_in(section, key, reason);
    }

    let table = given
        .get("table")
        .and_then(|table| document.read(table))
        .unwrap_or_else(|| "falco".to_owned());
    Some(ClickHouseOptions { http, table })
}

fn schedule(raw: RawBackup, document: &mut Document) -> Schedule {
    let keep = raw.keep.map_or(BACKUPS_KEPT_DEFAULT, |text| {
        backup_retention(&text, document)
    });
    let TimeSpan(interval) =
        document.in_range(raw.interval, BACKUP_INTERVAL_MIN.., BACKUP_INTERVAL_DEFAULT);
    Schedule {
        interval,
        directory: raw.directory,
        keep,
        include_history: raw.include_history,
    }
}

/// Parses `backup.keep`, which is a number of backups or their maximum age.
fn backup_retention(text: &Located<String>, document: &mut Document) -> BackupRetention {
    let keep = match text.value.parse() {
        Ok(0) => None,
        Ok(count) => Some(BackupRetention::Newest(count)),
        Err(_) => TimeSpan::try_from(text.value.clone())
            .ok()
            .map(|TimeSpan(age)| BackupRetention::For(age)),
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
        receiver: receivers.find(&raw.receiver, document),
        interval,
    }
}

/// Converts the bearer tokens. Their names must differ, because they identify authors in the audit
/// log.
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

/// Checks the settings for single sign-on, and fills in their defaults.
fn oidc(raw: RawOidc, document: &mut Document) -> OidcSettings {
    // Only TLS proves that the keys for ID tokens come from the provider.
    let issuer_url = raw.issuer_url.value.parse();
    if !issuer_url.is_ok_and(|url| is_confidential(&url)) {
        document.error(&raw.issuer_url, "expected an https URL");
    }

    let roles = raw
        .roles
        .into_iter()
        .map(|role| oidc_role(role, document))
        .collect();
    OidcSettings {
        name: raw.name.unwrap_or_else(|| "single sign-on".to_owned()),
        issuer_url: raw.issuer_url.value,
        ca_file: raw.ca_file,
        client_id: raw.client_id,
        client_secret_file: raw.client_secret_file,
        scopes: raw
            .scopes
            .unwrap_or_else(|| ["openid", "profile", "email"].map(str::to_owned).into()),
        user_claim: raw.user_claim,
        groups_claim: raw.groups_claim.unwrap_or_else(|| "groups".to_owned()),
        roles,
    }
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

/// Parses the addresses of the trusted proxies, and checks that `user_header` is not set without
/// any.
fn api_proxy(raw: RawApiProxy, document: &mut Document) -> ApiProxy {
    let RawApiProxy {
        addresses: texts,
        user_header,
    } = raw;

    let mut addresses = Vec::new();
    for text in &texts {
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

    if let Some(header) = user_header.as_ref().filter(|_| texts.is_empty()) {
        document.error(
            header,
            "`api.proxy.addresses` is required: only these proxies can send the header",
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
