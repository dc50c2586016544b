//! Lineage tests on a simulated host. `make test-lineage` runs real programs in the lab.

mod effects;
mod generated;
mod host;
mod others;

use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_detection::event::{Container, ContainerEntry, ContainerSpec, RuntimeCommand};
use tiercel_proto::v1::Relation;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::lineage_facts::Event;

use self::host::{Host, INIT};
use super::Tracer;
use crate::entry::micros;

const MINUTE_MILLIS: u64 = 60_000;
const TMUX: &str = "/tmp/tmux-0/default";

/// Returns a host with the shells of an intruder, who has alerted, and a colleague.
fn two_logins() -> (Host, u32, u32) {
    let mut host = Host::new(1 << 20);
    let colleague = host.login("192.0.2.1");
    host.wait(MINUTE_MILLIS);
    let intruder = host.login("198.51.100.1");
    host.alert(intruder);
    (host, intruder, colleague)
}

fn start_tmux(host: &mut Host, shell: u32) -> u32 {
    let client = host.run(shell, "tmux new");
    let server = host.fork(client);
    host.use_socket(server, Event::Serve, TMUX);
    host.exit(client);
    server
}

fn open_window(host: &mut Host, shell: u32, server: u32, command: &str) -> u32 {
    let client = host.request(shell, &format!("tmux neww {command}"), TMUX);
    let window = host.run(server, command);
    host.exit(client);
    window
}

#[test]
fn colleagues_window_in_the_intruders_server_is_a_bystander() {
    let (mut host, intruder, colleague) = two_logins();
    let server = start_tmux(&mut host, intruder);
    open_window(&mut host, intruder, server, "sleep 1");
    host.check(&["bash", "tmux new", "sleep 1"], &[]);

    open_window(&mut host, colleague, server, "sleep 2");
    host.check_with_restart(&["bash", "sleep 1"], &["tmux new", "sleep 2"]);
}

#[test]
fn shared_session_incident_has_only_the_window_that_alerted() {
    let mut host = Host::new(1 << 20);
    let shell = host.login("192.0.2.1");
    let server = start_tmux(&mut host, shell);
    open_window(&mut host, shell, server, "sleep 1");
    host.wait(MINUTE_MILLIS);
    let window = open_window(&mut host, shell, server, "bash");
    let implant = host.run(window, "/tmp/implant");
    host.alert(implant);
    host.check_with_restart(&["bash", "implant"], &[]);
}

fn put_in_container(host: &mut Host, pid: u32, id: &str) {
    host.edit(pid).container = Some(Arc::new(Container {
        id: id.into(),
        full_id: id.into(),
        ..Container::default()
    }));
}

#[test]
fn server_and_its_other_workers_are_not_members() {
    let mut host = Host::new(1 << 20);
    let wrapper = host.service("db.service", "sh");
    let server = host.run(wrapper, "postgres");
    host.listen(server);
    host.fork(server);
    host.wait(60 * MINUTE_MILLIS);

    let worker = host.fork(server);
    let shell = host.run(worker, "sh");
    host.run(shell, "sleep 1");
    let implant = host.run(shell, "/tmp/implant");
    host.exit(shell);
    host.alert(implant);
    host.exit(worker);
    host.check(&["server: postgres", "sleep 1", "implant"], &[]);

    let quiet = host.run(server, "sleep 2");
    host.check(&["server: postgres", "sleep 1", "implant"], &["sleep 2"]);
    host.exit(quiet);
    host.check_with_restart(&["server: postgres", "sleep 1", "implant"], &[]);
}

/// Returns a host with a server that has run for a while.
fn database() -> (Host, u32) {
    let mut host = Host::new(1 << 20);
    let server = host.service("db.service", "postgres");
    host.listen(server);
    host.wait(MINUTE_MILLIS);
    (host, server)
}

fn run_alerting_command(host: &mut Host, parent: u32) {
    let shell = host.run(parent, "sh");
    host.alert(shell);
    host.exit(shell);
}

#[test]
fn quiet_commands_stay_listed_in_tmux_and_after_the_server_restarts() {
    let (mut host, server) = database();
    run_alerting_command(&mut host, server);
    host.run(server, "sleep 1");
    start_tmux(&mut host, server);
    host.check(&["server: postgres"], &["tmux new", "sleep 1"]);

    host.exit(server);
    host.service("db.service", "postgres");
    host.check(&[], &["sleep 1", "tmux new", "postgres"]);
}

#[test]
fn worker_that_becomes_another_program_is_listed() {
    let (mut host, server) = database();
    let worker = host.fork(server);
    run_alerting_command(&mut host, worker);
    host.wait(MINUTE_MILLIS);
    host.exec(worker, "perl");
    host.check(&["server: postgres", "server: perl"], &["server: perl"]);

    host.exit(worker);
    host.check(&["server: postgres"], &[]);
}

#[test]
fn daemon_from_another_exec_session_is_listed() {
    let mut host = Host::new(1 << 20);
    let shim = host.service("containerd.service", "containerd-shim");
    let enter = |host: &mut Host, command: &str| {
        host.wait(MINUTE_MILLIS);
        let pid = host.fork(shim);
        let process = host.edit(pid);
        process.inherited_tree = None;
        process.cgroup = "/kubepods/shop".into();
        process.container = Some(Arc::new(Container {
            id: "shop".into(),
            full_id: "shop".into(),
            ..Container::default()
        }));
        host.exec(pid, command)
    };
    let app = enter(&mut host, "app");
    let first = enter(&mut host, "sh");
    host.alert(first);
    host.exit(first);

    let second = enter(&mut host, "sh");
    host.run(second, "sleep 1");
    host.exit(second);
    host.run(app, "sleep 2");
    host.check(&[], &["sleep 1", "sleep 2"]);
}

/// Starts a program in a pod whose init is `app` and whose probe is `check`.
fn run_in_pod(host: &mut Host, program: &str) -> u32 {
    host.wait(MINUTE_MILLIS);
    let shim = host.service("containerd.service", "containerd-shim");
    let pid = host.fork(shim);
    let spec = ContainerSpec {
        probes: vec![vec!["check".into()]],
        is_ephemeral: false,
    };
    let process = host.edit(pid);
    if program == "app" {
        process.virtual_pid = 1;
    }
    process.cgroup = "/kubepods/web".into();
    process.container = Some(Arc::new(Container {
        id: "web".into(),
        full_id: "web".into(),
        pod_namespace: Some("shop".into()),
        pod_name: Some("web".into()),
        spec: Some(spec.into()),
        ..Container::default()
    }));
    process.container_entry = Some(ContainerEntry::Runtime);
    host.write(pid, "/rootfs/dev");

    let process = host.edit(pid);
    let command = RuntimeCommand {
        process: process.key,
        exec_count: process.exec_count + 1,
        is_init: program == "app",
        arguments: Some([program.into()].into()),
        unattended_hash: Some(program.into()),
        ..RuntimeCommand::default()
    };
    process.container_entry = Some(ContainerEntry::Command(command.into()));
    host.exec(pid, program)
}

#[test]
fn exec_session_is_a_root_and_excludes_the_rest_of_its_pod() {
    let mut host = Host::new(1 << 20);
    let [_, _, intruder, _] =
        ["app", "top", "sh", "check"].map(|program| run_in_pod(&mut host, program));
    host.run(intruder, "sleep 1");
    let reader = host.run(intruder, "cat");
    host.alert(reader);
    host.exit(intruder);

    assert_eq!(host.roots.origins[0].fields["origin.kind"], "exec");
    host.check_with_restart(&["sleep 1", "cat"], &["check"]);
}

#[test]
fn exec_session_is_not_blamed_for_what_its_pod_drops_and_runs() {
    let mut host = Host::new(1 << 20);
    let [app, visitor] = ["app", "sh"].map(|program| run_in_pod(&mut host, program));
    host.alert(visitor);
    host.wait(1_000);
    host.write(app, "/tmp/kw");
    host.run(app, "/tmp/kw");

    host.check(&["sh"], &["kw"]);
    let tracer = host.tracer_within(Duration::from_hours(1));
    let files = tracer.effects.files.all.iter();
    assert!(files.map(|file| &file.path).any(|path| path == "/tmp/kw"));
}

#[test]
fn probe_is_listed_like_any_other_new_process() {
    let mut host = Host::new(1 << 20);
    let app = run_in_pod(&mut host, "app");
    run_alerting_command(&mut host, app);
    let probe = run_in_pod(&mut host, "check");
    host.exec(probe, "socat");
    host.check(&["server: app"], &["socat"]);
}

#[test]
fn suspicious_init_does_not_implicate_probes_or_exec_sessions() {
    let mut host = Host::new(1 << 20);
    let app = run_in_pod(&mut host, "app");
    host.edit(app).is_installed = false;
    host.alert(app);
    run_in_pod(&mut host, "sh");
    let probe = run_in_pod(&mut host, "check");
    host.edit(probe).parent_pid = INIT.into();

    host.check(&["app"], &["sh", "check"]);
}

#[test]
fn probe_is_routine_unless_it_alerts() {
    use Relation::{Descendant, Probe, Runtime, Unrelated};

    let mut host = Host::new(1 << 20);
    let [_, _, hijacked] = ["app", "check", "check"].map(|program| run_in_pod(&mut host, program));
    host.alert(hijacked);

    let mut tracer = Tracer::new(&host.roots, None);
    tracer.add_root(&host.unwritten.pop().unwrap());
    let in_pod = host
        .unwritten
        .iter()
        .filter(|entry| entry.container.is_some());
    assert_eq!(
        Vec::from_iter(in_pod.map(|entry| tracer.observe(entry).relation)),
        [Runtime, Unrelated, Runtime, Probe, Runtime, Descendant]
    );
}

#[test]
fn leftover_process_does_not_make_a_restarted_server_a_member() {
    let (mut host, server) = database();
    host.run(server, "backup");
    host.exit(server);
    host.wait(MINUTE_MILLIS);

    let server = host.service("db.service", "postgres");
    host.listen(server);
    run_alerting_command(&mut host, server);
    host.check(&["server: postgres"], &["backup"]);
}

#[test]
fn application_that_started_late_is_the_server() {
    for launchers in [
        &["supervisord"][..],
        &["sh start.sh"],
        &["tini", "sh start.sh"],
    ] {
        let mut host = Host::new(1 << 20);
        let first = host.service("shop.service", launchers[0]);
        let launcher = launchers[1..]
            .iter()
            .fold(first, |parent, name| host.run(parent, name));
        host.wait(MINUTE_MILLIS);
        let wrapper = host.run(launcher, "npm start");
        let shop = host.run(wrapper, "shop");
        host.listen(shop);
        host.wait(60 * MINUTE_MILLIS);

        let impostor = host.run(shop, "tini");
        let implant = host.run(impostor, "socat");
        host.listen(implant);
        run_alerting_command(&mut host, implant);
        host.check_with_restart(&["server: shop", "tini", "socat"], &[]);
    }
}

#[test]
fn supervisor_does_not_make_an_implant_a_server() {
    for (program, listens) in [("/tmp/implant", true), ("implant", false)] {
        let mut host = Host::new(1 << 20);
        let supervisor = host.service("shop.service", "tini");
        host.wait(MINUTE_MILLIS);
        let implant = host.run(supervisor, program);
        if listens {
            host.listen(implant);
        }
        run_alerting_command(&mut host, implant);
        host.check(&["server: tini", "implant"], &[]);
    }
}

#[test]
fn listening_does_not_make_an_implant_a_server() {
    let mut host = Host::new(1 << 20);
    let runner = host.service("runner.service", "runner");
    host.wait(MINUTE_MILLIS);
    host.run(runner, "make");
    host.wait(MINUTE_MILLIS);

    let job = host.run(runner, "npm install");
    let listener = host.run(job, "socat");
    host.listen(listener);
    let shell = host.run(listener, "sh");
    host.alert(shell);
    host.check_with_restart(&["server: runner", "npm install", "socat", "sh"], &["make"]);
}

#[test]
fn fork_loop_stays_a_member_but_a_reused_pid_does_not() {
    let mut host = Host::new(16 << 20);
    let server = host.service("web.service", "httpd");
    host.wait(MINUTE_MILLIS);
    let first = host.run(server, "perl");
    host.alert(first);
    (0..300).fold(first, |parent, _| {
        let child = host.fork(parent);
        host.exit(parent);
        child
    });

    host.last_pid = first - 1;
    host.service("other.service", "other");
    host.check_with_restart(&["server: httpd", "perl"], &["other"]);
}

#[test]
fn activity_includes_inferred_processes_from_before_the_first_alert() {
    let mut host = Host::new(1 << 20);
    let first = host.login("198.51.100.1");
    host.write(first, "/etc/systemd/system/x.service");
    host.service("x.service", "implant");
    host.service("y.service", "bystander");
    host.exit(first);
    host.wait(50 * MINUTE_MILLIS);
    let second = host.login("198.51.100.1");
    host.alert(second);
    host.check(&["bash"], &["inferred: implant", "bystander"]);

    let activity = host.journal.backlog_for(host.roots.clone());
    let execs = activity.iter().filter(|entry| entry.kind() == Kind::Exec);
    assert_eq!(
        Vec::from_iter(execs.map(|entry| (&*entry.command_line, entry.relation()))),
        [
            ("bash", Relation::Descendant),
            ("implant", Relation::Inferred),
            ("bash", Relation::Descendant)
        ]
    );
}

#[test]
fn huge_cgroup_path_does_not_corrupt_the_journal() {
    let (mut host, ..) = two_logins();
    host.service(&"x".repeat(1 << 20), "app");
    host.check(&["bash"], &["app"]);
}

#[test]
fn missing_data_is_a_gap() {
    let (mut host, ..) = two_logins();
    host.check(&["bash"], &[]);

    let table = host.table();
    let lineage = Tracer::load(None, &host.roots, &table, None, Instant::now()).lineage(&table);
    assert_eq!((lineage.members.len(), lineage.gaps.len()), (1, 1));

    let time = micros(host.time());
    host.journal.simulate_build(time, 60_000);
    let gaps = host.check(&["bash"], &[]).gaps;
    assert!(gaps.concat().contains("entries were deleted"), "{gaps:?}");

    let gaps = host.lineage_within(Duration::ZERO).gaps;
    assert!(gaps.concat().contains("took too long"), "{gaps:?}");
}

/// With `TIERCEL_BENCH`, this fills a default-size journal over about a week and times the result.
#[test]
fn lineage_from_a_full_journal() {
    let is_benchmark = std::env::var_os("TIERCEL_BENCH").is_some();
    let size: u64 = if is_benchmark { 128 << 20 } else { 1 << 20 };
    let mut host = Host::new(size);
    let services =
        Vec::from_iter((0..20).map(|number| host.service(&format!("app{number}.service"), "app")));

    // Stop before the oldest incident is evicted.
    let capacity = size - (size / 2).min(3 << 20);
    let mut incidents = Vec::new();
    for percent in [0, 50, 86, 95, 99, 100] {
        while host.journal.store.disk_bytes < capacity * percent / 100 {
            for service in &services {
                let command = format!(
                    "/usr/bin/convert /srv/uploads/{:x}.png",
                    rand::random::<u128>()
                );
                let job = host.run(*service, &command);
                host.exit(job);
            }
            host.wait(8_000);
            host.flush();
        }

        let shell = host.login(&format!("198.51.100.{percent}"));
        let unit = format!("implant{percent}.service");
        host.write(shell, &format!("/etc/systemd/system/{unit}"));
        host.service(&unit, "implant");
        host.alert(shell);
        host.exit(shell);
        incidents.push(std::mem::take(&mut host.roots));
    }

    for roots in incidents {
        let hours = (micros(host.time()) - roots.since_unix_micros) / 3_600_000_000;
        host.roots = roots;
        let started = Instant::now();
        let mut tracer = host.tracer_within(Duration::from_hours(1));
        let lineage = tracer.lineage(&host.table());
        tracer.effects(&host.table(), started + Duration::from_hours(1));
        let elapsed = started.elapsed();
        assert_eq!(lineage.others[0].relation, Relation::Inferred);
        println!("complete assessment of an incident from {hours} hours ago: {elapsed:?}");
        assert!(!is_benchmark || hours > 24 || elapsed < Duration::from_secs(1));
    }
}
