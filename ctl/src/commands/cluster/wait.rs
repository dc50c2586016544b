//! The `cluster wait` command.

use std::time::{Duration, Instant};

use anyhow::bail;
use tiercel_rest::{HealthReport, Status};

use crate::client::{Client, RequestError};
use crate::output::{Output, message};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The number of Raft log entries by which a member can lag and still count as up to date. A busy
/// cluster always has some entries in flight.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// Waits until it is safe to stop a member. Keeps polling after transient request errors.
pub(super) async fn wait(
    client: &Client,
    timeout: Duration,
    output: &mut Output,
) -> anyhow::Result<()> {
    let started_at = Instant::now();
    let mut last_reason = String::new();
    loop {
        let reason = match fetch(client).await {
            Ok((status, report)) => match not_ready_reason(&status, &report) {
                None => return output.document(&report, |_| vec![summary(&status)]),
                Some(reason) => reason,
            },
            Err(RequestError::Transient(error)) => format!("{error:#}"),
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

/// Returns why it isn't safe to stop a member yet, or `None` if the cluster is ready.
fn not_ready_reason(status: &Status, report: &HealthReport) -> Option<String> {
    if status.leader.is_none() {
        return Some("no leader".to_owned());
    }

    let highest_index = report
        .members
        .iter()
        .filter_map(|member| member.applied_index)
        .max()
        .unwrap_or_default();
    report.members.iter().find_map(|member| {
        let lag = highest_index - member.applied_index.unwrap_or_default();
        if !member.reachable {
            Some(format!("member {} is unreachable", member.id))
        } else if lag > LAG_ENTRIES_MAX {
            Some(format!("member {} is {lag} log entries behind", member.id))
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

    #[test]
    fn every_member_must_be_reachable_and_up_to_date() {
        let member = |id, applied| MemberHealth {
            id,
            reachable: true,
            applied_index: Some(applied),
            ..Default::default()
        };

        // The reports differ only in member 3's state.
        let report = |third| HealthReport {
            members: vec![member(1, 5_000), third],
            ..Default::default()
        };
        let up_to_date = report(member(3, 5_000));
        let lagging = report(member(3, 5_000 - LAG_ENTRIES_MAX - 1));
        let unreachable = report(MemberHealth {
            reachable: false,
            ..member(3, 0)
        });
        let with_leader = Status {
            leader: Some(1),
            ..Default::default()
        };

        // The default status has no leader.
        assert_eq!(
            not_ready_reason(&Status::default(), &up_to_date).unwrap(),
            "no leader"
        );
        assert_eq!(
            not_ready_reason(&with_leader, &unreachable).unwrap(),
            "member 3 is unreachable"
        );
        assert_eq!(
            not_ready_reason(&with_leader, &lagging).unwrap(),
            "member 3 is 1001 log entries behind"
        );
        assert_eq!(not_ready_reason(&with_leader, &up_to_date), None);
    }
}
