//! Enrichment metrics for the process table, DNS, containers and container metadata lookups.

use tiercel_agent_host::metrics::{counter, counter_with, gauge};

use super::Enricher;

/// Publishes the enricher's cumulative counters.
pub fn publish_metrics(enricher: &Enricher) {
    let counters = enricher.counters();
    gauge("tiercel_agent_processes", "Processes in the process table.")
        .set(counters.processes as f64);
    counter(
        "falcosecurity_scap_n_drops_full_threadtable_total",
        "Running processes evicted because the process table was full.",
    )
    .absolute(counters.processes_evicted);
    for (kind, count) in counters.corrections.by_kind() {
        counter_with(
            "tiercel_agent_process_table_corrections_total",
            "Process table corrections after dropped events, by kind.",
            &[("kind", kind)],
        )
        .absolute(count);
    }
    counter(
        "tiercel_agent_downloads_evicted_total",
        "Downloaded files and pipes forgotten early because the table was full.",
    )
    .absolute(enricher.downloads_evicted());

    let dns = counters.dns;
    for (kind, count) in [
        ("query", dns.queries),
        ("answer", dns.answers),
        ("untrusted_answer", dns.untrusted_answers),
        ("malformed", dns.malformed),
    ] {
        counter_with(
            "tiercel_agent_dns_packets_total",
            "Captured DNS packets, by kind. Untrusted answers are not from a configured resolver \
             and are not used to map addresses to names.",
            &[("kind", kind)],
        )
        .absolute(count);
    }
    counter(
        "tiercel_agent_dns_names_evicted_total",
        "DNS names evicted because a cache was full.",
    )
    .absolute(dns.names_evicted);

    publish_container_metrics(enricher);
}

fn publish_container_metrics(enricher: &Enricher) {
    let (table, lookups) = enricher.container_counts();
    counter(
        "tiercel_agent_container_spoofed_total",
        "Processes in a container's cgroup that run in the host's namespaces.",
    )
    .absolute(table.spoofed);
    counter(
        "tiercel_agent_container_processes_outside_cgroup_total",
        "Processes still attributed to a container after leaving its cgroup.",
    )
    .absolute(table.outside_cgroup);
    counter(
        "tiercel_agent_container_cgroups_evicted_total",
        "Cgroups evicted because the container table was full.",
    )
    .absolute(table.evicted);

    counter(
        "tiercel_agent_container_lookups_total",
        "Container runtime metadata lookups.",
    )
    .absolute(lookups.requests);
    counter(
        "tiercel_agent_container_lookup_retries_total",
        "Container metadata lookup retries.",
    )
    .absolute(lookups.retries);
    for (result, count) in [
        ("found", lookups.found),
        ("unknown", lookups.unknown),
        ("failed", lookups.failed),
        ("rejected", lookups.rejected),
    ] {
        counter_with(
            "tiercel_agent_container_lookup_results_total",
            "Completed container metadata lookups, by result.",
            &[("result", result)],
        )
        .absolute(count);
    }
}
