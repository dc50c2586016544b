//! Differential tests: the local history, ClickHouse and the rule engine must all match the same
//! alerts.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command};
use std::thread::sleep;
use std::time::Duration;

use prost::Message as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Map, Value, json};
use tiercel_alert::{Alert, Fingerprint, Priority, ProcessSummary, Timestamp};
use tiercel_detection::FieldMap;
use tiercel_detection::condition::{Condition, DEPTH_MAX};
use tiercel_detection::field::{ArgumentRule, FieldFlags, FieldId, FieldRef, FieldType};
use tiercel_detection::search::{SearchCondition, quote};
use tiercel_http_client::{HttpOptions, Method, Url};
use tiercel_proto::v1;
use tiercel_state::UnixMillis;
use tokio::runtime::Runtime;

use crate::backend::counts::HOUR_MS;
use crate::store::Store;
use crate::tests::{agent, alert_id, new_row, store_with};
use crate::{
    Backend, ClickHouse, ClickHouseOptions, FacetQuery, Filter, HistoryAlert, ProcessFilter, Query,
};

const ALERTS: u64 = 80;

/// Fields that take an argument. The other fields under test come from the field catalog.
const FIELDS_WITH_ARGUMENT: [&str; 5] = [
    "proc.aname[2]",
    "evt.arg.flags",
    "k8s.pod.label.app",
    "proc.env[PATH]",
    "evt.arg[1]",
];

/// Strings with special meaning in SQL, patterns or request encodings.
const INJECTION_STRINGS: [&str; 5] = [
    "' OR 1=1 -- ",
    "100%_\\",
    "(a|b)*[c]$",
    "tab\tnew\nline\r",
    "{p0:String}",
];

/// Conditions that the rule engine doesn't support.
const SEARCH_ONLY_CONDITIONS: [&str; 40] = [
    "rule = \"It's 100%_ sure\"",
    "rule iglob 'IT?S*'",
    "rule glob \"*[s%]ure\"",
    "rule regex \".*[a-z] shell\"",
    "rule != \"A shell\" and source = syscall",
    "priority <= warning",
    "priority < warning",
    "priority = notice",
    "priority != notice",
    "priority in (notice, error) and not priority = error",
    "hostname in (web-1, web-2)",
    "hostname startswith web- and hostname != web-1",
    "tags = T1003",
    "tags != T1003",
    "tags in (T1003, container)",
    "tags intersects (T1003, x)",
    "tactic = execution",
    "not tactic exists",
    "output startswith \"It's\"",
    "output contains Notice",
    "outcome = notified",
    "outcome in (duplicate, rate_limited)",
    "notified = pager",
    "notified != pager",
    "fingerprint endswith 1",
    "status exists",
    "not assignee = ada",
    "shadow",
    "\"SHADOW\" and not \"etc\"",
    "\"é\"",
    "\"' or 1=1\"",
    "\"100%_\\x5c\"",
    "\"(a|b)*[c]$\"",
    "\"tab\tnew\"",
    "\"{p0:string}\"",
    "\"web-1\" or container",
    "T1003 and (proc.pid > 0 or shadow)",
    "my.text = 'x' or my.text = 7",
    "my.number > 5",
    "my.number <= 5 and my.text exists",
];

fn fields() -> Vec<FieldRef> {
    let unusable = [
        FieldFlags::HIDDEN,
        FieldFlags::CONDITION_ONLY,
        FieldFlags::OUTPUT_ONLY,
    ];
    // The oracle would see a different alert: `FieldMap` fills in the first two from other fields,
    // and a search also finds ancestors in the alert's process list.
    let derived = [
        FieldId::ProcRealName,
        FieldId::ProcProgram,
        FieldId::ProcAname,
    ];
    let is_usable = |id: &FieldId| {
        let field = id.field();
        field.argument != ArgumentRule::Required
            && !derived.contains(id)
            && !unusable.iter().any(|flag| field.flags.has(*flag))
    };
    let plain = FieldId::all().filter(is_usable).map(FieldRef::plain);
    plain
        .chain(FIELDS_WITH_ARGUMENT.map(|name| FieldRef::parse(name).unwrap()))
        .collect()
}

/// Returns sample values for a field, for use in both alerts and conditions.
fn values(field: &FieldRef) -> Vec<Value> {
    if matches!(field.id, FieldId::EvtType | FieldId::SyscallType) {
        return vec![json!("openat"), json!("execve")];
    }
    match field.value_type().unwrap() {
        FieldType::Text | FieldType::Dynamic | FieldType::Bytes => {
            ["sh", "/etc/shadow", "", "a b", "é", "10"]
                .into_iter()
                .chain(INJECTION_STRINGS)
                .map(|text| json!(text))
                .collect()
        }
        FieldType::Signed => vec![json!(-1), json!(0), json!(42)],
        FieldType::Unsigned
        | FieldType::AbsoluteTime
        | FieldType::RelativeTime
        | FieldType::Double
        | FieldType::Port => vec![json!(0), json!(42), json!(443)],
        FieldType::Bool => vec![json!(true), json!(false)],
        FieldType::Address | FieldType::Network => vec![json!("10.0.0.1"), json!("::1")],
    }
}

fn literal(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), quote)
}

/// Generates a random condition on `field`, retrying until one compiles.
fn random_condition(field: &FieldRef, rng: &mut StdRng) -> String {
    const OPERATORS: [&str; 12] = [
        "=",
        "!=",
        "<",
        "<=",
        ">",
        ">=",
        "contains",
        "icontains",
        "startswith",
        "endswith",
        "glob",
        "iglob",
    ];
    let values = values(field);
    loop {
        let (first, second) = (
            literal(values.choose(rng).unwrap()),
            literal(values.choose(rng).unwrap()),
        );

        let test = match rng.random_range(0..8 + OPERATORS.len()) {
            0 => format!("in ({first}, {second})"),
            1 => format!("intersects ({first}, {second})"),
            2 => format!("regex {first}"),
            3 => format!("pmatch ({first}, {second})"),
            4 => format!("= anyof ({first}, {second})"),
            5 => format!("contains allof ({first}, {second})"),
            6 => format!("startswith oneof ({first}, {second})"),
            7 => "exists".to_owned(),
            other => format!("{} {first}", OPERATORS[other - 8]),
        };
        let condition = format!("{field} {test}");
        if Condition::compile(&condition, DEPTH_MAX).is_ok() {
            return condition;
        }
    }
}

/// A ClickHouse test server, backed by chDB.
struct Server {
    process: Child,
    runtime: Runtime,
    http: HttpOptions,
}

impl Server {
    /// Starts the server. If chDB isn't installed, skips the test and returns `None`.
    fn start() -> Option<Self> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let has_chdb = |python: &String| {
            Command::new(python)
                .args(["-c", "import chdb"])
                .output()
                .is_ok_and(|output| output.status.success())
        };
        let installed = root.join("../../.tools/bin/python3").display().to_string();
        let Some(python) = [installed, "python3".to_owned()].into_iter().find(has_chdb) else {
            tiercel_skip::skip("chdb is not installed; run `make setup`");
            return None;
        };
        let port = tiercel_ports::free_address().unwrap().port();
        let script = root.join("src/clickhouse/server.py");
        let mut process = Command::new(python)
            .arg(script)
            .arg(port.to_string())
            .spawn()
            .unwrap();
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            assert!(process.try_wait().unwrap().is_none(), "the server exited");
            sleep(Duration::from_millis(20));
        }
        let url = Some(format!("http://127.0.0.1:{port}"));
        let http = HttpOptions {
            url,
            timeout: Some("60s".to_owned()),
            ..HttpOptions::default()
        };
        Some(Self {
            process,
            runtime: Runtime::new().unwrap(),
            http,
        })
    }

    /// Creates the table from the manual and populates it the same way the `clickhouse` receiver
    /// does.
    fn database(&self, store: &Store) -> ClickHouse {
        let options = |table: &str| ClickHouseOptions {
            http: self.http.clone(),
            table: table.to_owned(),
        };

        // A misspelled table name produces a clear error.
        let missing = ClickHouse::new(&options("falko"), self.runtime.handle().clone()).unwrap();
        let error = format!("{:?}", missing.query(&Query::default()).unwrap_err());
        assert!(error.contains("`history.clickhouse.table`"), "{error}");

        // Use the `CREATE TABLE` statement from the manual.
        let manual = include_str!("../../../../docs/tasks/history.md");
        let table = manual
            .split("```sql\n")
            .find(|text| text.starts_with("CREATE TABLE falco"));
        let table = table.unwrap().split(';').next().unwrap();
        let client = self.http.client(&[]).unwrap();
        self.runtime
            .block_on(client.send(client.post().body(table)))
            .unwrap();

        let insert = [
            ("date_time_input_format", "best_effort"),
            ("query", "INSERT INTO falco FORMAT JSONEachRow"),
        ];
        let url = Url::parse_with_params(self.http.url.as_ref().unwrap(), insert).unwrap();
        for block in store.blocks() {
            let rows: Vec<u32> = (0..block.summary.rows.try_into().unwrap()).collect();
            let alerts = block.read(|reader| reader.alerts(&rows)).unwrap().unwrap();
            let documents = alerts
                .iter()
                .map(|(_, alert)| serde_json::from_str(&alert.to_json()).unwrap());

            let rows: String = documents
                .map(|document| table_row(&document).to_string() + "\n")
                .collect();
            // Insert each batch twice to simulate a retry. Searches must not return duplicates.
            for _ in 0..2 {
                self.runtime
                    .block_on(
                        client.send(client.request(Method::POST, url.clone()).body(rows.clone())),
                    )
                    .unwrap();
            }
        }
        let database = ClickHouse::new(&options("falco"), self.runtime.handle().clone()).unwrap();
        self.check_activity_table(&database, manual);
        database
    }

    /// Checks that activity is read from the manual's second table.
    fn check_activity_table(&self, database: &ClickHouse, manual: &'static str) {
        let client = self.http.client(&[]).unwrap();
        let create = manual
            .lines()
            .find(|line| line.starts_with("CREATE TABLE falco_activity"));
        for statement in [
            create.unwrap(),
            "INSERT INTO falco_activity SELECT * FROM falco WHERE log_index = 7",
        ] {
            self.runtime
                .block_on(client.send(client.post().body(statement)))
                .unwrap();
        }

        let activity = database.activity().unwrap();
        assert_eq!(matching_numbers(&*activity, &search("rule exists")), [7]);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Converts an archived alert's JSON to a table row.
fn table_row(alert: &Value) -> Value {
    // Everything that the cluster adds to Falco's format is under the `tiercel` key.
    let envelope = &alert["tiercel"];
    let parsed = Alert::from_falco_value(alert).unwrap();

    // The `fields` column maps each nonempty output field to a list of strings.
    let fields = parsed
        .fields
        .iter()
        .map(|(name, value)| (name.to_string(), json!(value.to_strings())));
    let fields: Map<_, _> = fields
        .filter(|(_, strings)| *strings != json!([]))
        .collect();
    let mut row = json!({
        "fields": fields,
        "notified": envelope.get("receivers").unwrap_or(&json!([])),
        "sender": envelope["sender"]["name"],
        "alert": alert.to_string(),
    });
    for key in [
        "time", "rule", "priority", "source", "output", "tags", "hostname",
    ] {
        row[key] = alert[key].clone();
    }
    for key in [
        "received_at",
        "log_index",
        "log_offset",
        "outcome",
        "fingerprint",
        "alert_id",
    ] {
        row[key] = envelope[key].clone();
    }
    row
}

/// Checks that [`table_row`] produces the same JSON as the `clickhouse` receiver. This crate can't
/// call the receiver, so this test uses the receiver's test snapshot.
#[test]
fn row_matches_receiver_output() {
    let (_, requests) = include_str!("../../../notify/tests/presets.txt")
        .split_once("=== clickhouse\n")
        .unwrap();
    let sent: Value =
        serde_json::from_str(requests.lines().find(|line| line.starts_with('{')).unwrap()).unwrap();
    assert_eq!(
        table_row(&serde_json::from_str(sent["alert"].as_str().unwrap()).unwrap()),
        sent
    );
}

fn search(condition: &str) -> Query {
    let conditions = vec![
        SearchCondition::parse(condition).unwrap_or_else(|error| panic!("{condition}: {error}")),
    ];
    Query {
        filter: Filter {
            conditions,
            ..Filter::default()
        },
        limit: 1_000,
        ..Query::default()
    }
}

/// Returns the matching alerts' numbers, which the fixture stores as fingerprints.
fn matching_numbers(backend: &dyn Backend, query: &Query) -> Vec<u128> {
    let (found, is_complete) = backend.findings(query, UnixMillis(0)).unwrap();
    assert!(is_complete);
    let mut found: Vec<u128> = found
        .into_keys()
        .map(|Fingerprint(number)| number)
        .collect();
    found.sort_unstable();
    found
}

fn read_pages(backend: &dyn Backend, query: &Query) -> Vec<HistoryAlert> {
    let mut query = query.clone();
    let mut alerts = Vec::new();
    loop {
        let page = backend.query(&query).unwrap();
        alerts.extend(page.alerts);
        *if query.is_oldest_first {
            &mut query.after
        } else {
            &mut query.before
        } = page.next_cursor;
        if page.next_cursor.is_none() {
            return alerts;
        }
    }
}

/// Checks searches by incident and by ancestor. Alert `n` belongs to incident `n % 3`, where 0
/// means no incident. Even-numbered alerts have nginx as an ancestor, and every fifth alert has
/// cron in an output field.
fn check_incidents_and_ancestors(backend: &dyn Backend) {
    let numbers =
        |predicate: fn(u128) -> bool| Vec::from_iter((1..=ALERTS.into()).filter(|n| predicate(*n)));
    assert_eq!(
        matching_numbers(backend, &search(&format!("incident = {}", alert_id(1, 0)))),
        numbers(|n| n % 3 == 1)
    );
    assert_eq!(
        matching_numbers(backend, &search("not incident exists")),
        numbers(|n| n % 3 == 0)
    );
    assert_eq!(
        matching_numbers(backend, &search("proc.aname = nginx")),
        numbers(|n| n % 2 == 0)
    );
    assert_eq!(
        matching_numbers(backend, &search("proc.aname = cron")),
        numbers(|n| n % 5 == 0)
    );
    // A process isn't its own ancestor, and full-text search doesn't cover incident IDs.
    assert_eq!(
        matching_numbers(
            backend,
            &search(&format!("proc.aname = cat or \"{}\"", alert_id(1, 0)))
        ),
        []
    );
}

/// Returns the counts that the web UI shows for findings and incidents, as sorted lines for
/// comparison.
fn tallies(backend: &dyn Backend, query: &Query) -> Vec<String> {
    // The arrival time of the last alert.
    let now = UnixMillis(ALERTS * HOUR_MS);
    let (findings, _) = backend.findings(query, now).unwrap();
    let (incidents, _) = backend.incidents(query).unwrap();
    let (variants, _) = backend
        .variants(query, &["incident", "rule", "proc.exe"])
        .unwrap();
    assert!(!findings.is_empty() && !incidents.is_empty());

    // Both backends must also return the same oldest alert for each finding.
    let oldest_alerts = backend
        .alerts_at(&Vec::from_iter(
            findings.values().map(|finding| finding.oldest),
        ))
        .unwrap();

    // Hash maps are unordered, so format the entries and sort them.
    let mut lines = Vec::from_iter(incidents.iter().map(|entry| format!("{entry:?}")));
    lines.extend(variants.iter().map(|entry| format!("{entry:?}")));
    lines.extend(findings.iter().map(|entry| format!("{entry:?}")));
    lines.extend(oldest_alerts.iter().map(|alert| format!("{alert:?}")));
    lines.sort();
    lines
}

/// Asserts that the database and the store return the same results for the same alerts.
fn compare(store: &Store, database: &ClickHouse) {
    check_incidents_and_ancestors(database);

    for condition in SEARCH_ONLY_CONDITIONS {
        let query = search(condition);
        assert_eq!(
            matching_numbers(database, &query),
            matching_numbers(store, &query),
            "{condition}"
        );
    }

    // Compare histograms, facets, tallies, and pagination in both directions.
    let facet_query = FacetQuery {
        fields: ["rule", "tags", "proc.exe", "my.text", "notified"]
            .map(str::to_owned)
            .into(),
        by: Some("priority".to_owned()),
        prefix: String::new(),
        top: 5,
    };
    for condition in [
        "rule exists",
        "my.number > 0 and my.text regex \"[a-z]+\"",
        "my.number > 5",
    ] {
        let query = search(condition);
        let until = UnixMillis((ALERTS + 1) * HOUR_MS);
        let buckets_max = 10;
        let with_baseline = true;
        let histogram = |backend: &dyn Backend| {
            backend
                .histogram(&query, until, buckets_max, with_baseline)
                .unwrap()
        };
        assert_eq!(histogram(database), histogram(store), "{condition}");
        assert_eq!(
            database.facets(&query, &facet_query).unwrap(),
            store.facets(&query, &facet_query).unwrap(),
            "{condition}"
        );
        assert_eq!(
            tallies(database, &query),
            tallies(store, &query),
            "{condition}"
        );
        let query = Query { limit: 30, ..query };
        let mut alerts = read_pages(store, &query);
        assert_eq!(read_pages(database, &query), alerts, "{condition}");
        alerts.reverse();
        assert_eq!(
            read_pages(
                database,
                &Query {
                    is_oldest_first: true,
                    ..query
                }
            ),
            alerts,
            "{condition}"
        );
    }

    // Compare an entire page, including its cursors.
    let newest = Query {
        limit: 1,
        ..Query::default()
    };
    assert_eq!(
        database.query(&newest).unwrap(),
        store.query(&newest).unwrap()
    );

    // Compare matchers and process filters over an arbitrary time range. Every alert in the fixture
    // has a process with the PID and start time used below.
    let matcher = tiercel_detection::Matcher::parse("my.text =~ \"x|7\"")
        .unwrap()
        .condition()
        .unwrap();
    let processes = vec![ProcessSummary {
        tree: None,
        pid: 7,
        started_at: Timestamp(5_000_000_000),
        exe_path: "".into(),
        command_line: "".into(),
        user: "".into(),
    }];
    let processes = Some(ProcessFilter {
        sender: agent("web-1"),
        processes,
    });
    for filter in [
        Filter {
            conditions: vec![matcher],
            ..Filter::default()
        },
        Filter {
            processes,
            ..Filter::default()
        },
    ] {
        let query = Query {
            filter,
            since: Some(UnixMillis(5 * HOUR_MS)),
            until: Some(UnixMillis(70 * HOUR_MS)),
            limit: 50,
            ..Query::default()
        };
        let found = read_pages(store, &query);
        assert!(!found.is_empty());
        assert_eq!(read_pages(database, &query), found);
        let ids: Vec<_> = found.iter().map(|alert| alert.alert_id).collect();
        assert_eq!(database.find(&ids, &Filter::default()).unwrap(), found);
    }
}

#[test]
fn history_and_rule_engine_find_the_same_alerts() {
    check_conditions(None);
}

#[test]
fn clickhouse_finds_the_same_alerts_with_server() {
    let Some(server) = Server::start() else {
        return;
    };
    check_conditions(Some(&server));
}

/// Checks that the history (and ClickHouse, if `server` is set) agrees with the rule engine on
/// random conditions.
fn check_conditions(server: Option<&Server>) {
    let mut rng = StdRng::seed_from_u64(7);
    let fields = fields();

    // Each alert has random values for about 70% of the fields.
    let alerts: Vec<Map<String, Value>> = (0..ALERTS)
        .map(|_| {
            let value = |field: &FieldRef| {
                let value = values(field).choose(&mut rng).unwrap().clone();
                let value = if field.is_list() {
                    json!([value])
                } else {
                    value
                };
                rng.random_bool(0.7).then(|| (field.to_string(), value))
            };
            fields.iter().filter_map(value).collect()
        })
        .collect();

    // Derive the remaining properties from `n` to keep them predictable. Alert `n` has fingerprint
    // `n` and arrives at hour `n`.
    let rows: Vec<_> = (1..)
        .zip(&alerts)
        .map(|(n, fields)| {
            let pick = |count: u64| usize::try_from(n % count).unwrap();
            let rule = ["It's 100%_ sure", "A shell"][pick(2)];
            let priority = [Priority::Notice, Priority::Error, Priority::Warning][pick(3)];
            let host = format!("web-{}", n % 4);
            let mut fields = fields.clone();
            fields.insert("my.text".to_owned(), [json!("x"), json!(7), json!(["x", "y"]), json!(null)][pick(4)].clone());
            fields.insert("my.number".to_owned(), json!(n % 9));
            fields.extend((n % 5 == 0).then(|| ("proc.aname[9]".to_owned(), json!("cron"))));
            let tags = [json!([]), json!(["T1003"]), json!(["T1003", "container", "mitre_execution"])];
            let alert = json!({
                "rule": rule, "priority": priority.name(), "hostname": host, "source": "syscall", "output_fields": fields,
                "tags": tags[pick(3)], "output": format!("12:00:00.000000000: {} {rule}", priority.name()),
            });
            let mut row = new_row(n, 0, n * HOUR_MS, rule, priority, &host);
            row.fingerprint = Fingerprint(n.into());
            row.body = v1::Alert::from(Alert::from_falco_value(&alert).unwrap()).encode_to_vec().into();

            // `cat` is the alert's own process. Only even-numbered alerts have nginx as an
            // ancestor.
            let process = v1::Process { pid: 7, started_unix_nanos: 5_000_000_000, ..v1::Process::default() };
            let named = |command: &str| v1::Process { command_line: command.to_owned(), ..process.clone() };
            let commands = ["cat x", "sh -c cat x", "nginx -g daemon"];
            let depth = if n % 2 == 0 { 3 } else { 2 };
            let processes = commands[..depth].iter().copied().map(named).collect();
            row.processes = v1::AlertProcesses { processes }.encode_to_vec().into();
            row.incident = (n % 3 > 0).then(|| alert_id(n % 3, 0));
            row
        })
        .collect();

    let per_segment = 40;
    let (_directory, store) = store_with(&rows, per_segment);
    check_incidents_and_ancestors(&store);
    let database = server.map(|server| server.database(&store));
    database
        .iter()
        .for_each(|database| compare(&store, database));

    // Generate one condition per field, plus 100 that combine three fields.
    let mut conditions: Vec<String> = fields
        .iter()
        .map(|field| random_condition(field, &mut rng))
        .collect();
    for _ in 0..50 {
        let [first, second, third] =
            std::array::from_fn(|_| random_condition(fields.choose(&mut rng).unwrap(), &mut rng));
        conditions.push(format!("{first} and not ({second} or {third})"));
        conditions.push(format!("({first} or not {second}) and {third}"));
    }
    assert!(conditions.len() >= 200);

    // The rule engine is the oracle.
    let events: Vec<FieldMap> = alerts
        .iter()
        .map(|alert| FieldMap::from_json(alert).unwrap())
        .collect();
    let mut matches = 0;
    for text in conditions {
        let mut rule = Condition::compile(&text, DEPTH_MAX).unwrap();
        let expected: Vec<u128> = (1..)
            .zip(&events)
            .filter(|(_, event)| rule.holds(*event))
            .map(|(n, _)| n)
            .collect();
        let query = search(&text);
        assert_eq!(matching_numbers(&store, &query), expected, "{text}");
        database.iter().for_each(|database| {
            assert_eq!(
                matching_numbers(database, &query),
                expected,
                "ClickHouse: {text}"
            )
        });
        matches += expected.len();
    }

    // Make sure that the test isn't passing vacuously.
    assert!(matches > 500, "{matches}");
}
