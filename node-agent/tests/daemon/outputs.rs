//! Tests for outputs that are unavailable, get rotated or receive attacker-controlled text.

use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;

use super::*;

#[test]
fn outputs_recover_and_escape_control_characters() {
    for deployment in deployments() {
        // At startup, the status server's port is taken, and the `log` directory for the output
        // file and syslog socket doesn't exist. Only stdout works.
        let address = free_address().unwrap();
        let conflicting_listener = TcpListener::bind(address).unwrap();
        let variables = format!(
            "export TIERCEL_AGENT__WEBSERVER__LISTEN={address}
             for key in STDOUT__ENABLED=true FILE__PATH=$PWD/log/alerts FILE__FORMAT=text SYSLOG__ENABLED=true \
                 SYSLOG__SOCKET=$PWD/log/socket; do export TIERCEL_AGENT__OUTPUTS__$key; done"
        );
        let mut shell = Shell::start();
        let mut agent = Agent::launch(
            deployment,
            tempfile::tempdir().unwrap(),
            shell.process.id(),
            NO_EXTRA_CONFIG,
            &variables,
        );

        // The alert includes the command line, whose control characters (LF, CR, ESC and U+0085)
        // would forge a second line if they weren't escaped.
        shell.run(
            r#"cat /etc/shadow "$(printf 'x\nCritical Forged\r\033[2J\302\205')" >/dev/null 2>&1"#,
        );
        let escaped = "x|nCritical Forged|r|u001b[2J|u0085".replace('|', "\\");
        agent.wait("stdout has the alert", || {
            agent.read("stdout").contains(&escaped)
        });

        agent.wait("the log explains how to fix the port conflict", || {
            agent
                .read("agent.log")
                .contains("stop Falco or the other agent")
        });

        // When the port and the directory become available, the file and syslog outputs get the
        // alert, and the status server starts.
        drop(conflicting_listener);
        agent.port = address.port();
        fs::create_dir(agent.path("log")).unwrap();
        let syslog = UnixDatagram::bind(agent.path("log/socket")).unwrap();
        syslog.set_read_timeout(Some(timeout())).unwrap();
        let mut datagram = [0; 4096];
        while !String::from_utf8_lossy(&datagram).contains(&escaped) {
            syslog.recv(&mut datagram).unwrap();
        }
        agent.wait("the file has the alert", || {
            agent.read("log/alerts").contains(&escaped)
        });
        agent.wait("the status server is up", || {
            agent.get("/readyz").starts_with("HTTP/1.1 200")
        });

        // The agent survives SIGUSR1, which logrotate sends, and reports the removal of its output
        // file.
        agent.signal(nix::sys::signal::Signal::SIGUSR1);
        fs::remove_file(agent.path("log/alerts")).unwrap();
        agent.wait("a new file reports the removal", || {
            agent.read("log/alerts").contains("output file removed")
        });
        assert_eq!(agent.stop().0.code(), Some(0));
    }
}
