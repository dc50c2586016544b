//! Client that continuously reads and writes through alternating members, and checks that counters
//! never decrease and confirmed writes stay visible.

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

/// Rule that is silenced during the whole run.
pub(super) const SILENCED_RULE: &str = "Storm rule 3";

/// When the silence of [`SILENCED_RULE`] ends: after any run, even with a skewed clock.
const SILENCE_ENDS_AT: &str = "2999-01-01T00:00:00Z";

/// Time limit for silencing [`SILENCED_RULE`] in a new cluster.
const START_LIMIT: Duration = Duration::from_secs(30);

/// Pause between two reads, to limit the load.
const PAUSE: Duration = Duration::from_millis(50);

/// Number of reads per write.
const READS_PER_WRITE: u64 = 4;

/// What the observer has seen during a run.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Observations {
    /// Successful reads.
    pub(super) reads: u64,
    /// Confirmed writes.
    pub(super) writes: u64,
    /// Results that contradict earlier ones.
    pub(super) contradictions: Vec<String>,
}

/// API addresses of the members, which change when a node is replaced.
type Endpoints = Arc<Mutex<Vec<SocketAddr>>>;

/// The handle of the thread that reads and writes during a run.
#[derive(Debug)]
pub(super) struct Observer {
    endpoints: Endpoints,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Observations>,
}

impl Observer {
    /// Silences [`SILENCED_RULE`] and starts the observer thread. The observer tests writes by
    /// storing a number in the comment of that silence: see [`Register`].
    ///
    /// # Errors
    /// Fails if the silence cannot be added.
    pub(super) fn start(api: Api, endpoints: Vec<SocketAddr>) -> anyhow::Result<Self> {
        let first = *endpoints.first().context("a cluster has members")?;
        let register = wait_for("a silence", START_LIMIT, || {
            Register::create(&api, first).ok()
        })?;

        let endpoints = Endpoints::new(Mutex::new(endpoints));
        let stop = Arc::new(AtomicBool::new(false));
        let thread_endpoints = endpoints.clone();
        let thread_stop = stop.clone();
        let watch = Watch {
            api,
            seen: Observations::default(),
            counters: Value::Null,
            register: Some(register),
        };
        let run = move || watch.run(&thread_endpoints, &thread_stop);
        let thread = std::thread::Builder::new()
            .name("observer".to_owned())
            .spawn(run);
        Ok(Self {
            endpoints,
            stop,
            thread: thread.context("failed to start the observer")?,
        })
    }

    /// Updates the addresses of the members.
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

/// A number that only the observer writes, stored as the comment of a silence.
#[derive(Debug)]
struct Register {
    id: String,
    written: u64,
}

impl Register {
    fn create(api: &Api, endpoint: SocketAddr) -> anyhow::Result<Self> {
        Ok(Self {
            id: Self::set(api, endpoint, None, 0)?,
            written: 0,
        })
    }

    /// Writes the value to the silence `id`, or to a new silence. Returns the ID of the silence.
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
        let made = api.post(endpoint, "/api/v2/silences", &silence)?;
        made["silenceID"]
            .as_str()
            .map(str::to_owned)
            .context("the response has no silence ID")
    }
}

struct Watch {
    api: Api,
    seen: Observations,
    /// Most recent counters.
    counters: Value,
    /// The last confirmed write. It is `None` after a write with an unknown result, which may still
    /// be applied; the next write then creates a new register.
    register: Option<Register>,
}

impl Watch {
    fn run(mut self, endpoints: &Endpoints, stop: &AtomicBool) -> Observations {
        for turn in 0_u64.. {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            let endpoint = {
                let endpoints = endpoints.lock();
                endpoints[usize::try_from(turn % endpoints.len() as u64).unwrap_or_default()]
            };

            self.check_counters(endpoint);
            self.check_register(endpoint);
            if turn % READS_PER_WRITE == 0 {
                self.write_register(endpoint);
            }
            std::thread::sleep(PAUSE);
        }
        self.seen
    }

    /// Counters must never decrease, whichever member returns them.
    fn check_counters(&mut self, endpoint: SocketAddr) {
        let Ok(counters) = self.api.get(endpoint, "/api/v1/counters") else {
            return;
        };
        self.seen.reads += 1;
        let decreased = decreased(&self.counters, &counters, "");
        self.seen.contradictions.extend(
            decreased
                .into_iter()
                .map(|what| format!("{what} at {endpoint}")),
        );
        self.counters = counters;
    }

    /// Checks that this member returns the last confirmed value of the register.
    fn check_register(&mut self, endpoint: SocketAddr) {
        let Some(Register { id, written }) = &self.register else {
            return;
        };
        let shown = match self.api.get(endpoint, &format!("/api/v2/silence/{id}")) {
            Ok(silence) => silence["comment"].as_str().unwrap_or_default().to_owned(),
            Err(error) if is_not_found(&error) => "nothing".to_owned(),
            Err(_) => return,
        };
        self.seen.reads += 1;
        if shown != written.to_string() {
            self.seen.contradictions.push(format!(
                "{written} was written and confirmed, but {endpoint} returns {shown}"
            ));
        }
    }

    fn write_register(&mut self, endpoint: SocketAddr) {
        let changed = match self.register.take() {
            None => Register::create(&self.api, endpoint),
            Some(Register { id, written }) => {
                Register::set(&self.api, endpoint, Some(&id), written + 1).map(|id| Register {
                    id,
                    written: written + 1,
                })
            }
        };
        self.seen.writes += u64::from(changed.is_ok());
        self.register = changed.ok();
    }
}

/// Whether the API responded with 404. The status is checked and not the message, because the
/// message contains the address, which can contain any number.
fn is_not_found(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<reqwest::Error>()
        .and_then(reqwest::Error::status)
        == Some(reqwest::StatusCode::NOT_FOUND)
}

/// The values among the counters that are gauges, and may therefore decrease.
const GAUGES: [&str; 3] = ["pending", "waiting", "imbalance"];

/// Returns all counters that are lower than before.
fn decreased(before: &Value, now: &Value, name: &str) -> Vec<String> {
    match (before, now) {
        (Value::Object(before), Value::Object(now)) => {
            let known = before
                .iter()
                .filter(|(key, _)| !GAUGES.contains(&key.as_str()));
            known
                .flat_map(|(key, value)| decreased(value, &now[key], &format!("{name}/{key}")))
                .collect()
        }
        (Value::Number(before), now) if now.as_u64() < before.as_u64() => {
            vec![format!("{name} decreased from {before} to {now}")]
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
        assert_eq!(decreased(&Value::Null, &counters(5, 3), ""), [""; 0]);
        assert_eq!(decreased(&counters(5, 3), &counters(6, 0), ""), [""; 0]);
        assert_eq!(
            decreased(&counters(5, 3), &counters(4, 3), ""),
            ["/accepted decreased from 5 to 4"]
        );
    }
}
