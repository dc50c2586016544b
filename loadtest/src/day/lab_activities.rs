//! Generates a day of routine work and attacks by replaying the alerts recorded for the scenarios
//! in `dev/lab/scenarios`.

use rand::RngExt as _;
use rand::rngs::StdRng;
use tiercel_alert::Timestamp;

use super::{DAY_MS, DayAlert};
use crate::recorded::{self, Replay};

/// Number of simulated hosts of each kind (`web`, `db` and `app`).
const HOSTS_PER_KIND: u32 = 8;

/// Attack scenarios and their [`DayAlert::attack`] numbers. Attack 2 is in `activities.yaml`.
const ATTACKS: [(&str, usize); 3] = [("web-shell", 0), ("stolen-key", 1), ("quiet-intruder", 3)];

/// Scenarios that users run on random hosts, with the number of runs per day.
const USER_ACTIVITIES: [(&str, usize); 3] =
    [("administration", 8), ("deployment", 36), ("tmux", 6)];

/// Scenarios that run on all hosts at the same time, with the number of runs per day.
const JOBS: [(&str, u64); 2] = [("backup", 1), ("timer", 4)];

/// Returns alerts for the 24 hours before `end_ms`, in no particular order.
pub(super) fn generate(random: &mut StdRng, end_ms: u64) -> Vec<DayAlert> {
    let mut day = LabDay {
        random,
        end_ms,
        alerts: Vec::new(),
    };

    for (scenario, attack) in ATTACKS {
        day.play_at_random(scenario, Some(attack));
    }
    for (scenario, runs) in USER_ACTIVITIES {
        for _ in 0..runs {
            day.play_at_random(scenario, None);
        }
    }
    for (scenario, runs) in JOBS {
        day.play_on_schedule(scenario, runs);
    }
    day.alerts
}

struct LabDay<'a> {
    random: &'a mut StdRng,
    end_ms: u64,
    alerts: Vec<DayAlert>,
}

impl LabDay<'_> {
    const SCENARIO_DURATION_MS_MAX: u64 = 60_000;

    /// Plays a scenario once, on random hosts and at a random time.
    fn play_at_random(&mut self, scenario: &str, attack: Option<usize>) {
        let host_number = self.random.random_range(1..=HOSTS_PER_KIND);
        let start_ms = self.end_ms
            - self
                .random
                .random_range(Self::SCENARIO_DURATION_MS_MAX..DAY_MS);
        self.play(scenario, host_number, start_ms, attack);
    }

    /// Plays a scenario on all hosts at regular intervals.
    fn play_on_schedule(&mut self, scenario: &str, runs: u64) {
        let interval_ms = DAY_MS / runs;
        let last_ms = self.end_ms
            - self
                .random
                .random_range(Self::SCENARIO_DURATION_MS_MAX..interval_ms);
        for run in 0..runs {
            for host_number in 1..=HOSTS_PER_KIND {
                let delay_ms = self.random.random_range(0..1_000);
                self.play(
                    scenario,
                    host_number,
                    last_ms - run * interval_ms + delay_ms,
                    None,
                );
            }
        }
    }

    fn play(&mut self, scenario: &str, host_number: u32, start_ms: u64, attack: Option<usize>) {
        let first = recorded::scenario(scenario).next();
        let replay = Replay {
            host_number,
            recorded_at: first.expect("each scenario has alerts").time,
            starts_at: Timestamp(start_ms * 1_000_000),
            booted_at: Timestamp((self.end_ms - 2 * DAY_MS) * 1_000_000),
            pid_offset: self.random.random_range(2_000..4_000_000),
        };

        let alerts = recorded::scenario(scenario).map(|recorded| DayAlert {
            alert: replay.apply(recorded),
            is_from_falco: false,
            attack,
        });
        self.alerts.extend(alerts);
    }
}
