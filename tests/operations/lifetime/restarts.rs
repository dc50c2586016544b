//! Restarts and shutdowns. A problem that a running agent or member tolerates must not prevent it
//! from restarting.

use serde_json::{Value, json};

use super::site::{Site, markers};

#[test]
fn agent_outlives_the_only_member_in_its_configuration() {
    let Some(mut site) = Site::start(1, Value::Null) else {
        return;
    };
    site.add_agent("web");
    site.add_voter("m2");
    site.add_voter("m3");
    site.run_until("wc -l < web/spool/members", "3");
    site.run_until("tiercelctl cluster remove m1", "removed");
    site.destroy("m1");

    site.machine("web").shut_down();
    site.machine("web").power_on();
    site.raise_alert("web", "after-0");
    site.expect_markers(&markers("after", 1));

    // The remaining members also renew the agent's certificate.
    site.run("cp web/agent.pem old.pem");
    site.advance_days(2);
    site.run_until("! cmp old.pem web/agent.pem", "differ");
}

/// A member can receive the `cluster remove` request that removes it, so it must finish its
/// in-flight requests before it exits.
#[test]
fn removed_member_finishes_in_flight_api_requests() {
    let Some(mut site) = Site::start(1, Value::Null) else {
        return;
    };
    site.add_voter("m2");
    site.add_voter("m3");
    let [api, raft, ingest] =
        ["api", "raft", "ingest"].map(|listener| site.address("m3", listener).port());

    // Hold back the request body until `m3` has closed its listeners. The body is invalid, so `m3`
    // can respond without contacting the cluster.
    let status = site.run(&format!(
        "{{
           until grep -qs '100 Continue' curl.log; do sleep 0.1; done
           tiercelctl cluster remove m3 --force >/dev/null
           for port in {api} {raft} {ingest}; do
             while (: </dev/tcp/127.0.0.1/$port) 2>/dev/null; do sleep 0.1; done
           done
           echo invalid
         }} | curl --verbose --silent --http1.1 --expect100-timeout 30 --request POST --upload-file - \\
           --cacert $TIERCEL_CA --cert $TIERCEL_CERT --key $TIERCEL_KEY \\
           --header 'Content-Type: application/json' --output /dev/null --write-out '%{{http_code}}' \\
           https://127.0.0.1:{api}/api/v1/incidents/decisions 2>curl.log"
    ));

    assert_eq!(status, "400");
}

#[test]
fn members_start_with_a_missing_secret_or_a_broken_file() {
    let Some(mut site) = Site::prepare(3, Value::Null) else {
        return;
    };
    site.run("echo http://127.0.0.1:1/chat > chat-url");
    let chat = json!({"name": "chat", "slack": {"url_file": site.path("chat-url")}});
    for member in site.members.clone() {
        let receivers = &mut site.machine(&member).config["receivers"];
        receivers.as_array_mut().unwrap().push(chat.clone());
        site.machine(&member).config["route"]["routes"] =
            json!([{"receiver": "chat", "matchers": ["rule = Unused"]}]);
    }
    site.start_members();
    site.add_agent("web");

    // Restart all members without the secret. `m3` also has a misspelled configuration key.
    site.run("mv chat-url chat-url.bak");
    site.machine("m3").config["recievers"] = json!([]);
    for member in site.members.clone() {
        site.machine(&member).shut_down();
    }
    site.start_members();

    site.raise_alert("web", "after-0");
    site.expect_markers(&markers("after", 1));
    site.expect_notification("after-0");
    site.expect_warning("chat-url");

    site.run("mv chat-url.bak chat-url");
    site.expect_warning("recievers");
    let m3 = site.machine("m3");
    m3.config.as_object_mut().unwrap().remove("recievers");
    m3.write_config();
    site.expect_no_warnings();
}

#[test]
fn config_error_does_not_disable_authentication() {
    let Some(mut site) = Site::prepare(1, Value::Null) else {
        return;
    };
    site.run("head -c 24 /dev/urandom | base64 > input-token");
    let input = json!({"token_file": site.path("input-token")});
    site.machine("m1").config["http_input"] = input.clone();
    site.start_members();

    // Simulate an indentation error that nests the section under `route`.
    let member = site.machine("m1");
    member.shut_down();
    member.config.as_object_mut().unwrap().remove("http_input");
    member.config["route"]["http_input"] = input;
    site.start_members();

    let alert =
        json!({"rule": "Forged", "output": "o", "priority": "Critical", "source": "syscall"});
    let (status, _) =
        tiercel_tests::harness::post(site.address("m1", "http_input"), "/", &alert).unwrap();
    assert_eq!(status, 401);
    site.expect_warning("http_input");
}

#[test]
fn missing_input_certificate_is_fatal_only_on_first_start() {
    let Some(mut site) = Site::prepare(1, Value::Null) else {
        return;
    };
    let tls = json!({"cert_file": site.path("input.pem"), "key_file": site.path("input.key")});
    site.machine("m1").config["http_input_tls"] = tls;
    let install_certificate =
        "cp m1/aggregator-m1.pem input.pem; cp m1/aggregator-m1.key input.key";

    // A new member must not start without the certificate. Even a fresh volume has `lost+found`, so
    // that directory isn't evidence of an earlier run.
    site.machine("m1").write_config();
    site.run("mkdir -p m1/data/lost+found");
    let run = "! timeout 30 tiercel-aggregator run --config m1/config.yaml";
    assert!(site.run(run).contains("failed to load `http_input_tls`"));

    site.run(install_certificate);
    site.start_members();
    site.machine("m1").shut_down();
    site.run("rm input.key");
    site.start_members();
    site.expect_warning("http_input_tls");

    site.run(install_certificate);
    site.expect_no_warnings();
}
