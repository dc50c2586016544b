//! `doctor`: tests which agent features work on this machine.

use std::fs;
use std::io::Write as _;
use std::time::{Duration, Instant};

use tiercel_agent::config::{CaptureSource, Config, ResponseSection};
use tiercel_agent::indicators::IndicatorFiles;
use tiercel_agent_capture::{
    CapabilityMatrix, FIRST_PROBE_TIMEOUT, HookState, KernelOptions, KernelSource,
    RequiredSyscalls, Scope, Source, Verdict,
};
use tiercel_agent_enrich::containers::{ContainerOptions, Runtime, Socket, probe_runtimes};
use tiercel_agent_host::helper::capability_warning;
use tiercel_config::pluralize;
use tiercel_detection::{LoadReport, RuleSet};
use tiercel_health::{RestartLog, State};

use super::shared::{ConfigArguments, load_rules, stdout};

/// One row of the report.
struct Check {
    subject: String,
    status: Status,
    detail: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    Ok,
    /// The agent works with reduced functionality.
    Limited,
    /// A prerequisite is missing, so the agent cannot capture events.
    Missing,
}

/// Prints a table of checks, including one for each kernel hook. Returns false if the agent cannot
/// capture events.
pub(super) fn doctor(arguments: &ConfigArguments) -> anyhow::Result<bool> {
    let config = arguments.load()?;
    let (loaded, pull_result) = load_rules(&config)?;
    let required = RequiredSyscalls::for_rules(&loaded.rules).unfiltered();

    let mut checks = vec![
        check_kernel(),
        check_btf(),
        check_cgroup2(),
        check_procfs(),
        check_rules(&loaded.report),
    ];
    for warning in loaded.warnings() {
        checks.push(check("rules", Status::Limited, warning));
    }
    if let Err(error) = pull_result {
        checks.push(check(
            "rule artifacts",
            Status::Limited,
            format!("{error:#}"),
        ));
    }
    if let Some(directory) = config.state_directory()
        && let Some(warning) = RestartLog::read_warning(&directory)
    {
        checks.push(check("restarts", Status::Limited, warning));
    }
    if let Some(warning) = capability_warning() {
        checks.push(check("lookups", Status::Limited, warning));
    }
    checks.extend(check_indicators(&config));
    checks.extend(check_container_runtimes(&config.containers));
    checks.extend(check_bpf_programs(&config, required));
    checks.extend(check_response(&config.response, &loaded.rules));

    let out = &mut stdout();
    for Check {
        subject,
        status,
        detail,
    } in &checks
    {
        let status = match status {
            Status::Ok => "ok",
            Status::Limited => "limited",
            Status::Missing => "missing",
        };
        writeln!(out, "{status:<8} {subject:<24} {detail}")?;
    }

    let can_capture = checks.iter().all(|check| check.status != Status::Missing);
    let summary = if can_capture { "can" } else { "cannot" };
    writeln!(out, "\nthe agent {summary} capture events on this machine")?;
    Ok(can_capture)
}

fn check(subject: &str, status: Status, detail: impl Into<String>) -> Check {
    Check {
        subject: subject.to_owned(),
        status,
        detail: detail.into(),
    }
}

/// Returns a check for each indicator list and each indicator file error.
fn check_indicators(config: &Config) -> Vec<Check> {
    let files = IndicatorFiles::read(config.indicator_files.clone());
    let lists = files.lists().0.into_iter().map(|list| {
        let count = pluralize(list.entry_count(), "indicator");
        let detail = format!("{}: {count}", list.name());
        check("indicators", Status::Ok, detail)
    });
    let problems = files
        .problems()
        .map(|problem| check("indicators", Status::Limited, problem));
    lists.chain(problems).collect()
}

/// Returns a check for each allowed action, unused policy and error in the `response` section.
fn check_response(section: &ResponseSection, rules: &RuleSet) -> Vec<Check> {
    let limited = |problem: &String| check("response", Status::Limited, problem);
    let response = match section {
        ResponseSection::Off => return Vec::new(),
        ResponseSection::Invalid(errors) => return errors.iter().map(limited).collect(),
        ResponseSection::On(response) => response,
    };

    let mut checks = Vec::from_iter(
        response
            .unused_policy_warnings(rules.rules())
            .iter()
            .map(limited),
    );
    for (action, preflight_error) in tiercel_agent_response::preflight_errors(&response.settings) {
        let subject = format!("response {action}");
        checks.push(match preflight_error {
            Some(error) => check(&subject, Status::Limited, error),
            None => check(&subject, Status::Ok, "supported"),
        });
    }
    checks
}

fn check_kernel() -> Check {
    let names = nix::sys::utsname::uname().ok();
    let text =
        |value: Option<&std::ffi::OsStr>| value.unwrap_or_default().to_string_lossy().into_owned();
    let release = text(names.as_ref().map(|names| names.release()));
    let machine = text(names.as_ref().map(|names| names.machine()));
    check("kernel", Status::Ok, format!("{release} {machine}"))
}

fn check_btf() -> Check {
    match fs::metadata("/sys/kernel/btf/vmlinux") {
        Ok(metadata) => check(
            "kernel type information",
            Status::Ok,
            format!("{} bytes of BTF", metadata.len()),
        ),
        Err(error) => check(
            "kernel type information",
            Status::Missing,
            format!("/sys/kernel/btf/vmlinux: {error}"),
        ),
    }
}

fn check_cgroup2() -> Check {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let mount_point = mounts.lines().find_map(|line| {
        let mut words = line.split(' ');
        let path = words.nth(1)?;
        (words.next()? == "cgroup2").then(|| path.to_owned())
    });
    match mount_point {
        Some(path) => check("cgroup v2", Status::Ok, path),
        None => check(
            "cgroup v2",
            Status::Limited,
            "not mounted: `capture.scope.cgroup` cannot be used",
        ),
    }
}

fn check_procfs() -> Check {
    // The `hidepid` mount option hides other users' processes.
    match fs::read(tiercel_agent_host::host_files::host_proc().join("1/status")) {
        Ok(_) => check("/proc", Status::Ok, "all processes are visible"),
        Err(error) => check(
            "/proc",
            Status::Limited,
            format!(
                "other users' processes are not visible ({error}): process ancestry will be \
                 incomplete"
            ),
        ),
    }
}

fn check_rules(report: &LoadReport) -> Check {
    let enabled = format!(
        "{} of {} enabled",
        report.rules_enabled, report.rules_loaded
    );
    match report.errors().count() {
        0 => check("rules", Status::Ok, enabled),
        errors => check(
            "rules",
            Status::Limited,
            format!(
                "{enabled}, {}: run `tiercel-agent check`",
                pluralize(errors, "error")
            ),
        ),
    }
}

fn check_container_runtimes(options: &ContainerOptions) -> Vec<Check> {
    let sockets = probe_runtimes(options);
    if sockets.is_empty() {
        let detail =
            "no socket found: alerts will include the container ID, but not the name, image or pod";
        return vec![check("container runtimes", Status::Ok, detail)];
    }
    sockets
        .into_iter()
        .map(|(socket, runtime)| check_container_runtime(&socket, runtime))
        .collect()
}

fn check_container_runtime(socket: &Socket, runtime: anyhow::Result<Runtime>) -> Check {
    let subject = format!("container runtime {}", socket.engine.name());
    let path = socket.path.display();
    match runtime {
        Ok(Runtime { name, version }) => {
            check(&subject, Status::Ok, format!("{name} {version} at {path}"))
        }
        Err(error) => check(&subject, Status::Limited, format!("{path}: {error:#}")),
    }
}

/// Loads the BPF programs as the agent would and returns a check for each hook, followed by the
/// overall health of the `capture` component.
fn check_bpf_programs(config: &Config, required: RequiredSyscalls) -> Vec<Check> {
    // Limit this test capture to our own process tree.
    let mut options = KernelOptions {
        syscalls: required,
        scope: Scope::ProcessTree(tiercel_agent_host::host_files::own_host_pid()),
        ..KernelOptions::default()
    };
    if let CaptureSource::Kernel { ring_buffer_size } = config.capture.source {
        options.ring_buffer_size = ring_buffer_size;
    }

    let mut source = match KernelSource::open(&options) {
        Ok(source) => source,
        Err(error) => {
            return vec![check(
                "BPF programs",
                Status::Missing,
                format!("{:#}", anyhow::Error::new(error)),
            )];
        }
    };

    if config.dns.capture {
        source.capture_dns();
    }

    let capabilities = probe_capabilities(&mut source);
    let mut checks = Vec::new();
    for hook in &capabilities.hooks {
        let purpose = hook.purpose;
        let (status, detail) = match &hook.state {
            HookState::Attached(backend) => (
                Status::Ok,
                format!("{purpose} ({}), for {}", backend.name(), hook.needed_for),
            ),
            HookState::NotNeeded => (Status::Ok, format!("{purpose}: not needed")),
            HookState::Failed(reason) if hook.is_essential => {
                (Status::Missing, format!("{purpose}: {reason}"))
            }
            HookState::Failed(_) | HookState::Conflict(_) | HookState::Unsupported(_) => {
                (Status::Limited, format!("{purpose}: {}", hook.state))
            }
        };
        checks.push(check(hook.name, status, detail));
    }

    let Verdict { state, reason } = capabilities.verdict(Instant::now());
    let status = match state {
        State::Ok => Status::Ok,
        State::Degraded => Status::Limited,
        State::Failed => Status::Missing,
    };
    checks.push(check("capture", status, reason));
    checks
}

/// Triggers the capture probe (a self-test), waits for its events, and returns the source's
/// capabilities, including the probe result.
fn probe_capabilities(source: &mut KernelSource) -> CapabilityMatrix {
    let mut capabilities = source.capabilities().clone();
    if capabilities.is_missing_essential_hook() {
        return capabilities;
    }

    source.send_probe();
    let deadline = Instant::now() + FIRST_PROBE_TIMEOUT;
    let mut events = Vec::new();
    while !capabilities.has_passed_probe(Instant::now())
        && Instant::now() < deadline
        && source.next_batch(&mut events).is_ok()
    {
        for event in events.drain(..).filter(|event| event.is_probe()) {
            capabilities.probe_arrivals.record(&event, Instant::now());
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    capabilities
}
