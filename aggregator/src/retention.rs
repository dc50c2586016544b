//! Gives the history its limits, the time and the incidents that need their evidence, and reports
//! when `history.retention_size` is too small.

use std::sync::Arc;
use std::time::Duration;

use tiercel_aggregator_config::{CurrentConfig, SharedConfig};
use tiercel_health::Check;
use tiercel_history::{History, Hold, Holds, SizePressure};
use tiercel_raft::Cluster;
use tiercel_state::{UnixMillis, rfc3339};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Each update visits every incident while the state is locked.
const UPDATE_INTERVAL: Duration = Duration::from_secs(5);

const CATCH_UP_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The component is degraded when the history covers less than the first fraction of
/// `retention_time`, and recovers at the second. They differ because eviction happens in steps.
const DEGRADED_COVERAGE: f64 = 0.9;
const RECOVERED_COVERAGE: f64 = 0.95;

/// How long to warn about evicted evidence. Long enough for every on-call shift to see the warning.
const EVIDENCE_WARNING_DURATION: Duration = Duration::from_hours(24);

/// Updates the history until `stop` is canceled. Must be called inside a tokio runtime.
pub fn start(
    cluster: Cluster,
    history: Arc<History>,
    config: CurrentConfig,
    stop: CancellationToken,
) {
    cluster.components().add(Check::Retention);

    // Until the holds are set, the limits only determine file sizes and which gaps are reported.
    history.set_retention(config.get().retention);

    tokio::spawn(stop.run_until_cancelled_owned(async move {
        while !is_up_to_date(&cluster, &config).await {
            sleep(CATCH_UP_RETRY_DELAY).await;
        }

        history.set_retention(config.get().retention);
        let mut now = cluster.expiry_time();
        let mut is_degraded = false;
        loop {
            update(&cluster, &history, now);

            let problem = describe_problem(&history.size_pressure(), now, is_degraded)
                .filter(|_| !is_only_a_buffer(&config.get()));
            is_degraded = problem.is_some();
            cluster
                .components()
                .report_problem(Check::Retention, problem);
            sleep(UPDATE_INTERVAL).await;

            // A member that is behind keeps its limits and its time, so nothing more expires.
            if is_up_to_date(&cluster, &config).await {
                history.set_retention(config.get().retention);
                now = cluster.expiry_time();
            }
        }
    }));
}

/// Returns whether this member has the latest state and has activated its configuration. A member
/// that is behind replays old limits and decisions, and must not delete alerts because of them.
async fn is_up_to_date(cluster: &Cluster, config: &CurrentConfig) -> bool {
    if cluster.catch_up().await.is_err() {
        return false;
    }

    let latest = cluster.read(|state| state.config().current().map(|version| version.number));
    latest == Some(config.status().version)
}

/// Returns whether searches use a database that gets everything, so the local history may be short.
/// An archive that stores activity has no `matchers`, which means that it also gets every alert.
fn is_only_a_buffer(config: &SharedConfig) -> bool {
    let mut archives = config.receivers.archives();
    config.database.is_some() && archives.any(|(_, archive)| archive.activity().is_some())
}

fn update(cluster: &Cluster, history: &History, now: UnixMillis) {
    let (holds, as_of) = cluster.read(|state| {
        let holds = state
            .incidents()
            .filter_map(|incident| Hold::for_incident(incident, now));
        (Vec::from_iter(holds), state.now())
    });

    // Set the holds first, so that the new time can't expire evidence that they cover.
    history.set_holds(Holds::new(&holds, as_of));
    history.set_time(now);

    // Until the cluster is initialized, the state only reports this release's default format.
    if let Some(format) = cluster.read(|state| state.cluster_id().map(|_| state.format())) {
        history.set_cluster_format(format);
    }
}

fn describe_problem(stores: &[SizePressure], now: UnixMillis, is_degraded: bool) -> Option<String> {
    let coverage_min = if is_degraded {
        RECOVERED_COVERAGE
    } else {
        DEGRADED_COVERAGE
    };

    let mut problems = Vec::new();
    for store in stores {
        let contents = store.contents;
        let covered = Duration::from_millis(now.since_ms(store.removed_through));
        if covered.div_duration_f64(store.age_max) < coverage_min {
            problems.push(format!(
                "evicted {contents} received as recently as {}, which is within \
                 `history.retention_time`",
                rfc3339(store.removed_through)
            ));
        }
        if store
            .evidence_evicted_at
            .is_some_and(|at| now < at.plus(EVIDENCE_WARNING_DURATION))
        {
            problems.push(format!(
                "evicted {contents} from unresolved or confirmed incidents"
            ));
        }
    }
    if problems.is_empty() {
        return None;
    }

    let top_sender = stores.iter().find_map(|store| store.top_sender.as_ref());
    problems.extend(top_sender.map(|sender| format!("the top sender is {}", sender.name)));
    Some(format!(
        "the history is full: {}; increase `history.retention_size`, lower \
         `history.retention_time`, or tune noisy rules and resolve their incidents",
        problems.join("; ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 24 * 3_600_000;
    const NOW: UnixMillis = UnixMillis(1_000 * DAY_MS);

    /// Returns a full store with a `retention_time` of 100 days.
    fn store_covering(days: u64) -> SizePressure {
        SizePressure {
            contents: "alerts",
            age_max: Duration::from_millis(100 * DAY_MS),
            removed_through: UnixMillis(NOW.0 - days * DAY_MS),
            evidence_evicted_at: None,
            top_sender: None,
        }
    }

    #[test]
    fn short_history_is_reported_without_flapping() {
        let mut is_degraded = false;
        let states = [101, 91, 89, 91, 89, 96, 94].map(|days| {
            is_degraded = describe_problem(&[store_covering(days)], NOW, is_degraded).is_some();
            is_degraded
        });
        assert_eq!(states, [false, false, true, true, true, false, false]);
    }

    #[test]
    fn evicted_evidence_is_reported_for_a_day() {
        let stores = [SizePressure {
            evidence_evicted_at: Some(NOW),
            ..store_covering(101)
        }];

        let problem = describe_problem(&stores, NOW, false).unwrap();
        assert!(problem.contains("unresolved or confirmed"), "{problem}");
        assert_eq!(describe_problem(&stores, NOW.plus_ms(DAY_MS), true), None);
    }
}
