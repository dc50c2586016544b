//! Runs processes at and just past the capture limits.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tiercel_tests::harness::workloads::attack_steps::{
    AttackTest, STEPS_TIMEOUT, step_alerts, step_rules,
};
use tiercel_tests::harness::{
    Scope, builtin_rules_dir, missing_kernel_support, run_with_timeout, skip,
};

/// Defines `run_at DEPTH [LENGTH]`, which writes, runs and deletes a program as `nobody` in each of
/// the `$TREES`. `LENGTH` pads the filename until the path has that many bytes.
const SETUP: &str = r#"SETTLE=0.05
run_at() { for top in $TREES; do python3 - $top "$@" <<'END'
import os, pwd, shutil, subprocess, sys
top, depth, *length = sys.argv[1:]
os.setuid(pwd.getpwnam('nobody').pw_uid)
os.chdir(top)
for remaining in range(int(depth), 0, -1000):
    os.chdir('a/' * min(remaining, 1000))
name = 't' * (int(length[0]) - len(os.getcwd()) - 1) if length else 'tool'
shutil.copy('/usr/bin/true', name)
subprocess.run(['./' + name])
os.unlink(name)
END
done; }"#;

/// A chain of world-writable directories, created outside the agent's scope. The BPF programs stop
/// walking after 4,096 levels, so a deeper chain would behave the same way.
struct DeepTree(String);

impl DeepTree {
    fn new(base: &str) -> Self {
        let tree = Self(format!("{base}/deep-{}", std::process::id()));
        let status = Command::new("sh")
            .args(["-c", "umask 0; mkdir -p $0$1", &tree.0, &"/a".repeat(4100)])
            .status();
        assert!(status.unwrap().success());
        tree
    }
}

impl Drop for DeepTree {
    fn drop(&mut self) {
        // Unlike `remove_dir_all`, `rm` doesn't need a descriptor for each level.
        Command::new("rm").args(["-rf", &self.0]).status().ok();
    }
}

const TEMP_RULE: &str = "Program run from a temporary directory by a service account";

fn run(name: &str, steps: &[(&str, &str)]) -> Option<Vec<Value>> {
    if let Some(reason) = missing_kernel_support() {
        skip(name, &reason);
        return None;
    }
    let test = AttackTest::start(name, vec![builtin_rules_dir()], "", "all").unwrap();
    Some(
        test.run([("setup", SETUP)].iter().chain(steps).copied())
            .unwrap(),
    )
}

fn fields<'a>(step: &str, rule: &str, alerts: &'a [Value]) -> &'a Value {
    let mut alerts = step_alerts(step, alerts).into_iter();
    &alerts.find(|alert| alert["rule"] == rule).unwrap()["output_fields"]
}

fn reported_limits(alerts: &[Value]) -> Vec<&str> {
    alerts
        .iter()
        .filter_map(|alert| alert["output_fields"]["limit"].as_str())
        .collect()
}

#[test]
fn deep_directories_do_not_hide_a_program() {
    let trees = ["/dev/shm", "/var/tmp"].map(DeepTree::new);
    let first = format!("TREES='{} {}'; run_at 3", trees[0].0, trees[1].0);
    let steps = [
        ("3", first.as_str()),
        ("70", "run_at 70"),
        ("fits", "run_at 2000 4096"),
        ("too-long", "run_at 2000 4097"),
        ("3000", "run_at 3000"),
        ("4100", "run_at 4100"),
    ];
    let Some(alerts) = run("deep-directories", &steps) else {
        return;
    };

    let expected = step_rules("3", &alerts);
    assert!(expected.contains(&"Program run from shared memory"));
    assert!(expected.contains(&"Program dropped, executed and deleted"));
    for (step, _) in steps {
        assert_eq!(step_rules(step, &alerts), expected, "{step}");
        let in_shared_memory = fields(step, TEMP_RULE, &alerts);
        assert!(in_shared_memory["evt.is_incomplete"].is_null(), "{step}");
    }

    let path = |step| {
        fields(step, TEMP_RULE, &alerts)["proc.exepath"]
            .as_str()
            .unwrap()
    };
    assert_eq!(path("fits").len(), 4096);
    assert!(path("too-long").starts_with(&trees[0].0) && path("too-long").contains("/<cut>/"));
    assert_eq!(reported_limits(&alerts), ["path"]);
}

#[test]
fn padding_and_nesting_do_not_hide_an_attack_or_prevent_a_response() {
    let steps = [
        ("ordinary", "seq 5000 | xargs true"),
        (
            "padded",
            "cat /etc/shadow $(yes /dev/null | head -500) > /dev/null",
        ),
        (
            "nested",
            "nest() { if (($1)); then (nest $(($1 - 1))); else cat /etc/shadow; fi; :; }; nest 128 > /dev/null",
        ),
    ];
    let Some(alerts) = run("padding-and-nesting", &steps) else {
        return;
    };

    assert_eq!(step_rules("ordinary", &alerts), [""; 0]);
    for step in ["padded", "nested"] {
        let read = fields(step, "Sensitive file read by unexpected program", &alerts);
        assert!(read["evt.is_incomplete"].is_null(), "{step}");
    }
    assert_eq!(
        reported_limits(&alerts),
        ["arguments", "arguments", "ancestors"]
    );
}

const PYTHON_PRELUDE: &str = "import ctypes, mmap, os, shutil, socket, struct, sys, threading, time
from subprocess import check_call as run
libc = ctypes.CDLL(None)
cgroup = sys.argv[1]
";

/// The condition for a program whose first argument is `probe`.
const PROBE_STARTED: &str = "evt.type = execve and evt.res = SUCCESS and proc.args[0] = probe";

/// Runs a Python script in its own mount and network namespaces, under an agent with one rule.
fn probe(name: &str, condition: &str, output: &str, script: &str) -> Option<Vec<Value>> {
    if let Some(reason) = missing_kernel_support() {
        skip(name, &reason);
        return None;
    }
    let rule = format!(
        "- {{rule: Probe, desc: d, condition: '{condition}', output: '{output}', priority: INFO}}"
    );
    let test = AttackTest::start(name, Vec::new(), &rule, "all").unwrap();
    let Scope::Cgroup { directory, .. } = &test.scope else {
        skip(name, "failed to create a cgroup");
        return None;
    };

    let mut command = test.scope.command(Path::new("/usr/bin/unshare"));
    command
        .args([
            "--mount",
            "--net",
            "python3",
            "-c",
            &format!("{PYTHON_PRELUDE}{script}"),
        ])
        .arg(directory)
        .current_dir(test.scratch.path())
        .env_clear()
        .env("PATH", "/usr/bin:/usr/sbin");
    let result = run_with_timeout(&mut command, STEPS_TIMEOUT).unwrap();
    assert!(result.status.success(), "{result:?}");
    Some(test.run([]).unwrap())
}

fn probed<'a>(field: &str, alerts: &'a [Value]) -> Vec<&'a Value> {
    let matches = alerts.iter().filter(|alert| alert["rule"] == "Probe");
    matches
        .map(|alert| &alert["output_fields"][field])
        .collect()
}

fn reports<'a>(limit: &str, alerts: &'a [Value]) -> Vec<&'a Value> {
    let is_report = |alert: &&Value| alert["output_fields"]["limit"] == limit;
    alerts.iter().filter(is_report).collect()
}

#[test]
fn padded_arguments_and_environments_are_reported_once_and_redacted() {
    let script = "
for program, size in ('echo', 4096), ('true', 4097), ('true', 4097):
    run([program, '--password=' + 'hunter' * 2, 'x' * (size - 30)])
    run([program], env={'PAD': 'x' * (size - 5)})";
    let Some(alerts) = probe("padding", PROBE_STARTED, "%proc.env", script) else {
        return;
    };

    assert_eq!(reports("arguments", &alerts).len(), 1);
    for limit in ["arguments", "environment"] {
        let first = reports(limit, &alerts)[0];
        assert_eq!(first["output_fields"]["proc.name"], "true");
        assert_eq!(first["priority"], "Informational");
        assert!(!first.to_string().contains("hunterhunter"));
    }
}

#[test]
fn deep_cgroups_keep_their_container() {
    let script = "
path = cgroup + '/docker-' + 'c' * 64 + '.scope' + '/a' * 13 + '/' + 'x' * 64
os.makedirs(path)
run(['sh', '-c', 'echo $$ > $0/cgroup.procs; exec unshare -pf /bin/true probe', path])
os.removedirs(path)";
    let Some(alerts) = probe("deep-cgroup", PROBE_STARTED, "%container.id", script) else {
        return;
    };
    assert_eq!(probed("container.id", &alerts), ["cccccccccccc"]);
    assert_eq!(reported_limits(&alerts), ["cgroup"]);
}

#[test]
fn stacked_mounts_are_resolved_or_reported() {
    let script = "
os.mkdir('stack')
for count in 70, 4030:
    for _ in range(count):
        assert libc.mount(b'none', b'stack', b'tmpfs', 0, None) == 0
    run([shutil.copy('/bin/true', 'stack'), 'probe'])";
    let Some(alerts) = probe("stacked-mounts", PROBE_STARTED, "%proc.exepath", script) else {
        return;
    };
    let paths = probed("proc.exepath", &alerts);
    assert!(paths[0].as_str().unwrap().ends_with("/stack/true"));
    assert!(paths[1].as_str().unwrap().ends_with("~/true"));
    assert_eq!(reported_limits(&alerts), ["path"]);
}

#[test]
fn full_record_and_extra_descriptors_keep_the_stream_types() {
    let script = "
while len(os.getcwd()) < 3900:
    os.mkdir('d' * 100)
    os.chdir('d' * 100)
file = open('file', 'w+')
run([shutil.copy('/bin/true', os.getcwd()), 'probe'], env={'PAD': 'x' * 4000},
    stdin=file, stdout=file, stderr=socket.socket().detach(),
    pass_fds=[os.dup(file.fileno()) for _ in range(70)])";
    let output = "%proc.env %proc.stdout.type %proc.stderr.type %proc.fdopencount";
    let Some(alerts) = probe("full-record", PROBE_STARTED, output, script) else {
        return;
    };
    assert_eq!(probed("proc.stdout.type", &alerts), ["file"]);
    assert_eq!(probed("proc.stderr.type", &alerts), ["ipv4"]);
    assert_eq!(probed("proc.fdopencount", &alerts), [73]);
    assert_eq!(reports("path", &alerts).len(), 1);
}

#[test]
fn every_supplementary_group_counts() {
    let script = "
os.chmod('.', 0o755)
os.chmod(shutil.copy('/bin/true', '.'), 0o775)
for gid in 1, 2, 66, 67, 131072, 131073:
    os.chown('true', 0, gid)
    run(['./true', 'probe'], user=65534, group=65534, extra_groups=list(range(2, 131073, 2)))";
    let Some(alerts) = probe("groups", PROBE_STARTED, "%proc.is_exe_writable", script) else {
        return;
    };
    assert_eq!(
        probed("proc.is_exe_writable", &alerts),
        [false, true, true, false, true, false]
    );
}

#[test]
fn distant_subreaper_is_found_and_long_fork_chain_is_reported() {
    let script = "
PR_SET_CHILD_SUBREAPER = 36
libc.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
reaper, (done, running) = os.getpid(), os.pipe()
for _ in range(40):
    if os.fork():
        os.close(running)
        os.read(done, 1)
        os._exit(0)
for orphans in 1, 88:
    for _ in range(orphans):
        if os.fork():
            os._exit(0)
        while os.getppid() != reaper:
            time.sleep(0.001)
    run(['/bin/true', 'probe'])";
    let Some(alerts) = probe("subreaper", PROBE_STARTED, "%proc.aname[2]", script) else {
        return;
    };
    assert_eq!(probed("proc.aname[2]", &alerts), ["python3"; 2]);
    assert_eq!(reported_limits(&alerts), ["ancestors"]);
}

#[test]
fn batched_dns_queries_are_captured_or_reported() {
    let setup = r"
run(['ip', 'link', 'set', 'lo', 'up'])
address = ('127.0.0.1', 53)
server = socket.create_server(address)
query = struct.pack('!6H', 1, 256, 1, 0, 0, 0) + b'\4test\0\0\1\0\1'
def tcp(count):
    socket.create_connection(address).send((struct.pack('!H', len(query)) + query) * count)
def udp(count):
    UDP_SEGMENT = 103
    client = socket.socket(type=socket.SOCK_DGRAM)
    client.setsockopt(socket.SOL_UDP, UDP_SEGMENT, len(query))
    client.sendto(query * count, address)
";
    for (send, captured, reported) in [("tcp(4); udp(1)", 5, 0), ("tcp(5)", 4, 1), ("udp(2)", 1, 1)]
    {
        let script = format!("{setup}{send}");
        let Some(alerts) = probe("dns-batch", "evt.type = dns_query", "%dns.name", &script) else {
            return;
        };
        assert_eq!(probed("dns.name", &alerts).len(), captured, "{send}");
        assert_eq!(reports("dns_queries", &alerts).len(), reported, "{send}");
    }
}

#[test]
fn too_many_hard_links_are_reported() {
    // Original paths are only resolved within the root filesystem.
    let script = "
os.mkdir('root')
assert libc.mount(b'none', b'root', b'tmpfs', 0, None) == 0
os.chroot('root')
os.mknod('/original')
for number in range(2, 66):
    os.link('/original', f'/{number}')
    if number >= 64:
        open(f'/{number}')";
    let condition = "evt.type = openat and fd.filename = original";
    let Some(alerts) = probe("hard-links", condition, "%fd.name", script) else {
        return;
    };
    assert_eq!(probed("fd.name", &alerts).len(), 1);
    assert_eq!(reported_limits(&alerts), ["original_path"]);
}

#[test]
fn deleted_link_does_not_hide_its_target() {
    let tmpfs = "assert libc.mount(b'none', b'root', b'tmpfs', 0, None) == 0";
    let overlay = "run('mount -t tmpfs none root; mkdir root/l root/u root/w; \
        mount -t overlay -o lowerdir=root/l,upperdir=root/u,workdir=root/w none root', shell=True)";
    for mount in [tmpfs, overlay] {
        let script = format!(
            "
os.mkdir('root')
{mount}
descriptors = os.open('/proc/self/fd', os.O_PATH)
os.chroot('root')
os.mknod('/original')
os.link('/original', '/link')
link = os.open('/link', os.O_PATH)
os.unlink('/link')
os.open(str(link), os.O_RDWR, dir_fd=descriptors)"
        );
        let condition = "evt.type = openat and evt.is_open_write = true and fd.filename = original";
        let Some(alerts) = probe("deleted-link", condition, "%fd.name", &script) else {
            return;
        };
        assert_eq!(probed("fd.name", &alerts).len(), 1, "{mount}");
    }
}

#[test]
fn deleted_links_that_hide_the_source_of_a_mount_are_reported() {
    let script = "
os.mkdir('root')
assert libc.mount(b'none', b'root', b'tmpfs', 0, None) == 0
os.chroot('root')
os.mknod('/original')
os.mknod('/b')
OPEN_TREE, MS_BIND = 428, 4096
for _ in range(64):
    os.link('/original', '/link')
    assert libc.syscall(OPEN_TREE, -1, b'/link', 0) >= 0
    os.unlink('/link')
assert libc.mount(b'/original', b'/b', None, MS_BIND, None) == 0
open('/b')";
    let condition = "evt.type = openat and fd.filename = original";
    let Some(alerts) = probe("deleted-links", condition, "%fd.name", script) else {
        return;
    };
    assert_eq!(reported_limits(&alerts), ["original_path"]);
}

#[test]
fn argument_that_is_unmapped_during_a_call_is_reported() {
    let setup = "
def start(argument, call):
    page = mmap.mmap(-1, 4096)
    page.write(argument)
    address = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(page)))
    thread = threading.Thread(target=call, args=[address])
    thread.start()
    return page, thread
";
    // Freeing the file's memory takes a while after its name is gone.
    let unlink = "
os.mkdir('memory')
assert libc.mount(b'none', b'memory', b'tmpfs', 0, None) == 0
for _ in range(5):
    run(['fallocate', '--length=128M', 'memory/file'])
    page, thread = start(b'memory/file', libc.unlink)
    while os.path.exists('memory/file'):
        time.sleep(0.001)
    page.close()
    thread.join()";
    // The send blocks until the server's queue has room.
    let send = "
server, client = (socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) for _ in range(2))
server.bind('s')
name = struct.pack('H', socket.AF_UNIX) + b's'
while libc.sendto(client.fileno(), b'x', 1, socket.MSG_DONTWAIT, name, 3) == 1:
    pass
page, thread = start(name, lambda to: libc.sendto(client.fileno(), b'x', 1, 0, to, 3))
time.sleep(0.5)
page.close()
server.recv(1)";
    let null = "assert libc.mount(None, b'.', b'tmpfs', 0, None) == 0";

    let condition = "evt.type in (unlink, unlinkat, sendto, mount)";
    for (call, reported) in [(unlink, 1), (send, 1), (null, 0)] {
        let script = format!("{setup}{call}");
        let Some(alerts) = probe("unreadable", condition, "%evt.args", &script) else {
            return;
        };
        assert_eq!(
            reports("unreadable_argument", &alerts).len(),
            reported,
            "{call}"
        );
    }
}
