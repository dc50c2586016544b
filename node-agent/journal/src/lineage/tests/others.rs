//! Tests the list of other new processes, and logins from other nodes.

use std::sync::Arc;
use std::time::Duration;

use tiercel_detection::event::User;
use tiercel_proto::v1::{Connection, OutgoingConnection};

use super::host::{Host, INIT};
use super::{
    MINUTE_MILLIS, database, open_window, put_in_container, run_alerting_command, start_tmux,
    two_logins,
};
use crate::entry::micros;

const ATTACKER: &str = "203.0.113.80:80";

#[test]
fn whatever_a_launcher_starts_is_listed_under_any_name() {
    let (mut host, intruder, colleague) = two_logins();
    host.run(colleague, "make");
    host.wait(MINUTE_MILLIS);
    let client = host.request(intruder, "/tmp/t ls", "/run/anything.sock");
    host.run(INIT, "sleep 1");
    host.exit(client);

    let lineage = host.check(&["bash"], &["sleep 1", "make"]);
    assert!(lineage.others[0].evidence.contains("right after"));
    host.check_with_restart(&["bash"], &["sleep 1", "make"]);
}

#[test]
fn window_in_a_colleagues_server_is_listed_but_not_tracked() {
    let (mut host, intruder, colleague) = two_logins();
    let server = start_tmux(&mut host, colleague);
    host.wait(MINUTE_MILLIS);
    open_window(&mut host, intruder, server, "sh -c loop");
    host.check_with_restart(&["bash"], &["sh -c loop", "tmux new"]);
}

#[test]
fn older_process_is_listed_once_it_executes_a_program_or_contacts_the_attack() {
    let mut host = Host::new(1 << 20);
    let [replaced, injected, client] =
        ["a", "b", "c"].map(|name| host.service(&format!("{name}.service"), name));
    host.wait(MINUTE_MILLIS);
    let intruder = host.login("198.51.100.1");
    host.alert(intruder);
    host.connect(intruder, "10.0.0.1:1000", ATTACKER);
    host.connect(intruder, "10.0.0.1:1001", "10.0.0.2:5432");
    host.check(&["bash"], &[]);

    host.exec(replaced, "implant");
    host.connect(injected, "10.0.0.1:1002", ATTACKER);
    host.connect(client, "10.0.0.1:1003", "10.0.0.2:5432");
    host.check_with_restart(&["bash"], &["inferred: b", "implant"]);
}

#[test]
fn loop_is_suspect_when_its_child_contacts_the_attack() {
    let (mut host, intruder, colleague) = two_logins();
    host.connect(intruder, "10.0.0.1:1000", ATTACKER);
    host.run(colleague, "sh -c build");
    let shell = host.run(colleague, "sh -c loop");
    let request = host.run(shell, "wget");
    host.connect(request, "10.0.0.1:1001", ATTACKER);
    host.exit(request);
    host.check_with_restart(&["bash"], &["inferred: sh -c loop", "sh -c build"]);
}

#[test]
fn more_workers_are_routine_but_shells_and_other_commands_are_not() {
    let mut host = Host::new(1 << 20);
    let server = host.service("web.service", "httpd");
    host.run(server, "sh -c rotate");
    host.wait(MINUTE_MILLIS);
    let intruder = host.login("198.51.100.1");
    host.alert(intruder);

    host.fork(server);
    host.run(server, "httpd");
    host.run(server, "httpd -f /tmp/x");
    host.run(server, "sh -c rotate");
    let lineage = host.check(&["bash"], &["sh -c rotate", "httpd -f /tmp/x"]);
    assert_eq!(lineage.others.len(), 4);
}

#[test]
fn attack_in_a_container_covers_the_node_only_once_it_gets_there() {
    let mut host = Host::new(1 << 20);
    let shop = host.service("shop.service", "shop");
    put_in_container(&mut host, shop, "shop");
    host.wait(60 * MINUTE_MILLIS);
    let intruder = host.run(shop, "bash");
    host.alert(intruder);
    host.connect(intruder, "10.0.0.1:1000", ATTACKER);

    host.run(shop, "quiet");
    let neighbor = host.fork(INIT);
    put_in_container(&mut host, neighbor, "bank");
    host.exec(neighbor, "bank");
    host.connect(neighbor, "10.0.0.2:1000", ATTACKER);
    host.check(&["server: shop", "bash"], &["quiet"]);

    host.write(intruder, "/proc/1/root/etc/cron.d/tiercel-test");
    host.check(&["server: shop", "bash"], &["bank", "quiet"]);
}

#[test]
fn maintenance_makes_no_service_tracked_or_suspect() {
    let (mut host, intruder, _) = two_logins();
    let dpkg = host.run(intruder, "dpkg");
    host.write(dpkg, "/usr/bin/packaged");
    host.write(dpkg, "/usr/lib/systemd/system/packaged.service");
    host.exit(dpkg);
    host.service("packaged.service", "/usr/bin/packaged");

    let script = host.run(intruder, "/etc/init.d/redis restart");
    host.run(script, "redis-server");
    host.exit(script);
    host.check_with_restart(&["bash"], &["packaged", "redis-server"]);
}

#[test]
fn user_cannot_claim_a_system_service_by_its_name() {
    let (mut host, intruder, _) = two_logins();
    host.edit(intruder).user = Arc::new(User {
        id: 1000,
        name: "ann".into(),
        ..User::default()
    });
    host.write(intruder, "/tmp/systemd/system/db.service");
    host.service("db.service", "postgres");
    host.check(&["bash"], &["postgres"]);
}

#[test]
fn server_is_listed_again_if_it_alerts_or_contacts_the_attack() {
    let (mut host, server) = database();
    let download = host.run(server, "curl");
    host.alert(download);
    host.connect(download, "10.0.0.1:1000", ATTACKER);
    host.exit(download);
    host.check(&["server: postgres"], &[]);
    host.connect(server, "10.0.0.1:1001", ATTACKER);
    host.check(&["server: postgres"], &["inferred: postgres"]);

    let (mut host, server) = database();
    host.alert(server);
    host.check(&["server: postgres"], &["server: postgres"]);
}

#[test]
fn server_is_listed_again_if_it_becomes_another_program() {
    let (mut host, server) = database();
    run_alerting_command(&mut host, server);
    host.wait(MINUTE_MILLIS);
    host.exec(server, "implant");

    let lineage = host.check(&["server: implant"], &["server: implant"]);
    let evidence = &lineage.others[0].evidence;
    assert!(evidence.contains("has run another program"), "{evidence}");
}

#[test]
fn cluster_cannot_widen_a_kill_by_backdating_the_incident() {
    let (mut host, server) = database();
    host.service("other.service", "sh -c other");
    host.wait(60 * MINUTE_MILLIS);
    run_alerting_command(&mut host, server);
    host.roots.since_unix_micros -= 3_600_000_000;

    let lineage = host.check(&["server: postgres"], &["sh -c other"]);
    assert!(!lineage.others[0].is_confirmed);
}

#[test]
fn login_is_tracked_only_if_both_nodes_report_the_same_connection() {
    const SERVER: &str = "10.0.0.2:2222";

    for (client, is_tracked, members, others) in [
        ("10.0.0.1:1000", true, &["bash", "implant"][..], &[][..]),
        (
            "10.0.0.1:1000",
            false,
            &[],
            &["inferred: bash", "inferred: implant"],
        ),
        (
            "172.16.0.1:1000",
            true,
            &[],
            &["inferred: bash", "inferred: implant"],
        ),
    ] {
        let mut host = Host::new(1 << 20);
        host.roots.since_unix_micros = micros(host.time());
        host.login_through("10.0.0.1", Some(["10.0.0.1:999", SERVER]));
        host.wait(MINUTE_MILLIS);

        let opened_millis = micros(host.time()) / 1_000;
        let connection = Connection::new(
            client.parse().unwrap(),
            SERVER.parse().unwrap(),
            opened_millis,
        );
        host.roots.logins.push(OutgoingConnection {
            connection: Some(connection),
            is_tracked,
            ..OutgoingConnection::default()
        });
        host.check(&[], &[]);

        let shell = host.login_through("10.0.0.1", Some(["10.0.0.1:1000", SERVER]));
        host.run(shell, "implant");
        host.check(members, others);
        let tracer = host.tracer_within(Duration::from_hours(1));
        assert_eq!(tracer.first_login().unwrap().1.command_line, "bash");
    }
}

#[test]
fn exact_match_rules_out_a_colleague_who_logged_in_at_the_same_time() {
    let mut host = Host::new(1 << 20);
    let [client, server] = ["10.0.0.1:1000", "10.0.0.2:22"];
    host.roots.since_unix_micros = micros(host.time());
    let opened_millis = micros(host.time()) / 1_000;
    let connection = Connection::new(
        client.parse().unwrap(),
        server.parse().unwrap(),
        opened_millis,
    );
    host.roots.logins.push(OutgoingConnection {
        connection: Some(connection),
        is_tracked: true,
        ..OutgoingConnection::default()
    });

    host.login_through("192.0.2.1", Some(["192.0.2.1:5000", server]));
    host.login_through("10.0.0.1", Some([client, server]));
    host.check(&["bash"], &["bash"]);
}

#[test]
fn login_to_the_same_node_is_tracked() {
    let (mut host, intruder, _) = two_logins();
    let ends = ["127.0.0.1:1000", "127.0.0.1:22"];
    host.connect(intruder, ends[0], ends[1]);
    host.login_through("127.0.0.1", Some(ends));
    host.check_with_restart(&["bash", "bash"], &[]);
}
