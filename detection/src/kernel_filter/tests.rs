//! Tests for building kernel filters from rules, including a property test that the filters never
//! reject an event that matches a rule.
//!
//! Run `PROPTEST_CASES=2600 cargo nextest run -p tiercel-detection no_matching_event` to check a
//! million events.

use std::net::IpAddr;
use std::sync::Arc;

use proptest::prelude::*;
use tiercel_alert::Text;

use super::*;
use crate::engine::Engine;
use crate::engine::tests::{context, event as blank};
use crate::event::flags::{
    BPF_COMMANDS, CHMOD_MODE, CLONE_FLAGS, FILE_FLAGS, PTRACE_REQUESTS, SOCKET_FAMILIES,
    ppm_open_flags,
};
use crate::event::{
    CaptureDetails, Container, Endpoint, FdKind, FileDescriptor, FlagTable, Parameter,
    ParameterValue, Parameters, Process, Role, Socket, User, kinds,
};
use crate::rule::{LoadOptions, Matching, RuleFile, RuleSet};

/// Number of events generated per rule set.
const EVENTS: usize = 400;

const KINDS: [EventKind; 13] = [
    kinds::OPENAT,
    kinds::OPEN,
    kinds::OPENAT2,
    kinds::CREAT,
    kinds::FCHMOD,
    kinds::CHMOD,
    kinds::RENAME,
    kinds::CONNECT,
    kinds::SENDTO,
    kinds::SOCKET,
    kinds::PTRACE,
    kinds::BPF,
    kinds::UNSHARE,
];

/// Paths for generated events. The list is short so that rules often match, but it covers dot
/// components, extra slashes and relative paths.
const PATHS: [&str; 14] = [
    "/etc/shadow",
    "/etc/ssl/cert",
    "/etc",
    "/",
    "//etc/shadow",
    "/etc/../etc/shadow",
    "/etc/",
    "etc/shadow",
    "shadow",
    "/tmp/x",
    "/home/u/.ssh/id",
    "/proc/1/environ",
    "<UNKNOWN>/x",
    "",
];

/// Path literals for conditions.
const PATH_LITERALS: [&str; 16] = [
    "/etc/shadow",
    "/etc/",
    "/etc",
    "/",
    "shadow",
    "/tmp",
    "../",
    "/proc/*/environ",
    "/home/*/.ssh/*",
    "*shadow",
    "*/.ssh/?*",
    "/[a-f]tc/sha*w",
    "cert",
    "x",
    "environ",
    "//",
];

const FLAG_NAMES: [&str; 12] = [
    "O_TRUNC",
    "O_CREAT",
    "O_RDWR",
    "O_",
    "S_ISUID",
    "S_IX",
    "PTRACE_ATTACH",
    "PTRACE_",
    "BPF_PROG_LOAD",
    "AF_INET",
    "CLONE_NEWUSER",
    "1",
];

fn pick(items: &'static [&'static str]) -> prop::sample::Select<&'static str> {
    prop::sample::select(items)
}

fn quoted_list(items: &'static [&'static str]) -> impl Strategy<Value = String> {
    prop::collection::vec(pick(items), 1..4).prop_map(|items| {
        let quoted: Vec<String> = items.iter().map(|item| format!("\"{item}\"")).collect();
        quoted.join(", ")
    })
}

/// Generates a random comparison, usually on a field that the kernel can test.
fn comparison() -> impl Strategy<Value = String> {
    let path_field = pick(&[
        "fd.name",
        "fd.nameraw",
        "fd.directory",
        "fd.filename",
        "evt.arg.name",
        "evt.arg.path",
        "evt.arg.oldpath",
        "evt.arg.newpath",
        "evt.arg.filename",
        "fs.path.name",
    ]);
    let number_field = pick(&[
        "evt.rawres",
        "fd.num",
        "user.uid",
        "fd.port",
        "fd.sport",
        "fd.cport",
        "fd.lport",
        "fd.rport",
        "evt.rawarg.flags",
        "evt.rawarg.res",
        "evt.rawarg.mode",
        "evt.rawarg.request",
    ]);
    let flag_field = pick(&[
        "evt.arg.flags",
        "evt.arg.mode",
        "evt.arg.request",
        "evt.arg.cmd",
        "evt.arg.domain",
        "evt.res",
    ]);
    let number = prop::sample::select(vec![0, 1, 2, 3, 22, 443, 512, 1000]);
    let scalar_operator = pick(&[
        "=",
        "!=",
        "startswith",
        "endswith",
        "contains",
        "icontains",
        "glob",
    ]);
    let list_operator = pick(&[
        "in",
        "pmatch",
        "startswith anyof",
        "contains oneof",
        "= allof",
        "endswith allof",
    ]);
    let relation = pick(&["=", "!=", "<", "<=", ">", ">="]);

    prop_oneof![
        4 => (path_field.clone(), scalar_operator.clone(), pick(&PATH_LITERALS)).prop_map(|(field, operator, text)| format!("{field} {operator} \"{text}\"")),
        3 => (path_field, list_operator, quoted_list(&PATH_LITERALS)).prop_map(|(field, operator, items)| format!("{field} {operator} ({items})")),
        3 => (number_field.clone(), relation, number.clone()).prop_map(|(field, relation, number)| format!("{field} {relation} {number}")),
        2 => (number_field, prop::collection::vec(number, 1..4)).prop_map(|(field, numbers)| {
            format!("{field} in ({})", numbers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
        }),
        3 => (flag_field.clone(), scalar_operator, pick(&FLAG_NAMES)).prop_map(|(field, operator, name)| format!("{field} {operator} \"{name}\"")),
        1 => (flag_field, quoted_list(&FLAG_NAMES)).prop_map(|(field, names)| format!("{field} in ({names})")),
        2 => (pick(&["read", "write", "exec", "create"]), any::<bool>()).prop_map(|(mode, value)| format!("evt.is_open_{mode} = {value}")),
        1 => pick(&["evt.res = SUCCESS", "evt.res != SUCCESS", "evt.res in (ENOENT, EPERM)", "evt.failed = true"]).prop_map(str::to_owned),
        1 => pick(&["fd.typechar = 'f'", "fd.typechar in ('4', '6')", "fd.type = ipv4", "fd.l4proto = tcp", "fd.l4proto != tcp"]).prop_map(str::to_owned),
        1 => pick(&["container.id != host", "not container.id = host", "container.id = host", "fd.directory = /", "fd.directory in (/, /etc)"]).prop_map(str::to_owned),
        1 => pick(&["fd.name_changed = true", "fd.name_changed != true", "fd.name_changed = false"]).prop_map(str::to_owned),
        1 => pick(&["proc.name = cat", "fd.name exists", "fd.num exists"]).prop_map(str::to_owned),
        2 => prop::sample::select(KINDS.to_vec()).prop_map(|kind| format!("evt.type = {}", kind.name())),
    ]
}

fn condition() -> impl Strategy<Value = String> {
    comparison().prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            3 => prop::collection::vec(inner.clone(), 2..4).prop_map(|parts| format!("({})", parts.join(" and "))),
            2 => prop::collection::vec(inner.clone(), 2..4).prop_map(|parts| format!("({})", parts.join(" or "))),
            1 => inner.prop_map(|part| format!("not ({part})")),
        ]
    })
}

/// A seeded random event generator. Failing tests print the seed.
struct Generator(u64);

impl Generator {
    fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 >> 33).unwrap() % limit
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    fn path(&mut self) -> Text {
        self.pick(&PATHS).into()
    }

    fn path_value(&mut self) -> ParameterValue {
        ParameterValue::Path {
            given: self.path(),
            resolved: self.chance(30).then(|| self.path()),
        }
    }

    /// Picks a value from the table, or occasionally an arbitrary one.
    fn table_value(&mut self, table: &'static FlagTable) -> u64 {
        match self.below(6) {
            0 => self.pick(&[0, 1, 2, 3, 8, u64::MAX]),
            _ => self.pick(table.rows).0,
        }
    }

    fn bits(&mut self, table: &'static FlagTable) -> u64 {
        (0..self.below(3)).fold(0, |all, _| all | self.table_value(table))
    }

    fn open_flags(&mut self) -> ParameterValue {
        let linux_flags = self.pick(&[0, 1, 2, 3]) | self.pick(&[0, 0o1100]);
        let created = self.chance(50);
        match self.below(10) {
            0 => ParameterValue::Unsigned(self.pick(&[0, 1, 2, 4])),
            _ => ParameterValue::Flags(
                ppm_open_flags(linux_flags, created, false, false),
                FILE_FLAGS,
            ),
        }
    }

    /// Generates parameters for an event kind. Most are realistic, but a few have unexpected types.
    fn parameters(&mut self, kind: EventKind, result: i64) -> Parameters {
        let res = ("res", ParameterValue::Errno(result));
        let octal_mode = (
            "mode",
            ParameterValue::Octal(self.pick(&[0, 0o644, 0o755, 0o4000])),
        );
        let mode = |generator: &mut Self| {
            (
                "mode",
                ParameterValue::Mode(u32::try_from(generator.bits(CHMOD_MODE)).unwrap_or(u32::MAX)),
            )
        };
        let list = match kind {
            kinds::CREAT => vec![("name", self.path_value()), octal_mode],
            kinds::FCHMOD => vec![res, mode(self)],
            kinds::CHMOD => vec![res, ("filename", self.path_value()), mode(self)],
            kinds::RENAME => vec![
                res,
                ("oldpath", self.path_value()),
                ("newpath", self.path_value()),
            ],
            kinds::SOCKET => vec![(
                "domain",
                ParameterValue::Enum(self.table_value(SOCKET_FAMILIES), SOCKET_FAMILIES),
            )],
            kinds::PTRACE => {
                // Use the wrong flag table 10% of the time.
                let table = if self.chance(90) {
                    PTRACE_REQUESTS
                } else {
                    BPF_COMMANDS
                };
                vec![
                    res,
                    (
                        "request",
                        ParameterValue::Enum(self.table_value(table), table),
                    ),
                ]
            }
            kinds::BPF => vec![(
                "cmd",
                ParameterValue::Enum(self.table_value(BPF_COMMANDS), BPF_COMMANDS),
            )],
            kinds::UNSHARE => vec![
                res,
                (
                    "flags",
                    ParameterValue::Flags(self.bits(CLONE_FLAGS), CLONE_FLAGS),
                ),
            ],
            kinds::CONNECT | kinds::SENDTO => vec![res],
            _ => vec![
                ("name", self.path_value()),
                ("flags", self.open_flags()),
                octal_mode,
            ],
        };

        // Drop each parameter 10% of the time.
        list.into_iter()
            .filter(|_| self.chance(90))
            .map(|(name, value)| Parameter { name, value })
            .collect()
    }

    fn socket(&mut self) -> Socket {
        let mut endpoint = || {
            let port = self.pick(&[22, 443, 512, 40_000]);
            self.chance(80).then(|| Endpoint {
                address: IpAddr::from([10, 0, 0, 1]),
                port,
            })
        };
        let (local, remote) = (endpoint(), endpoint());
        let role = self.pick(&[Role::Client, Role::Server, Role::Unknown]);
        Socket {
            protocol: self.pick(&PROTOCOLS),
            role,
            local,
            remote,
            connected: false,
            remote_name: None,
            server_is_local: None,
        }
    }

    fn descriptor(&mut self, kind: EventKind, result: i64) -> FileDescriptor {
        let is_socket = [kinds::CONNECT, kinds::SENDTO, kinds::SOCKET].contains(&kind);
        let socket_kinds = [FdKind::Ipv4, FdKind::Ipv6];
        let file_kinds = [FdKind::File, FdKind::Directory];
        let name = self.path();
        FileDescriptor {
            number: result,
            kind: self.chance(80).then(|| {
                self.pick(if is_socket {
                    &socket_kinds
                } else {
                    &file_kinds
                })
            }),
            raw_name: if self.chance(70) {
                name.clone()
            } else {
                self.path()
            },
            name,
            aliases: (0..self.below(3)).map(|_| self.path()).collect(),
            name_changed: self.chance(50),
            socket: (is_socket && self.chance(80)).then(|| self.socket()),
            ..FileDescriptor::default()
        }
    }

    fn process(&mut self) -> Process {
        let container = Container {
            id: "c0ffee".into(),
            ..Container::default()
        };
        Process {
            name: self.pick(&["cat", "sh"]).into(),
            user: Arc::new(User {
                id: self.pick(&[0, 1000, u32::MAX]),
                ..User::default()
            }),
            container: self.chance(50).then(|| Arc::new(container)),
            ..Process::default()
        }
    }

    fn event(&mut self) -> Event {
        let kind = self.pick(&KINDS);
        let result = self.pick(&[-2, -1, 0, 3, 512, -512]);
        let no_process = CaptureDetails {
            unknown_thread: true,
            ..CaptureDetails::default()
        };
        Event {
            result: self.chance(90).then_some(result),
            parameters: self.parameters(kind, result),
            fd: self.chance(85).then(|| self.descriptor(kind, result)),
            capture_details: self.chance(10).then(|| Box::new(no_process)),
            ..blank(kind, self.process(), &[])
        }
    }
}

fn load(conditions: &[String]) -> RuleSet {
    let rule = |(number, condition): (usize, &String)| {
        format!(
            "- {{rule: r{number}, desc: x, priority: INFO, output: x, condition: '{}'}}\n",
            condition.replace('\'', "''")
        )
    };
    let text = conditions.iter().enumerate().map(rule).collect();
    let options = LoadOptions {
        matching: Matching::All,
        append_output: false,
        ..LoadOptions::default()
    };
    let (rules, report) = RuleSet::load(
        &[RuleFile {
            name: "generated".into(),
            text,
        }],
        &options,
    );
    assert!(report.is_ok(), "{report}");
    rules
}

proptest! {
    #[test]
    fn no_matching_event_is_rejected(
        conditions in prop::collection::vec(condition(), 1..4),
        seed in 1..u64::MAX,
    ) {
        let rules = load(&conditions);
        let filters = rules.value_filters();
        let mut engine = Engine::new(rules, context());
        let mut alerts = Vec::new();
        let mut generator = Generator(seed);
        for _ in 0..EVENTS {
            let event = generator.event();
            alerts.clear();
            engine.evaluate(&event, &mut alerts);
            prop_assert!(alerts.is_empty() || filters.passes(&event), "{event:?} {:?}", filters.for_kind(event.kind));
        }
    }
}

/// Formats the filter that a condition produces for an event kind.
fn format_filter(kind: &str, condition: &str) -> String {
    let filters = load(&[condition.to_owned()]).value_filters();
    format!(
        "{:?}",
        filters
            .for_kind(EventKind::from_name(kind).unwrap())
            .terms()
    )
}

#[test]
fn filter_contains_the_necessary_tests() {
    // The kernel can test the path and the write flag, but not the process name.
    let condition = "evt.type in (open, openat) and evt.is_open_write = true and fd.name startswith /etc and proc.name = x";
    let filters = load(&[condition.to_owned()]).value_filters();
    let [term] = filters.for_kind(kinds::OPENAT).terms() else {
        panic!("{filters:?}")
    };
    let [KernelTest::Path(PathSubject::Descriptor, patterns), flags] = term.tests() else {
        panic!("{term:?}")
    };
    assert_eq!(patterns, &PathPatterns::from_prefixes(["/etc".into()]));
    let write_flag = 2;
    assert_eq!(
        flags,
        &KernelTest::Bits {
            parameter: "flags",
            table: None,
            mask: write_flag
        }
    );

    // The rule doesn't apply to `creat`, so that filter rejects everything.
    assert_eq!(format_filter("creat", condition), "[]");

    // Only the descriptor test remains. `evt.is_open_write` is always false for `creat`, so its
    // negation needs no test.
    assert_eq!(
        format_filter(
            "creat",
            "not evt.is_open_write = true and fd.num >= 0 and proc.name = x"
        ),
        {
            let at_least_zero = Ranges::new([(0, i64::MAX)]);
            format!("[Term([Number(Descriptor, {at_least_zero:?})])]")
        }
    );

    // The kernel can't test one of the alternatives, so the filter accepts everything.
    let untestable = "evt.type = openat and (fd.name = /etc/shadow or proc.name = x)";
    assert_eq!(format_filter("openat", untestable), "[Term([])]");
}

#[test]
fn terms_that_differ_in_one_test_are_merged() {
    let condition = "evt.type = ptrace and (evt.arg.request contains PTRACE_ATTACH or evt.arg.request contains PTRACE_SEIZE)";
    let filters = load(&[condition.to_owned()]).value_filters();
    let [term] = filters.for_kind(kinds::PTRACE).terms() else {
        panic!("{filters:?}")
    };
    let [KernelTest::Number(Quantity::EnumParameter("request", _), ranges)] = term.tests() else {
        panic!("{term:?}")
    };
    let matching = PTRACE_REQUESTS
        .rows
        .iter()
        .filter(|(value, _)| ranges.contains((*value).try_into().unwrap()));
    let names: Vec<&str> = matching.map(|(_, name)| *name).collect();
    assert!(
        names.contains(&"PTRACE_ATTACH") && names.contains(&"PTRACE_SEIZE") && names.len() < 6,
        "{names:?}"
    );
}

#[test]
fn prefers_selective_path_test() {
    for paths in [
        "fd.name contains .so and fd.name startswith /srv/",
        "fd.name startswith /srv/ and fd.name contains .so",
    ] {
        let text = format!(
            "- {{rule: R, desc: d, output: o, priority: INFO, condition: evt.type = openat and \
             evt.is_open_read = true and fd.typechar = f and evt.rawres >= 0 and {paths}}}"
        );
        let name = "rules.yaml".into();
        let (rules, _) = RuleSet::load(&[RuleFile { name, text }], &LoadOptions::default());

        let filter = format!("{:?}", rules.value_filters().for_kind(kinds::OPENAT));
        assert!(
            filter.contains("/srv/") && !filter.contains(".so"),
            "{filter}"
        );
    }
}
