//! Enrichment metrics for the process table, DNS, containers and container metadata lookups.

use metrics::{Counter, Gauge};
use tiercel_agent_host::metrics::{counter, counter_with, gauge};

use super::{Corrections, Enricher};

/// `result` label values for metadata lookups.
const LOOKUP_RESULTS: [&str; 4] = ["found", "unknown", "failed", "rejected"];

/// `kind` label values for DNS packets.
const DNS_KINDS: [&str; 4] = ["query", "answer", "untrusted_answer", "malformed"];

/// Metrics for an [`Enricher`].
#[derive(Debug)]
pub struct EnrichMetrics {
    processes: Gauge,
    /// Exported under both the Tiercel and Falco metric names.
    processes_evicted: [Counter; 2],
    corrections: [Counter; 4],
    containers: Gauge,
    containers_prefetched: Counter,
    processes_spoofed: Counter,
    processes_outside_cgroup: Counter,
    cgroups_evicted: Counter,
    lookups: Counter,
    lookup_retries: Counter,
    lookup_results: [Counter; 4],
    /// In the same order as [`DNS_KINDS`].
    dns_packets: [Counter; 4],
    dns_names_evicted: Counter,
    downloads_evicted: Counter,
}

impl Default for EnrichMetrics {
    fn default() -> Self {
        Self {
            processes: gauge("tiercel_agent_processes", "Processes in the process table."),
            processes_evicted: [
                "tiercel_agent_processes_evicted_total",
                "falcosecurity_scap_n_drops_full_threadtable_total",
            ]
            .map(|name| {
                counter(
                    name,
                    "Running processes evicted because the process table was full.",
                )
            }),
            corrections: Corrections::default().by_kind().map(|(kind, _)| {
                let description = "Process table corrections after dropped events, by kind.";
                counter_with(
                    "tiercel_agent_process_table_corrections_total",
                    description,
                    &[("kind", kind)],
                )
            }),
            containers: gauge(
                "tiercel_agent_containers",
                "Containers with cached metadata.",
            ),
            containers_prefetched: counter(
                "tiercel_agent_containers_prefetched_total",
                "Containers whose metadata was requested before their first process started.",
            ),
            processes_spoofed: counter(
                "tiercel_agent_container_spoofed_total",
                "Processes in a container's cgroup that run in the host's namespaces.",
            ),
            processes_outside_cgroup: counter(
                "tiercel_agent_container_processes_outside_cgroup_total",
                "Processes still attributed to a container after leaving its cgroup.",
            ),
            cgroups_evicted: counter(
                "tiercel_agent_container_cgroups_evicted_total",
                "Cgroups evicted because the container table was full.",
            ),
            lookups: counter(
                "tiercel_agent_container_lookups_total",
                "Container runtime metadata lookups.",
            ),
            lookup_retries: counter(
                "tiercel_agent_container_lookup_retries_total",
                "Container metadata lookup retries.",
            ),
            lookup_results: LOOKUP_RESULTS.map(|result| {
                let description = "Completed container metadata lookups, by result.";
                counter_with(
                    "tiercel_agent_container_lookup_results_total",
                    description,
                    &[("result", result)],
                )
            }),
            dns_packets: DNS_KINDS.map(|kind| {
                let description = "Captured DNS packets, by kind. Untrusted answers are not from a configured \
                     resolver and are not used to map addresses to names.";
                counter_with("tiercel_agent_dns_packets_total", description, &[("kind", kind)])
            }),
            downloads_evicted: counter(
                "tiercel_agent_downloads_evicted_total",
                "Downloaded files and pipes forgotten early because the table was full.",
            ),
            dns_names_evicted: counter(
                "tiercel_agent_dns_names_evicted_total",
                "DNS names evicted because a cache was full.",
            ),
        }
    }
}

impl EnrichMetrics {
    /// Publishes the enricher's cumulative counters.
    pub fn publish(&self, enricher: &Enricher) {
        let counters = enricher.counters();
        self.processes.set(counters.processes as f64);
        for counter in &self.processes_evicted {
            counter.absolute(counters.processes_evicted);
        }
        for (counter, (_, count)) in self.corrections.iter().zip(counters.corrections.by_kind()) {
            counter.absolute(count);
        }

        let dns = counters.dns;
        let packets = [
            dns.queries,
            dns.answers,
            dns.untrusted_answers,
            dns.malformed,
        ];
        for (counter, count) in self.dns_packets.iter().zip(packets) {
            counter.absolute(count);
        }
        self.dns_names_evicted.absolute(dns.names_evicted);
        self.downloads_evicted
            .absolute(enricher.downloads_evicted());

        self.containers.set(counters.containers as f64);
        let (table, lookups) = enricher.container_counts();
        self.containers_prefetched.absolute(table.prefetched);
        self.processes_spoofed.absolute(table.spoofed);
        self.processes_outside_cgroup.absolute(table.outside_cgroup);
        self.cgroups_evicted.absolute(table.evicted);

        self.lookups.absolute(lookups.requests);
        self.lookup_retries.absolute(lookups.retries);
        let results = [
            lookups.found,
            lookups.unknown,
            lookups.failed,
            lookups.rejected,
        ];
        for (counter, count) in self.lookup_results.iter().zip(results) {
            counter.absolute(count);
        }
    }
}
