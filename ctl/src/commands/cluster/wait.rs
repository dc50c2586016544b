//! The `cluster wait` command.

use std::time::{Duration, Instant};

use anyhow::bail;
use tiercel_rest::{HealthReport, Status};

use crate::client::{Client, RequestError};
use crate::output::{Output, message};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Members confirm that they are up to date once per second, so even a healthy cluster can take
/// this long. Until then, the command neither times out nor says what it is waiting for.
const GRACE_PERIOD: Duration = Duration::from_secs(3);

/// Waits until it is safe to stop a member. Keeps polling after transient request errors.
pub(super) async fn wait(
    client: &Client,
    timeout: Duration,
    output: &mut Output,
) -> anyhow::Result<()> {
    let timeout = timeout.max(GRACE_PERIOD);
    let started_at = Instant::now();
    let mut last_reason = String::new();
    loop {
        let waited = started_at.elapsed();
        let reason = match fetch(client).await {
            Ok((status, report)) => match not_ready_reason(&status, &report, waited) {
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
        if reason != last_reason && waited >= GRACE_PERIOD {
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
///
/// Each member must have been up to date at some point since this command started, `waited` ago.
/// Otherwise, a disk that has only just hung would go unnoticed.
fn not_ready_reason(status: &Status, report: &HealthReport, waited: Duration) -> Option<String> {
    if status.leader.is_none() {
        return Some("no leader".to_owned());
    }

    if let Some(member) = report.members.iter().find(|member| !member.reachable) {
        return Some(format!("member {} is unreachable", member.id));
    }

    let is_recent = |lag_ms| Duration::from_millis(lag_ms) <= waited;
    let mut members = report.members.iter();
    let behind =
        members.find(|member| !member.up_to_date || !member.lag_ms.is_some_and(is_recent))?;
    Some(format!("member {} is not up to date", behind.id))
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
        let healthy = MemberHealth {
            id: 1,
            reachable: true,
            up_to_date: true,
            lag_ms: Some(900),
            ..Default::default()
        };
        let reason = |leader, change: fn(&mut MemberHealth)| {
            let mut third = MemberHealth {
                id: 3,
                ..healthy.clone()
            };
            change(&mut third);
            let report = HealthReport {
                members: vec![healthy.clone(), third],
                ..Default::default()
            };
            let status = Status {
                leader,
                ..Default::default()
            };
            not_ready_reason(&status, &report, Duration::from_secs(2))
        };

        assert_eq!(reason(Some(1), |_| {}), None);
        assert_eq!(reason(None, |_| {}).unwrap(), "no leader");
        assert_eq!(
            reason(Some(1), |third| third.reachable = false).unwrap(),
            "member 3 is unreachable"
        );
        assert_eq!(
            reason(Some(1), |third| third.up_to_date = false).unwrap(),
            "member 3 is not up to date"
        );
        assert_eq!(
            reason(Some(1), |third| third.lag_ms = Some(2_500)).unwrap(),
            "member 3 is not up to date"
        );
    }
}
