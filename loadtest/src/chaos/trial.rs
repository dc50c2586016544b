//! Run of one seed: starts cluster and agents, injects faults, waits until all notifications are
//! delivered, and collects the evidence.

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
use super::checks::{Counts, Evidence, Finding, Member};
use super::nemesis::{Nemesis, PermanentFault, SMALL_DISK};
use super::observer::Observer;
use super::plan::{Capabilities, Episode, Fault, draw};
use super::receiver::{Arrival, RESPONSE_TIMEOUT, Receiver, ResponseMode};

/// Number of members.
pub(super) const MEMBERS: u8 = 3;

/// Rate limit per rule and minute, low enough that every run also has summaries.
const RATE_LIMIT: u32 = 20;

/// File to which the leader archives all alerts.
const ARCHIVE: &str = "archive.ndjson";

/// Size of the small disk: several times what a run writes.
const DISK_BYTES: u64 = 192 << 20;

/// Time limit for the recovery from a fault. It takes 3 s on an idle machine, but can take more
/// than 30 s on a machine that compiles at the same time.
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);

/// Time limit after the last fault for delivering all alerts and notifications: twice the longest
/// retry interval.
const DELIVERY_LIMIT: Duration = Duration::from_secs(120);

/// How long an episode waits for a delivery attempt to meet the failing receiver.
const MODE_LIMIT: Duration = Duration::from_secs(10);

/// Result of a seed.
#[derive(Debug)]
pub(super) struct Outcome {
    seed: u64,
    counts: Counts,
    /// Failed checks.
    pub(super) findings: Vec<Finding>,
    faults: Vec<String>,
    /// Longest recovery after a fault.
    recovery: Duration,
    /// Time from the end of the last fault until everything was delivered.
    delivered_after: Duration,
}

/// Environment of a run.
#[derive(Debug)]
pub(super) struct Setting<'a> {
    pub(super) directory: &'a Path,
    /// Virtual network; `None` for loopback.
    pub(super) network: Option<&'a Network>,
    /// Duration of the fault injection.
    pub(super) duration: Duration,
}

/// Runs one seed: starts a cluster and agents, injects the faults that the seed selects, and checks
/// that no alert or notification was lost.
///
/// # Errors
/// Fails if the run could not be completed.
pub(super) fn run(seed: u64, setting: &Setting<'_>) -> anyhow::Result<Outcome> {
    let capabilities = Capabilities {
        network: setting.network.is_some(),
        // A clock can be skewed only if libfaketime is installed.
        clock: SkewedClock::new(0).is_some(),
    };
    let plan = draw(seed, setting.duration, capabilities);
    let random = &mut StdRng::seed_from_u64(seed);

    let pki = Pki::create(&setting.directory.join("pki"))?;
    let receiver_address = match setting.network {
        Some(_) => Network::router(),
        None => IpAddr::from([127, 0, 0, 1]),
    };
    let receiver = Receiver::start(receiver_address)?;

    // The small disk for the fault `FullDisk` exists only in runs with a virtual network.
    let disk = setting
        .network
        .map(|_| SmallDisk::mount(&setting.directory.join("disk"), DISK_BYTES))
        .transpose()?;
    let mut cluster = start_cluster(setting, disk.as_ref(), &pki, &receiver)?;

    // The observer reads and writes through the API all the time, and notes contradictions.
    let observer = Observer::start(
        Api::new(pki.issue(Role::Client, "observer")?)?,
        cluster.api_addresses(),
    )?;

    let fleet = Fleet {
        cluster: &cluster,
        pki: &pki,
        duration: setting.duration,
        grace_period: DELIVERY_LIMIT,
    };
    let running = fleet.start(seed, |spool| {
        let is_known = || has_alert_of(&cluster, spool).then_some(());
        wait_for("the first alerts of an agent", RECOVERY_LIMIT, is_known)
    })?;

    // Faults start only after the first member has accepted as many alerts as an agent sends in one
    // second.
    wait_for("the first alerts to be counted", RECOVERY_LIMIT, || {
        let accepted = counters(&cluster, 0)?["accepted"].as_u64()?;
        (accepted >= RATE).then_some(())
    })?;

    // The planned faults are injected one after the other by a `Nemesis`, while the agents keep
    // sending.
    let mut faults = Vec::new();
    let mut findings = Vec::new();
    let mut recovery = Duration::ZERO;
    let mut recovered_at = Instant::now();
    for episode in &plan {
        let nemesis = Nemesis {
            cluster: &mut cluster,
            network: setting.network,
            disk: disk.as_ref(),
            pki: &pki,
            random: &mut *random,
            observer: &observer,
            permanent_fault: PermanentFault::None,
        };
        let seen = run_episode(episode, nemesis, &receiver)?;
        observer.set_endpoints(cluster.api_addresses());
        recovered_at = seen.recovered_at;
        recovery = recovery.max(seen.recovery);
        faults.push(describe(episode, seen.was_retried));
        if !seen.had_effect {
            findings.push(Finding {
                count: 1,
                what: format!("fault without effect: {}", episode.fault),
            });
        }
    }

    // After the last fault, everything that was sent, stored and received is collected and
    // compared.
    let (agents, agent_with_copied_spool) = running.finish()?;
    let observations = observer.finish()?;
    let acked: u64 = agents.iter().map(|agent| agent.acked).sum();
    let end = collect_end_state(&mut cluster, &receiver, acked, recovered_at, &mut findings)?;
    let archived = wait_for_archive(
        &setting.directory.join(ARCHIVE),
        end.members[0].alerts.len(),
    );

    let evidence = Evidence {
        agents,
        copy: agent_with_copied_spool,
        observations,
        members: end.members,
        arrivals: end.arrivals,
        archived,
        had_wrong_state: plan
            .iter()
            .any(|episode| episode.fault == Fault::WrongState),
    };
    findings.extend(evidence.findings());
    let written = serde_json::to_vec(&evidence).context("failed to write the evidence")?;
    std::fs::write(setting.directory.join("evidence.json"), written)
        .context("failed to write the evidence")?;
    Ok(Outcome {
        seed,
        counts: evidence.counts(),
        findings,
        faults,
        recovery,
        delivered_after: end.delivered_after,
    })
}

/// The members and the receiver after all notifications were delivered.
struct EndState {
    members: Vec<Member>,
    arrivals: Vec<Arrival>,
    /// Time from the end of the last fault until everything was delivered.
    delivered_after: Duration,
}

/// Waits until the `acked` alerts are processed, and collects the state of the members and the
/// receiver. A timeout is added to `findings`.
fn collect_end_state(
    cluster: &mut Cluster,
    receiver: &Receiver,
    acked: u64,
    recovered_at: Instant,
    findings: &mut Vec<Finding>,
) -> anyhow::Result<EndState> {
    loop {
        // The cluster's count of accepted alerts can exceed `acked`, because it includes the
        // cluster's own alerts.
        let accepted_before = accepted(cluster);
        let time_left = DELIVERY_LIMIT.saturating_sub(recovered_at.elapsed());
        let replicas = wait_for_delivery(cluster, acked.max(accepted_before), time_left);
        let delivered_after = recovered_at.elapsed();

        // `replicas` has the log index and the checksum of each member. After a timeout, they are
        // read as they are now.
        let has_failed = replicas.is_err();
        let replicas = replicas.unwrap_or_else(|error| {
            findings.push(Finding {
                count: 1,
                what: format!("{error:#}"),
            });
            (0..cluster.len())
                .map(|member| replica(cluster, member).unwrap_or_default())
                .collect()
        });
        let end = EndState {
            members: collect(cluster, &replicas)?,
            arrivals: receiver.arrivals(),
            delivered_after,
        };

        // The cluster raises an alert of its own when the receiver recovers. If that alert arrived
        // while the state was being collected, the state is inconsistent: try again.
        let must_give_up = has_failed || delivered_after > DELIVERY_LIMIT;
        if must_give_up || accepted(cluster) == accepted_before {
            return Ok(end);
        }
    }
}

/// Waits until the archive has this many alerts, and returns their IDs. A timeout is ignored,
/// because the checks report the missing alerts.
fn wait_for_archive(path: &Path, alerts: usize) -> BTreeSet<String> {
    let mut archived = BTreeSet::new();
    drop(wait_for("the archive", RECOVERY_LIMIT, || {
        archived = read_archive(path);
        (archived.len() >= alerts).then_some(())
    }));
    archived
}

/// Returns the IDs of the alerts in the archive. Invalid lines are skipped: a leader that is killed
/// can leave half a line, which the next leader writes again.
fn read_archive(path: &Path) -> BTreeSet<String> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.lines()
        .filter_map(|line| line.parse::<Value>().ok())
        .filter_map(|alert| Some(alert["tiercel"]["alert_id"].as_str()?.to_owned()))
        .collect()
}

/// Starts the members with a webhook and an archive. One member keeps its data on `disk`, if given.
fn start_cluster(
    setting: &Setting<'_>,
    disk: Option<&SmallDisk>,
    pki: &Pki,
    receiver: &Receiver,
) -> anyhow::Result<Cluster> {
    let setup = ClusterSetup {
        members: MEMBERS.into(),
        webhook: receiver.url(),
        rate_per_minute: RATE_LIMIT,
    };
    let timeout = format!("{}ms", RESPONSE_TIMEOUT.as_millis());
    let archive = json!({ "name": "archive", "file": { "path": setting.directory.join(ARCHIVE) } });
    let settings = json!({
        "rate_limit": { "per_minute": RATE_LIMIT, "burst": RATE_LIMIT, "summary_interval": "2s" },
        "receivers": [{ "name": "hook", "webhook": { "url": receiver.url(), "timeout": timeout } }, archive],
        // Prevents alerts about agents that go offline.
        "agents": { "offline_after": "1h" },
        "cluster": { "checksum_interval": "1s" },
    });

    let loopback = || (0..MEMBERS).map(|_| Host::loopback()).collect();
    let mut hosts = setting
        .network
        .map_or_else(loopback, |network| network.hosts().to_vec());

    // `SMALL_DISK` is the position of the member that gets the disk.
    hosts[SMALL_DISK].disk = disk.map(|disk| disk.path().to_owned());
    Cluster::start_on(&hosts, setting.directory, pki, &setup, &settings)
}

/// Observed effects of a fault.
struct Effects {
    /// Whether the fault had an effect.
    had_effect: bool,
    /// End of the fault.
    recovered_at: Instant,
    /// Time until all members responded.
    recovery: Duration,
    /// Whether a delivery was retried while the receiver was failing.
    was_retried: bool,
}

/// Injects one fault while the receiver fails, ends it, and waits until the cluster has recovered.
fn run_episode(
    episode: &Episode,
    mut nemesis: Nemesis<'_>,
    receiver: &Receiver,
) -> anyhow::Result<Effects> {
    let leader = nemesis.cluster.wait_for_leader(RECOVERY_LIMIT)?;
    let retries_before = retries(nemesis.cluster);

    receiver.set(episode.mode);
    let failed = || format!("failed to inject: {}", episode.fault);
    nemesis.inject(episode.fault, leader).with_context(failed)?;
    // This is the duration of the fault. The other steps wait for conditions, not for a time.
    std::thread::sleep(episode.duration);
    let had_effect = nemesis.recover().with_context(failed)?;
    let recovered_at = Instant::now();

    let cluster = nemesis.cluster;
    let have_recovered = || (0..cluster.len()).all(|member| is_serving(cluster, member));
    watch_for("all members to respond", RECOVERY_LIMIT, || {
        have_recovered().then_some(())
    })
    .with_context(|| format!("failed to recover: {}", episode.fault))?;
    let recovery = recovered_at.elapsed();

    // The receiver keeps failing until a delivery has been retried.
    let retried = wait_for("a delivery attempt", MODE_LIMIT, || {
        (retries(cluster) > retries_before).then_some(())
    });
    receiver.set(ResponseMode::Good);
    std::thread::sleep(episode.pause);
    Ok(Effects {
        had_effect,
        recovered_at,
        recovery,
        was_retried: retried.is_ok(),
    })
}

/// Returns whether the history contains an alert of this spool.
fn has_alert_of(cluster: &Cluster, spool: SpoolId) -> bool {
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
fn retries(cluster: &Cluster) -> u64 {
    let counters = (0..cluster.len()).filter_map(|member| counters(cluster, member));
    counters
        .filter_map(|counters| counters["notifications"]["retries"].as_u64())
        .max()
        .unwrap_or_default()
}

/// Returns the highest number of accepted alerts known to any member.
fn accepted(cluster: &Cluster) -> u64 {
    (0..cluster.len())
        .filter_map(|member| counters(cluster, member)?["accepted"].as_u64())
        .max()
        .unwrap_or_default()
}

/// Returns the local counters of a member.
fn counters(cluster: &Cluster, member: usize) -> Option<Value> {
    cluster
        .get(member, "/api/v1/counters?consistency=stale")
        .ok()
}

fn describe(episode: &Episode, was_retried: bool) -> String {
    let seconds = episode.duration.as_secs_f64();
    let receiver = if was_retried {
        episode.mode.name()
    } else {
        "not used"
    };
    format!("{} {seconds:.1} s (receiver {receiver})", episode.fault)
}

/// Waits until all members have counted that many alerts, no notification is pending, and all
/// states are equal; returns the states.
fn wait_for_delivery(
    cluster: &Cluster,
    alerts: u64,
    limit: Duration,
) -> anyhow::Result<Vec<Value>> {
    wait_for("all notifications to be delivered", limit, || {
        let mut members = 0..cluster.len();
        members
            .all(|member| has_delivered(cluster, member, alerts))
            .then_some(())
    })?;

    wait_for("all members to have the same state", RECOVERY_LIMIT, || {
        let replicas = (0..cluster.len())
            .map(|member| replica(cluster, member).ok())
            .collect::<Option<Vec<_>>>()?;
        let are_equal = replicas.windows(2).all(|pair| pair[0] == pair[1]);
        are_equal.then_some(replicas)
    })
}

/// Whether a member has accepted this many alerts, has all of them in its history, and has no
/// notification or summary left to send.
fn has_delivered(cluster: &Cluster, member: usize, alerts: u64) -> bool {
    let Some(counters) = counters(cluster, member) else {
        return false;
    };
    let accepted = &counters["accepted"];
    let is_sent = accepted.as_u64() >= Some(alerts)
        && counters["notifications"]["pending"] == 0
        && counters["routed"]["waiting"] == 0;

    // Reading the history makes the member notice any damage in its files.
    is_sent
        && cluster
            .history(member)
            .is_ok_and(|alerts| alerts.len() == *accepted)
        && cluster
            .get(member, "/api/v1/status")
            .is_ok_and(|status| status["history"]["alerts"] == *accepted)
}

fn collect(cluster: &mut Cluster, replicas: &[Value]) -> anyhow::Result<Vec<Member>> {
    let members = (0..cluster.len()).map(|position| {
        let node = cluster.node_mut(position);
        let name = format!("aggregator-{}", node.id());
        let is_running = node.is_running();
        Ok(Member {
            name,
            is_running,
            counters: counters(cluster, position).unwrap_or_default(),
            alerts: cluster.history(position).unwrap_or_default(),
            replica: replicas[position].clone(),
        })
    });
    members.collect()
}

/// Returns log index and state checksum of a member, from the manifest of a backup.
fn replica(cluster: &Cluster, member: usize) -> anyhow::Result<Value> {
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
            counted,
            notified,
            duplicates,
            lost,
        } = self.counts;
        let errors: u64 = self.findings.iter().map(|finding| finding.count).sum();
        write!(
            formatter,
            "seed {}: produced {produced}, acked {acked}, counted {counted}, notified {notified}, \
             duplicates {duplicates}, lost {lost}, errors {errors}; recovered after {:.1} s, delivered after {:.1} s; {}",
            self.seed,
            self.recovery.as_secs_f64(),
            self.delivered_after.as_secs_f64(),
            self.faults.join(", "),
        )
    }
}
