//! Tests against a real PostgreSQL server.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use tiercel_alert::{Alert, FieldValue};

use crate::examples;
use crate::testing::{Server, archive, free_port, store_examples, write_self_signed_cert};

/// A database cluster with `tiercel` as the superuser.
struct Cluster {
    /// Debian installs the binaries outside `PATH`.
    bin_dir: PathBuf,
    directory: tempfile::TempDir,
    port: u16,
}

impl Cluster {
    /// Initializes a data directory using the newest installed PostgreSQL. The superuser password
    /// is `right`. Returns `None` if PostgreSQL is not installed.
    fn create() -> Option<Self> {
        let versions = fs::read_dir("/usr/lib/postgresql")
            .into_iter()
            .flatten()
            .flatten();
        let Some(bin_dir) = versions.map(|version| version.path().join("bin")).max() else {
            tiercel_skip::skip("postgresql is not installed; run `make setup`");
            return None;
        };
        let cluster = Self {
            bin_dir,
            directory: tempfile::tempdir().unwrap(),
            port: free_port(),
        };
        write_self_signed_cert(cluster.path());
        // The server rejects a key file that other users can read.
        let private = fs::Permissions::from_mode(0o600);
        fs::set_permissions(cluster.path().join("server.key"), private).unwrap();
        fs::write(cluster.path().join("password"), "right\n").unwrap();
        if is_root() {
            cluster.run(
                "chown",
                &["-R", "postgres", &cluster.path().display().to_string()],
            );
        }
        let (data, password) = (cluster.path().join("data"), cluster.path().join("password"));
        let options = format!(
            "-D {} -U tiercel -A scram-sha-256 -E UTF8 --locale=C --no-sync",
            data.display()
        );
        let password = format!("--pwfile={}", password.display());

        let initdb = cluster.command_line("initdb");
        let arguments: Vec<&str> = initdb[1..]
            .iter()
            .map(|arg| &**arg)
            .chain(options.split(' '))
            .chain([&*password])
            .collect();
        cluster.run(&initdb[0], &arguments);
        Some(cluster)
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the command line for a PostgreSQL binary. The server refuses to run as root, so the
    /// command switches to the `postgres` user if necessary.
    fn command_line(&self, program: &str) -> Vec<String> {
        let switch_user = "setpriv --reuid=postgres --regid=postgres --clear-groups";
        let switch_user = switch_user
            .split(' ')
            .filter(|_| is_root())
            .map(str::to_owned);
        switch_user
            .chain([self.bin_dir.join(program).display().to_string()])
            .collect()
    }

    fn run(&self, program: &str, arguments: &[&str]) -> String {
        let output = Command::new(program)
            .args(arguments)
            .env("PGPASSWORD", "right")
            .current_dir("/")
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }

    fn query(&self, sql: &str) -> String {
        let database = format!(
            "host=localhost port={} user=tiercel dbname=postgres",
            self.port
        );
        self.run("psql", &["-d", &database, "-qAt", "-c", sql])
    }

    fn start(&self) -> Server {
        let path = self.path().display();
        let options = format!(
            "-D {path}/data -p {} -k {path} -h 127.0.0.1 -c ssl=on -c ssl_cert_file={path}/server.crt
             -c ssl_key_file={path}/server.key -c log_min_messages=fatal",
            self.port
        );
        let command = self.command_line("postgres");
        let arguments = command[1..]
            .iter()
            .map(|arg| &**arg)
            .chain(options.split_whitespace());
        let server = Server::start(&command[0], arguments, self.port).unwrap();
        // Wait with `pg_isready`, because the server accepts connections before it accepts queries.
        let mut pg_isready = Command::new(self.bin_dir.join("pg_isready"));
        pg_isready.args(["-q", "-h", "localhost", "-p", &self.port.to_string()]);
        while !pg_isready.status().unwrap().success() {
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
        server
    }

    fn stop(&self, server: Server) {
        let pg_ctl = self.command_line("pg_ctl");
        let data = self.path().join("data").display().to_string();
        let arguments: Vec<&str> = pg_ctl[1..]
            .iter()
            .map(|arg| &**arg)
            .chain(["stop", "-m", "fast", "-D", &data])
            .collect();
        self.run(&pg_ctl[0], &arguments);
        drop(server);
    }
}

fn is_root() -> bool {
    fs::metadata("/proc/self").unwrap().uid() == 0
}

/// Tests `postgresql` against the real server.
#[tokio::test]
async fn each_alert_is_inserted_once_despite_failures_with_server() {
    let Some(cluster) = Cluster::create() else {
        return;
    };
    let server = cluster.start();
    let password_file = cluster.path().join("client-password");
    fs::write(&password_file, "wrong\n").unwrap();
    let (port, path) = (cluster.port, cluster.path().display());
    let options = format!(
        "address: 'localhost:{port}', database: postgres, password_file: {path}/client-password"
    );
    let encrypted = archive(
        "postgresql",
        &format!("{options}, user: tiercel, tls: true, ca_file: {path}/server.crt"),
    );
    let mut alerts = [examples::archived(1), examples::archived(2)];

    // The server rejects a wrong password.
    let error = store_examples(&*encrypted, 1..=2).await.unwrap_err();
    assert!(error.contains("password authentication failed"), "{error}");

    // With the right password, sending the batch twice yields one row per alert. PostgreSQL can't
    // store NUL, so it must be replaced.
    let fields = vec![("fd.name".into(), FieldValue::Text("a\0b".into()))];
    alerts[1].alert = Arc::new(Alert {
        fields,
        ..Alert::clone(&alerts[1].alert)
    });
    fs::write(&password_file, "right\n").unwrap();
    for _ in 0..2 {
        assert_eq!(encrypted.store(&alerts).await.unwrap(), []);
    }

    // The two rows differ only in the alert ID's sequence number and the filename.
    let columns =
        "time AT TIME ZONE 'UTC', rule, priority, source, output, tags, hostname, alert_id";
    let file_name = "alert->'output_fields'->>'fd.name'";
    let common = "2026-11-23 10:33:53.419063|Read sensitive file|Warning|syscall|10:33:53.419063181: Warning Sensitive file opened (file=/etc/shadow)|T1555,host|web-1|5Dw8mHX2wYZfADG6WaEB0l-3-1-";
    let rows = cluster.query(&format!(
        "SELECT {columns}, {file_name} FROM falco_alerts ORDER BY alert_id"
    ));
    assert_eq!(
        rows,
        format!("{common}1|/etc/shadow\n{common}2|a\u{fffd}b\n")
    );

    // A user with only the INSERT privilege can use the existing table.
    cluster
        .query("CREATE ROLE writer LOGIN PASSWORD 'right'; GRANT INSERT ON falco_alerts TO writer");
    let plaintext = archive("postgresql", &format!("{options}, user: writer"));
    store_examples(&*plaintext, [3]).await.unwrap();

    // Both archives fail while the server is down. After the restart, both store alert 4, which
    // adds only one row.
    cluster.stop(server);
    for archive in [&encrypted, &plaintext] {
        store_examples(&**archive, [4]).await.unwrap_err();
    }
    let _server = cluster.start();
    for archive in [&encrypted, &plaintext] {
        store_examples(&**archive, [4]).await.unwrap();
    }
    assert_eq!(cluster.query("SELECT count(*) FROM falco_alerts"), "4\n");
}
