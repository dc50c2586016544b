//! The `cluster doctor` command.

use tiercel_rest::{HealthReport, MemberHealth};

use crate::client::Client;
use crate::output::{Output, optional};
use crate::table::Table;

/// Returned by `cluster doctor` after it prints a report that contains warnings.
#[derive(Debug, thiserror::Error)]
#[error("the cluster has warnings")]
pub(crate) struct Warnings;

/// Shows the health of all members; fails if there are warnings.
pub(super) async fn check(client: &Client, output: &mut Output) -> anyhow::Result<()> {
    let report: HealthReport = client.get("/api/v1/cluster/doctor", &[]).await?;
    output.document(&report, details)?;
    if report.warnings.is_empty() {
        Ok(())
    } else {
        Err(Warnings.into())
    }
}

fn details(report: &HealthReport) -> Vec<String> {
    let mut lines = table(&report.members).lines();
    lines.push(String::new());
    if report.voters > 0 {
        lines.push(format!(
            "quorum: any {} of the {} voters",
            report.quorum, report.voters
        ));
    }

    let coverage = &report.coverage;
    lines.push(format!(
        "{} of {} hosts protected",
        coverage.protected, coverage.expected
    ));
    for cluster in &coverage.unlisted_clusters {
        lines.push(format!(
            "note: the nodes of cluster {cluster} can't be listed, so only those that enrolled count"
        ));
    }

    if report.warnings.is_empty() {
        lines.push("no warnings".to_owned());
    }
    for warning in &report.warnings {
        lines.push(format!("warning: {warning}"));
    }
    lines
}

fn table(members: &[MemberHealth]) -> Table {
    let mut table = Table::new(&[
        "MEMBER",
        "NAME",
        "VOTER",
        "ROUND TRIP",
        "CLOCK SKEW",
        "FSYNC P50/P99",
        "CERTIFICATE",
        "VERSION",
    ]);

    for member in members {
        let round_trip = if member.reachable {
            format_as_ms(member.round_trip_us)
        } else {
            "unreachable".to_owned()
        };
        let skew = member
            .reachable
            .then(|| format!("{:+} ms", member.clock_skew_ms));
        let fsync_p50 = optional(member.log_write_p50_us.map(format_as_ms));
        let fsync_p99 = optional(member.log_write_p99_us.map(format_as_ms));
        let expiration_date = member
            .certificate_expires_at
            .as_deref()
            .and_then(|time| time.split('T').next());

        table.row(&[
            &member.id.to_string(),
            &optional(member.name.as_ref()),
            if member.voter { "yes" } else { "no" },
            &round_trip,
            &optional(skew),
            &format!("{fsync_p50} / {fsync_p99}"),
            &optional(expiration_date),
            &optional(member.version.as_ref()),
        ]);
    }
    table
}

/// Formats microseconds as milliseconds with one decimal place.
fn format_as_ms(microseconds: u64) -> String {
    format!("{}.{} ms", microseconds / 1_000, microseconds / 100 % 10)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn report_shows_members_and_warnings() {
        let report = serde_json::from_value(json!({
            "members": [
                {"id": 1, "name": "one", "voter": true, "reachable": true, "round_trip_us": 1200, "clock_skew_ms": -3,
                 "log_write_p50_us": 900, "log_write_p99_us": 15_000, "certificate_expires_at": "2027-01-02T03:04:05Z",
                 "version": "0.1.0"},
                {"id": 2, "voter": true, "reachable": false, "round_trip_us": 1_000_000, "clock_skew_ms": 0},
            ],
            "voters": 2, "quorum": 2, "warnings": ["member 2 is unreachable: connection refused"],
        }))
        .unwrap();

        // Line 0 is the header.
        let lines = details(&report);
        assert_eq!(
            lines[1],
            "1       one   yes    1.2 ms       -3 ms       0.9 ms / 15.0 ms  2027-01-02   0.1.0"
        );
        assert_eq!(
            lines[2],
            "2       -     yes    unreachable  -           - / -             -            -"
        );
        assert_eq!(
            lines[4..],
            [
                "quorum: any 2 of the 2 voters",
                "0 of 0 hosts protected",
                "warning: member 2 is unreachable: connection refused"
            ]
        );
    }
}
