//! Follows handoffs through the programs, jobs and units that a lineage wrote.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};

use rustc_hash::FxHashMap;
use tiercel_alert::Text;
use tiercel_detection::event::cgroup::{is_managed_by_user, outermost_unit};
use tiercel_detection::event::file_name;
use tiercel_linux::{is_packaged_program, is_unit_name};
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::lineage_facts::{Event, Role};

use super::open_ends::OpenEnds;
use super::{command, mentions};
use crate::facts::{JobFile, TICK_MICROS, ancestor_started_micros, facts, started_micros};
use crate::outline::Outline;

const FILES_MAX: usize = 28_000;
const JOBS_MAX: usize = 128;
const CRON_COMMANDS_MAX: usize = 32;

const SYSTEM_UNIT_DIRECTORIES: [&str; 5] = [
    "/etc/systemd/",
    "/lib/systemd/",
    "/run/systemd/",
    "/usr/lib/systemd/",
    "/usr/local/lib/systemd/",
];

/// The member that wrote a file, and when.
#[derive(Debug, Clone, Copy)]
struct Author {
    pid: u32,
    time_micros: u64,
}

#[derive(Debug)]
struct Job {
    file: JobFile,
    author: Author,
    removed_micros: Option<u64>,
}

/// A systemd service that a member defined.
#[derive(Debug)]
struct Service {
    author: Author,
    /// For a user service, the user who defined it.
    user: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Files {
    /// Keyed by a hash of the container and path.
    written: FxHashMap<u64, Author>,
    hasher: RandomState,
    /// Keyed by path and container.
    jobs: BTreeMap<(String, String), Job>,
    services: BTreeMap<String, Service>,
    /// Unit files outside of systemd's directories. Their directory can be moved into place.
    loose_services: BTreeMap<String, Author>,
    /// Keyed by filename and container.
    at_jobs: BTreeMap<(String, String), Author>,
    /// Keyed by container.
    crontab_authors: BTreeMap<String, Author>,
    /// Command lines that may spell out a crontab line. The journal doesn't have file contents.
    cron_commands: BTreeSet<String>,
}

impl Files {
    pub(super) fn observe(
        &mut self,
        entry: &JournalEntry,
        is_member: bool,
        open_ends: &mut OpenEnds,
    ) {
        if facts(entry).event() == Event::Remove {
            if let Some(job) = self.jobs.get_mut(&job_key(entry)) {
                job.removed_micros = Some(entry.time_unix_micros);
            }
        } else if entry.kind() == Kind::Write {
            self.observe_write(entry, is_member, open_ends);
        } else if entry.kind() == Kind::Exec && is_member {
            self.observe_command(entry, open_ends);
        }
    }

    pub(super) fn may_concern(&self, entry: &Outline<'_>) -> bool {
        let was_written = |path: &[u8]| {
            !path.is_empty()
                && self
                    .written
                    .contains_key(&self.hasher.hash_one((entry.container_id, path)))
        };
        let runs_in = |name: &String| {
            let template = name.split('@').next().unwrap_or_default();
            let mut units = entry.cgroup.split(|byte| *byte == b'/');
            units.any(|unit| unit.starts_with(template.as_bytes()))
        };
        entry.programs.into_iter().any(was_written)
            || self.services.keys().any(runs_in)
            || self
                .jobs
                .keys()
                .any(|(path, _)| path.as_bytes() == entry.target)
    }

    fn observe_write(&mut self, entry: &JournalEntry, is_member: bool, open_ends: &mut OpenEnds) {
        let path = &entry.target;
        if facts(entry).role() == Role::Systemd && path.contains("/systemd/transient/") {
            // Someone else may be reusing the name.
            self.services.remove(file_name(path));
        }

        // Editors save a file by renaming it and writing a new one. Other jobs' names get reused.
        let job = JobFile::from_path(path);
        if let Some(JobFile::Crontab | JobFile::Unit | JobFile::Hook | JobFile::Access) = job
            && let Some(job) = self.jobs.get_mut(&job_key(entry))
        {
            job.removed_micros = None;
        }
        if !is_member || (facts(entry).installed_name == "touch" && job.is_none()) {
            return;
        }

        if facts(entry).role() == Role::PackageManager {
            if job.is_some() {
                open_ends.add_unfollowed(
                    "This incident installed packages, whose services and jobs aren't followed"
                        .to_owned(),
                );
            }
            return;
        }

        let author = Author::of(entry);
        if self.written.len() < FILES_MAX {
            self.written.entry(self.key(entry, path)).or_insert(author);
        } else {
            open_ends.add_overflow("files");
        }

        if job.is_none() && path.ends_with(".service") && self.has_room(open_ends) {
            self.loose_services
                .entry(file_name(path).to_owned())
                .or_insert(author);
        }
        let Some(job) = job.filter(|_| self.has_room(open_ends)) else {
            return;
        };
        self.add_job(job_key(entry), job, author);
        match job {
            JobFile::At if path.starts_with("/var/spool/") => {
                self.at_jobs.insert(at_job_key(entry), author);
            }
            JobFile::Crontab => {
                self.crontab_authors
                    .entry(facts(entry).container_id.clone())
                    .or_insert(author);
            }
            JobFile::Unit | JobFile::TransientUnit => self.add_unit_file(entry, author),
            JobFile::At | JobFile::Hook | JobFile::Access => {}
        }
    }

    fn observe_command(&mut self, entry: &JournalEntry, open_ends: &mut OpenEnds) {
        let line = &entry.command_line;
        if line.contains("cron") && self.cron_commands.len() < CRON_COMMANDS_MAX {
            self.cron_commands.insert(line.clone());
        }
        if facts(entry).installed_name != "systemctl" {
            return;
        }

        if mentions(line, "set-environment") || mentions(line, "import-environment") {
            open_ends.add_unfollowed(format!(
                "PID {} changed the environment of future systemd services",
                entry.pid
            ));
        }
        // `systemctl link` and `systemctl enable` accept a unit file in any directory.
        let paths = line
            .split(' ')
            .filter(|word| word.contains('/') && is_unit_name(word));
        for path in paths {
            let is_user = mentions(line, "--user");
            if (is_user || entry.user == "root") && self.has_room(open_ends) {
                self.add_job(
                    (path.to_owned(), String::new()),
                    JobFile::Unit,
                    Author::of(entry),
                );
                self.add_service(entry, file_name(path), Author::of(entry), is_user);
            }
        }
    }

    pub(super) fn add_transient_unit(
        &mut self,
        entry: &JournalEntry,
        pid: u32,
        may_restart: bool,
        open_ends: &mut OpenEnds,
    ) {
        if !self.has_room(open_ends) {
            return;
        }
        let author = Author {
            pid,
            ..Author::of(entry)
        };
        self.add_unit_file(entry, author);
        if may_restart || !entry.target.ends_with(".service") {
            self.add_job(job_key(entry), JobFile::TransientUnit, author);
        }
    }

    fn add_job(&mut self, key: (String, String), file: JobFile, author: Author) {
        let job = Job {
            file,
            author,
            removed_micros: None,
        };
        self.jobs.entry(key).or_insert(job).removed_micros = None;
    }

    fn add_unit_file(&mut self, entry: &JournalEntry, author: Author) {
        let path = &entry.target;
        let is_user = path.contains("/systemd/user/") || path.starts_with("/run/user/");
        if is_user
            || SYSTEM_UNIT_DIRECTORIES
                .iter()
                .any(|start| path.starts_with(start))
        {
            self.add_service(entry, file_name(path), author, is_user);
        }
    }

    fn add_service(&mut self, entry: &JournalEntry, name: &str, author: Author, is_user: bool) {
        if name.ends_with(".service") && facts(entry).container_id.is_empty() {
            let user = is_user.then(|| entry.user.clone());
            self.services
                .entry(name.to_owned())
                .or_insert(Service { author, user });
        }
    }

    fn has_room(&self, open_ends: &mut OpenEnds) -> bool {
        let has_room =
            self.jobs.len() + self.services.len() + self.loose_services.len() + self.at_jobs.len()
                < JOBS_MAX;
        if !has_room {
            open_ends.add_overflow("jobs and units");
        }
        has_room
    }

    pub(super) fn handle_reboot(&mut self) {
        self.jobs.retain(|(path, _), _| !path.starts_with("/run/"));
    }

    /// Returns why a process that isn't a member yet belongs to the lineage.
    pub(super) fn match_process(
        &mut self,
        entry: &JournalEntry,
        open_ends: &mut OpenEnds,
    ) -> Option<Text> {
        let reason = self
            .match_service(entry)
            .or_else(|| self.match_cron_job(entry))
            .or_else(|| self.match_program(entry, open_ends));
        reason.map(Text::from)
    }

    fn match_service(&mut self, entry: &JournalEntry) -> Option<String> {
        let is_systemd = facts(entry).role() == Role::Systemd && !self.wrote_executable(entry);
        if self.services.is_empty() || is_systemd {
            return None;
        }

        let cgroup = &facts(entry).cgroup;
        let is_user = is_managed_by_user(cgroup);
        let unit = if is_user {
            cgroup
                .split('/')
                .filter(|name| name.ends_with(".service"))
                .nth(1)?
        } else {
            outermost_unit(cgroup)?
        };
        let name = match unit.split_once('@') {
            Some((template, _)) if !self.services.contains_key(unit) => {
                format!("{template}@.service")
            }
            _ => unit.to_owned(),
        };
        let service = self
            .services
            .get(&name)
            .filter(|service| match &service.user {
                Some(user) => is_user && (*user == entry.user || user == "root"),
                None => !is_user,
            })?;

        // If the service was already running, the lineage only edited it.
        let Author { pid, time_micros } = service.author;
        if started_micros(entry) + 2 * TICK_MICROS < time_micros {
            self.services.remove(&name);
            return None;
        }
        Some(format!(
            "started by the unit {unit}, which PID {pid} created"
        ))
    }

    fn match_cron_job(&self, entry: &JournalEntry) -> Option<String> {
        let author = self
            .crontab_authors
            .get(&facts(entry).container_id)
            .filter(|author| {
                facts(entry).parent_role() == Role::Cron
                    && author.time_micros <= entry.time_unix_micros
            })?;

        let command = command(entry);
        let program = command.split(' ').next().unwrap_or_default();
        let is_ours = self.author(entry, program).is_some()
            || self
                .cron_commands
                .iter()
                .any(|line| schedules(line, command, &entry.user));
        is_ours.then(|| format!("started by the cron job that PID {} created", author.pid))
    }

    fn match_program(&self, entry: &JournalEntry, open_ends: &mut OpenEnds) -> Option<String> {
        let (path, Author { pid, .. }) = [&entry.script, &entry.exe_path]
            .into_iter()
            .find_map(|path| Some((path, self.author(entry, path)?)))?;

        // Everything that sshd or cron starts would join the lineage too, as would everyone who
        // uses a modified shell.
        let is_shared_tool =
            is_packaged_program(path) && facts(entry).cgroup.starts_with("/user.slice/");
        if facts(entry).role() != Role::Ordinary || is_shared_tool {
            open_ends.add_unfollowed(format!("{path} ran after PID {pid} wrote it"));
            return None;
        }
        Some(format!("started from {path}, which PID {pid} wrote"))
    }

    /// Recognizes the fork of atd that runs a job. It names the output file after the job file.
    pub(super) fn match_at_job(&self, entry: &JournalEntry) -> Option<Text> {
        let author = self.at_jobs.get(&at_job_key(entry))?;
        let is_output = entry.kind() == Kind::Write && JobFile::from_path(&entry.target).is_none();
        is_output.then(|| format!("started by the at job that PID {} created", author.pid).into())
    }

    pub(super) fn is_installed_init_script(&self, entry: &JournalEntry) -> bool {
        let script = &entry.script;
        (script.starts_with("/etc/init.d/") || script.starts_with("/etc/rc.d/init.d/"))
            && entry.user == "root"
            && !facts(entry).installed_name.is_empty()
            && self.author(entry, script).is_none()
    }

    pub(super) fn wrote_executable(&self, entry: &JournalEntry) -> bool {
        self.author(entry, &entry.exe_path).is_some()
    }

    pub(super) fn count(&self) -> usize {
        self.written.len()
    }

    /// Returns the member that wrote `path` before the entry.
    fn author(&self, entry: &JournalEntry, path: &str) -> Option<Author> {
        if path.is_empty() || self.written.is_empty() {
            return None;
        }
        let author = self.written.get(&self.key(entry, path))?;
        (author.time_micros <= entry.time_unix_micros + TICK_MICROS).then_some(*author)
    }

    fn key(&self, entry: &JournalEntry, path: &str) -> u64 {
        self.hasher
            .hash_one((facts(entry).container_id.as_bytes(), path.as_bytes()))
    }

    /// `outsiders` are the running processes that aren't members.
    pub(super) fn report(&self, outsiders: &[JournalEntry], open_ends: &mut OpenEnds) {
        for (name, author) in &self.loose_services {
            let is_running = outsiders.iter().any(|outsider| {
                mentions(
                    &facts(outsider).cgroup,
                    name.trim_end_matches(".service").trim_end_matches('@'),
                ) && started_micros(outsider) + TICK_MICROS >= author.time_micros
            });
            if is_running {
                open_ends.add_unfollowed(format!(
                    "The unit {name} started a process after PID {} wrote a file of that name",
                    author.pid
                ));
            }
        }

        for ((path, _), job) in &self.jobs {
            let pid = job.author.pid;
            if let Some(removed) = job.removed_micros {
                for outsider in outsiders
                    .iter()
                    .filter(|outsider| job.may_have_started(outsider, removed))
                {
                    open_ends.add_unfollowed(format!(
                        "{path}, which PID {pid} wrote, may have started PID {}: {}",
                        outsider.pid, outsider.command_line
                    ));
                }
                continue;
            }

            open_ends.add_pending(match job.file {
                JobFile::At => {
                    format!("The at job {path}, which PID {pid} created, hasn't run yet")
                }
                JobFile::Crontab => {
                    format!("The crontab {path}, which PID {pid} wrote, can start jobs")
                }
                JobFile::Unit => {
                    format!("The unit {path}, which PID {pid} wrote, can start processes")
                }
                JobFile::TransientUnit => {
                    format!(
                        "The unit {}, which PID {pid} created, can start processes",
                        file_name(path)
                    )
                }
                JobFile::Hook => format!("{path}, which PID {pid} wrote, can run commands later"),
                JobFile::Access => format!("{path}, which PID {pid} wrote, can grant access later"),
            });
        }
    }
}

impl Job {
    /// Removing a job file doesn't stop what it has already started.
    fn may_have_started(&self, process: &JournalEntry, removed_micros: u64) -> bool {
        let facts = facts(process);
        let is_candidate = match self.file {
            JobFile::Crontab => process.parent_pid == 1 || facts.parent_role() == Role::Cron,
            JobFile::Hook | JobFile::Unit | JobFile::Access => {
                process.parent_pid == 1 && facts.role() == Role::Ordinary
            }
            // What these start is always followed.
            JobFile::At | JobFile::TransientUnit => false,
        };
        let lifetime = self.author.time_micros..removed_micros;
        let mut chain = facts.ancestors.iter().chain([&facts.process]);
        is_candidate
            && chain
                .any(|id| lifetime.contains(&(ancestor_started_micros(process, *id) + TICK_MICROS)))
    }
}

impl Author {
    fn of(entry: &JournalEntry) -> Self {
        Self {
            pid: entry.pid,
            time_micros: entry.time_unix_micros,
        }
    }
}

fn at_job_key(entry: &JournalEntry) -> (String, String) {
    (
        file_name(&entry.target).to_owned(),
        facts(entry).container_id.clone(),
    )
}

fn job_key(entry: &JournalEntry) -> (String, String) {
    (entry.target.clone(), facts(entry).container_id.clone())
}

/// Returns whether `text` has `command` right after a cron schedule and an optional username.
fn schedules(text: &str, command: &str, user: &str) -> bool {
    let Some((before, _)) = text.split_once(command).filter(|_| mentions(text, command)) else {
        return false;
    };
    let previous_word = before.split_whitespace().rfind(|word| *word != user);
    previous_word.is_some_and(|word| word == "*" || word.contains('@'))
}
