//! Files that run code or grant access later.

use crate::is_temporary_file;

const UNIT_SUFFIXES: [&str; 4] = [".service", ".timer", ".path", ".socket"];

const BINARY_DIRECTORIES: [&str; 7] = [
    "/bin/",
    "/sbin/",
    "/usr/bin/",
    "/usr/sbin/",
    "/usr/local/bin/",
    "/usr/local/sbin/",
    "/usr/local/lib/systemd/",
];

const WEB_ROOTS: [&str; 8] = [
    "/opt/tomcat/",
    "/srv/www/",
    "/usr/lib/cgi-bin/",
    "/usr/local/apache2/",
    "/usr/local/tomcat/",
    "/usr/share/nginx/",
    "/var/lib/tomcat",
    "/var/www/",
];

/// How a file outlasts the process that wrote it, from most to least specific.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Persistence {
    /// SSH authorized keys.
    Key,
    AtJob,
    Crontab,
    /// Another scheduled job, such as a script in `cron.daily`.
    PeriodicJob,
    /// A systemd service, or a unit that starts one.
    Unit,
    /// A unit that systemd wrote at a client's request.
    TransientUnit,
    /// An init script, or a systemd drop-in, link or generator.
    ServiceHook,
    /// Users, groups, privileges or authentication.
    Account,
    /// Runs at a login, a program's start or some other event.
    Startup,
    /// A binary, library or script that other processes run.
    Program,
    /// Settings that may name a command.
    Configuration,
    /// A directory that holds such files. Moving it into place installs them all at once.
    Directory,
}

impl Persistence {
    /// Classifies a file. Except for programs and boot files, it doesn't matter how the path
    /// begins, because a container may have the host's files mounted anywhere.
    pub fn from_path(path: &str) -> Option<Self> {
        // One pass over the bytes is much faster than `split` for names this short.
        let slashes = path.bytes().enumerate().filter(|(_, byte)| *byte == b'/');
        let (mut parent, mut start, mut inherited) = ("", 0, None);
        for (end, _) in slashes {
            let name = path.get(start..end)?;
            inherited = most_specific(inherited, Self::from_pair(parent, name, path));
            (parent, start) = (name, end + 1);
        }
        let (directory, name) = (path.get(..start.checked_sub(1)?)?, path.get(start..)?);

        match (parent, name) {
            // at(1)'s counter and its jobs' output, and hooks that Git doesn't run.
            ("at" | "atjobs", ".SEQ") | (".git", "hooks") => None,
            ("atspool" | "spool", _) if is_in(directory, &["/cron/atspool", "/at/spool"]) => None,
            ("hooks", _) if name.ends_with(".sample") && directory.ends_with("/.git/hooks") => None,

            (_, ".ssh" | ".config")
            | (".config", "autostart" | "fish" | "systemd")
            | ("systemd", "system" | "user" | "transient" | "system-generators")
            | ("etc" | "lib", "systemd")
            | ("etc", "ssh")
            | ("var", "spool") => Some(Self::Directory),

            _ => Self::from_parent(parent, directory, name)
                .or_else(|| Self::from_name(directory, name))
                .or_else(|| {
                    let kind = most_specific(inherited, Self::from_pair(parent, name, path));
                    most_specific(kind, Self::from_root(path, name))
                }),
        }
    }

    /// Recognizes files by the directory that they're directly in.
    fn from_parent(parent: &str, directory: &str, name: &str) -> Option<Self> {
        let is_in = |suffixes| is_in(directory, suffixes);

        Some(match parent {
            "at" | "atjobs" if directory.contains("/spool/") => Self::AtJob,
            "cron" | "cron.d" | "tabs" if is_in(&["/spool/cron", "/etc/cron.d", "/cron/tabs"]) => {
                Self::Crontab
            }
            "crontabs" => Self::Crontab,
            "etc" if name == "crontab" => Self::Crontab,
            "transient" if is_in(&["/systemd/transient"]) && is_unit_name(name) => {
                Self::TransientUnit
            }
            "system" | "user"
                if is_in(&["/systemd/system", "/systemd/user"]) && is_unit_name(name) =>
            {
                Self::Unit
            }
            _ if is_in(&["service.d", "-generators"]) && directory.contains("/systemd/") => {
                Self::ServiceHook
            }
            _ => return None,
        })
    }

    fn from_name(directory: &str, name: &str) -> Option<Self> {
        Some(match name {
            _ if name.starts_with("authorized_keys") => Self::Key,
            _ if name.ends_with(".pth") && directory.contains("-packages") => Self::Startup,

            ".bash_aliases" | ".bash_login" | ".bash_logout" | ".bash_profile" | ".bashrc"
            | ".cshrc" | ".inputrc" | ".kshrc" | ".login" | ".pam_environment" | ".profile"
            | ".tcshrc" | ".xprofile" | ".zlogin" | ".zlogout" | ".zprofile" | ".zshenv"
            | ".zshrc" | "bash.bashrc" | "config.fish" | "sitecustomize.py"
            | "usercustomize.py" => Self::Startup,
            ".gitlab-ci.yml" | ".mcp.json" => Self::Configuration,
            _ => return None,
        })
    }

    /// Recognizes files by two consecutive names anywhere in their path.
    fn from_pair(parent: &str, name: &str, path: &str) -> Option<Self> {
        Some(match (parent, name) {
            ("etc", _) => return Self::from_etc(name, path),
            ("ssh", "authorized_keys" | "authorized_keys.d") => Self::Key,
            ("spool", "anacron" | "at" | "cron") => Self::PeriodicJob,
            // Under /sys, these are cgroups.
            ("systemd", "system" | "user") if !path.starts_with("/sys/") => Self::ServiceHook,
            ("ssh", "sshd_config" | "sshd_config.d") if path.contains("/etc/") => Self::Account,

            (".config" | "xdg", "autostart")
            | (".git", "hooks")
            | (".ssh", "rc")
            | ("apt", "apt.conf.d")
            | ("ssh", "sshrc")
            | ("udev", "rules.d")
            | ("binfmt_misc", "register") => Self::Startup,
            ("kubernetes", "manifests") if path.contains("/etc/") => Self::Startup,
            ("kernel", "core_pattern" | "hotplug" | "modprobe" | "uevent_helper") => Self::Startup,

            ("dpkg", "info" | "tmp.ci") | ("dracut", "modules.d") | ("lib", "yum-plugins") => {
                Self::Program
            }
            (".circleci" | ".claude" | ".codex" | ".cursor" | ".gemini", _)
            | (".github", "workflows")
            | (".vscode", "tasks.json") => Self::Configuration,
            _ => return None,
        })
    }

    /// Classifies a file by the entry of `/etc` that it's in.
    fn from_etc(name: &str, path: &str) -> Option<Self> {
        Some(match name {
            _ if name.starts_with("cron.") || name == "anacrontab" => Self::PeriodicJob,
            _ if name.starts_with("rc.") || name == "init.d" => Self::ServiceHook,
            "doas.conf" | "group" | "gshadow" | "pam.conf" | "pam.d" | "passwd" | "shadow"
            | "subgid" | "subuid" | "sudoers" | "sudoers.d" => Self::Account,
            "bashrc" | "csh.cshrc" | "csh.login" | "environment" | "environment.d" | "fish"
            | "ld.so.conf" | "ld.so.conf.d" | "ld.so.preload" | "logrotate.d" | "modprobe.d"
            | "modules" | "modules-load.d" | "profile" | "profile.d" | "skel" | "update-motd.d"
            | "zsh" | "zshrc" => Self::Startup,
            _ if is_temporary_file(path) => return None,
            _ => Self::Configuration,
        })
    }

    /// Recognizes files in directories whose names are too common to match anywhere.
    fn from_root(path: &str, name: &str) -> Option<Self> {
        let is_under = |roots: &[&str]| roots.iter().any(|root| path.starts_with(root));
        let is_library = is_under(&["/lib", "/usr/lib"])
            && (name.ends_with(".so") || name.contains(".so.") || name.contains(".ko"));
        let is_web_script = is_under(&WEB_ROOTS) && is_web_script(name);

        if is_under(&BINARY_DIRECTORIES) || is_library || is_web_script {
            Some(Self::Program)
        } else {
            is_under(&["/boot/", "/efi/"]).then_some(Self::Configuration)
        }
    }
}

/// Returns whether `name` is a systemd service, or a unit that starts one.
pub fn is_unit_name(name: &str) -> bool {
    UNIT_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}

fn most_specific(a: Option<Persistence>, b: Option<Persistence>) -> Option<Persistence> {
    a.into_iter().chain(b).min()
}

fn is_in(directory: &str, suffixes: &[&str]) -> bool {
    suffixes.iter().any(|suffix| directory.ends_with(suffix))
}

fn is_web_script(name: &str) -> bool {
    let (_, extension) = name.rsplit_once('.').unwrap_or_default();
    extension.starts_with("php") || matches!(extension, "cgi" | "jsp" | "jspx" | "phar" | "phtml")
}

#[cfg(test)]
mod tests {
    use super::Persistence::{self, *};

    #[test]
    fn the_most_specific_kind_wins_wherever_the_host_is_mounted() {
        for (path, kind) in [
            ("/root/.ssh/authorized_keys2", Key),
            ("/etc/ssh/authorized_keys.d/ann", Key),
            ("/var/spool/cron/atjobs/a01", AtJob),
            ("/var/spool/cron/crontabs/ann", Crontab),
            ("/etc/crontab", Crontab),
            ("/etc/cron.daily/x", PeriodicJob),
            ("/etc/systemd/system/x.service", Unit),
            ("/run/systemd/transient/x.timer", TransientUnit),
            ("/etc/systemd/system/x.service.d/a.conf", ServiceHook),
            ("/etc/ssh/sshd_config", Account),
            ("/home/ann/.zlogin", Startup),
            ("/etc/apt/apt.conf.d/99x", Startup),
            ("/etc/passwd.lock", Configuration),
            ("/home/ann/.ssh", Directory),
        ] {
            for root in ["", "/host"] {
                let path = format!("{root}{path}");
                assert_eq!(Persistence::from_path(&path), Some(kind), "{path}");
            }
        }
    }

    #[test]
    fn working_files_are_not_persistence() {
        for path in [
            "/home/ann/.ssh/known_hosts",
            "/home/ann/app/bin/x",
            "/run/systemd/transient/session-1.scope",
            "/src/.git/hooks",
            "/src/.git/hooks/pre-push.sample",
            "/src/spring/boot/A.java",
            "/sys/fs/cgroup/systemd/user/tasks",
            "/tmp/image/etc/hosts",
            "/usr/lib/python3.13/__pycache__/os.cpython-313.pyc",
            "/var/spool/at/spool/a01",
            "/var/spool/cron/atjobs/.SEQ",
            "/var/spool/cron/atspool/a01",
            "/var/www/uploads/a.png",
        ] {
            assert_eq!(Persistence::from_path(path), None, "{path}");
        }
    }
}
