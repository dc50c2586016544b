//! Compares lasting effects with real files.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tiercel_detection::event::Origin;

use super::host::{Host, INIT};
use super::{MINUTE_MILLIS, database, run_alerting_command, two_logins};

/// A simulated host whose processes share the test's own files.
struct Setup {
    host: Host,
    directory: TempDir,
}

impl Setup {
    fn new(mut host: Host) -> Self {
        for process in host.table() {
            host.edit(process.key.pid).mount_namespace = u32::MAX;
        }
        let directory = TempDir::new().unwrap();
        Self { host, directory }
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory.path().display())
    }

    fn create(&mut self, pid: u32, name: &str) -> String {
        let path = self.path(name);
        fs::create_dir_all(path.rsplit_once('/').unwrap().0).unwrap();
        fs::write(&path, "").unwrap();
        self.host
            .create(pid, &path, fs::metadata(&path).unwrap().ino());
        path
    }

    /// Starts the one process that really exists, because it has the test's PID.
    fn run_script(&mut self, script: &str, origin: Origin) {
        self.host.last_pid = std::process::id() - 1;
        let pid = self.host.fork(INIT);
        self.host.edit(pid).origin = Some(Arc::new(origin));
        self.host.run_script(pid, script);
    }

    /// Returns each effect's name and the number of files that were folded into it.
    fn effects(&mut self) -> Vec<String> {
        let mut viewer = tiercel_detection::event::Process::unknown(std::process::id());
        viewer.mount_namespace = u32::MAX;

        let hour = Duration::from_hours(1);
        let tracer = self.host.tracer_within(hour);
        let effects = tracer
            .effects(&[viewer.into()], Instant::now() + hour)
            .effects;
        Vec::from_iter(effects.iter().map(|effect| {
            let name = effect.target.trim_start_matches(&self.path(""));
            format!("{name} +{}", effect.similar).replace(" +0", "")
        }))
    }

    fn checked(&mut self) -> Vec<bool> {
        let mut tracer = self.host.tracer_within(Duration::from_hours(1));
        let others = tracer.lineage(&self.host.table()).others;
        others
            .iter()
            .map(|other| tracer.should_check(other))
            .collect()
    }
}

fn job() -> Origin {
    Origin::Job {
        user: Arc::default(),
        name: "nightly".into(),
    }
}

#[test]
fn lists_every_file_that_still_exists_with_hooks_first() {
    let (host, intruder, colleague) = two_logins();
    let mut setup = Setup::new(host);
    for name in ["notes", "deleted", "home/.zlogin"] {
        setup.create(intruder, name);
    }
    for number in 0..20 {
        setup.create(intruder, &format!("bulk/{number}"));
    }
    setup.host.wait(MINUTE_MILLIS);
    setup.create(colleague, "draft");
    setup.create(colleague, ".ssh/authorized_keys");
    fs::remove_file(setup.path("deleted")).unwrap();

    assert_eq!(
        setup.effects(),
        [
            "home/.zlogin",
            ".ssh/authorized_keys",
            "notes",
            "bulk/0 +19"
        ]
    );
}

#[test]
fn lists_what_a_local_service_wrote_after_a_request() {
    let (mut host, server) = database();
    let intruder = host.login("198.51.100.1");
    host.alert(intruder);
    let mut setup = Setup::new(host);
    setup.create(server, "before");
    setup.host.wait(MINUTE_MILLIS);

    setup
        .host
        .connect(intruder, "127.0.0.1:1000", "127.0.0.1:5432");
    let worker = setup.host.fork(server);
    setup.create(server, "right-away");
    setup.host.wait(MINUTE_MILLIS);
    setup.create(worker, "by-its-worker");
    setup.create(server, "later");

    assert_eq!(
        setup.effects(),
        ["127.0.0.1:5432", "right-away", "by-its-worker"]
    );
}

#[test]
fn lists_what_a_planted_script_wrote_during_someone_elses_login() {
    let (host, intruder, colleague) = two_logins();
    let mut setup = Setup::new(host);
    let script = setup.create(intruder, "motd");

    let sshd = setup.host.edit(colleague).parent_pid;
    let hook = setup.host.fork(sshd.try_into().unwrap());
    setup.host.edit(hook).session_id = sshd;
    setup.host.run_script(hook, &script);
    setup.create(hook, "output");

    assert_eq!(setup.effects(), ["motd", "output"]);
}

#[test]
fn name_that_the_journal_cannot_spell_is_still_listed() {
    let (host, intruder, _) = two_logins();
    let mut setup = Setup::new(host);
    for name in ["a\u{fffd}", "token=***"] {
        let path = setup.path(name);
        setup.host.write(intruder, &path);
    }
    assert_eq!(setup.effects(), ["a\u{fffd}", "token=***"]);
}

#[test]
fn lists_what_the_attacked_server_wrote_and_contacted() {
    let (host, server) = database();
    let mut setup = Setup::new(host);
    setup.create(server, "yesterday");
    setup.host.wait(60 * MINUTE_MILLIS);
    setup.create(server, "just-before");
    setup.host.wait(MINUTE_MILLIS);
    run_alerting_command(&mut setup.host, server);
    setup.create(server, "plugin.js");
    setup
        .host
        .connect(server, "10.0.0.1:1000", "203.0.113.80:80");

    assert_eq!(
        setup.effects(),
        ["203.0.113.80:80", "plugin.js", "just-before"]
    );
}

#[test]
fn call_that_changes_nothing_makes_nobody_an_author() {
    let mut setup = Setup::new(Host::new(1 << 20));
    let path = setup.path("start.sh");
    fs::write(&path, "").unwrap();
    setup.host.wait_until_later_than_now(MINUTE_MILLIS);

    let intruder = setup.host.login("198.51.100.1");
    setup.host.alert(intruder);
    setup.host.write(intruder, &path);
    setup.run_script(&path, job());

    setup.host.check(&["bash"], &["sh"]);
    assert_eq!(setup.effects(), [""; 0]);
}

#[test]
fn only_an_unowned_process_that_runs_a_created_file_is_checked() {
    let service = Origin::Service {
        name: "billing.service".into(),
        entry: None,
    };
    let login = Origin::LocalLogin {
        user: Arc::default(),
        name: "tty1".into(),
    };

    for (origin, has_same_inode, expected) in [
        (job(), true, true),
        (job(), false, false),
        (service, true, false),
        (login, true, false),
    ] {
        let (host, intruder, _) = two_logins();
        let mut setup = Setup::new(host);
        let path = setup.create(intruder, "implant");
        if !has_same_inode {
            fs::write(setup.path("other"), "").unwrap();
            fs::rename(setup.path("other"), &path).unwrap();
        }
        setup.run_script(&path, origin);

        setup.host.check(&["bash"], &["inferred: sh"]);
        assert_eq!(setup.checked(), [expected]);
    }
}
