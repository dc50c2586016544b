//! Outputs that are missing, rotated, or get text that an attacker has chosen.

use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;

use super::*;

#[test]
fn detection_starts_without_its_outputs_and_writes_one_line_per_alert_later() {
    for place in places() {
        // At the start, another program has the port of the status server, and the directory `log`
        // for the output file and the syslog socket is missing. Only stdout works.
        let address = free_address().unwrap();
        let other_program = TcpListener::bind(address).unwrap();
        let variables = format!(
            "export TIERCEL_AGENT__WEBSERVER__LISTEN={address}
             for key in STDOUT__ENABLED=true FILE__PATH=$PWD/log/alerts FILE__FORMAT=text SYSLOG__ENABLED=true \
                 SYSLOG__SOCKET=$PWD/log/socket; do export TIERCEL_AGENT__OUTPUTS__$key; done"
        );
        let mut shell = Shell::start();
        let mut agent = Agent::launch(
            place,
            tempfile::tempdir().unwrap(),
            shell.process.id(),
            NO_SETTINGS,
            &variables,
        );

        // Reading `/etc/shadow` causes an alert that contains the command line. Its second argument
        // has control characters (line feed, carriage return, ESC and U+0085) that would forge a
        // second line unless they are escaped. In `escaped`, `|` stands for a backslash.
        shell.run(
            r#"cat /etc/shadow "$(printf 'x\nCritical Forged\r\033[2J\302\205')" >/dev/null 2>&1"#,
        );
        let escaped = "x|nCritical Forged|r|u001b[2J|u0085".replace('|', "\\");
        agent.wait("stdout has the alert", || {
            agent.read("stdout").contains(&escaped)
        });

        // The log says what to do about the occupied port.
        agent.wait("the log names the solution", || {
            agent
                .read("agent.log")
                .contains("stop Falco or the other agent")
        });

        // When the port and the directory become available, both outputs get the alert, and the
        // status server starts.
        drop(other_program);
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
        agent.wait("the status server runs", || {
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
