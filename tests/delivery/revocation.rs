//! Revokes stolen keys with `tiercelctl`, using a real cluster and real agents.

use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Host, Pki, Scratch, WebhookReceiver, binary,
    free_address, run_with_timeout, unshare_root_option, wait_for,
};
use tiercel_tls::{Role, TlsFiles};

use crate::rule_bundles::wait_for_readyz;

const TIMEOUT: Duration = Duration::from_secs(60);

const REVOKED_MESSAGE: &str = "this agent's certificate was revoked";

/// A three-member cluster that issues agent certificates. It has two operators, `ada` and `eve`.
struct Fleet {
    cluster: Cluster,
    _receiver: WebhookReceiver,
    scratch: Scratch,
}

impl Fleet {
    /// Starts three members that enroll agents with the token in the `shared` file, and issues
    /// certificates to the operators `ada` and `eve`.
    fn start(name: &str) -> Self {
        let scratch = Scratch::new(name).unwrap();
        let pki = Pki::create(&scratch.join("pki")).unwrap();
        let receiver = WebhookReceiver::start().unwrap();
        scratch
            .write("shared", &format!("{:032x}", std::process::id()))
            .unwrap();
        let [cert, key, token] =
            ["pki/agent-ca.pem", "pki/agent-ca.key", "shared"].map(|name| scratch.join(name));
        let settings =
            json!({"agent_ca": {"cert_file": cert, "key_file": key, "token_file": token}});
        let setup = ClusterSetup {
            members: 3,
            webhook_url: receiver.url(),
            rate_per_minute: 60,
        };
        let hosts = [(); 3].map(|()| Host::loopback());
        let cluster = Cluster::start_on(&hosts, scratch.path(), &pki, &setup, &settings).unwrap();
        for name in ["ada", "eve"] {
            pki.issue(Role::Client, name).unwrap();
        }
        Self {
            cluster,
            _receiver: receiver,
            scratch,
        }
    }

    /// Runs shell commands as `ada`, retrying until they succeed and print `expected`. The commands
    /// can use `$server`, the first member's API address.
    #[track_caller]
    fn run_until(&self, commands: &str, expected: &str) {
        let bin_dir = binary("tiercelctl").unwrap().with_file_name("");
        let server = self.cluster.api_addresses()[0];
        let script = format!(
            "exec 2>&1; PATH={}:$PATH server={server}\n{commands}",
            bin_dir.display()
        );
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &script])
            .current_dir(self.scratch.path())
            .env("TIERCEL_CA", "pki/ca.pem");
        shell.envs([
            ("TIERCEL_CERT", "pki/client-ada.pem"),
            ("TIERCEL_KEY", "pki/client-ada.key"),
        ]);
        shell.env("TIERCEL_SERVER", format!("https://{server}"));
        let mut text = String::new();
        let result = wait_for(expected, TIMEOUT, || {
            let output = run_with_timeout(&mut shell, TIMEOUT).unwrap();
            text = String::from_utf8(output.stdout).unwrap();
            (output.status.success() && text.contains(expected)).then_some(())
        });
        assert!(result.is_ok(), "{commands}\nexpected: {expected}\n{text}");
    }

    fn write_snapshot(&self) {
        self.cluster
            .post(0, "/api/v1/cluster/snapshot", &json!({}))
            .unwrap();
    }

    /// Starts an agent named `web` that uses the certificate in `<directory>.pem` and initially
    /// connects to `member`.
    fn start_agent(&self, directory: &str, member: usize, join: Value) -> Agent {
        self.start_agent_with(directory, member, |uplink| uplink["join"] = join)
    }

    fn start_agent_with(
        &self,
        directory: &str,
        member: usize,
        configure_uplink: impl FnOnce(&mut Value),
    ) -> Agent {
        let aggregator = self.cluster.ingest_addresses()[member];
        let pem_file = self.scratch.join(&format!("{directory}.pem"));
        let tls = TlsFiles {
            ca: self.scratch.join("pki/ca.pem"),
            certificate: pem_file.clone(),
            key: pem_file,
        };
        let uplink = Some((vec![aggregator], tls));
        let setup = AgentSetup {
            rules: Vec::new(),
            scope: json!({}),
            uplink,
        };
        Agent::start_with(&self.scratch.join(directory), &setup, |config| {
            (config["node"], config["capture"]) =
                (json!({"name": "web"}), json!({"source": "none"}));
            config["kubernetes_audit"] = json!({"webhook": {"listen": free_address().unwrap()}});
            configure_uplink(&mut config["uplink"]);
        })
        .unwrap()
    }
}

#[test]
fn revoked_agent_is_rejected_until_it_rejoins_with_new_token() {
    let mut fleet = Fleet::start("revoke-agent");

    // The real node joins with the shared token. `old.json` holds a second token that predates the
    // revocation.
    let join = json!({"server": fleet.cluster.api_addresses()[0], "token_file": fleet.scratch.join("token")});
    fleet.run_until(
        "cp shared token; tiercelctl agents token create --uses 9 -o json > old.json",
        "",
    );
    let node = fleet.start_agent("node", 0, join.clone());
    fleet.run_until("tiercelctl agents list", "connected");

    // Two thieves copy the node's certificate and connect to the other two members.
    fleet.run_until(
        "for copy in first second; do cp node.pem $copy.pem; done",
        "",
    );
    let thieves = [
        fleet.start_agent("first", 1, Value::Null),
        fleet.start_agent("second", 2, Value::Null),
    ];
    for thief in &thieves {
        wait_for("the thief", TIMEOUT, || {
            thief
                .daemon()
                .log()
                .contains("connected to aggregator")
                .then_some(())
        })
        .unwrap();
    }

    // A mistyped name is rejected. Revoking `web` locks out both the thieves and the real node.
    fleet.run_until("! tiercelctl revoke agent wbe", "use --force");
    fleet.run_until(
        "tiercelctl revoke agent web --reason 'found a miner'",
        "revoked",
    );
    thieves
        .iter()
        .for_each(|thief| wait_for_readyz(thief, REVOKED_MESSAGE));

    // The real node automatically tries to rejoin, but its token predates the revocation. The
    // revocation list and the audit log both record the `--reason` value, and the list also names
    // the operator.
    wait_for_readyz(&node, "this token may predate the revocation");
    fleet.run_until("tiercelctl agents list", "stopped");
    fleet.run_until(
        "tiercelctl revocations | grep ada | grep miner; tiercelctl cluster audit | grep miner",
        "revoke agent",
    );

    // A thief can't rejoin with a token that predates the revocation. The `rejoin` command runs
    // with a private `/run`. Its closing quote is left off so that more options can be appended.
    let as_root = unshare_root_option();
    let rejoin = format!(
        "unshare {as_root} --mount sh -c \"mount -t tmpfs tmpfs /run; tiercel-agent join --server $server"
    );
    let read_token = |file| format!("$(sed -n 's/.*\"token\": *\"\\([^\"]*\\).*/\\1/p' {file})");
    fleet.run_until(
        &format!(
            "! {rejoin} --config first/agent.yaml --timeout 0s --token {}\"",
            read_token("old.json")
        ),
        "not joined yet",
    );
    wait_for_readyz(&thieves[0], "this token may predate the revocation");

    // A new token lets the real node rejoin. The restart resets its reconnect delay.
    drop(node);
    let node = fleet.start_agent("node", 0, join);
    wait_for_readyz(&node, "not connected");
    fleet.run_until("tiercelctl agents token create -o json > new.json", "");
    fleet.write_snapshot();
    fleet.run_until(
        &format!(
            "{rejoin} --config node/agent.yaml --token {}\"",
            read_token("new.json")
        ),
        "joined as web",
    );
    fleet.run_until("tiercelctl agents list", "connected");

    // The stolen certificate is still rejected after the member restarts from its snapshot.
    drop(thieves);
    fleet.cluster.member_mut(0).terminate().unwrap();
    fleet.cluster.member_mut(0).restart().unwrap();
    fs::copy(
        fleet.scratch.join("first.pem"),
        fleet.scratch.join("third.pem"),
    )
    .unwrap();
    wait_for_readyz(&fleet.start_agent("third", 0, Value::Null), REVOKED_MESSAGE);
}

#[test]
fn agent_that_joined_but_never_connected_is_revoked_without_force() {
    let fleet = Fleet::start("revoke-unconnected");
    let join = json!({"server": fleet.cluster.api_addresses()[0], "token_file": fleet.scratch.join("shared")});
    let _node = fleet.start_agent_with("node", 0, |uplink| {
        uplink["join"] = join;
        uplink["server_name"] = json!("wrong.example.org");
    });

    fleet.run_until("tiercelctl cluster audit", "join agent");
    fleet.run_until("tiercelctl revoke agent web", "revoked");
}

#[test]
fn revoked_preloaded_token_stays_revoked_after_a_restart() {
    let mut fleet = Fleet::start("revoke-token");
    let restart = |fleet: &mut Fleet| {
        fleet.cluster.member_mut(0).terminate().unwrap();
        fleet.cluster.member_mut(0).restart().unwrap();
    };
    fleet.run_until(
        "tiercelctl agents token list",
        "preloaded  unlimited  never",
    );
    fleet.run_until("tiercelctl agents token revoke preloaded", "revoked");
    fleet.write_snapshot();
    restart(&mut fleet);

    let join = json!({"server": fleet.cluster.api_addresses()[0], "token_file": fleet.scratch.join("shared")});
    let node = fleet.start_agent("node", 0, join);
    wait_for_readyz(&node, "revoked or expired agent token");
    fleet.run_until("tiercelctl agents token list | grep -w web", "revoked");
    fleet.run_until(
        "tiercelctl cluster doctor || true",
        "host web can't enroll: its join token is revoked",
    );

    // A new token in the same file works.
    fleet.run_until("printf rotated >> shared", "");
    restart(&mut fleet);
    fleet.run_until("tiercelctl agents list", "connected");
    fleet.run_until("! tiercelctl cluster doctor | grep join_tokens", "");
}

#[test]
fn replaced_host_is_locked_out_and_reported() {
    let fleet = Fleet::start("replace-agent");
    let start = |directory: &str| {
        let token = format!("{directory}.token");
        fleet.run_until(&format!("cp shared {token}"), "");
        let join = json!({"server": fleet.cluster.api_addresses()[0], "token_file": fleet.scratch.join(&token)});
        fleet.start_agent(directory, 0, join)
    };
    let mut old = start("old");
    fleet.run_until("tiercelctl agents list", "connected");

    // The new host keeps trying until the old one is gone.
    let new = start("new");
    wait_for_readyz(&new, "web is already connected");
    old.terminate().unwrap();
    fleet.run_until("tiercelctl alerts list -o json", "agent replaced");
    fleet.run_until("tiercelctl agents list", "connected");

    fleet.run_until("cp old.pem copy.pem", "");
    let copy = fleet.start_agent("copy", 1, Value::Null);
    wait_for_readyz(&copy, "another host has enrolled under this agent's name");
}

#[test]
fn revoked_client_is_disconnected_and_rejected_by_all_members() {
    let fleet = Fleet::start("revoke-client");
    let eve = "TIERCEL_CERT=pki/client-eve.pem TIERCEL_KEY=pki/client-eve.key tiercelctl";
    fleet.run_until("! tiercelctl revoke client eve", "use --force");
    fleet.run_until(&format!("{eve} agents token create"), "join");
    let revoke = "tiercelctl revoke client eve";
    let event = r#"{"rule": "Forged", "priority": "Critical", "output": "o", "source": "syscall"}"#;
    let post = "curl -sS --cacert pki/ca.pem --cert pki/client-eve.pem --key pki/client-eve.key -X POST -T - \
                -H content-type:application/json https://$server/api/v1/alerts";
    let script = format!(
        "{eve} alerts tail & (printf ' '; sleep 2; {revoke} >&2; echo '{event}') | {post} >response; ! wait $!"
    );
    fleet.run_until(&script, "the client certificate has been revoked");
    fleet.run_until("cat response", "permissions changed during the request");
    for member in fleet.cluster.api_addresses() {
        fleet.run_until(
            &format!("! {eve} --server https://{member} agents list"),
            "the client certificate has been revoked",
        );
    }
    fleet.run_until("tiercelctl revocations", "client");
}

#[test]
fn revoked_member_cannot_query_former_peers() {
    let mut fleet = Fleet::start("revoke-member");
    fleet.run_until(
        "! tiercelctl revoke aggregator aggregator-3",
        "remove or replace the member first",
    );
    fleet.cluster.member_mut(2).kill().unwrap();
    fleet.run_until("tiercelctl cluster remove aggregator-3", "removed member 3");
    fleet.run_until("! tiercelctl revoke aggregator agregator-3", "use --force");
    let query = "raft=$(tiercelctl cluster status | awk '$2 == \"aggregator-2\" { print $5 }'); \
               curl -si --http2 --cacert pki/ca.pem --cert pki/*aggregator-3.pem --key pki/*aggregator-3.key -X POST \
               -H content-type:application/grpc https://$raft/tiercel.v1.Raft/PeerInfo | tr -d '\\r'";
    fleet.run_until(
        &format!("{query} | grep grpc-message | grep -v revoked"),
        "grpc-message",
    );
    fleet.run_until(
        "tiercelctl revoke aggregator aggregator-3 --reason stolen; tiercelctl revocations",
        "stolen",
    );
    fleet.run_until(query, "revoked");
    fleet.run_until("tiercelctl cluster wait", "aggregator-1, aggregator-2");
}
