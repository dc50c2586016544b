//! `cluster wait`.

use std::time::{Duration, Instant};

use anyhow::bail;
use tiercel_rest::{HealthReport, Status};

use crate::client::{Client, RequestError};
use crate::output::{Output, message};

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A member that is at most this many log entries behind counts as up to date. In a busy cluster,
/// some entries are always on their way.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// Waits until the next member can be stopped. The connected node may be unreachable in the
/// meantime.
pub(super) async fn wait(
    client: &Client,
    timeout: Duration,
    output: &mut Output,
) -> anyhow::Result<()> {
    let started_at = Instant::now();
    let mut last_reason = String::new();
    loop {
        let reason = match fetch(client).await {
            Ok((status, report)) => match not_ready(&status, &report) {
                None => return output.document(&report, |_| vec![summary(&status)]),
                Some(reason) => reason,
            },
            Err(RequestError::Unreachable(error)) => format!("{error:#}"),
            Err(error @ RequestError::Rejected(_)) => return Err(error.into()),
        };

        if started_at.elapsed() >= timeout {
            bail!(
                "cluster is not ready after {}: {reason}",
                humantime::format_duration(timeout)
            );
        }
        if reason != last_reason {
            message(&format!("waiting: {reason}"));
            last_reason = reason;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn fetch(client: &Client) -> Result<(Status, HealthReport), RequestError> {
    Ok((
        client.get("/api/v1/status", &[]).await?,
        client.get("/api/v1/cluster/doctor", &[]).await?,
    ))
}

/// Returns why no member can be stopped yet, or `None` if the cluster is ready.
fn not_ready(status: &Status, report: &HealthReport) -> Option<String> {
    if status.leader.is_none() {
        return Some("no leader".to_owned());
    }

    let newest = report
        .members
        .iter()
        .filter_map(|node| node.applied_index)
        .max()
        .unwrap_or_default();
    report.members.iter().find_map(|node| {
        let lag = newest - node.applied_index.unwrap_or_default();
        if !node.reachable {
            Some(format!("node {} is unreachable", node.id))
        } else if lag > LAG_ENTRIES_MAX {
            Some(format!("node {} is {lag} log entries behind", node.id))
        } else {
            None
        }
    })
}

fn summary(status: &Status) -> String {
    let names: Vec<&str> = status
        .members
        .iter()
        .map(|member| member.name.as_str())
        .collect();
    let leader = status.leader.unwrap_or_default();
    format!(
        "all members are reachable and up to date: {}; leader: member {leader}",
        names.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use tiercel_rest::MemberHealth;

    use super::*;

    /// `not_ready` returns why `cluster wait` must keep waiting, or `None` if the cluster is ready.
    /// A member may lag by at most `LAG_ENTRIES_MAX` log entries, which is 1,000.
    #[test]
    fn every_member_must_be_reachable_and_up_to_date() {
        let node = |id, applied| MemberHealth {
            id,
            reachable: true,
            applied_index: Some(applied),
            ..Default::default()
        };

        // Node 1 has applied 5,000 log entries. The cases differ in the state of node 3.
        let report = |third| HealthReport {
            members: vec![node(1, 5_000), third],
            ..Default::default()
        };
        let up_to_date = report(node(3, 5_000));
        let lagging = report(node(3, 5_000 - LAG_ENTRIES_MAX - 1));
        let unreachable = report(MemberHealth {
            reachable: false,
            ..node(3, 0)
        });
        let leader = Status {
            leader: Some(1),
            ..Default::default()
        };

        // The default status has no leader.
        assert_eq!(
            not_ready(&Status::default(), &up_to_date).unwrap(),
            "no leader"
        );
        assert_eq!(
            not_ready(&leader, &unreachable).unwrap(),
            "node 3 is unreachable"
        );
        assert_eq!(
            not_ready(&leader, &lagging).unwrap(),
            "node 3 is 1001 log entries behind"
        );
        assert_eq!(not_ready(&leader, &up_to_date), None);
    }
}
