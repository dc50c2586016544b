//! Tests certificate expiry, renewal and revocation, and the rejection of lookalike node names.

use anyhow::ensure;
use serde_json::Value;

use super::site::{DAY, Site, markers};

#[test]
fn expired_agent_reconnects_only_within_grace_period() {
    let Some(mut site) = Site::start(1, Value::Null) else {
        return;
    };
    for name in ["laptop", "removed", "forgotten"] {
        site.add_agent(name);
        site.machine(name).shut_down();
    }
    site.run_until("tiercelctl agents remove removed", "");

    site.advance_days(16);
    site.machine("laptop").power_on();
    site.machine("removed").power_on();
    site.raise_alert("laptop", "back-0");
    site.expect_markers(&markers("back", 1));
    site.expect_agent("removed", "rejected");
    site.destroy("laptop");
    site.destroy("removed");
    site.run("tiercelctl agents remove laptop");

    // Advance the clocks until the certificate on `forgotten` has been expired for 93 days.
    site.advance_days(84);
    site.machine("forgotten").power_on();
    site.raise_alert("forgotten", "late-0");
    site.expect_agent("forgotten", "rejected");
    site.run_until("tiercelctl agents show forgotten", "tiercel-agent join");
    site.expect_warning("1 host unprotected");
    site.expect_notification("agent rejected");
    let health = site.machine("forgotten").agent_health().unwrap();
    assert!(health.contains("tiercel-agent join"), "{health}");

    // Running `tiercel-agent join`, as the messages above suggest, reconnects the agent. It then
    // delivers the alert that it raised while it was rejected.
    site.join("forgotten");

    // The earlier alert is past the retention period, but its incident is still unresolved.
    site.expect_markers(&(&markers("back", 1) | &markers("late", 1)));
}

#[test]
fn revoked_host_is_unprotected_until_it_rejoins_or_is_removed() {
    let Some(mut site) = Site::start(1, Value::Null) else {
        return;
    };
    site.add_agent("web");
    site.run("tiercelctl revoke agent web --reason 'found a miner'");
    site.expect_agent("web", "rejected");
    site.expect_warning("1 host unprotected");

    site.join("web");
    site.expect_no_warnings();
    site.machine("web").shut_down();

    site.advance_days(100);
    site.machine("web").power_on();
    site.expect_warning("1 host unprotected");

    site.machine("web").shut_down();
    site.run("tiercelctl agents remove web");
    site.expect_no_warnings();
}

#[test]
fn revoked_agent_does_not_reappear_after_removal() {
    let Some(mut site) = Site::start(1, Value::Null) else {
        return;
    };
    for name in ["removed", "witness"] {
        site.add_agent(name);
    }
    site.run("tiercelctl revoke agent removed");
    site.expect_agent("removed", "rejected");
    site.run("tiercelctl agents remove removed");

    // The `removed` agent keeps trying to connect, but must not reappear in the agent list. To give
    // it enough time to retry, revoke a second agent, `witness`, and wait until that agent is shown
    // as rejected.
    site.machine("removed").shut_down();
    site.machine("removed").power_on();
    site.run("tiercelctl revoke agent witness");
    site.expect_agent("witness", "rejected");
    site.run("! tiercelctl agents show removed");
}

#[test]
fn agent_with_slow_clock_gets_usable_certificate() {
    let Some(mut site) = Site::prepare(1, Value::Null) else {
        return;
    };
    site.advance_clocks(DAY);
    site.start_members();
    site.add_agent("web");
    site.run("cp web/agent.pem old.pem");

    // The node's clock is 20 hours behind when its certificate is due for renewal.
    site.machine("web").shut_down();
    site.advance_days(3);
    site.machine("web").clock.set(4 * DAY - 20 * 3_600).unwrap();
    site.machine("web").power_on();
    site.run_until("! cmp old.pem web/agent.pem", "differ");
    site.expect_agent("web", "connected");
}

#[test]
fn member_without_ca_key_warns_about_certificate_expiry() {
    let Some(mut site) = Site::prepare(3, Value::Null) else {
        return;
    };
    let tls = site.machine("m3").config["tls"].as_object_mut().unwrap();
    tls.remove("ca_key_file");
    site.start_members();
    site.run("cp m1/aggregator-m1.pem old.pem");

    site.advance_days(360);
    site.run_until("! cmp old.pem m1/aggregator-m1.pem", "differ");
    site.expect_warning("tiercel-certs renew");
    site.expect_notification("certificate");

    // `tiercelctl` also warns that the operator's own client certificate expires soon.
    site.run_until("tiercelctl cluster status", "client certificate expires");

    site.run("tiercel-certs renew m3/aggregator-m3.pem --dir ca");
    site.run("tiercel-certs renew client-ada.pem --dir ca");
    site.expect_no_warnings();
}

#[test]
fn rejects_lookalike_node_names() {
    let Some(mut site) = Site::start(1, Value::Null) else {
        return;
    };
    site.add_agent("node-1");
    site.add_agent("thief");
    site.run("tiercelctl agents token create --uses 9 -o json | jq -r .token > stolen");
    site.run("tiercelctl revoke agent thief --reason 'found a miner'");

    for name in ["node-1.x", "NODE-1", "thief.example.org", "Thief"] {
        site.install_agent(name);
        site.start_joining(name, "stolen");
        site.run_until(
            &format!("cat {name}/spool/connection"),
            "the cluster refused this host",
        );
        site.wait("no certificate", || {
            ensure!(!site.path(name).join("agent.pem").exists());
            Ok(())
        });
    }
}
