//! What real programs do to older files, and how much they send.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::mpsc;

use crate::harness::script_alert_outputs;

/// Runs a script in a directory that has the older files `a.txt` and `b.txt`.
#[track_caller]
fn check_changes(script: &str, expected: &[&str]) {
    let directory = tempfile::tempdir().unwrap();
    for name in ["a.txt", "b.txt"] {
        std::fs::write(directory.path().join(name), "data\n").unwrap();
    }

    let script = format!("cd {}; {script}", directory.path().display());
    let condition = "evt.type in (open, openat, truncate, unlink, unlinkat, link, linkat, rename, \
                     renameat, renameat2) and fs.change exists";
    if let Some(changes) = script_alert_outputs(&script, condition, "%fs.change") {
        assert_eq!(changes, expected, "{script}");
    }
}

#[test]
fn new_names_for_old_contents_are_replacements() {
    check_changes(
        "cp a.txt a.txt.enc; cp b.txt b.enc; rm a.txt b.txt",
        &["replaced"; 2],
    );
    check_changes(
        "cp a.txt 7f3a; rm a.txt; rm b.txt; echo >b.txt.enc",
        &["replaced", "removed", "replaced"],
    );
    check_changes("mkdir v; cp a.txt v/a.txt.enc; rm a.txt", &["replaced"]);
    check_changes(
        "echo >a.txt; mv a.txt x; mv b.txt y; echo >y",
        &["rewritten", "replaced", "replaced"],
    );
}

#[test]
fn other_new_contents_are_rewrites() {
    check_changes(
        "echo >a.txt; echo >a.txt; sed -i s/d/x/ b.txt",
        &["rewritten"; 2],
    );
    check_changes(
        "echo >1; echo >2; mkdir d; echo >d/3; rm a.txt b.txt",
        &["rewritten"; 2],
    );
    check_changes(
        "rm a.txt; echo >a.txt; ln b.txt l; echo >l; rm l",
        &["removed", "rewritten", "rewritten", "removed"],
    );
}

#[test]
fn own_files_appends_and_moves_are_not_changes() {
    check_changes(
        "echo >n; echo >n; gzip n; echo >t; mv t u; sed -i s/d/x/ u; rm u n.gz",
        &[],
    );
    check_changes(
        "echo >>a.txt; mv b.txt c.txt; ln a.txt l; rm l; echo 0 >/proc/self/oom_score_adj",
        &[],
    );
}

#[test]
fn rebuilds_and_checkouts_replace_nothing_in_total() {
    check_changes("rm a.txt b.txt; echo >a.txt; echo >b.txt", &["removed"; 2]);
    // The first removal looks like a replacement, until the file comes back.
    check_changes(
        "echo >new1; rm a.txt; echo >a.txt; echo >new2; rm b.txt; echo >b.txt",
        &["replaced", "rewritten", "removed", "rewritten"],
    );
    check_changes(
        "for f in a b; do rm $f.txt; echo >$f.tmp; mv $f.tmp $f.txt; done",
        &[
            "removed",
            "replaced",
            "rewritten",
            "removed",
            "removed",
            "rewritten",
        ],
    );
}

/// Sends data in each way that ends a connection, and then on so many connections at once that
/// they compete for the slots in the sensor's array.
const SENDER: &str = r#"
import os, socket, struct, sys
server = ("127.0.0.1", int(sys.argv[1]))
def send(size, client=None):
    client = client or socket.create_connection(server)
    client.sendall(struct.pack("!I", size) + bytes(size))
    client.recv(1)
    return client
def in_child(work):
    if not os.fork():
        work()
        os._exit(0)
    os.wait()
in_child(lambda: send(3_000_000).close())
in_child(lambda: send(20_000).setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0)))
in_child(lambda: socket.create_connection(server).close())
clients = [send(10) for _ in range(500)]
for client in clients:
    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    client.close()
"#;

#[test]
fn uploads_match_what_the_server_received() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let (sender, received) = mpsc::channel();
    std::thread::spawn(move || {
        let mut open = Vec::new();
        for mut client in listener.incoming().flatten() {
            let mut header = [0; 4];
            if client.read_exact(&mut header).is_err() {
                continue;
            }
            let mut body = vec![0; u32::from_be_bytes(header) as usize];
            client.read_exact(&mut body).unwrap();
            sender.send(header.len() + body.len()).unwrap();
            client.write_all(b"!").unwrap();

            // The first connection ends normally.
            if body.len() < 1_000_000 {
                open.push(client);
            }
        }
    });

    let script = format!("python3 -c '{SENDER}' {port}");
    let Some(outputs) = script_alert_outputs(&script, "evt.type = upload", "%evt.arg.bytes") else {
        return;
    };
    let sent = Vec::from_iter(outputs.iter().map(|bytes| bytes.parse::<usize>().unwrap()));
    let received = Vec::from_iter(received.try_iter());
    assert_eq!(sent[..2], received[..2]);

    let [sent, received] = [sent, received].map(|sizes| sizes[2..].iter().sum::<usize>());
    assert!(
        (received * 95 / 100..=received).contains(&sent),
        "{sent} of {received}"
    );
}
