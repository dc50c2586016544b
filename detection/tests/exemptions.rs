//! Checks the built-in rules' exemptions, and that an attacker can't silence a rule by choosing a
//! name or by matching a weaker rule first.

#![expect(
    clippy::unwrap_used,
    reason = "tests should panic on the first failure"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use tiercel_alert::Priority;
use tiercel_detection::condition::ast::{Argument, Check, Expression, Operand};
use tiercel_detection::condition::{DEPTH_MAX, parse};
use tiercel_detection::rule::BUILTIN_DIRECTORY;
use tiercel_detection::{Engine, FieldMap, LoadOptions, OutputContext, RuleFile, RuleSet};

/// Fields that any user can set to any value.
const CHOSEN_NAMES: [&str; 7] = [
    "proc.name",
    "proc.pname",
    "proc.aname",
    "proc.exe",
    "proc.real_name",
    "proc.aexepath",
    "proc.aprogram",
];

/// Prefixes of the fields that can vouch for a name.
const EVIDENCE: [&str; 5] = [
    "proc.is_installed",
    "proc.trusted_",
    "origin.",
    "container.",
    "user.uid",
];

fn builtin_files() -> Vec<RuleFile> {
    let entries = fs::read_dir("rules").unwrap().map(Result::unwrap);
    let mut files = Vec::from_iter(entries.map(|entry| RuleFile {
        name: format!("{BUILTIN_DIRECTORY}{}", entry.file_name().display()),
        text: fs::read_to_string(entry.path()).unwrap(),
    }));
    files.sort_by(|left, right| left.name.cmp(&right.name));
    files
}

fn builtin_rules() -> RuleSet {
    RuleSet::load(&builtin_files(), &LoadOptions::default()).0
}

fn field(check: &Check) -> &str {
    match &check.left {
        Operand::Field(field) => &field.name,
        Operand::Transformer(call) => match call.arguments.first() {
            Some(Argument::Field(field)) => &field.name,
            _ => "",
        },
    }
}

/// Parses the conditions in the YAML text of one rule, correlation or macro.
fn conditions(item: &str) -> impl Iterator<Item = Expression> {
    item.split(" condition:").skip(1).map(|rest| {
        let mut lines = rest.lines();
        let mut text = lines.next().unwrap().to_owned();
        if text == " >" {
            text = lines.next().unwrap().to_owned();
            let indent = " ".repeat(text.len() - text.trim_start().len());
            text.extend(lines.take_while(|line| line.starts_with(&indent)));
        }
        parse(&text, DEPTH_MAX).unwrap()
    })
}

#[derive(Default)]
struct Macros(BTreeMap<String, Expression>);

impl Macros {
    fn requires_evidence(&self, expression: &Expression) -> bool {
        match expression {
            Expression::And(parts) => parts.iter().any(|part| self.requires_evidence(part)),
            Expression::Or(parts) => parts.iter().all(|part| self.requires_evidence(part)),
            Expression::Macro(name, _) => self.requires_evidence(&self.0[name]),
            Expression::Check(check) => EVIDENCE
                .iter()
                .any(|prefix| field(check).starts_with(prefix)),
            Expression::Not(_) | Expression::Expanded(..) => false,
        }
    }

    /// Returns the names that can make a condition false without any evidence.
    fn exempting_names<'a>(&'a self, expression: &'a Expression, is_negated: bool) -> Vec<&'a str> {
        match expression {
            _ if is_negated && self.requires_evidence(expression) => Vec::new(),
            Expression::And(parts) | Expression::Or(parts) => parts
                .iter()
                .flat_map(|part| self.exempting_names(part, is_negated))
                .collect(),
            Expression::Not(part) => self.exempting_names(part, !is_negated),
            Expression::Macro(name, _) => self.exempting_names(&self.0[name], is_negated),
            Expression::Check(check) if is_negated && CHOSEN_NAMES.contains(&field(check)) => {
                vec![field(check)]
            }
            Expression::Check(_) | Expression::Expanded(..) => Vec::new(),
        }
    }
}

/// Add to the expected list only if borrowing the name gains nothing, or the manual admits it.
#[test]
fn names_alone_exempt_nothing_new() {
    let files = builtin_files();
    let mut macros = Macros::default();
    let mut notifying = Vec::new();
    for item in files
        .iter()
        .flat_map(|file| file.text.split("\n- ").skip(1))
    {
        let (kind, name) = item.lines().next().unwrap().split_once(": ").unwrap();
        if kind == "macro" {
            macros
                .0
                .insert(name.to_owned(), conditions(item).next().unwrap());
        } else if !item.contains("priority: NOTICE") && !item.contains("priority: INFO") {
            notifying.extend(conditions(item).map(|condition| (name, condition)));
        }
    }

    let mut found = BTreeSet::new();
    for (rule, condition) in &notifying {
        let names = macros.exempting_names(condition, false);
        found.extend(names.iter().map(|name| format!("{rule}: {name}\n")));
    }
    expect_test::expect![[r#"
        Decoded file executed: proc.real_name
        Program started by a database server: proc.pname
        Python startup file changed: proc.real_name
    "#]]
    .assert_eq(&String::from_iter(found));
}

fn context() -> OutputContext {
    OutputContext::new("host".into(), jiff::tz::TimeZone::UTC)
}

fn priorities(engine: &mut Engine, event: &str) -> Vec<Priority> {
    let mut alerts = Vec::new();
    engine.evaluate_fields(&FieldMap::parse(event).unwrap(), &mut alerts);
    alerts.iter().map(|alert| alert.priority).collect()
}

#[test]
fn no_rule_for_a_file_in_etc_is_weaker_than_the_general_rule() {
    let rules = builtin_rules();
    let words = rules
        .rules()
        .iter()
        .flat_map(|rule| rule.condition.split([' ', ',', '(', ')']));
    let is_config_file = |word: &&str| word.starts_with("/etc/") && !word.contains("/.");
    let paths: BTreeSet<&str> = words.filter(is_config_file).collect();
    assert!(paths.contains("/etc/crontab"));

    let mut engine = Engine::new(rules.clone(), context());
    for path in paths {
        let event = format!(r#"{{"evt.type": "rename", "fs.path.written": "{path}"}}"#);
        assert!(
            priorities(&mut engine, &event)[0].is_at_least(Priority::Warning),
            "{path}"
        );
    }
}

#[test]
fn notice_does_not_hide_a_warning() {
    let mut engine = Engine::new(builtin_rules(), context());
    let event = r#"{"evt.type": "execve", "container.id": "0123456789ab", "proc.name": "sh",
        "proc.tty": 1, "proc.script": "/dev/shm/x"}"#;
    assert_eq!(
        priorities(&mut engine, event),
        [Priority::Notice, Priority::Warning]
    );
}

const DECLARATIONS: &str = "
- {list: automation_accounts, items: [deploy], override: {items: append}}
- {list: automation_jobs, items: [provision.timer], override: {items: append}}
- {list: backup_and_audit_jobs, items: [backup.timer], override: {items: append}}
- {list: build_images, items: [ci/builder], override: {items: append}}
- {list: build_namespaces, items: [ci], override: {items: append}}
";

/// Each exemption, an event that it covers, and changes to that event that each end the exemption.
/// Events are `FIELD=VALUE` pairs, and are on the host unless they have a `container.id`.
const VOCABULARY: &[(&str, &str, &[&str])] = &[
    (
        "is_entrypoint",
        "proc.is_entrypoint=true",
        &["proc.is_entrypoint=false", "origin.kind=exec"],
    ),
    (
        "is_system_program",
        "proc.is_installed=true proc.exepath=/usr/bin/perl proc.script=/usr/sbin/adduser",
        &[
            "proc.is_installed=false",
            "proc.script=/root/adduser",
            "container.id=1",
        ],
    ),
    (
        "is_trusted_program",
        "proc.is_installed=true proc.exepath=/usr/bin/a proc.trusted_program=/usr/bin/a",
        &["proc.trusted_program=null"],
    ),
    (
        "is_agent",
        "proc.name=tiercel-agent proc.trusted_program=/a",
        &["proc.trusted_program=null"],
    ),
    (
        "is_service_launcher",
        "proc.exepath=/lib/systemd/systemd-executor proc.is_installed=true proc.aname=systemd \
         proc.pexepath=/lib/systemd/systemd",
        &["proc.pexepath=/bin/sh", "proc.is_installed=false"],
    ),
    (
        "run_by_maintenance_script",
        "proc.trusted_lineage=/usr/sbin/logrotate",
        &["container.id=1"],
    ),
    (
        "run_by_package_manager",
        "proc.trusted_lineage=/sbin/apk",
        &["proc.aname=less", "proc.trusted_lineage=/usr/bin/apt"],
    ),
    (
        "run_by_configuration_manager",
        "proc.trusted_lineage=/usr/bin/puppet user.uid=0",
        &["user.uid=1000", "origin.kind=login", "container.id=1"],
    ),
    (
        "is_declared_automation",
        "origin.kind=job origin.user=root origin.name=provision.timer",
        &["origin.user=ann", "origin.name=other.timer"],
    ),
    (
        "is_backup_or_audit",
        "origin.kind=job origin.user=root origin.name=backup.timer",
        &["origin.user=ann", "origin.kind=login"],
    ),
    (
        "is_infrastructure",
        "container.id=1 k8s.ns.name=kube-system container.image.repository=registry.k8s.io/kube-proxy proc.tty=0",
        &["k8s.ns.name=shop", "origin.kind=exec", "proc.tty=1"],
    ),
    (
        "in_build_container",
        "container.id=1 container.image.repository=ci/builder origin.kind=exec",
        &[
            "container.image.repository=shop",
            "origin.kind=login",
            "container.mounts=/etc:/etc",
        ],
    ),
    (
        "in_build_container",
        "container.id=1 k8s.ns.name=ci k8s.pod.labels=tiercel-build:true",
        &["k8s.ns.name=shop", "k8s.pod.labels=app:shop"],
    ),
    ("is_build_account", "user.name=jenkins", &["container.id=1"]),
    (
        "run_by_image_builder",
        "proc.trusted_lineage=/usr/bin/podman",
        &["proc.aname=conmon"],
    ),
    (
        "is_container_runtime",
        "proc.name=dockerd proc.trusted_program=/usr/bin/dockerd",
        &["proc.trusted_program=/srv/dockerd", "container.id=1"],
    ),
    (
        "is_rootless_container_setup",
        "evt.type=unshare user.uid=1000 proc.name=podman proc.is_installed=true",
        &["evt.type=execve", "proc.is_installed=false"],
    ),
    (
        "dotfile_copy_changed",
        "proc.name=rsync proc.exepath=/usr/bin/rsync proc.is_installed=true fs.path.written=/srv/old/home/ann/.bashrc",
        &["fs.path.written=/home/ann/.bashrc", "container.id=1"],
    ),
];

/// Converts `FIELD=VALUE` pairs to an event. A later pair replaces an earlier one.
fn event(pairs: &str) -> String {
    let pairs = ["evt.type=rename", "container.id=host"]
        .into_iter()
        .chain(pairs.split_whitespace());
    let fields = BTreeMap::from_iter(pairs.map(|pair| pair.split_once('=').unwrap()));
    let member = |(field, value): (&str, &str)| match value {
        "true" | "false" | "null" | "0" | "1000" => format!(r#""{field}": {value}"#),
        _ => format!(r#""{field}": "{value}""#),
    };
    format!(
        "{{{}}}",
        Vec::from_iter(fields.into_iter().map(member)).join(", ")
    )
}

fn engine_with(mut files: Vec<RuleFile>, text: String) -> Engine {
    let name = "own.yaml".to_owned();
    files.push(RuleFile { name, text });
    Engine::new(RuleSet::load(&files, &LoadOptions::default()).0, context())
}

#[test]
fn each_exemption_ends_where_it_should() {
    for (name, covered, changes) in VOCABULARY {
        let mut definitions = builtin_files();
        definitions.retain(|file| !file.text.contains("\n- rule:"));
        let rule = format!(
            "- {{rule: R, desc: D, output: O, priority: INFO, condition: 'evt.type in (rename, unshare, execve) and {name}'}}"
        );
        let mut engine = engine_with(definitions, format!("{DECLARATIONS}{rule}"));
        let mut is_exempt = |pairs: &str| !priorities(&mut engine, &event(pairs)).is_empty();

        assert!(is_exempt(covered), "{name}");
        for change in *changes {
            assert!(
                !is_exempt(&format!("{covered} {change}")),
                "{name} with {change}"
            );
        }
    }
}

#[test]
fn declared_build_may_install_software_but_not_escape_or_steal() {
    let mut engine = engine_with(builtin_files(), DECLARATIONS.to_owned());
    let mut alerts = |pairs: &str| {
        let pairs = format!("container.id=1 container.image.repository=ci/builder {pairs}");
        !priorities(&mut engine, &event(&pairs)).is_empty()
    };
    let read = "evt.type=openat evt.is_open_read=true fd.typechar=f proc.name=cat";

    for work in [
        "fs.path.written=/usr/bin/tool",
        "fs.path.written=/etc/tool.conf",
        "evt.type=execve proc.exepath=/tmp/test proc.is_exe_upper_layer=true",
        "evt.type=execve proc.name=sh proc.download.channel=pipe",
    ] {
        assert!(!alerts(work), "{work}");
    }
    for attack in [
        "evt.type=mount",
        "evt.type=setns proc.name=nsenter",
        "evt.type=finit_module",
        "evt.type=connect fd.typechar=u fd.name=/run/docker.sock",
        "evt.type=execve proc.name=sh proc.args=-i proc.stdin.type=ipv4",
        "evt.type=connect evt.rawres=0 fd.typechar=4 fd.sip=169.254.169.254 proc.name=curl",
        "fs.path.written=/etc/kubernetes/manifests/a.yaml",
        "fs.path.written=/etc/cron.d/a",
        "fs.path.written=/usr/bin/tool container.mounts=/:/host",
        &format!("{read} fd.name=/etc/kubernetes/pki/ca.key"),
        &format!("{read} fd.name=/run/secrets/kubernetes.io/serviceaccount/token"),
    ] {
        assert!(alerts(attack), "{attack}");
    }
}

impl Macros {
    /// Returns the number of comparisons, and how deeply the macros nest.
    fn measure(&self, expression: &Expression) -> (usize, usize) {
        match expression {
            Expression::And(parts) | Expression::Or(parts) => parts
                .iter()
                .map(|part| self.measure(part))
                .fold((0, 0), |sum, part| (sum.0 + part.0, sum.1.max(part.1))),
            Expression::Not(part) => self.measure(part),
            Expression::Macro(name, _) => {
                let (comparisons, depth) = self.measure(&self.0[name]);
                (comparisons, depth + 1)
            }
            Expression::Check(_) | Expression::Expanded(..) => (1, 0),
        }
    }
}

#[test]
fn conditions_stay_readable() {
    let mut macros = Macros::default();
    for file in builtin_files() {
        for item in file.text.split("\n- ").skip(1) {
            let (kind, name) = item.lines().next().unwrap().split_once(": ").unwrap();
            for condition in conditions(item) {
                let (comparisons, depth) = macros.measure(&condition);
                assert!(
                    comparisons <= 150 && depth <= 4,
                    "{name}: {comparisons}, {depth} deep"
                );
                if kind == "macro" {
                    macros.0.insert(name.to_owned(), condition);
                }
            }
        }
    }
}
