//! Kills two of three members. Watchdog notifications must stop, then resume once quorum is
//! restored.

use std::time::Duration;

use serde_json::{Value, json};
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Delivery, Host, Pki, Scratch, WebhookReceiver, wait_for,
};

const TIMEOUT: Duration = Duration::from_secs(90);

/// Index of the member that isn't killed.
const SURVIVOR: usize = 0;

const WATCHDOG_RULE: &str = "Tiercel internal: watchdog";

struct Fixture {
    cluster: Cluster,
    receiver: WebhookReceiver,
    _scratch: Scratch,
}

impl Fixture {
    fn start() -> Self {
        let scratch = Scratch::new("watchdog").unwrap();
        let pki = Pki::create(&scratch.join("pki")).unwrap();
        let receiver = WebhookReceiver::start().unwrap();
        let setup = ClusterSetup {
            members: 3,
            webhook_url: receiver.url(),
            rate_per_minute: 60,
        };
        let settings = json!({
            "watchdog": { "receiver": "hook", "interval": "1s" },
        });
        let hosts = [(); 3].map(|()| Host::loopback());
        let cluster = Cluster::start_on(&hosts, scratch.path(), &pki, &setup, &settings).unwrap();
        Self {
            cluster,
            receiver,
            _scratch: scratch,
        }
    }

    fn notifications(&self, rule: &str) -> Vec<Delivery> {
        self.receiver
            .deliveries()
            .into_iter()
            .filter(|delivery| delivery.body["rule"] == rule)
            .collect()
    }

    #[track_caller]
    fn wait_for<T>(&self, what: &str, condition: impl FnMut() -> Option<T>) -> T {
        wait_for(what, TIMEOUT, condition).unwrap_or_else(|error| {
            panic!(
                "{error}{}",
                self.cluster.member(SURVIVOR).daemon().log_tail()
            )
        })
    }
}

fn alert(rule: &str, priority: &str) -> Value {
    json!({
        "hostname": "web-1", "output": format!("{rule} happened"), "output_fields": { "proc.name": "x" },
        "priority": priority, "rule": rule, "source": "syscall", "tags": [], "time": "2026-11-23T10:33:53.419063181Z",
    })
}

#[test]
fn watchdog_and_notifications_stop_without_a_quorum() {
    let (critical, warning) = (
        alert("Container escape", "Critical"),
        alert("Odd file", "Warning"),
    );
    let mut fixture = Fixture::start();

    // Wait for a watchdog notification from the healthy cluster, then kill two of the three
    // members.
    fixture.wait_for("a watchdog notification", || {
        (!fixture.notifications(WATCHDOG_RULE).is_empty()).then_some(())
    });
    for index in (0..3).filter(|position| *position != SURVIVOR) {
        fixture.cluster.member_mut(index).kill().unwrap();
    }

    // Without a quorum, the survivor must not accept any alerts. The test keeps resending them, as
    // a real sender would, and treats a connection error or timeout as a 503.
    let assert_not_accepted = |alert| {
        assert_ne!(
            fixture.cluster.post_alert(SURVIVOR, alert).unwrap_or(503),
            200
        )
    };
    fixture.wait_for("quorum loss", || {
        assert_not_accepted(&critical);
        let status = fixture.cluster.get(SURVIVOR, "/api/v1/status").ok()?;
        (status["ready"] == false).then_some(())
    });

    // The survivor sends no notifications for the next two seconds (twice the watchdog interval).
    let watchdog_count = fixture.notifications(WATCHDOG_RULE).len();
    for _ in 0..4 {
        assert_not_accepted(&warning);
        assert_not_accepted(&critical);
        std::thread::sleep(Duration::from_millis(500));
    }
    assert_eq!(
        fixture.notifications(WATCHDOG_RULE).len(),
        watchdog_count,
        "the watchdog must stop without quorum"
    );
    assert_eq!(fixture.notifications("Container escape").len(), 0);
    assert_eq!(fixture.notifications("Odd file").len(), 0);

    // Once quorum is restored, both alerts are accepted and delivered.
    for index in (0..3).filter(|position| *position != SURVIVOR) {
        fixture.cluster.member_mut(index).restart().unwrap();
    }
    for alert in [&critical, &warning] {
        fixture.wait_for("a quorum", || {
            (fixture.cluster.post_alert(SURVIVOR, alert).ok()? == 200).then_some(())
        });
    }
    fixture.wait_for("the critical alert", || {
        (!fixture.notifications("Container escape").is_empty()).then_some(())
    });
    fixture.wait_for("the other alert", || {
        (!fixture.notifications("Odd file").is_empty()).then_some(())
    });
    fixture.wait_for("a new watchdog notification", || {
        (fixture.notifications(WATCHDOG_RULE).len() > watchdog_count).then_some(())
    });
    assert_eq!(
        fixture.notifications("Container escape").len(),
        1,
        "retried alerts should be deduplicated"
    );

    let counters = fixture.cluster.get(SURVIVOR, "/api/v1/counters").unwrap();
    assert_eq!(counters["imbalance"], 0, "{counters}");
}
