//! Records generated process activity, then searches it and traces its lineage.

use std::time::{Duration, Instant};

use tiercel_alert::Redactor;
use tiercel_generate::{Generator, run};
use tiercel_proto::v1::lineage_facts::Event;

use super::host::{Host, INIT};
use crate::{mask_secrets, read_excerpt, search};

const PROGRAMS: &str = "bash /tmp/x sudo tmux screen at atd cron crontab systemctl systemd-run \
    docker runc dpkg sshd /etc/cron.daily/job";
const ARGUMENTS: &str =
    "-c -d -u -S -L --user --unit= start run exec new-session send-keys x.service";
const PATHS: &str = "/tmp/x /etc/cron.d/ /var/spool/cron/crontabs/ /var/spool/cron/atjobs/ \
    /etc/systemd/system/ /run/systemd/transient/ /root/.bashrc /run/dbus/system_bus_socket \
    /run/docker.sock /tmp/tmux-0/default 127.0.0.1:80";

#[derive(Debug)]
enum Step {
    Run(String),
    StartService { unit: String, command: String },
    LogIn(String),
    Write(String),
    UseSocket(Event, String),
    Alert,
    Exit,
    RestartAgent,
}

fn step(g: &mut Generator) -> Step {
    let command = |g: &mut Generator| {
        let mut words = vec![g.word(PROGRAMS)];
        words.extend(g.list(3, |g| {
            if g.chance(50) {
                g.text()
            } else {
                g.word(ARGUMENTS)
            }
        }));
        g.join(&words)
    };
    let path = |g: &mut Generator| {
        g.word(PATHS)
            + &g.list(1, |g| g.text() + &g.word(".service .timer /"))
                .concat()
    };
    match g.below(14) {
        0..4 => Step::Run(command(g)),
        4 | 5 => Step::Write(path(g)),
        6 | 7 => Step::UseSocket(g.pick(&[Event::Request, Event::Serve]), path(g)),
        8 | 9 => Step::StartService {
            unit: g.text() + ".service",
            command: command(g),
        },
        10 => Step::LogIn(g.text()),
        11 => Step::Alert,
        12 => Step::Exit,
        _ => Step::RestartAgent,
    }
}

#[test]
fn generated_journal_entries_are_handled() {
    let generate = |g: &mut Generator| (g.list(20, |g| (g.below(4), step(g))), g.text());
    run(200, generate, |(steps, term)| {
        let mut host = Host::new(64 << 20);
        let mut pids = vec![INIT, host.login("192.0.2.7")];
        host.alert(pids[1]);
        for (age, step) in steps {
            let index = pids.len().saturating_sub(age + 1);
            let pid = pids[index];
            match step {
                Step::Run(command) => {
                    pids.push(host.run(pid, &mask_secrets(command, Some(&Redactor::default()))));
                }
                Step::StartService { unit, command } => pids.push(host.service(unit, command)),
                Step::LogIn(address) => pids.push(host.login(address)),
                Step::Write(path) => host.write(pid, path),
                Step::UseSocket(event, path) => host.use_socket(pid, *event, path),
                Step::Alert => host.alert(pid),
                Step::Exit if pid == INIT => {}
                Step::Exit => host.exit(pids.remove(index)),
                Step::RestartAgent => host.restart_agent(),
            }
        }
        host.run(INIT, "last-command");

        let timeout = Duration::from_hours(1);
        let mut tracer = host.tracer_within(timeout);
        let lineage = tracer.lineage(&host.table());
        tracer.effects(&host.table(), Instant::now() + timeout);
        host.journal.backlog_for(host.roots.clone());

        // No entry may hide the ones after it.
        let (reader, deadline) = (host.journal.store.reader(), Instant::now() + timeout);
        drop(search(reader, term, deadline));
        let matches = search(reader, "last-command", deadline).unwrap();
        let id = matches.origins[0].latest.as_ref().unwrap().id().unwrap();
        assert!(read_excerpt(reader, id, deadline).unwrap().is_some());
        !lineage.members.is_empty()
    });
}
