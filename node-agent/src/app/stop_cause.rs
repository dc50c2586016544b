//! Determines whether the agent is stopping because its host is shutting down.

use tiercel_proto::v1::goodbye::Cause;

/// The output of `systemctl list-jobs`. The unit's `ExecStop` command writes this file, because the
/// agent's seccomp filter doesn't let it run programs.
const JOBS_FILE: &str = "/run/tiercel-agent/jobs";

pub(super) fn stop_cause() -> Cause {
    parse_jobs(&std::fs::read_to_string(JOBS_FILE).unwrap_or_default())
}

/// Parses lines of the form `ID UNIT TYPE STATE`.
fn parse_jobs(jobs: &str) -> Cause {
    let cause = jobs.lines().find_map(|job| {
        let mut columns = job.split_whitespace().skip(1);
        match (columns.next()?, columns.next()?) {
            ("reboot.target" | "soft-reboot.target" | "kexec.target", "start") => {
                Some(Cause::Reboot)
            }
            ("poweroff.target" | "halt.target", "start") => Some(Cause::PowerOff),
            _ => None,
        }
    });
    cause.unwrap_or(Cause::Unspecified)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shutdown_targets_explain_a_stop() {
        for (job, cause) in [
            ("", Cause::Unspecified),
            (" 98 reboot.target   start waiting", Cause::Reboot),
            ("412 poweroff.target start waiting", Cause::PowerOff),
            ("412 poweroff.target stop  waiting", Cause::Unspecified),
            ("412 my-poweroff.target start waiting", Cause::Unspecified),
        ] {
            let jobs = format!("500 tiercel-agent.service stop running\n{job}");
            assert_eq!(parse_jobs(&jobs), cause, "{job}");
        }
    }
}
