//! StatsD wire format tests.

use tiercel_alert::Alert;
use tiercel_state::ArchiveAlert;
use tokio::net::UdpSocket;

use crate::examples;
use crate::testing::archive;

#[tokio::test]
async fn alerts_are_counted_by_name_or_tags() {
    let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr().unwrap();

    // Two alerts share a rule. The third has StatsD separators in its rule name.
    let alert = examples::archived(3);
    let other = Alert {
        rule: "a|b, c:d\n".into(),
        ..(*alert.alert).clone()
    };
    let alerts = [
        examples::archived(1),
        ArchiveAlert {
            alert: other.into(),
            ..alert
        },
        examples::archived(2),
    ];

    // Each rule gets one counter datagram, `NAME:COUNT|c`. Without `tags`, the priority and rule
    // are part of the name. With `tags`, they follow `|#`. Separators in the rule name become `_`.
    for (tags, expected) in [
        (
            false,
            [
                "falco.alerts.warning.read_sensitive_file:2|c",
                "falco.alerts.warning.a_b_c_d:1|c",
            ],
        ),
        (
            true,
            [
                "falco.alerts:2|c|#rule:Read sensitive file,priority:warning,source:syscall,hostname:web-1",
                "falco.alerts:1|c|#rule:a_b_ c:d_,priority:warning,source:syscall,hostname:web-1",
            ],
        ),
    ] {
        let archive = archive("statsd", &format!("address: '{address}', tags: {tags}"));
        assert_eq!(archive.store(&alerts).await.unwrap(), []);
        for expected in expected {
            let mut datagram = [0; 1500];
            let length = server.recv(&mut datagram).await.unwrap();
            assert_eq!(std::str::from_utf8(&datagram[..length]).unwrap(), expected);
        }
    }

    // Sending fails if nothing is listening on the port.
    drop(server);
    archive("statsd", &format!("address: '{address}'"))
        .store(&alerts)
        .await
        .unwrap_err();
}
