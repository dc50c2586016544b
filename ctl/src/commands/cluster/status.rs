//! The `cluster status` command.

use tiercel_config::pluralize;
use tiercel_rest::{Counters, Status};

use crate::client::Client;
use crate::output::{Output, optional};
use crate::table::Table;

/// Shows the cluster as seen by the member that the client is connected to.
pub(super) async fn status(client: &Client, output: &mut Output) -> anyhow::Result<()> {
    let status: Status = client.get("/api/v1/status", &[]).await?;
    output.document(&status, details)
}

fn details(status: &Status) -> Vec<String> {
    let mut lines = connected_member(status).lines();
    lines.push(String::new());
    lines.extend(members(status).lines());
    lines.push(String::new());
    lines.extend(counters(&status.counters).lines());
    if !status.rejected_alerts.is_empty() {
        lines.push(String::new());
        lines.extend(rejected_alerts(status).lines());
    }
    lines
}

/// Builds a table of label-value pairs that describe the connected member. The first pair serves as
/// the table header.
fn connected_member(status: &Status) -> Table {
    let applied = optional(status.applied_index);
    let last_index = optional(status.last_log_index);
    let ready = match &status.not_ready {
        Some(reason) => format!("no: {reason}"),
        None => "yes".to_owned(),
    };

    let history = &status.history;
    let mut history_summary = format!(
        "{}, {} bytes",
        pluralize(history.alerts, "alert"),
        history.bytes
    );
    if history.missing > 0 {
        history_summary.push_str(&format!(
            "; {} missing",
            pluralize(history.missing, "alert")
        ));
    }

    let member = &status.member;
    let mut table = Table::new(&["MEMBER", &format!("{} (ID {})", member.name, member.id)]);
    table.row(&["VERSION", &member.version]);
    table.row(&["CLUSTER", &optional(status.cluster_id.as_ref())]);
    table.row(&["ROLE", status.role.as_str()]);
    table.row(&["LEADER", &optional(status.leader)]);
    table.row(&["TERM", &status.term.to_string()]);
    table.row(&["APPLIED", &format!("{applied} of {last_index}")]);
    table.row(&["SNAPSHOT", &optional(status.snapshot_index)]);
    table.row(&["READY", &ready]);
    table.row(&["HISTORY", &history_summary]);
    table
}

fn members(status: &Status) -> Table {
    let mut table = Table::new(&[
        "MEMBER",
        "NAME",
        "ROLE",
        "MATCH INDEX",
        "RAFT",
        "INGEST",
        "UP TO DATE",
    ]);
    for member in &status.members {
        let role = match (member.leader, member.voter) {
            (true, _) => "leader",
            (false, true) => "follower",
            (false, false) => "learner",
        };
        let up_to_date = match (member.up_to_date, member.lag_ms) {
            (true, _) => "yes".to_owned(),
            (false, Some(lag_ms)) => format!("no: {}s behind", lag_ms / 1_000),
            (false, None) => "unknown".to_owned(),
        };
        table.row(&[
            &member.id.to_string(),
            &member.name,
            role,
            &optional(member.match_index),
            &member.raft,
            &member.ingest,
            &up_to_date,
        ]);
    }

    for member in &status.joining {
        table.row(&[
            &member.id.to_string(),
            &member.name,
            "joining",
            "-",
            &member.raft,
            &member.ingest,
            "-",
        ]);
    }
    table
}

fn counters(totals: &Counters) -> Table {
    let mut table = Table::new(&["COUNTER", "ALERTS"]);
    let mut row = |name: &str, value: u64| table.row(&[name, &value.to_string()]);
    row("accepted", totals.accepted);
    row("  notified", totals.notified);
    for (reason, count) in &totals.suppressed {
        row(&format!("  suppressed: {reason}"), *count);
    }

    row("retransmitted", totals.retransmitted);
    row("invalid", totals.invalid);
    if totals.acked_by_previous_cluster > 0 {
        row(
            "acked by previous cluster",
            totals.acked_by_previous_cluster,
        );
    }
    for (reason, count) in &totals.dropped {
        row(&format!("dropped by agents: {reason}"), *count);
    }

    row("notifications: total", totals.notifications.total);
    row("notifications: delivered", totals.notifications.delivered);
    row("notifications: pending", totals.notifications.pending);
    row("notifications: retries", totals.notifications.retries);
    row("imbalance", totals.imbalance);
    table
}

fn rejected_alerts(status: &Status) -> Table {
    let mut table = Table::new(&["REJECTED AT", "SENDER", "HOST", "RULE", "ALERTS", "REASON"]);
    for rejected in &status.rejected_alerts {
        table.row(&[
            &rejected.at,
            &rejected.sender,
            &rejected.hostname,
            &rejected.rule,
            &rejected.alerts.to_string(),
            &rejected.message,
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn status_shows_members_and_counters() {
        let status = from_value(json!({
            "member": {"id": 1, "name": "aggregator-1", "version": "0.1.0"}, "cluster_id": null, "role": "follower",
            "leader": 2, "term": 3, "applied_index": 41, "last_log_index": 42, "snapshot_index": null,
            "not_ready": "the cluster has no leader", "history": {"alerts": 7, "bytes": 700},
            "joining": [{"id": 4, "name": "four", "raft": "d:5051", "ingest": "d:5050"}],
            "members": [{"id": 2, "name": "two", "raft": "a:5051", "ingest": "a:5050", "voter": true, "leader": true, "match_index": 40, "lag_ms": 12500}],
            "counters": {
                "accepted": 10, "notified": 4, "suppressed": {"duplicate": 6}, "retransmitted": 1, "invalid": 0,
                "acked_by_previous_cluster": 3, "dropped": {"over_quota": 5},
                "notifications": {"total": 4, "delivered": 3, "pending": 1, "retries": 0}, "imbalance": 0,
            },
            "rejected_alerts": [{"at": "2026-01-05T08:00:00Z", "sender": "10.0.0.7", "hostname": "web-1", "rule": "r", "alerts": 1, "message": "m"}],
        }))
        .unwrap();

        // Spot-check each table.
        let details = details(&status).join("\n");
        for line in [
            "MEMBER    aggregator-1 (ID 1)",
            "APPLIED   41 of 42",
            "READY     no: the cluster has no leader",
            "2       two   leader   40           a:5051  a:5050  no: 12s behind",
            "4       four  joining  -            d:5051  d:5050  -",
            "  suppressed: duplicate        6",
            "acked by previous cluster      3",
            "dropped by agents: over_quota  5",
            "imbalance                      0",
            "2026-01-05T08:00:00Z  10.0.0.7  web-1  r     1       m",
        ] {
            assert!(
                details.lines().any(|actual| actual == line),
                "{line}\nis not in\n{details}"
            );
        }
    }
}
