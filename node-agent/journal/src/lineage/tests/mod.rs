//! Lineage tests on a simulated host. `make test-lineage` runs real programs in the lab.

mod generated;
mod host;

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
const BUS: &str = "/run/dbus/system_bus_socket";
const TMUX: &str = "/tmp/tmux-0/default";

/// Returns a host with the shells of an intruder, who has alerted, and a colleague.
fn two_logins() -> (Host, u32, u32) {
    let mut host = Host::new(1 << 20);
    let colleague = host.login("192.0.2.1");
    let intruder = host.login("198.51.100.1");
    host.alert(intruder);
    (host, intruder, colleague)
}

fn start_tmux(host: &mut Host, shell: u32) -> u32 {
    let client = host.run(shell, "tmux new");
    let server = host.fork(client);
    host.use_path(server, Event::Serve, TMUX);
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
fn window_in_a_colleagues_server_is_a_handoff() {
    let (mut host, intruder, colleague) = two_logins();
    let server = start_tmux(&mut host, colleague);
    open_window(&mut host, intruder, server, "sleep 1");
    open_window(&mut host, colleague, server, "sleep 1");
    host.check_with_restart(&["bash", "handoff: sleep 1"], &[]);
}

#[test]
fn colleagues_window_in_the_intruders_server_is_a_bystander() {
    let (mut host, intruder, colleague) = two_logins();
    let server = start_tmux(&mut host, intruder);
    open_window(&mut host, intruder, server, "sleep 1");
    host.check(&["bash", "tmux new", "sleep 1"], &[]);

    open_window(&mut host, colleague, server, "sleep 2");
    host.check_with_restart(&["bash", "server: tmux new", "sleep 1"], &[]);
}

#[test]
fn shared_session_incident_has_only_the_window_that_alerted() {
    let mut host = Host::new(1 << 20);
    let shell = host.login("192.0.2.1");
    let server = start_tmux(&mut host, shell);
    open_window(&mut host, shell, server, "sleep 1");
    let window = open_window(&mut host, shell, server, "bash");
    let implant = host.run(window, "/tmp/implant");
    host.alert(implant);
    host.check_with_restart(&["bash", "implant"], &[]);
}

#[test]
fn unit_belongs_to_the_client_that_named_it() {
    let (mut host, intruder, colleague) = two_logins();
    let client = host.request(intruder, "/tmp/renamed --unit=ours", BUS);
    host.request(colleague, "systemd-run --unit=theirs", BUS);
    for name in ["theirs", "ours"] {
        host.write(INIT, &format!("/run/systemd/transient/{name}.service"));
        host.service(&format!("{name}.service"), name);
    }
    host.exit(client);
    host.check(&["bash", "handoff: ours"], &["ours.service"]);

    host.use_path(INIT, Event::Remove, "/run/systemd/transient/ours.service");
    host.check_with_restart(&["bash", "handoff: ours"], &[]);
}

#[test]
fn ambiguous_request_is_an_open_end() {
    let (mut host, intruder, colleague) = two_logins();
    host.request(intruder, "python3", BUS);
    host.request(colleague, "python3", BUS);
    host.write(INIT, "/run/systemd/transient/x.service");
    host.service("x.service", "sleep 1");
    host.check_with_restart(&["bash", "python3"], &[BUS]);
}

#[test]
fn request_to_an_unknown_daemon_is_open_while_its_effect_runs() {
    let (mut host, intruder, _) = two_logins();
    let daemon = host.service("jobs.service", "jobs");
    host.request(intruder, "submit", "/run/jobs.sock");
    let job = host.run(daemon, "sleep 1");
    host.check(&["bash", "submit"], &["sleep 1"]);

    host.exit(job);
    host.check(&["bash", "submit"], &[]);
}

#[test]
fn open_end_hides_commands_outside_the_container() {
    let mut host = Host::new(1 << 20);
    let daemon = host.service("jobs.service", "jobs");
    let shop = host.service("shop.service", "shop");
    put_in_container(&mut host, shop, "shop");
    host.wait(MINUTE_MILLIS);

    let intruder = host.run(shop, "bash");
    host.alert(intruder);
    host.request(intruder, "submit", "/run/jobs.sock");
    host.run(daemon, "sleep 1");
    host.check(
        &["server: shop", "bash", "submit"],
        &["(outside the container)"],
    );
}

fn put_in_container(host: &mut Host, pid: u32, id: &str) {
    host.edit(pid).container = Some(Arc::new(Container {
        id: id.into(),
        full_id: id.into(),
        ..Container::default()
    }));
}

fn start_neighbor(host: &mut Host) {
    let shim = host.service("containerd.service", "containerd-shim");
    let neighbor = host.fork(shim);
    put_in_container(host, neighbor, "bank");
    host.exec(neighbor, "serve bank");
}

#[test]
fn container_cannot_implicate_its_neighbors_or_the_host() {
    let mut host = Host::new(1 << 20);
    let cron = host.service("cron.service", "cron");
    let shop = host.service("shop.service", "shop");
    put_in_container(&mut host, shop, "shop");
    host.wait(MINUTE_MILLIS);

    let intruder = host.request(shop, "docker run serve bank", "/run/docker.sock");
    host.alert(intruder);
    start_neighbor(&mut host);
    let editor = host.run(intruder, "sh -c echo * * * * * backup >/etc/cron.d/x");
    host.write(editor, "/etc/cron.d/x");
    host.exit(editor);
    host.exit(intruder);
    host.run(cron, "sh -c backup");

    host.check(&["server: shop"], &["docker.sock", "cron.d/x"]);
}

#[test]
fn fake_runtime_socket_implicates_no_container() {
    let (mut host, intruder, _) = two_logins();
    host.use_path(intruder, Event::Serve, "/tmp/docker.sock");
    let client = host.request(intruder, "docker run serve bank", "/tmp/docker.sock");
    start_neighbor(&mut host);
    host.exit(client);

    host.check(&["bash"], &[]);
}

#[test]
fn only_the_requested_container_is_a_handoff() {
    let (mut host, intruder, _) = two_logins();
    let shim = host.service("containerd.service", "containerd-shim");
    let client = host.request(
        intruder,
        "docker run --name ours alpine",
        "/run/docker.sock",
    );
    for name in ["theirs", "ours"] {
        let pid = host.fork(shim);
        let process = host.edit(pid);
        process.virtual_pid = 1;
        process.cgroup = format!("/docker/{name}").into();
        process.container = Some(Arc::new(Container {
            id: name.into(),
            name: Some(name.into()),
            ..Container::default()
        }));
        host.exec(pid, &format!("serve {name}"));
    }
    host.exit(client);
    host.check_with_restart(&["bash", "handoff: serve ours"], &[]);
}

#[test]
fn at_job_is_pending_until_it_runs() {
    let (mut host, intruder, colleague) = two_logins();
    let atd = host.service("atd.service", "atd");
    host.write(intruder, "/var/spool/cron/atjobs/a1");
    host.write(colleague, "/var/spool/cron/atjobs/a2");
    host.check(&["bash"], &["atjobs/a1"]);

    for job in ["a1", "a2"] {
        let runner = host.fork(atd);
        host.use_path(
            runner,
            Event::Remove,
            &format!("/var/spool/cron/atjobs/{job}"),
        );
        host.write(runner, &format!("/var/spool/cron/atspool/{job}"));
        host.run(runner, job);
    }
    host.check_with_restart(&["bash", "handoff: a1"], &[]);
}

#[test]
fn other_crontab_lines_are_bystanders() {
    let (mut host, intruder, _) = two_logins();
    let cron = host.service("cron.service", "cron");
    host.write(intruder, "/tmp/implant");
    let editor = host.run(
        intruder,
        "sh -c (grep backup; echo '* * * * * sleep 1') | crontab",
    );
    host.write(editor, "/var/spool/cron/crontabs/root");
    host.exit(editor);
    for job in ["sh -c backup", "sh -c sleep 1", "sh -c /tmp/implant"] {
        host.run(cron, job);
    }
    host.check_with_restart(
        &[
            "bash",
            "handoff: sh -c sleep 1",
            "handoff: sh -c /tmp/implant",
        ],
        &["crontabs/root"],
    );
}

#[test]
fn removed_crontab_is_open_while_a_job_from_its_time_runs() {
    let (mut host, intruder, _) = two_logins();
    let cron = host.service("cron.service", "cron");
    host.write(intruder, "/etc/cron.d/x");
    let job = host.run(cron, "sh -c sleep 1");
    host.use_path(intruder, Event::Remove, "/etc/cron.d/x");
    host.run(cron, "sh -c backup");
    host.check(&["bash"], &["sleep 1"]);

    host.exit(job);
    host.check(&["bash"], &[]);
}

#[test]
fn job_stays_open_after_an_editor_replaces_its_file() {
    let (mut host, intruder, colleague) = two_logins();
    host.write(intruder, "/etc/crontab");
    let editor = host.run(colleague, "vim");
    host.use_path(editor, Event::Remove, "/etc/crontab");
    host.write(editor, "/etc/crontab");
    host.check_with_restart(&["bash"], &["/etc/crontab"]);
}

#[test]
fn program_named_after_a_daemon_is_a_member_and_an_open_end() {
    let (mut host, intruder, _) = two_logins();
    host.write(intruder, "/usr/local/bin/cron");
    host.request(intruder, "/usr/local/bin/cron", BUS);
    host.check_with_restart(
        &["bash", "cron"],
        &["wrote /usr/local/bin/cron", "ran /usr/local/bin/cron"],
    );
}

#[test]
fn chained_tmux_command_is_an_open_end() {
    let (mut host, intruder, colleague) = two_logins();
    let server = start_tmux(&mut host, colleague);
    let client = host.request(intruder, "tmux neww sleep 1; source more", TMUX);
    host.run(server, "sleep 1");
    host.exit(client);
    host.check(&["bash", "handoff: sleep 1"], &["source more"]);
}

#[test]
fn unit_from_a_moved_directory_is_an_open_end() {
    let (mut host, intruder, _) = two_logins();
    host.write(intruder, "/tmp/units/x.service");
    host.check(&["bash"], &[]);
    host.service("x.service", "sleep 1");
    host.check(&["bash"], &["x.service"]);
}

#[test]
fn touched_program_and_modified_system_tool_do_not_implicate_a_colleague() {
    let (mut host, intruder, colleague) = two_logins();
    let touch = host.run(intruder, "touch");
    host.write(touch, "/tmp/report");
    host.exit(touch);
    host.write(intruder, "/usr/bin/top");
    host.run(colleague, "/tmp/report");
    host.run(colleague, "/usr/bin/top");
    host.check(&["bash"], &["wrote /usr/bin/top", "/usr/bin/top ran"]);
}

#[test]
fn maintenance_does_not_make_services_members() {
    let (mut host, intruder, colleague) = two_logins();
    let edited = host.service("app.service", "app");
    let dpkg = host.run(intruder, "dpkg");
    host.write(dpkg, "/usr/bin/nginx");
    host.write(dpkg, "/usr/lib/systemd/system/nginx.service");
    host.run(dpkg, "/tmp/cron");
    host.exit(dpkg);
    host.service("nginx.service", "/usr/bin/nginx");
    host.run(colleague, "/usr/bin/nginx -t");

    host.write(intruder, "/etc/systemd/system/app.service");
    host.exit(edited);
    host.service("app.service", "app");

    let script = host.run(intruder, "/etc/init.d/redis restart");
    host.run(script, "redis-server");
    host.exit(script);
    host.check_with_restart(
        &["bash", "cron"],
        &["installed packages", "app.service", "redis-server"],
    );
}

#[test]
fn server_and_its_other_workers_are_not_members() {
    let mut host = Host::new(1 << 20);
    let wrapper = host.service("db.service", "sh");
    let server = host.run(wrapper, "postgres");
    host.listen(server);
    host.fork(server);
    host.wait(MINUTE_MILLIS);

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

/// Returns a host with a server that configured itself and has run for a while.
fn database() -> (Host, u32) {
    let mut host = Host::new(1 << 20);
    let server = host.service("db.service", "postgres");
    host.write(server, "/srv/db/generated.conf");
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
fn configuration_and_jobs_that_the_attacked_service_wrote_are_open_ends() {
    let (mut host, server) = database();
    host.write(server, "/srv/db/early.conf");
    host.wait(MINUTE_MILLIS);
    run_alerting_command(&mut host, server);

    let worker = host.fork(server);
    host.write(worker, "/srv/db/base/pg_internal.init");
    host.write(worker, "/srv/db/postgresql.auto.conf");
    let quiet = host.run(worker, "at now");
    host.write(quiet, "/var/spool/cron/atjobs/a1");
    host.exit(quiet);
    host.exit(worker);

    let other = host.service("other.service", "other");
    host.write(other, "/etc/other.conf");
    host.check_with_restart(
        &["server: postgres"],
        &["early.conf", "postgresql.auto.conf", "atjobs/a1"],
    );
}

#[test]
fn every_kind_of_persistence_is_an_open_end() {
    for path in [
        "/home/ann/.ssh/authorized_keys",
        "/var/spool/cron/atjobs/a1",
        "/var/spool/cron/crontabs/ann",
        "/etc/cron.daily/x",
        "/etc/systemd/system/x.service",
        "/etc/init.d/x",
        "/etc/sudoers.d/x",
        "/home/ann/.zlogin",
        "/usr/lib/libx.so.1",
        "/boot/initrd.img",
        "/home/ann/.ssh",
    ] {
        let (mut host, intruder, _) = two_logins();
        host.write(intruder, path);
        host.check(&["bash"], &[path]);
    }
}

#[test]
fn members_configuration_is_an_open_end_unless_a_package_wrote_it() {
    let (mut host, intruder, colleague) = two_logins();
    let dpkg = host.run(intruder, "dpkg");
    host.write(dpkg, "/etc/packaged.conf");
    let script = host.run(dpkg, "sh postinst");
    host.write(script, "/etc/generated.conf");
    host.exit(script);
    host.exit(dpkg);

    host.write(colleague, "/etc/hosts");
    host.write(intruder, "/tmp/notes.yaml");
    host.write(intruder, "/etc/default/cron");
    host.check_with_restart(&["bash"], &["/etc/default/cron"]);
}

#[test]
fn quiet_commands_stay_open_ends_in_tmux_and_after_the_server_restarts() {
    let (mut host, server) = database();
    run_alerting_command(&mut host, server);
    host.run(server, "sleep 1");
    start_tmux(&mut host, server);
    host.check(&["server: postgres"], &["sleep 1", "tmux new"]);

    host.exit(server);
    host.service("db.service", "postgres");
    host.check(&[], &["sleep 1", "tmux new"]);
}

#[test]
fn worker_that_becomes_another_program_is_an_open_end() {
    let (mut host, server) = database();
    let worker = host.fork(server);
    run_alerting_command(&mut host, worker);
    host.exec(worker, "perl");
    host.check(&["server: postgres", "server: perl"], &["perl"]);

    host.exit(worker);
    host.check(&["server: postgres"], &[]);
}

#[test]
fn daemon_from_another_exec_session_is_an_open_end() {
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
    host.check(&[], &["sleep 1"]);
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
    host.check_with_restart(&["sleep 1", "cat"], &[]);
}

#[test]
fn modified_probe_is_an_open_end() {
    let mut host = Host::new(1 << 20);
    let app = run_in_pod(&mut host, "app");
    run_alerting_command(&mut host, app);
    let probe = run_in_pod(&mut host, "check");
    host.check(&["server: app"], &[]);

    host.edit(probe).is_installed = false;
    host.check(&["server: app"], &["check"]);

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

    host.check(&["app"], &[]);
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
    host.check(&["server: postgres"], &[]);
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
        host.wait(MINUTE_MILLIS);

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
    host.check_with_restart(&["server: runner", "npm install", "socat", "sh"], &[]);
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
    host.check_with_restart(&["server: httpd", "perl"], &[]);
}

#[test]
fn activity_includes_handoffs_from_before_the_first_alert() {
    let mut host = Host::new(1 << 20);
    let first = host.login("198.51.100.1");
    host.write(first, "/etc/systemd/system/x.service");
    host.service("x.service", "implant");
    host.service("y.service", "bystander");
    host.exit(first);
    host.wait(50 * MINUTE_MILLIS);
    let second = host.login("198.51.100.1");
    host.alert(second);
    host.check(&["handoff: implant", "bash"], &["x.service"]);

    let activity = host.journal.backlog_for(host.roots.clone());
    let execs = activity.iter().filter(|entry| entry.kind() == Kind::Exec);
    assert_eq!(
        Vec::from_iter(execs.map(|entry| (&*entry.command_line, entry.relation()))),
        [
            ("bash", Relation::Descendant),
            ("implant", Relation::Handoff),
            ("bash", Relation::Descendant)
        ]
    );
}

#[test]
fn huge_cgroup_path_does_not_corrupt_the_journal() {
    let (mut host, ..) = two_logins();
    host.service(&"x".repeat(1 << 20), "app");
    host.check(&["bash"], &[]);
}

#[test]
fn missing_data_is_an_open_end() {
    let (mut host, ..) = two_logins();
    host.check(&["bash"], &[]);

    let table = host.table();
    let lineage = Tracer::load(None, &host.roots, &table, None, Instant::now()).lineage(&table);
    assert_eq!((lineage.members.len(), lineage.open_ends.len()), (1, 1));

    let time = micros(host.time());
    host.journal.simulate_build(time, 60_000);
    host.check(&["bash"], &["entries were deleted"]);

    let open_ends = host.lineage_within(Duration::ZERO).open_ends;
    assert!(
        open_ends
            .iter()
            .any(|end| end.description.contains("took too long"))
    );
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
        host.check(&["handoff: implant"], &["implant"]);
        let elapsed = started.elapsed();
        println!("complete lineage of an incident from {hours} hours ago: {elapsed:?}");
        assert!(!is_benchmark || hours > 24 || elapsed < Duration::from_secs(1));
    }
}
