//! Runs the chaos test for one seed: starts the cluster and agents, injects faults, waits for all
//! notifications to be delivered, and checks the results.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tiercel_proto::{AlertId, SpoolId};
use tiercel_tests::harness::{
    Api, Cluster, ClusterSetup, Host, Network, Pki, SkewedClock, SmallDisk, wait_for, watch_for,
};
use tiercel_tls::Role;

use super::agents::{Fleet, RATE};
use super::checks::{Counts, Evidence, Member, Violation};
use super::nemesis::{Nemesis, PersistentFault, SMALL_DISK_MEMBER};
use super::observer::Observer;
use super::plan::{Capabilities, Episode, Fault, generate_plan};
use super::receiver::{Arrival, RESPONSE_TIMEOUT, Receiver, ResponseMode};

pub(super) const MEMBERS: u8 = 3;

/// Notifications per minute for each rule, low enough that every run produces rate-limit summaries.
const RATE_LIMIT: u32 = 20;

/// The file that the leader archives all alerts to.
const ARCHIVE: &str = "archive.ndjson";

/// Several times the amount of data that a run writes.
const SMALL_DISK_BYTES: u64 = 192 << 20;

/// Recovery from a fault takes 3s on an idle machine, but can take over 30s while a build is
/// running.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for delivering all alerts and notifications after the last fault: twice the longest
/// retry interval.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// How long to wait after each fault for the cluster to retry a delivery to the failing receiver.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of running one seed.
#[derive(Debug)]
pub(super) struct Outcome {
    seed: u64,
    counts: Counts,
    pub(super) violations: Vec<Violation>,
    faults: Vec<String>,
    longest_recovery: Duration,
    /// Time from the end of the last fault until everything was delivered.
    delivered_after: Duration,
}

#[derive(Debug)]
pub(super) struct TrialConfig<'a> {
    pub(super) directory: &'a Path,
    /// Virtual network; `None` for loopback.
    pub(super) network: Option<&'a Network>,
    /// How long to inject faults.
    pub(super) duration: Duration,
}

/// Runs one seed: starts a cluster and agents, injects the faults that the seed selects, and checks
/// that no alert or notification was lost.
///
/// # Errors
/// Fails if the run could not be completed.
pub(super) fn run(seed: u64, config: &TrialConfig<'_>) -> anyhow::Result<Outcome> {
    let capabilities = Capabilities {
        network_and_disk: config.network.is_some(),
        // A clock can be skewed only if libfaketime is installed.
        clock: SkewedClock::new(0).is_some(),
    };
    let plan = generate_plan(seed, config.duration, capabilities);
    let random = &mut StdRng::seed_from_u64(seed);

    let pki = Pki::create(&config.directory.join("pki"))?;
    let receiver_address = match config.network {
        Some(_) => Network::router_address(),
        None => IpAddr::from([127, 0, 0, 1]),
    };
    let receiver = Receiver::start(receiver_address)?;

    // The small disk for the `FullDisk` fault exists only in runs with a virtual network.
    let disk = config
        .network
        .map(|_| SmallDisk::mount(&config.directory.join("disk"), SMALL_DISK_BYTES))
        .transpose()?;
    let mut cluster = start_cluster(config, disk.as_ref(), &pki, &receiver)?;

    let observer = Observer::start(
        Api::new(pki.issue(Role::Client, "observer")?)?,
        cluster.api_addresses(),
    )?;

    let fleet = Fleet {
        cluster: &cluster,
        pki: &pki,
        duration: config.duration,
        grace_period: DELIVERY_TIMEOUT,
    };
    let running_agents = fleet.start(seed, |spool| {
        let is_known = || has_alert_from(&cluster, spool).then_some(());
        wait_for("an agent's first alerts", RECOVERY_TIMEOUT, is_known)
    })?;

    // Hold off on faults until the first member has accepted one second's worth of an agent's
    // alerts.
    wait_for("the first alerts to be counted", RECOVERY_TIMEOUT, || {
        let accepted = counters(&cluster, 0)?["accepted"].as_u64()?;
        (accepted >= RATE).then_some(())
    })?;

    // Inject the planned faults one at a time while the agents keep sending.
    let mut faults = Vec::new();
    let mut violations = Vec::new();
    let mut longest_recovery = Duration::ZERO;
    let mut last_fault_ended_at = Instant::now();
    for episode in &plan {
        let nemesis = Nemesis {
            cluster: &mut cluster,
            network: config.network,
            disk: disk.as_ref(),
            pki: &pki,
            random: &mut *random,
            observer: &observer,
            persistent_fault: PersistentFault::None,
        };
        let effects = run_episode(episode, nemesis, &receiver)?;
        observer.set_endpoints(cluster.api_addresses());
        last_fault_ended_at = effects.fault_ended_at;
        longest_recovery = longest_recovery.max(effects.recovery_time);
        faults.push(describe_episode(episode, effects.was_retried));
        if !effects.had_effect {
            violations.push(Violation {
                count: 1,
                description: format!("fault had no effect: {}", episode.fault),
            });
        }
    }

    // Collect and compare everything that was sent, stored and received.
    let (agents, cloned_agent) = running_agents.finish()?;
    let observations = observer.finish()?;
    let acked: u64 = agents.iter().map(|agent| agent.acked).sum();
    let end = collect_end_state(
        &mut cluster,
        &receiver,
        acked,
        last_fault_ended_at,
        &mut violations,
    )?;
    let archived = wait_for_archive(&config.directory.join(ARCHIVE), end.members[0].alerts.len());

    let evidence = Evidence {
        agents,
        cloned_agent,
        observations,
        members: end.members,
        arrivals: end.arrivals,
        archived,
        had_corrupt_state: plan
            .iter()
            .any(|episode| episode.fault == Fault::CorruptState),
    };
    violations.extend(evidence.violations());
    let encoded = serde_json::to_vec(&evidence).context("failed to serialize the evidence")?;
    std::fs::write(config.directory.join("evidence.json"), encoded)
        .context("failed to write the evidence")?;
    Ok(Outcome {
        seed,
        counts: evidence.counts(),
        violations,
        faults,
        longest_recovery,
        delivered_after: end.delivered_after,
    })
}

/// Member and receiver state after all notifications are delivered.
struct EndState {
    members: Vec<Member>,
    arrivals: Vec<Arrival>,
    /// Time from the end of the last fault until everything was delivered.
    delivered_after: Duration,
}

/// Waits for `acked` alerts to be processed, then collects the member and receiver state. If the
/// wait times out, adds an entry to `violations`.
fn collect_end_state(
    cluster: &mut Cluster,
    receiver: &Receiver,
    acked: u64,
    last_fault_ended_at: Instant,
    violations: &mut Vec<Violation>,
) -> anyhow::Result<EndState> {
    loop {
        // The accepted count includes internal alerts, so it can exceed `acked`.
        let accepted_before = accepted_count(cluster);
        let time_left = DELIVERY_TIMEOUT.saturating_sub(last_fault_ended_at.elapsed());
        let replicas = wait_for_delivery(cluster, acked.max(accepted_before), time_left);
        let delivered_after = last_fault_ended_at.elapsed();

        // On timeout, fall back to each member's current log index and checksum.
        let timed_out = replicas.is_err();
        let replicas = replicas.unwrap_or_else(|error| {
            violations.push(Violation {
                count: 1,
                description: format!("{error:#}"),
            });
            (0..cluster.len())
                .map(|member| replica_state(cluster, member).unwrap_or_default())
                .collect()
        });
        let end = EndState {
            members: collect_members(cluster, &replicas)?,
            arrivals: receiver.arrivals(),
            delivered_after,
        };

        // The cluster raises an internal alert when the receiver recovers. If that alert arrived
        // during collection, the collected state is inconsistent, so try again.
        let must_give_up = timed_out || delivered_after > DELIVERY_TIMEOUT;
        if must_give_up || accepted_count(cluster) == accepted_before {
            return Ok(end);
        }
    }
}

/// Waits until the archive has `alerts` alerts and returns their IDs. Ignores a timeout, since the
/// checks report any missing alerts.
fn wait_for_archive(path: &Path, alerts: usize) -> BTreeSet<String> {
    let mut archived = BTreeSet::new();
    drop(wait_for("the archive", RECOVERY_TIMEOUT, || {
        archived = read_archive(path);
        (archived.len() >= alerts).then_some(())
    }));
    archived
}

/// Returns the archived alert IDs. Skips invalid lines, because a killed leader can leave a partial
/// line. The next leader writes that alert again.
fn read_archive(path: &Path) -> BTreeSet<String> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.lines()
        .filter_map(|line| line.parse::<Value>().ok())
        .filter_map(|alert| Some(alert["tiercel"]["alert_id"].as_str()?.to_owned()))
        .collect()
}

/// Starts the members with a webhook and an archive. One member keeps its data on `disk`, if given.
fn start_cluster(
    config: &TrialConfig<'_>,
    disk: Option<&SmallDisk>,
    pki: &Pki,
    receiver: &Receiver,
) -> anyhow::Result<Cluster> {
    let setup = ClusterSetup {
        members: MEMBERS.into(),
        webhook_url: receiver.url(),
        rate_per_minute: RATE_LIMIT,
    };
    let timeout = format!("{}ms", RESPONSE_TIMEOUT.as_millis());
    let archive = json!({ "name": "archive", "file": { "path": config.directory.join(ARCHIVE) } });
    let settings = json!({
        "rate_limit": { "per_minute": RATE_LIMIT, "burst": RATE_LIMIT, "summary_interval": "2s" },
        "receivers": [{ "name": "hook", "webhook": { "url": receiver.url(), "timeout": timeout } }, archive],
        // Prevents alerts about agents that go offline.
        "agents": { "offline_after": "1h" },
        "cluster": { "checksum_interval": "1s" },
    });

    let loopback = || (0..MEMBERS).map(|_| Host::loopback()).collect();
    let mut hosts = config
        .network
        .map_or_else(loopback, |network| network.hosts().to_vec());

    hosts[SMALL_DISK_MEMBER].disk = disk.map(|disk| disk.path().to_owned());
    Cluster::start_on(&hosts, config.directory, pki, &setup, &settings)
}

/// Observed effects of a fault.
struct Effects {
    had_effect: bool,
    fault_ended_at: Instant,
    /// Time from the end of the fault until all members responded.
    recovery_time: Duration,
    /// Whether a delivery was retried while the receiver was failing.
    was_retried: bool,
}

/// Injects one fault while the receiver is failing, undoes it, and waits for the cluster to
/// recover.
fn run_episode(
    episode: &Episode,
    mut nemesis: Nemesis<'_>,
    receiver: &Receiver,
) -> anyhow::Result<Effects> {
    let leader = nemesis.cluster.wait_for_leader(RECOVERY_TIMEOUT)?;
    let retries_before = retry_count(nemesis.cluster);

    receiver.set_mode(episode.receiver_mode);
    let error_context = || format!("failed to inject or undo fault `{}`", episode.fault);
    nemesis
        .inject(episode.fault, leader)
        .with_context(error_context)?;
    // The fault lasts for a fixed time. The other steps wait for conditions instead.
    std::thread::sleep(episode.duration);
    let had_effect = nemesis.recover().with_context(error_context)?;
    let fault_ended_at = Instant::now();

    let cluster = nemesis.cluster;
    let all_recovered = || (0..cluster.len()).all(|member| is_serving(cluster, member));
    watch_for("all members to respond", RECOVERY_TIMEOUT, || {
        all_recovered().then_some(())
    })
    .with_context(|| format!("cluster did not recover from fault `{}`", episode.fault))?;
    let recovery_time = fault_ended_at.elapsed();

    // The receiver keeps failing until a delivery has been retried or the wait times out.
    let retried = wait_for("a delivery attempt", RETRY_TIMEOUT, || {
        (retry_count(cluster) > retries_before).then_some(())
    });
    receiver.set_mode(ResponseMode::Healthy);
    std::thread::sleep(episode.delay);
    Ok(Effects {
        had_effect,
        fault_ended_at,
        recovery_time,
        was_retried: retried.is_ok(),
    })
}

/// Returns whether the history contains an alert from `spool`.
fn has_alert_from(cluster: &Cluster, spool: SpoolId) -> bool {
    let page = cluster
        .get(0, "/api/v1/alerts?limit=1000")
        .unwrap_or_default();
    let mut ids = page["alerts"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|alert| alert["id"].as_str()?.parse::<AlertId>().ok());
    ids.any(|id| id.spool == spool)
}

/// Returns whether a member serves linearizable reads, which need a leader with quorum.
fn is_serving(cluster: &Cluster, member: usize) -> bool {
    cluster.get(member, "/api/v1/counters").is_ok()
}

/// Returns the highest number of delivery retries known to any member.
fn retry_count(cluster: &Cluster) -> u64 {
    let counters = (0..cluster.len()).filter_map(|member| counters(cluster, member));
    counters
        .filter_map(|counters| counters["notifications"]["retries"].as_u64())
        .max()
        .unwrap_or_default()
}

/// Returns the highest number of accepted alerts known to any member.
fn accepted_count(cluster: &Cluster) -> u64 {
    (0..cluster.len())
        .filter_map(|member| counters(cluster, member)?["accepted"].as_u64())
        .max()
        .unwrap_or_default()
}

/// Returns a member's local counters.
fn counters(cluster: &Cluster, member: usize) -> Option<Value> {
    cluster
        .get(member, "/api/v1/counters?consistency=stale")
        .ok()
}

fn describe_episode(episode: &Episode, was_retried: bool) -> String {
    let seconds = episode.duration.as_secs_f64();
    let receiver = if was_retried {
        episode.receiver_mode.description()
    } else {
        "not used"
    };
    format!("{} for {seconds:.1}s (receiver {receiver})", episode.fault)
}

/// Waits until every member has accepted `alerts` alerts, no notifications are pending, and the
/// replicas have converged. Returns their states.
fn wait_for_delivery(
    cluster: &Cluster,
    alerts: u64,
    timeout: Duration,
) -> anyhow::Result<Vec<Value>> {
    wait_for("all notifications to be delivered", timeout, || {
        let mut members = 0..cluster.len();
        members
            .all(|member| has_delivered(cluster, member, alerts))
            .then_some(())
    })?;

    wait_for(
        "all members to have the same state",
        RECOVERY_TIMEOUT,
        || {
            let replicas = (0..cluster.len())
                .map(|member| replica_state(cluster, member).ok())
                .collect::<Option<Vec<_>>>()?;
            let are_equal = replicas.windows(2).all(|pair| pair[0] == pair[1]);
            are_equal.then_some(replicas)
        },
    )
}

/// Returns whether a member has accepted `alerts` alerts, has all of them in its history, and has
/// no notifications or summaries left to send.
fn has_delivered(cluster: &Cluster, member: usize, alerts: u64) -> bool {
    let Some(counters) = counters(cluster, member) else {
        return false;
    };
    let accepted = &counters["accepted"];
    let all_sent = accepted.as_u64() >= Some(alerts)
        && counters["notifications"]["pending"] == 0
        && counters["routed"]["waiting"] == 0;

    // Reading the history forces the member to detect any corrupt files.
    all_sent
        && cluster
            .history(member)
            .is_ok_and(|alerts| alerts.len() == *accepted)
        && cluster
            .get(member, "/api/v1/status")
            .is_ok_and(|status| status["history"]["alerts"] == *accepted)
}

fn collect_members(cluster: &mut Cluster, replicas: &[Value]) -> anyhow::Result<Vec<Member>> {
    let members = (0..cluster.len()).map(|index| {
        let member = cluster.member_mut(index);
        let name = format!("aggregator-{}", member.id());
        let is_running = member.is_running();
        Ok(Member {
            name,
            is_running,
            counters: counters(cluster, index).unwrap_or_default(),
            alerts: cluster.history(index).unwrap_or_default(),
            replica: replicas[index].clone(),
        })
    });
    members.collect()
}

/// Returns a member's log index and state checksum, taken from a backup manifest.
fn replica_state(cluster: &Cluster, member: usize) -> anyhow::Result<Value> {
    let backup = cluster.fetch(member, "/api/v1/cluster/backup")?;
    let line = backup
        .split(|byte| *byte == b'\n')
        .next()
        .unwrap_or_default();
    let manifest: Value =
        serde_json::from_slice(line).context("failed to read the first line of a backup")?;
    Ok(json!([manifest["last_log"], manifest["sha256"]]))
}

impl fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts {
            produced,
            acked,
            accepted,
            notified,
            duplicates,
            lost,
        } = self.counts;
        let errors: u64 = self
            .violations
            .iter()
            .map(|violation| violation.count)
            .sum();
        write!(
            formatter,
            "seed {}: produced {produced}, acked {acked}, accepted {accepted}, notified {notified}, \
             duplicates {duplicates}, lost {lost}, errors {errors}; recovered after {:.1}s, \
             delivered after {:.1}s; {}",
            self.seed,
            self.longest_recovery.as_secs_f64(),
            self.delivered_after.as_secs_f64(),
            self.faults.join(", "),
        )
    }
}
