//! Tests alert origins and incidents with a real agent and a real SSH server.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Host, Pki, Scope, Scratch, WebhookReceiver,
    missing_kernel_support, relaunch_outside_login, skip, tool, wait_for,
};
use tiercel_tls::Role;

const TIMEOUT: Duration = Duration::from_secs(60);

const RULES: &str = "
- rule: Step
  desc: 'A step. What to do: ask the user. Then decide.'
  condition: evt.type = openat and fd.filename startswith step-
  output: o %fd.name
  priority: WARNING
";

/// An SSH session that causes three findings: in the login shell, in a shell nested twelve levels
/// deep, and in a daemon whose parents have exited.
const SESSION: &str = r#"
nest() { if [ $1 = 0 ]; then : > step-nested; else bash -c "nest $(($1 - 1)); true"; fi; }; export -f nest
cd "${0%/*}/steps"; : > step-first; nest 12
(setsid bash -c 'sleep 0.5; : > step-daemon' &)
"#;

/// Starts an SSH server in its own namespaces and logs in three times from two addresses. The
/// server doesn't use PAM, so the kernel lets a session set its own login UID. The forced command
/// exploits this to claim that the login user is root.
const LOGINS: &str = r#"set -e
cd "$1"; chmod 755 .; mkdir -m 777 steps; ip link set lo up
printf 'root:x:0:0::/:/bin/sh\nsshd:x:54320:54320::/:/bin/false\ncarol:*:54321:54321::/:/bin/sh\n' > passwd
mount --bind passwd /etc/passwd; mount -t tmpfs -o mode=755 none /var; mkdir /var/empty
ssh-keygen -q -t ed25519 -N '' -f key
"$2" -D -e -f /dev/null -h "$1/key" -o ListenAddress=127.0.0.1 -o PidFile=none -o StrictModes=no \
  -o "AuthorizedKeysFile=$1/key.pub" -o "ForceCommand=echo 0 > /proc/self/loginuid; bash $1/session; true" &
trap "kill $!" EXIT
for i in {1..200}; do [ -z "$(ss -Hltn)" ] || break; sleep 0.1; done
for address in 127.0.0.2 127.0.0.2 127.0.0.3; do
  ssh -F none -b $address -i key -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null carol@127.0.0.1 true
done
"#;

#[test]
fn logins_from_one_address_share_an_incident() {
    const TEST: &str = "logins_from_one_address_share_an_incident";
    if relaunch_outside_login() {
        return;
    }
    let Some(sshd) = tool("sshd") else {
        return skip(TEST, "OpenSSH is missing; run `make setup`");
    };
    if let Some(reason) = missing_kernel_support() {
        return skip(TEST, &reason);
    }
    let (scratch, scope) = (
        Scratch::new("logins").unwrap(),
        Scope::create("logins").unwrap(),
    );
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 1,
        webhook_url: receiver.url(),
        rate_per_minute: 60,
    };

    // Each notification body contains only the advice ("What to do: ...") from the rule's
    // description.
    let settings = json!({"receivers": [{"name": "hook", "webhook": {"url": receiver.url(), "body": "{{ advice }}"}}]});
    let cluster =
        Cluster::start_on(&[Host::loopback()], scratch.path(), &pki, &setup, &settings).unwrap();
    let uplink = Some((
        cluster.ingest_addresses(),
        pki.issue(Role::Agent, "db-2").unwrap(),
    ));
    let rules = vec![scratch.write("rules.yaml", RULES).unwrap()];
    let agent = Agent::start(
        &scratch.join("agent"),
        &AgentSetup {
            rules,
            scope: scope.config_section(),
            uplink,
        },
    )
    .unwrap();

    // The cluster needs the rule's description to render the advice, so wait until it has received
    // the rules.
    wait_for("the rules", TIMEOUT, || {
        cluster
            .get(0, "/api/v1/rules/Step")
            .ok()
            .filter(|rule| rule["definitions"][0].is_object())
    })
    .unwrap();

    // Log in twice from 127.0.0.2 and once from 127.0.0.3. Each login triggers three alerts.
    scratch.write("session", SESSION).unwrap();
    let sshd = sshd.canonicalize().unwrap();
    let path = format!(
        "{}:{}",
        sshd.parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );
    let mut logins = scope.command(Path::new("unshare"));
    logins
        .args(["--mount", "--net", "bash", "-c", LOGINS, "logins"])
        .arg(scratch.path())
        .arg(sshd)
        .env("PATH", path);
    let output = logins.output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );

    let alerts = wait_for("nine alerts", TIMEOUT, || {
        cluster.history(0).ok().filter(|alerts| {
            alerts
                .iter()
                .filter(|alert| alert["rule"] == "Step")
                .count()
                == 9
        })
    });
    let alerts = alerts.unwrap_or_else(|error| panic!("{error}{}", agent.daemon().log_tail()));

    let mut origins: Vec<String> = alerts
        .iter()
        .filter(|alert| alert["rule"] == "Step")
        .map(|alert| &alert["output_fields"])
        .map(|fields| {
            json!([
                fields["origin.kind"],
                fields["origin.user"],
                fields["origin.address"]
            ])
            .to_string()
        })
        .collect();
    origins.sort();

    // The agent reports carol's UID, because her username only exists in the server's namespace.
    assert_eq!(origins[..6], [r#"["login","54321","127.0.0.2"]"#; 6]);
    assert_eq!(origins[6..], [r#"["login","54321","127.0.0.3"]"#; 3]);

    // Expect one incident per address, newest first.
    let describe = |incident: &Value| {
        let (_, origin) = incident["name"]
            .as_str()
            .unwrap()
            .rsplit_once(" from ")
            .unwrap_or_default();
        json!([origin, incident["findings"], incident["alerts"]])
    };
    let incidents = cluster.get(0, "/api/v1/incidents").unwrap();
    assert_eq!(
        Value::from_iter(
            incidents["incidents"]
                .as_array()
                .unwrap()
                .iter()
                .map(describe)
        ),
        json!([["127.0.0.3", 3, 3], ["127.0.0.2", 3, 6]]),
        "{incidents:#}"
    );

    let find_advice = || {
        receiver
            .deliveries()
            .into_iter()
            .find(|delivery| delivery.body == "What to do: ask the user.")
    };
    wait_for(
        "a notification with the rule's advice",
        TIMEOUT,
        find_advice,
    )
    .unwrap();
}
