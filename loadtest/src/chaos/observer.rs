//! A client that continuously reads and writes through each member in turn, checking that counters
//! never decrease and confirmed writes remain visible.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use tiercel_tests::harness::{Api, wait_for};

/// The rule that is silenced for the entire run.
pub(super) const SILENCED_RULE: &str = "Storm rule 3";

/// Far enough in the future to outlast any run, even with a skewed clock.
const SILENCE_ENDS_AT: &str = "2999-01-01T00:00:00Z";

/// Timeout for silencing [`SILENCED_RULE`] in a new cluster.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Delay between reads, to limit the load.
const READ_INTERVAL: Duration = Duration::from_millis(50);

const READS_PER_WRITE: u64 = 4;

/// The observer's results for one run.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Observations {
    /// Successful reads.
    pub(super) reads: u64,
    /// Confirmed writes.
    pub(super) writes: u64,
    /// Results that contradict earlier ones.
    pub(super) contradictions: Vec<String>,
}

/// The members' API addresses, which change when a member is replaced.
type Endpoints = Arc<Mutex<Vec<SocketAddr>>>;

/// A handle to the observer thread.
#[derive(Debug)]
pub(super) struct Observer {
    endpoints: Endpoints,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Observations>,
}

impl Observer {
    /// Silences [`SILENCED_RULE`] and starts the observer thread. The observer tests writes by
    /// updating this silence's comment; see [`Register`].
    ///
    /// # Errors
    /// Fails if the silence cannot be added.
    pub(super) fn start(api: Api, endpoints: Vec<SocketAddr>) -> anyhow::Result<Self> {
        let first = *endpoints.first().context("the cluster has no members")?;
        let register = wait_for("a silence", START_TIMEOUT, || {
            Register::create(&api, first).ok()
        })?;

        let endpoints = Endpoints::new(Mutex::new(endpoints));
        let stop = Arc::new(AtomicBool::new(false));
        let thread_endpoints = endpoints.clone();
        let thread_stop = stop.clone();
        let worker = Worker {
            api,
            observations: Observations::default(),
            counters: Value::Null,
            register: Some(register),
        };
        let run = move || worker.run(&thread_endpoints, &thread_stop);
        let thread = std::thread::Builder::new()
            .name("observer".to_owned())
            .spawn(run);
        Ok(Self {
            endpoints,
            stop,
            thread: thread.context("failed to start the observer")?,
        })
    }

    /// Updates the member addresses.
    pub(super) fn set_endpoints(&self, endpoints: Vec<SocketAddr>) {
        *self.endpoints.lock() = endpoints;
    }

    /// Stops the observer and returns its results.
    pub(super) fn finish(self) -> anyhow::Result<Observations> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread
            .join()
            .map_err(|_| anyhow::anyhow!("the observer panicked"))
    }
}

/// A number that only the observer writes, stored in a silence's comment.
#[derive(Debug)]
struct Register {
    id: String,
    value: u64,
}

impl Register {
    fn create(api: &Api, endpoint: SocketAddr) -> anyhow::Result<Self> {
        Ok(Self {
            id: Self::set(api, endpoint, None, 0)?,
            value: 0,
        })
    }

    /// Writes `value` to silence `id`, or to a new silence if `id` is `None`. Returns the silence
    /// ID.
    fn set(
        api: &Api,
        endpoint: SocketAddr,
        id: Option<&str>,
        value: u64,
    ) -> anyhow::Result<String> {
        let matchers = [format!("rule = \"{SILENCED_RULE}\"")];
        let mut silence = json!({ "matchers": matchers, "endsAt": SILENCE_ENDS_AT, "comment": value.to_string() });
        if let Some(id) = id {
            silence["id"] = id.into();
        }
        let response = api.post(endpoint, "/api/v2/silences", &silence)?;
        response["silenceID"]
            .as_str()
            .map(str::to_owned)
            .context("the response has no silence ID")
    }
}

struct Worker {
    api: Api,
    observations: Observations,
    /// Most recent counters.
    counters: Value,
    /// The register as of the last confirmed write. A write that appears to fail may still be
    /// applied later, which leaves the value unknown. This field is then `None`, and the next write
    /// creates a new register.
    register: Option<Register>,
}

impl Worker {
    fn run(mut self, endpoints: &Endpoints, stop: &AtomicBool) -> Observations {
        for round in 0_u64.. {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            let endpoint = {
                let endpoints = endpoints.lock();
                endpoints[usize::try_from(round % endpoints.len() as u64).unwrap_or_default()]
            };

            self.check_counters(endpoint);
            self.check_register(endpoint);
            if round % READS_PER_WRITE == 0 {
                self.write_register(endpoint);
            }
            std::thread::sleep(READ_INTERVAL);
        }
        self.observations
    }

    /// Counters must never decrease, no matter which member serves them.
    fn check_counters(&mut self, endpoint: SocketAddr) {
        let Ok(counters) = self.api.get(endpoint, "/api/v1/counters") else {
            return;
        };
        self.observations.reads += 1;
        let decreases = find_decreases(&self.counters, &counters, "");
        self.observations.contradictions.extend(
            decreases
                .into_iter()
                .map(|description| format!("{description} at {endpoint}")),
        );
        self.counters = counters;
    }

    /// Checks that `endpoint` returns the register's last confirmed value.
    fn check_register(&mut self, endpoint: SocketAddr) {
        let Some(Register { id, value }) = &self.register else {
            return;
        };
        let actual = match self.api.get(endpoint, &format!("/api/v2/silence/{id}")) {
            Ok(silence) => silence["comment"].as_str().unwrap_or_default().to_owned(),
            Err(error) if is_not_found(&error) => "nothing".to_owned(),
            Err(_) => return,
        };
        self.observations.reads += 1;
        if actual != value.to_string() {
            self.observations.contradictions.push(format!(
                "{value} was written and confirmed, but {endpoint} returned {actual}"
            ));
        }
    }

    fn write_register(&mut self, endpoint: SocketAddr) {
        let result = match self.register.take() {
            None => Register::create(&self.api, endpoint),
            Some(Register { id, value }) => {
                Register::set(&self.api, endpoint, Some(&id), value + 1).map(|id| Register {
                    id,
                    value: value + 1,
                })
            }
        };
        self.observations.writes += u64::from(result.is_ok());
        self.register = result.ok();
    }
}

/// Returns whether the API responded with 404. Checks the status instead of the message, which
/// includes a URL that could contain any number.
fn is_not_found(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<reqwest::Error>()
        .and_then(reqwest::Error::status)
        == Some(reqwest::StatusCode::NOT_FOUND)
}

/// Fields in the counters response that are gauges and may decrease.
const GAUGES: [&str; 3] = ["pending", "waiting", "imbalance"];

/// Returns a description of each counter that is lower in `now` than in `before`.
fn find_decreases(before: &Value, now: &Value, path: &str) -> Vec<String> {
    match (before, now) {
        (Value::Object(before), Value::Object(now)) => {
            let counters = before
                .iter()
                .filter(|(key, _)| !GAUGES.contains(&key.as_str()));
            counters
                .flat_map(|(key, value)| find_decreases(value, &now[key], &format!("{path}/{key}")))
                .collect()
        }
        (Value::Number(before), now) if now.as_u64() < before.as_u64() => {
            vec![format!("{path} decreased from {before} to {now}")]
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_status_404_is_not_found() {
        let error = |status: u16| {
            let response = hyper::Response::builder().status(status).body("").unwrap();
            anyhow::Error::new(
                reqwest::Response::from(response)
                    .error_for_status()
                    .unwrap_err(),
            )
            .context("rejected")
        };
        assert!(is_not_found(&error(404)));
        assert!(!is_not_found(&error(503)));
        assert!(!is_not_found(&anyhow::anyhow!(
            "failed to fetch https://10.77.0.1:2802/api/v2/silence/404"
        )));
    }

    #[test]
    fn decreasing_counters_are_detected() {
        let counters = |accepted: u64, pending: u64| json!({"accepted": accepted, "notifications": {"pending": pending}});
        assert_eq!(find_decreases(&Value::Null, &counters(5, 3), ""), [""; 0]);
        assert_eq!(
            find_decreases(&counters(5, 3), &counters(6, 0), ""),
            [""; 0]
        );
        assert_eq!(
            find_decreases(&counters(5, 3), &counters(4, 3), ""),
            ["/accepted decreased from 5 to 4"]
        );
    }
}
