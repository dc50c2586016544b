//! Agent process metrics, using Falco's metric names.

use std::time::Duration;

use procfs::process::Process;
use procfs::{Current as _, Uptime};
use tiercel_agent_host::clock::now;
use tiercel_agent_host::metrics::{counter, counter_with, gauge, gauge_with};

use super::versions::{VERSION, kernel_release};
use crate::exporter::REJECTIONS;

/// Updates the metrics for rejected connections, memory, CPU and uptime. Called on every scrape.
pub(super) fn refresh() {
    for (reason, total) in REJECTIONS.totals() {
        counter_with(
            "tiercel_agent_connections_rejected_total",
            "Connections and requests rejected because the TLS handshake failed or a limit was \
             exceeded, by reason.",
            &[("reason", reason)],
        )
        .absolute(total);
    }

    let Ok(stat) = Process::myself().and_then(|process| process.stat()) else {
        return;
    };
    let Ok(system) = Uptime::current() else {
        return;
    };

    let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;
    let uptime =
        Duration::try_from_secs_f64(system.uptime - seconds(stat.starttime)).unwrap_or_default();

    counter(
        "falcosecurity_falco_duration_seconds_total",
        "Agent uptime in seconds.",
    )
    .absolute(uptime.as_secs());
    gauge(
        "falcosecurity_falco_memory_rss_bytes",
        "Resident memory size in bytes.",
    )
    .set(stat.rss.saturating_mul(procfs::page_size()) as f64);
    gauge(
        "falcosecurity_falco_memory_vsz_bytes",
        "Virtual memory size in bytes.",
    )
    .set(stat.vsize as f64);
    if !uptime.is_zero() {
        gauge(
            "falcosecurity_falco_cpu_usage_ratio",
            "Agent CPU time divided by uptime.",
        )
        .set(seconds(stat.utime.saturating_add(stat.stime)) / uptime.as_secs_f64());
    }
}

/// Publishes the constant metrics, such as versions and the hostname.
pub fn publish_info_metrics(hostname: &str, engine_name: &'static str, boot_ns: u64) {
    // An info metric always has the value 1, and carries its content in its labels.
    let info = |name, description, labels: &[(&'static str, String)]| {
        gauge_with(name, description, labels).set(1.0)
    };
    info(
        "falcosecurity_falco_version_info",
        "Agent version.",
        &[("version", VERSION.to_owned())],
    );
    let release = [("kernel_release", kernel_release())];
    info(
        "falcosecurity_falco_kernel_release_info",
        "Kernel release.",
        &release,
    );
    info(
        "falcosecurity_evt_hostname_info",
        "Hostname used in alerts.",
        &[("hostname", hostname.to_owned())],
    );
    let engine = [
        ("engine_name", engine_name.to_owned()),
        ("evt_source", "syscall".to_owned()),
    ];
    info(
        "falcosecurity_scap_engine_name_info",
        "Event source.",
        &engine,
    );

    gauge(
        "falcosecurity_falco_start_timestamp_nanoseconds",
        "Agent start time.",
    )
    .set(now().0 as f64);
    gauge(
        "falcosecurity_falco_host_boot_timestamp_nanoseconds",
        "Host boot time.",
    )
    .set(boot_ns as f64);
    let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    gauge(
        "falcosecurity_falco_host_num_cpus_total",
        "CPUs available to the agent.",
    )
    .set(cpus as f64);
}
