//! `doctor`: checks what the agent can do on this machine by trying it.

use std::fs;
use std::io::Write as _;

use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};
use tiercel_agent::capture::{HookState, KernelOptions, KernelSource, RequiredSyscalls, Source};
use tiercel_agent::containers::{ContainerOptions, Runtime, Socket, runtimes};
use tiercel_detection::LoadReport;

use super::shared::{ConfigArguments, load_rules, stdout};

/// A row of the table.
struct Check {
    subject: String,
    status: Status,
    detail: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    Ok,
    /// The agent works, but not completely.
    Limited,
    /// The agent cannot capture events.
    Missing,
}

/// The smallest ring buffer is enough to check whether the programs can be loaded.
const RING_BYTES: u32 = 128 << 10;

/// Prints a table of checks, including one for each hook that the configured rules need. Returns
/// false if the agent cannot capture events.
pub(super) fn doctor(arguments: &ConfigArguments) -> anyhow::Result<bool> {
    let config = arguments.load()?;
    let (loaded, pulled) = load_rules(&config)?;
    let calls = RequiredSyscalls::for_kinds(&loaded.rules.required_kinds());

    let mut checks = vec![
        kernel(),
        btf(),
        locked_memory(),
        cgroup2(),
        processes(),
        rules(&loaded.report),
    ];
    for warning in loaded.warnings() {
        checks.push(check("rules", Status::Limited, warning));
    }
    if let Err(error) = pulled {
        checks.push(check(
            "rule artifacts",
            Status::Limited,
            format!("{error:#}"),
        ));
    }
    checks.extend(container_runtimes(&config.containers));
    checks.extend(programs(calls));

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

fn kernel() -> Check {
    let names = nix::sys::utsname::uname().ok();
    let text =
        |value: Option<&std::ffi::OsStr>| value.unwrap_or_default().to_string_lossy().into_owned();
    let release = text(names.as_ref().map(|names| names.release()));
    let machine = text(names.as_ref().map(|names| names.machine()));
    check("kernel", Status::Ok, format!("{release} {machine}"))
}

fn btf() -> Check {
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

fn locked_memory() -> Check {
    let (status, detail) = match getrlimit(Resource::RLIMIT_MEMLOCK) {
        Ok((_, RLIM_INFINITY)) => (Status::Ok, "unlimited".to_owned()),
        Ok((soft, hard)) => (
            Status::Ok,
            format!(
                "limit {soft}, maximum {hard} bytes; kernels before 5.11 count BPF maps as locked memory"
            ),
        ),
        Err(error) => (Status::Limited, error.to_string()),
    };
    check("locked memory", status, detail)
}

fn cgroup2() -> Check {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let mounted = mounts.lines().find_map(|line| {
        let mut words = line.split(' ');
        let path = words.nth(1)?;
        (words.next()? == "cgroup2").then(|| path.to_owned())
    });
    match mounted {
        Some(path) => check("cgroup v2", Status::Ok, path),
        None => check(
            "cgroup v2",
            Status::Limited,
            "not mounted: `capture.scope.cgroup` cannot be used",
        ),
    }
}

fn processes() -> Check {
    // With the mount option hidepid, processes of other users are invisible.
    match fs::read(tiercel_agent::host_files::host_proc().join("1/status")) {
        Ok(_) => check("/proc", Status::Ok, "all processes are visible"),
        Err(error) => check(
            "/proc",
            Status::Limited,
            format!("processes of other users are not visible ({error}): ancestors are incomplete"),
        ),
    }
}

fn rules(report: &LoadReport) -> Check {
    let enabled = format!(
        "{} of {} enabled",
        report.rules_enabled, report.rules_loaded
    );
    match report.errors().count() {
        0 => check("rules", Status::Ok, enabled),
        errors => check(
            "rules",
            Status::Limited,
            format!("{enabled}, {errors} errors: run `tiercel-agent check`"),
        ),
    }
}

fn container_runtimes(options: &ContainerOptions) -> Vec<Check> {
    let found = runtimes(options);
    if found.is_empty() {
        let detail = "no socket found: alerts contain the container ID, but no name, image or pod";
        return vec![check("container runtimes", Status::Ok, detail)];
    }
    found
        .into_iter()
        .map(|(socket, runtime)| container_runtime(&socket, runtime))
        .collect()
}

fn container_runtime(socket: &Socket, runtime: anyhow::Result<Runtime>) -> Check {
    let subject = format!("container runtime {}", socket.engine.name());
    let path = socket.path.display();
    match runtime {
        Ok(Runtime { name, version }) => {
            check(&subject, Status::Ok, format!("{name} {version} at {path}"))
        }
        Err(error) => check(&subject, Status::Limited, format!("{path}: {error:#}")),
    }
}

/// Loads the BPF programs, and returns a check for each hook.
fn programs(calls: RequiredSyscalls) -> Vec<Check> {
    let options = KernelOptions {
        ring_buffer_size: RING_BYTES,
        syscalls: calls,
        ..KernelOptions::default()
    };
    let source = match KernelSource::open(&options) {
        Ok(source) => source,
        Err(error) => {
            return vec![check(
                "BPF programs",
                Status::Missing,
                format!("{:#}", anyhow::Error::new(error)),
            )];
        }
    };

    let capabilities = source.capabilities();
    let mut checks = Vec::new();
    for hook in &capabilities.hooks {
        let purpose = hook.purpose;
        let (status, detail) = match &hook.state {
            HookState::Attached(back_end) => (
                Status::Ok,
                format!("{purpose} ({}), for {}", back_end.name(), hook.needed_for),
            ),
            HookState::NotNeeded => (Status::Ok, format!("{purpose}: not needed by any rule")),
            HookState::Failed(reason) => (Status::Limited, format!("{purpose}: {reason}")),
        };
        checks.push(check(hook.name, status, detail));
    }
    for note in &capabilities.notes {
        checks.push(check("note", Status::Limited, note.as_str()));
    }
    checks
}
