//! Tests process, ancestor, user and container tracking.

use expect_test::{Expect, expect};
use tiercel_agent_capture::kernel_event::{
    CgroupChange, CodeFile, ExeLocation, FileObject, KernelEvent, KernelEventData, PathCall,
    Scalar, UserPath,
};
use tiercel_agent_host::host_files::{INITIAL_PID_NAMESPACE, MOUNT_NAMESPACE, PID_NAMESPACE};
use tiercel_detection::event::{KindSet, kinds};

use super::test_host::*;
use crate::containers::{ContainerDetails, ContainerUpdate, RuntimeContainer};
use crate::{AccountTables, Enricher, Host, HostChange, Options, ScannedProcess};

/// Runs a script with one kernel event per line and compares its output with `expected`. A line
/// that ends with `?` prints the event's process and ancestors.
///
/// The commands are `fork PARENT CHILD`, `exec PID PARENT COMMAND...`, `exit PID REAPER`,
/// `chdir PID PATH`, `setuid PID UID` and `open PID`.
#[track_caller]
fn check(script: &str, expected: Expect) {
    let host = TestHost::default();
    let mut enricher = enricher(&host);
    let mut output = String::new();
    for line in script
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
    {
        let (line, show) = line
            .strip_suffix('?')
            .map_or((line, false), |line| (line.trim_end(), true));
        let event = enricher.handle(&parse_event(line));
        if show {
            output.push_str(&format_event(event.as_ref()));
        }
    }
    expected.assert_eq(&output);
}

fn parse_event(line: &str) -> KernelEvent {
    let words: Vec<&str> = line.split(' ').collect();
    let number = |index: usize| words[index].parse::<u32>().unwrap();
    match words[0] {
        "fork" => fork(number(1), number(2), "bash"),
        "exec" => exec(number(1), number(2), &words[3..].join(" ")),
        "exit" => exit(number(1), number(2)),
        "open" => open(number(1), "/etc/hostname"),
        "chdir" => chdir(number(1), words[2]),
        "setuid" => setuid(number(1), number(2)),
        other => panic!("unknown command {other}"),
    }
}

/// Changes to `directory` through a symlink, so that only the kernel knows where it leads.
fn chdir(pid: u32, directory: &str) -> KernelEvent {
    let first = UserPath {
        directory_fd: -100,
        raw: "link".into(),
        ..UserPath::default()
    };
    let file = Some(FileObject {
        path: directory.into(),
        ..FileObject::default()
    });
    kernel_event(
        pid,
        KernelEventData::Path(PathCall {
            syscall: 80,
            first,
            file,
            ..PathCall::default()
        }),
    )
}

fn setuid(pid: u32, uid: u32) -> KernelEvent {
    let mut changed = task(pid, 100, "renamed");
    changed.uid = uid;
    let call = Scalar {
        syscall: 105,
        arguments: [u64::from(uid), 0, 0, 0, 0, 0],
        task: Some(Box::new(changed)),
        ..Scalar::default()
    };
    KernelEvent {
        uid,
        ..kernel_event(pid, KernelEventData::Scalar(call))
    }
}

fn format_event(event: Option<&tiercel_detection::Event>) -> String {
    let Some(event) = event else {
        return "-\n".to_owned();
    };
    let process = &event.process;
    let lineage: Vec<_> = event
        .lineage
        .iter()
        .map(|ancestor| format!("{}({})", ancestor.name, ancestor.pid))
        .collect();
    format!(
        "{}: {}({}) [{}] exe={} cwd={} user={} parent={} < {}\n",
        event.kind.name(),
        process.name,
        process.pid,
        process.command_line,
        process.exe_path,
        process.cwd,
        process.user.name,
        process.parent_pid,
        lineage.join(" < ")
    )
}

#[test]
fn children_inherit_the_program_until_exec() {
    check(
        "
        fork 100 200 ?
        open 200 ?
        exec 200 100 cat /etc/shadow ?
        exit 200 1 ?
        ",
        expect![[r#"
            clone: bash(100) [bash /root/run.sh] exe=/usr/bin/bash cwd=/root/ user=root parent=1 < init(1)
            openat: bash(200) [bash /root/run.sh] exe=/usr/bin/bash cwd=/root/ user=root parent=100 < bash(100) < init(1)
            execve: cat(200) [cat /etc/shadow] exe=/usr/bin/cat cwd=/root/ user=root parent=100 < bash(100) < init(1)
            procexit: cat(200) [cat /etc/shadow] exe=/usr/bin/cat cwd=/root/ user=root parent=100 < bash(100) < init(1)
        "#]],
    );
}

#[test]
fn orphans_are_reparented() {
    check(
        "
        fork 100 200
        fork 200 300
        open 300 ?
        exit 200 1
        open 300 ?
        ",
        expect![[r#"
            openat: bash(300) [bash /root/run.sh] exe=/usr/bin/bash cwd=/root/ user=root parent=200 < bash(200) < bash(100) < init(1)
            openat: bash(300) [bash /root/run.sh] exe=/usr/bin/bash cwd=/root/ user=root parent=1 < init(1)
        "#]],
    );
}

/// Runs `script`, then checks the ancestry that an alert would show for PID 400.
#[track_caller]
fn check_ancestry(script: &str, expected: &str) {
    let mut enricher = enricher(&TestHost::default());
    script
        .split(", ")
        .for_each(|line| drop(enricher.handle(&parse_event(line))));
    let event = enricher.handle(&open(400, "/x")).unwrap();
    let summaries = event.process.summarize(&event.lineage);
    let ancestry: Vec<_> = summaries
        .iter()
        .map(|process| format!("{}({})", process.command_line, process.pid))
        .collect();
    assert_eq!(ancestry.join(" < "), expected, "{script}");
}

#[test]
fn alerts_contain_exited_ancestors() {
    check_ancestry(
        "fork 100 200, exec 200 100 sudo x, fork 200 400, exec 400 200 x",
        "x(400) < sudo x(200) < bash /root/run.sh(100) < init(1)",
    );
    let daemon = "fork 100 200, exec 200 100 sudo x, fork 200 300, exec 300 200 a, fork 300 400, exec 400 300 x";
    let ancestors = "a(300) < sudo x(200) < bash /root/run.sh(100) < init(1)";
    for exits in [
        "exit 300 1",
        "exit 200 1, exit 300 1",
        "exit 300 200, exit 200 1",
    ] {
        check_ancestry(
            &format!("{daemon}, {exits}"),
            &format!("x(400) < {ancestors}"),
        );
    }
    // An orphan's children inherit its original ancestry.
    let child = "fork 100 200, exec 200 100 a, fork 200 300, exec 300 200 b, exit 200 1, fork 300 400, exec 400 300 x";
    check_ancestry(
        child,
        "x(400) < b(300) < a(200) < bash /root/run.sh(100) < init(1)",
    );
}

#[test]
fn parent_exec_updates_ancestors() {
    check(
        "
        fork 100 200
        open 200 ?
        exec 100 1 python3 -c pass
        open 200 ?
        ",
        expect![[r#"
            openat: bash(200) [bash /root/run.sh] exe=/usr/bin/bash cwd=/root/ user=root parent=100 < bash(100) < init(1)
            openat: bash(200) [bash /root/run.sh] exe=/usr/bin/bash cwd=/root/ user=root parent=100 < python3(100) < init(1)
        "#]],
    );
}

#[test]
fn events_after_the_exit_still_have_their_process() {
    check(
        "
        fork 100 200
        exec 200 100 cat /etc/shadow
        exit 200 1
        open 200 ?
        ",
        expect![[r#"
            openat: cat(200) [cat /etc/shadow] exe=/usr/bin/cat cwd=/root/ user=root parent=100 < bash(100) < init(1)
        "#]],
    );
}

#[test]
fn chdir_and_setuid_update_the_process() {
    check(
        "
        chdir 100 /tmp/x
        open 100 ?
        setuid 100 1000 ?
        chdir 100 /tmp/x/y ?
        ",
        expect![[r#"
            openat: bash(100) [bash /root/run.sh] exe=/usr/bin/bash cwd=/tmp/x/ user=root parent=1 < init(1)
            setuid: bash(100) [bash /root/run.sh] exe=/usr/bin/bash cwd=/tmp/x/ user=alice parent=100 < init(1)
            chdir: bash(100) [bash /root/run.sh] exe=/usr/bin/bash cwd=/tmp/x/y/ user=root parent=100 < init(1)
        "#]],
    );
}

#[test]
fn target_that_exits_before_kill_returns_keeps_its_name() {
    let mut enricher = enricher(&TestHost::default());
    let kill = Scalar {
        syscall: 62,
        arguments: [300, 9, 0, 0, 0, 0],
        ..Scalar::default()
    };

    enricher.handle(&exec(300, 100, "sleep"));
    enricher.handle(&exit(300, 1));
    let event = enricher.handle(&kernel_event(100, KernelEventData::Scalar(kill)));

    let arguments = format_arguments(&event.unwrap());
    assert!(arguments.contains("pid=300(sleep)"), "{arguments}");
}

#[test]
fn untracked_processes_are_looked_up_once() {
    let host = TestHost::default();
    let mut enricher = enricher(&host);

    // PID 500 is a child of the shell but is missing from the process table.
    let scanned = ScannedProcess {
        pid: 500,
        start_ticks: 500,
        parent_pid: 100,
        name: "late".into(),
        ..snapshot().processes[0].clone()
    };
    host.edit(|data| data.processes.insert(500, scanned));

    // The first event triggers a lookup. The two ancestors are the shell and init.
    let event = enricher.handle(&open(500, "/x")).unwrap();
    assert_eq!((&*event.process.name, event.lineage.len()), ("late", 2));

    // The second event doesn't trigger another lookup.
    enricher.handle(&open(500, "/x")).unwrap();
    assert_eq!(
        host.take_queries()
            .iter()
            .filter(|query| *query == "process 500")
            .count(),
        1
    );
    assert_eq!(
        (
            enricher.counters().lookups,
            enricher.counters().lookups_failed
        ),
        (1, 0)
    );
}

#[test]
fn unknown_processes_keep_the_ids_from_the_kernel() {
    let host = TestHost::default();
    let mut enricher = enricher(&host);
    let event = enricher
        .handle(&KernelEvent {
            uid: 1000,
            gid: 1000,
            ..open(600, "/x")
        })
        .unwrap();
    assert_eq!(
        (
            &*event.process.name,
            event.process.pid,
            &*event.process.user.name
        ),
        ("<NA>", 600, "alice")
    );
    assert!(event.lineage.is_empty());
    enricher.handle(&open(600, "/y"));
    assert_eq!(enricher.counters().lookups, 1, "failed lookups are cached");
    assert_eq!(enricher.counters().lookups_failed, 1);
}

#[test]
fn reused_pids_are_distinct_processes() {
    let host = TestHost::default();
    let mut enricher = enricher(&host);
    enricher.handle(&fork(100, 200, "bash"));
    let mut second = exec(200, 100, "ls /");
    second.started_boot_ns = start_time_ns(900);
    let event = enricher.handle(&second).unwrap();
    assert_eq!(event.process.key.started_boot_ns, start_time_ns(900));
    assert_eq!(enricher.counters().processes_replaced, 1);
    let first = enricher.handle(&open(200, "/x")).unwrap();
    assert_eq!(
        &*first.process.name, "bash",
        "a late event still belongs to the first process"
    );
}

#[test]
fn process_lookups_are_rate_limited() {
    let host = TestHost::default();
    let mut enricher = enricher(&host);
    for pid in 10_000..11_000 {
        let event = enricher.handle(&open(pid, "/x")).unwrap();
        assert_eq!(
            (&*event.process.name, &*event.process.user.name),
            ("<NA>", "root")
        );
    }
    let counters = enricher.counters();
    assert_eq!(
        (counters.lookups, counters.lookups_rate_limited),
        (100, 900)
    );
    assert_eq!(counters.unknown_process_events, 900);
}

#[test]
fn threads_share_process_state() {
    let host = TestHost::default();
    let mut enricher = enricher(&host);
    let mut thread = fork(100, 100, "bash");
    let KernelEventData::Fork(fork) = &mut thread.data else {
        unreachable!()
    };
    fork.child_tid = 101;
    let event = enricher.handle(&thread).unwrap();
    assert_eq!(event.result, Some(101));
    let event = enricher
        .handle(&KernelEvent {
            tid: 101,
            ..open(100, "/x")
        })
        .unwrap();
    assert_eq!(
        (event.thread_id, event.virtual_thread_id, event.process.pid),
        (101, 101, 100)
    );
    assert_eq!(enricher.counters().processes, 2);
}

#[test]
fn ignores_events_outside_the_configured_tree() {
    let host = TestHost::default();
    let mut enricher = enricher_with(
        &host,
        Options {
            process_tree: Some(200),
            ..Options::default()
        },
    );
    assert!(enricher.handle(&open(100, "/x")).is_none());
    assert!(enricher.handle(&fork(100, 200, "bash")).is_none());
    assert!(enricher.handle(&open(200, "/x")).is_some());
    enricher.handle(&fork(200, 300, "bash"));
    enricher.handle(&exit(200, 1));
    let event = enricher
        .handle(&open(300, "/x"))
        .expect("orphans stay in the tree");
    assert_eq!(event.lineage.len(), 1);
}

#[test]
fn event_kinds_without_rules_only_update_the_state() {
    let host = TestHost::default();
    let event_kinds = [kinds::OPENAT].into_iter().collect::<KindSet>();
    let mut enricher = enricher_with(
        &host,
        Options {
            event_kinds,
            ..Options::default()
        },
    );
    assert!(enricher.handle(&chdir(100, "/tmp")).is_none());
    assert_eq!(
        &*enricher.handle(&open(100, "x")).unwrap().fd.unwrap().name,
        "/tmp/x"
    );
    enricher.set_event_kinds(KindSet::EMPTY);
    assert!(enricher.handle(&open(100, "x")).is_none());
}

#[test]
fn changed_accounts_are_reloaded() {
    let host = TestHost::default();
    let mut enricher = enricher(&host);
    let accounts = AccountTables {
        users: vec![account(1000, "bob")],
        groups: Vec::new(),
    };

    // The first event polls the host for changes. The next poll is due one second later.
    enricher.handle(&open(100, "/x"));

    // Rename user 1000 from alice to bob, and change the boot time to 5ns.
    host.edit(|data| {
        data.change = Some(HostChange {
            boot_offset_ns: 5,
            accounts: Some(accounts),
        })
    });
    let early = enricher.handle(&setuid(100, 1000)).unwrap();
    assert_eq!(
        &*early.process.user.name, "alice",
        "account files should only be checked once per second"
    );

    // An event two seconds later sees both changes. Its timestamp is the boot time plus `boot_ns`.
    let mut late = KernelEvent {
        boot_ns: 12 * SECOND_NS,
        ..exec(300, 100, "id")
    };
    task_mut(&mut late).uid = 1000;
    let event = enricher.handle(&late).unwrap();
    assert_eq!(
        (&*event.process.user.name, event.time.0),
        ("bob", 12 * SECOND_NS + 5)
    );
}

fn in_container(mut kernel_event: KernelEvent, cgroup: &str) -> KernelEvent {
    let task = task_mut(&mut kernel_event);
    task.cgroup = cgroup.into();
    task.namespaces = CONTAINER_NAMESPACES;
    task.virtual_pid = 1;
    kernel_event
}

#[test]
fn container_enters_the_node_through_any_host_namespace() {
    const SETNS: u32 = 308;
    let [host, container] = [HOST_NAMESPACES, CONTAINER_NAMESPACES].map(|all| all[MOUNT_NAMESPACE]);
    let (service, unshared) = (77, 78);

    for (namespaces, has_entered) in [
        (&[host][..], true),
        (&[service], true),
        (&[host, unshared], true),
        (&[host, container], false),
        (&[unshared], false),
    ] {
        let mut enricher = enricher(&TestHost::default());
        let mut service_start = exec(150, 1, "journald");
        task_mut(&mut service_start).namespaces[MOUNT_NAMESPACE] = service;
        enricher.handle(&service_start);
        let cgroup = format!("/docker/{CONTAINER_ID}");
        enricher.handle(&in_container(exec(200, 100, "sh"), &cgroup));
        enricher.handle(&in_container(exec(201, 200, "nsenter"), &cgroup));

        let events = namespaces.iter().map(|namespace| {
            let mut changed = task(201, 200, "nsenter");
            changed.namespaces[MOUNT_NAMESPACE] = *namespace;
            let call = Scalar {
                syscall: SETNS,
                task: Some(Box::new(changed)),
                ..Scalar::default()
            };
            enricher.handle(&kernel_event(201, KernelEventData::Scalar(call)))
        });
        let last = Vec::from_iter(events).pop().flatten().unwrap();
        let node_path = last.process.node_path("/etc/crontab");
        assert_eq!(node_path.is_some(), has_entered, "{namespaces:?}");
    }
}

#[test]
fn runtime_may_copy_itself_until_it_has_the_container_mounts() {
    let mut runtime_namespaces = HOST_NAMESPACES;
    runtime_namespaces[MOUNT_NAMESPACE] = 77;
    let runc = |pid, parent, location, namespaces| {
        let mut event = exec(pid, parent, "runc");
        task_mut(&mut event).namespaces = namespaces;
        if let KernelEventData::Exec(exec) = &mut event.data {
            exec.exe_location = location;
        }
        event
    };

    for (parent_location, namespaces, is_installed) in [
        (ExeLocation::RootOwned, runtime_namespaces, true),
        (ExeLocation::RootOwned, CONTAINER_NAMESPACES, false),
        (ExeLocation::Other, runtime_namespaces, false),
    ] {
        let mut enricher = enricher(&TestHost::default());
        enricher.handle(&runc(200, 100, parent_location, runtime_namespaces));
        for mut event in [
            runc(201, 200, ExeLocation::RootOwned, runtime_namespaces),
            runc(201, 200, ExeLocation::Detached, namespaces),
        ] {
            task_mut(&mut event).cgroup = format!("/docker/{CONTAINER_ID}").into();
            enricher.handle(&event);
        }
        let upgraded_libc = CodeFile {
            location: ExeLocation::RootOwned,
            upper_layer: false,
            lower_layer: false,
            changed_ns: u64::MAX,
        };
        enricher.handle(&kernel_event(201, KernelEventData::Library(upgraded_libc)));

        let event = enricher.handle(&open(201, "/etc/hosts")).unwrap();
        assert!(event.process.container.is_some());
        assert_eq!(event.process.is_installed, is_installed);
    }
}

#[test]
fn runc_init_is_recognized_without_its_exec() {
    for (command, is_installed) in [
        ("runc create a", true),
        ("runc run a", false),
        ("sh create", false),
    ] {
        let init = ScannedProcess {
            pid: 201,
            start_ticks: 201,
            parent_pid: 200,
            arguments: vec!["runc".into(), "init".into()],
            ..ScannedProcess::default()
        };
        let host = TestHost::default();
        host.edit(|data| data.processes.insert(201, init));
        let mut enricher = enricher(&host);

        let mut parent = exec(200, 100, command);
        if let KernelEventData::Exec(exec) = &mut parent.data {
            exec.exe_location = ExeLocation::RootOwned;
        }
        enricher.handle(&parent);
        let event = enricher.handle(&open(201, "/x")).unwrap();
        assert_eq!(event.process.is_installed, is_installed, "{command}");
    }
}

#[test]
fn container_starts_at_the_first_program() {
    let mut enricher = enricher(&TestHost::default());
    let cgroup = format!("/docker/{CONTAINER_ID}");
    let mut runc = exec(200, 100, "runc");
    if let KernelEventData::Exec(exec) = &mut runc.data {
        exec.exe_location = ExeLocation::RootOwned;
    }
    enricher.handle(&runc);
    enricher.handle(&in_container(fork(200, 201, "runc"), &cgroup));

    let mut entrypoint = in_container(exec(201, 200, "sh"), &cgroup);
    let started_at = enricher.handle(&entrypoint).unwrap().time;
    entrypoint.boot_ns *= 2;
    let second = enricher.handle(&entrypoint).unwrap();
    assert_eq!(second.process.container_started_at, started_at);
}

#[test]
fn container_is_recognized_after_its_cgroup_is_evicted() {
    let mut enricher = enricher(&TestHost::default());
    let path = format!("/docker/{CONTAINER_ID}");
    enricher.handle(&in_container(exec(200, 100, "sh"), &path));
    for number in 0..16_384 {
        let unit = format!("/system.slice/{number}.service");
        enricher.handle(&in_container(exec(201, 100, "sh"), &unit));
    }
    assert!(enricher.container_counts().0.evicted > 0);

    let event = enricher
        .handle(&in_container(exec(202, 100, "sh"), &path))
        .unwrap();
    assert_eq!(
        &*event.process.container.as_ref().unwrap().full_id,
        CONTAINER_ID
    );
}

#[test]
fn container_users_are_read_after_the_first_exec() {
    const ID: &str = "3ad7b26ded6d8e7b23da7d48fe889434573036c27ae5a74837233de441c3601e";
    let host = TestHost::default();
    let mut enricher = enricher(&host);

    // In the container's root filesystem, UID 1000 is `app`.
    host.edit(|data| {
        let users = vec![account(0, "root"), account(1000, "app")];
        data.accounts.insert(
            200,
            AccountTables {
                users,
                groups: Vec::new(),
            },
        );
    });

    // The runtime has forked PID 200 into the container as UID 1000 but hasn't called exec yet.
    let cgroup = format!("/system.slice/docker-{ID}.scope");
    let mut early = in_container(fork(100, 200, "runc"), &cgroup);
    task_mut(&mut early).uid = 1000;
    enricher.handle(&early);
    let event = enricher
        .handle(&KernelEvent {
            uid: 1000,
            ..open(200, "/x")
        })
        .unwrap();
    assert_eq!(
        &*event.process.user.name, "<NA>",
        "before the first exec, the process may still have the host's root directory"
    );

    // The exec loads the container's accounts, even without runtime metadata. GID 0 resolves to
    // `root` although the container has no group entries.
    let mut entrypoint = in_container(exec(200, 100, "sh"), &cgroup);
    task_mut(&mut entrypoint).uid = 1000;
    let event = enricher.handle(&entrypoint).unwrap();
    let container = event.process.container.as_ref().unwrap();
    assert_eq!(
        (&*container.id, &*container.full_id, &*container.engine),
        ("3ad7b26ded6d", ID, "docker")
    );
    assert_eq!((&container.name, container.privileged), (&None, None));
    assert_eq!(
        (&*event.process.user.name, &*event.process.group.name),
        ("app", "root")
    );

    // Later execs don't reload the accounts every time.
    (0..10).for_each(|_| drop(enricher.handle(&entrypoint)));
    let reads = host
        .take_queries()
        .iter()
        .filter(|query| query.starts_with("accounts"))
        .count();
    assert!(
        reads <= 2,
        "accounts should be reloaded at most once per second, got {reads} reads"
    );
    assert_eq!(enricher.counters().containers, 1);
}

const CONTAINER_ID: &str = "3ad7b26ded6d8e7b23da7d48fe889434573036c27ae5a74837233de441c3601e";

fn container_id(enricher: &mut Enricher, kernel_event: &KernelEvent) -> Option<String> {
    let event = enricher.handle(kernel_event).unwrap();
    event
        .process
        .container
        .as_ref()
        .map(|container| container.id.to_string())
}

#[test]
fn host_processes_in_a_container_cgroup_have_no_container() {
    let mut enricher = enricher(&TestHost::default());
    let mut spoofed = exec(200, 100, "sh");
    task_mut(&mut spoofed).cgroup = format!("/docker/{CONTAINER_ID}").into();
    task_mut(&mut spoofed).namespaces = HOST_NAMESPACES;
    assert_eq!(container_id(&mut enricher, &spoofed), None);
    assert_eq!(enricher.container_counts().0.spoofed, 1);
}

#[test]
fn processes_that_leave_the_cgroup_or_namespaces_keep_their_container() {
    let mut enricher = enricher(&TestHost::default());
    let cgroup = format!("/docker/{CONTAINER_ID}");
    let inside = in_container(exec(200, 100, "sh"), &cgroup);
    assert_eq!(
        container_id(&mut enricher, &inside).as_deref(),
        Some("3ad7b26ded6d")
    );
    let truncated_cgroup = in_container(exec(200, 100, "sh"), "/a/b/c/d");
    assert_eq!(
        container_id(&mut enricher, &truncated_cgroup).as_deref(),
        Some("3ad7b26ded6d"),
        "a truncated cgroup path should not change the container"
    );
    let mut escaped = in_container(exec(200, 100, "sh"), &cgroup);
    task_mut(&mut escaped).namespaces = HOST_NAMESPACES;
    assert_eq!(
        container_id(&mut enricher, &escaped).as_deref(),
        Some("3ad7b26ded6d"),
        "nsenter does not change the cgroup"
    );
    let counts = enricher.container_counts().0;
    assert_eq!((counts.outside_cgroup, counts.spoofed), (1, 0));
}

#[test]
fn metadata_is_added_to_pending_and_later_events() {
    let host = TestHost::default();
    host.edit(|data| data.has_runtimes = true);
    let mut enricher = enricher(&host);

    // Two events from a new container trigger a single runtime request and wait for the response.
    let entrypoint = in_container(exec(200, 100, "sh"), &format!("/docker/{CONTAINER_ID}"));
    let mut pending = enricher.handle(&entrypoint).unwrap();
    enricher.handle(&entrypoint).unwrap();
    assert_eq!(
        host.take_queries()
            .iter()
            .filter(|query| query.starts_with("runtime docker"))
            .count(),
        1
    );
    assert!(enricher.awaits_metadata(&pending));

    // The runtime responds with complete metadata.
    let is_partial = false;
    publish_metadata(&host, "web", is_partial);
    enricher.update_containers();
    assert!(!enricher.awaits_metadata(&pending));
    enricher.complete(&mut pending);

    // Both the pending event and a later one get the container name.
    let late = enricher.handle(&open(200, "/x")).unwrap();
    for event in [&pending, &late] {
        assert_eq!(
            event.process.container.as_ref().unwrap().name.as_deref(),
            Some("web")
        );
    }
}

fn cgroup_event(path: &str, created: bool) -> KernelEvent {
    kernel_event(
        100,
        KernelEventData::Cgroup(CgroupChange {
            id: 7,
            path: path.into(),
            created,
        }),
    )
}

fn publish_metadata(host: &TestHost, name: &str, is_partial: bool) {
    let details = ContainerDetails {
        engine: "docker".into(),
        name: name.into(),
        ..ContainerDetails::default()
    };
    let update = ContainerUpdate {
        id: CONTAINER_ID.into(),
        details: Some(Box::new(details)),
        is_partial,
    };
    host.edit(|data| data.updates.push(update));
}

#[test]
fn metadata_is_requested_when_the_cgroup_is_created() {
    let host = TestHost::default();
    host.edit(|data| data.has_runtimes = true);
    let mut enricher = enricher(&host);

    let request_count = || {
        host.take_queries()
            .iter()
            .filter(|query| query.starts_with("runtime docker"))
            .count()
    };

    // Creating the container's cgroups triggers a single metadata request and no events.
    let path = format!("/docker/{CONTAINER_ID}");
    let created = true;
    assert!(enricher.handle(&cgroup_event(&path, created)).is_none());
    // cgroup v1 has one hierarchy per controller, so the same path is created more than once.
    enricher.handle(&cgroup_event(&path, created));
    enricher.handle(&cgroup_event(&format!("{path}/init.scope"), created));
    assert_eq!(
        (request_count(), enricher.container_counts().0.prefetched),
        (1, 1)
    );

    // Partial metadata arrives before the container's first process starts.
    let is_partial = true;
    publish_metadata(&host, "web", is_partial);
    enricher.update_containers();
    let entrypoint = in_container(exec(200, 100, "sh"), &path);
    let first = enricher.handle(&entrypoint).unwrap();
    assert!(
        !enricher.awaits_metadata(&first),
        "partial metadata is enough for the first event"
    );
    assert_eq!(
        first.process.container.as_ref().unwrap().name.as_deref(),
        Some("web")
    );

    // The complete metadata replaces the partial metadata.
    let is_partial = false;
    publish_metadata(&host, "web-with-address", is_partial);
    enricher.update_containers();
    let next = enricher.handle(&open(200, "/x")).unwrap();
    assert_eq!(
        next.process.container.as_ref().unwrap().name.as_deref(),
        Some("web-with-address")
    );
}

#[test]
fn refetches_restarted_containers_and_evicts_stopped_ones() {
    let host = TestHost::default();
    host.edit(|data| data.has_runtimes = true);
    let mut enricher = enricher(&host);
    let path = format!("/docker/{CONTAINER_ID}");
    for created in [true, false, true, false] {
        enricher.handle(&cgroup_event(&path, created));
    }
    assert_eq!(enricher.container_counts().0.prefetched, 2);
    assert_eq!(
        enricher.counters().containers,
        1,
        "a stopped container should be kept for its pending events"
    );
    let later = KernelEvent {
        boot_ns: cgroup_event("/x", true).boot_ns + 31_000_000_000,
        ..cgroup_event("/x", true)
    };
    enricher.handle(&later);
    assert_eq!(enricher.counters().containers, 0);
}

/// A cgroup with a plain name, such as `web`, may or may not be a container.
#[test]
fn containers_without_a_hex_id_must_be_confirmed_by_a_runtime() {
    let host = TestHost::default();
    let mut enricher = enricher(&host);

    // A process in the host namespaces isn't in a container, regardless of its cgroup name.
    let mut on_host = exec(200, 100, "sh");
    task_mut(&mut on_host).cgroup = "/process_api/ca261fa696b9c31c62de3d22ed1e400d".into();
    assert_eq!(container_id(&mut enricher, &on_host), None);
    assert!(
        host.take_queries().is_empty(),
        "host processes should not trigger a query"
    );

    // Having its own namespaces isn't enough if no runtime recognizes the cgroup.
    let namespaced = in_container(exec(300, 100, "sh"), "/process_api/web");
    assert_eq!(container_id(&mut enricher, &namespaced), None);

    // Once runc recognizes the cgroup, the process belongs to the container.
    let container = RuntimeContainer {
        id: "web".into(),
        engine: "runc".into(),
        privileged: Some(true),
        labels: Vec::new(),
    };
    host.edit(|data| data.containers.insert("/process_api/web".into(), container));
    assert_eq!(
        container_id(&mut enricher, &namespaced).as_deref(),
        Some("web")
    );

    // The first two events in this cgroup each queried the runtime. The third is a cache hit.
    enricher.handle(&namespaced);
    let queries = host.take_queries();
    let count = queries
        .iter()
        .filter(|query| query.starts_with("container"))
        .count();
    assert_eq!(count, 2, "only successful lookups should be cached");
}

#[test]
fn replay_with_recorded_lookups_matches_live_run() {
    let host = TestHost::default();

    // The name of PID 500 and the container for cgroup `/web` both require a host lookup.
    host.edit(|data| {
        let late = ScannedProcess {
            pid: 500,
            start_ticks: 500,
            name: "late".into(),
            ..snapshot().processes[0].clone()
        };
        data.processes.insert(500, late);
        data.containers.insert(
            "/web".into(),
            RuntimeContainer {
                id: "web".into(),
                ..RuntimeContainer::default()
            },
        );
    });
    let script = [
        open(500, "/x"),
        in_container(exec(300, 100, "sh"), "/web"),
        open(600, "/y"),
        exec(500, 100, "ls"),
    ];

    let (recorder, responses) = crate::HostRecorder::new(Box::new(host));
    let run = |host: Box<dyn Host>| {
        let mut enricher = Enricher::new(&snapshot(), host, Options::default());
        script
            .iter()
            .map(|kernel_event| format!("{:?}", enricher.handle(kernel_event)))
            .collect::<Vec<_>>()
    };

    // Replaying the recorded responses produces the same events as the live run.
    let live = run(Box::new(recorder));
    let mut recording = crate::HostRecording::default();
    responses
        .take()
        .into_iter()
        .for_each(|response| recording.add(response));
    assert_eq!(run(Box::new(recording)), live);

    // The events depend on the lookups, so a replay without the recording differs.
    assert!(live[0].contains("late") && live[1].contains("\"web\""));
    assert_ne!(run(Box::<crate::HostRecording>::default()), live);
}

#[test]
fn new_kernel_threads_are_ignored() {
    let host = TestHost::default();
    let mut enricher = enricher(&host);
    let mut kernel_thread = fork(2, 700, "kworker/0:1");
    task_mut(&mut kernel_thread).namespaces[PID_NAMESPACE] = INITIAL_PID_NAMESPACE;

    assert!(enricher.handle(&kernel_thread).is_none());
    assert_eq!(
        (enricher.counters().processes, enricher.counters().lookups),
        (2, 0)
    );

    // Outside the initial PID namespace, PID 2 is an ordinary process, not `kthreadd`.
    enricher.handle(&fork(2, 701, "sh"));
    assert!(enricher.counters().processes > 2);
}
