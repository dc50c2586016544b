//! Tests the fields for servers, downloads and copies against a real agent. The rules select few
//! event types, so the agent has to capture the others on its own.

use tiercel_tests::harness::workloads::attack_steps::{AttackTest, step_alerts};
use tiercel_tests::harness::{missing_kernel_support, skip};

/// `./get PATH [FILE...]` is a download tool that the agent doesn't know. It opens its first file
/// before it connects.
const DOWNLOAD_SETUP: &str = r#"mkdir www; echo : > www/s; cp /usr/bin/true www/t; export P1
timeout 120 busybox httpd -f -p 127.0.0.1:$P1 -h www & trap "kill $!" EXIT
curl -so /dev/null --noproxy '*' --retry 9 --retry-connrefused 127.0.0.1:$P1/s
install /dev/stdin get <<'END'
#!/usr/bin/python3 -SB
import os, socket, sys
first = open(sys.argv[2], 'wb') if sys.argv[2:] else sys.stdout.buffer
server = socket.create_connection(('127.0.0.1', int(os.environ['P1'])))
server.send(f'GET /{sys.argv[1]} HTTP/1.0\r\n\r\n'.encode())
first.write(server.makefile('rb').read().partition(b'\r\n\r\n')[2])
for name in sys.argv[3:]: open(name, 'w')
END"#;

/// `serve COMMAND` listens on a port and runs a shell command.
const SERVER_SETUP: &str = r#"serve() { unshare -n python3 -c "import os, socket, sys
server = socket.create_server(('', 80)); os.system(sys.argv[1])" "$1"; }"#;

/// `worker CODE` runs Python code in a server. `accept(N)` accepts a connection from 127.0.0.N.
const WORKER_SETUP: &str = r#"cat > server.py <<'END'
import os, socket, subprocess, sys, threading
server = socket.create_server(('127.0.0.1', 80), reuse_port=True)
held = []
def accept(host):
    held.append(socket.create_connection(server.getsockname(), source_address=(f'127.0.0.{host}', 0)))
    held.append(server.accept()[0])
    return held[-1]
def run(command='ls /dev/null'): subprocess.run(command, shell=True)
exec(sys.argv[1])
END
worker() { unshare -n sh -c 'busybox ip link set lo up; python3 server.py "$0"' "$1"; }"#;

/// Runs each script, and compares `field` in the events that match `condition` with the expected
/// values, which are separated by spaces.
#[track_caller]
fn check(field: &str, condition: &str, setup: &str, cases: &[(&str, &str)]) {
    if let Some(reason) = missing_kernel_support() {
        return skip(field, &reason);
    }
    let rule = format!(
        "- {{rule: Probe, desc: d, priority: INFO, output: '%{field}', condition: '({condition}) and {field} exists'}}"
    );
    let test = AttackTest::start("provenance", Vec::new(), &rule, "first").unwrap();
    let names: Vec<_> = (0..cases.len()).map(|index| index.to_string()).collect();
    let steps = names
        .iter()
        .zip(cases)
        .map(|(name, (script, _))| (name.as_str(), *script));
    let alerts = test
        .run(
            [("fast", "SETTLE=0.05"), ("setup", setup)]
                .into_iter()
                .chain(steps),
        )
        .unwrap();

    for (name, (script, expected)) in names.iter().zip(cases) {
        let values: Vec<_> = step_alerts(name, &alerts)
            .into_iter()
            .map(|alert| alert["output_fields"][field].as_str().unwrap())
            .collect();
        assert_eq!(values.join(" "), *expected, "{script}");
    }
}

#[test]
fn download_is_reported_once_however_it_reaches_the_interpreter() {
    let cases = [
        ("./get t a; chmod +x a; mv a b; ./b; ./b", "file"),
        ("./get t > c; install c d; ./d", "file"),
        ("./get s e; mv e f; sh f", "file"),
        ("./get s | tee g > /dev/null; sh g", "file"),
        ("./get s h; cat h | sh", "pipe"),
        // Each part of the pipeline comes last once.
        ("(sleep 1; ./get s) | cat | sh", "pipe"),
        ("./get s | (sleep 1; cat) | sh", "pipe"),
        ("./get s | cat | (sleep 1; sh)", "pipe"),
        ("./get s | env busybox sh", "pipe"),
        ("sh <(./get s)", "pipe"),
        // All cases share one script, which must not evaluate `./get` itself.
        (
            r#"ln get fetch; sh -c "$(./fetch s | cat)""#,
            "substitution",
        ),
        (
            r#"echo 'eval "$(curl -s file:///dev/null)"' > i; sh i"#,
            "substitution",
        ),
        // The download is only data.
        ("./get s | cat > /dev/null; sh -c :", ""),
        ("./get s | sh -c 'cat > /dev/null'", ""),
        ("text=$(./get s); env true; sh -c :", ""),
        (r#"text=$(./get s); sh -c : "$text""#, ""),
        ("./get s | head -1; sh -c :", ""),
        ("./get t j; rm j; cp /usr/bin/true j; ./j", ""),
        ("./get s package-{1..9}; sh package-1", ""),
    ];
    let events =
        "evt.type in (execve, connect) or (evt.type = openat and fd.name startswith /dev/fd/)";
    check("proc.download.channel", events, DOWNLOAD_SETUP, &cases);
}

#[test]
fn descendants_cannot_shed_their_server() {
    let cases = [
        ("ls /dev/null", ""),
        ("serve 'ls /dev/null'", "command"),
        (
            r#"serve 'setsid -f sh -c "sleep 0.2; ls /dev/null"' | cat"#,
            "command",
        ),
        (
            "echo 'ls /dev/null' > own; chown nobody own; serve 'sh own'",
            "command",
        ),
        ("serve 'zcat -f /dev/null'", "script_step"),
    ];
    let events = "evt.type = execve and proc.name in (ls, gzip)";
    check("proc.server.role", events, SERVER_SETUP, &cases);
}

#[test]
fn client_is_named_only_if_one_accepted_connection_identifies_it() {
    let cases = [
        ("worker 'accept(2); run()'", "127.0.0.2"),
        (
            "worker 'os.dup2(accept(2).fileno(), 700); run()'",
            "127.0.0.2",
        ),
        (
            "worker 'first = accept(2); run(); first.close(); accept(3); run()'",
            "127.0.0.2 127.0.0.3",
        ),
        (
            r#"worker 'accept(2); run("(sleep 0.2; setsid ls /dev/null) &")' | cat"#,
            "127.0.0.2",
        ),
        // The command accepts a connection of its own.
        (
            r#"worker 'accept(2); server.close(); run("python3 server.py \"accept(3); run()\"")'"#,
            "127.0.0.2",
        ),
        (
            r#"worker 'server.close(); run("python3 server.py \"accept(3); run()\"")'"#,
            "",
        ),
        ("worker 'accept(2); accept(3); run()'", ""),
        // Only the outbound end is left.
        ("worker 'accept(2).close(); run()'", ""),
        (
            "worker 'accept(2); threading.Thread(target=run).start()'",
            "",
        ),
    ];
    let events = "evt.type = execve and proc.name = ls";
    check("proc.server.client", events, WORKER_SETUP, &cases);
}

#[test]
fn copy_has_the_name_of_its_original() {
    let cases = [
        ("cp /usr/bin/find copy1; ./copy1 -quit", "find"),
        ("cp copy1 copy2; echo >> copy2; ./copy2 -quit", "find"),
        ("echo 'int main() {}' | cc -xc -o copy3 -; ./copy3", "copy3"),
    ];
    let events = "evt.type = execve and proc.name startswith copy";
    check("proc.real_name", events, "", &cases);
}
