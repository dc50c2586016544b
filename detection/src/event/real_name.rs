//! Names the program that a process really runs, whatever it calls itself.

use tiercel_alert::Text;

use super::Process;
use super::script::{file_name, interpreter_name};

/// The kernel's limit for process names. Applying it here lets one list match both kinds of name.
const NAME_BYTES_MAX: usize = 15;

/// Executables that choose what to do from `argv[0]`, or else from their first argument.
const MULTI_CALL_PROGRAMS: [&str; 4] = ["busybox", "toybox", "coreutils", "kmod"];

/// Filename prefixes of programs that distributions install under another name, and the usual name.
const USUAL_NAMES: [(&str, &str); 11] = [
    ("dnf-3", "dnf"),
    ("inetutils-ftp", "ftp"),
    ("inetutils-telnet", "telnet"),
    ("nc.", "nc"),
    ("php-fpm", "php-fpm"),
    ("redis-check-rdb", "redis-server"),
    ("socat1", "socat"),
    ("tnftp", "ftp"),
    ("valkey-check-rdb", "valkey-server"),
    ("vim.", "vim"),
    ("xtables-", "iptables"),
];

const LOADER_VALUE_OPTIONS: [&str; 7] = [
    "--argv0",
    "--audit",
    "--glibc-hwcaps-mask",
    "--glibc-hwcaps-prepend",
    "--inhibit-rpath",
    "--library-path",
    "--preload",
];

impl Process {
    /// Returns `proc.real_name`, given the path or original name of the file that the process runs.
    pub fn real_name_for(&self, file: &str) -> Text {
        let name = file_name(file);
        let name = name
            .split_once("-linux-gnu-")
            .map_or(name, |(_, tool)| tool);
        let name = self.applet(name).unwrap_or(name);
        let name = USUAL_NAMES
            .iter()
            .find_map(|(prefix, usual)| name.starts_with(prefix).then_some(*usual))
            .or_else(|| interpreter_name(name))
            .unwrap_or(name);

        let name = name.get(..NAME_BYTES_MAX).unwrap_or(name);
        if name.is_empty() || name == &*self.name {
            self.name.clone()
        } else {
            name.into()
        }
    }

    /// If `file` is the dynamic loader, returns the program that it runs and that program's
    /// arguments.
    pub fn loaded_command(&self, file: &str) -> Option<&[Text]> {
        let name = file_name(file);
        if !(name.starts_with("ld-") && name.contains(".so")) {
            return None;
        }

        let mut rest = &*self.arguments;
        loop {
            rest = match &**rest.first()? {
                "--list" | "--verify" => return None,
                option if LOADER_VALUE_OPTIONS.contains(&option) => rest.get(2..)?,
                option if option.starts_with("--") => rest.get(1..)?,
                _ => return Some(rest),
            };
        }
    }

    fn applet(&self, program: &str) -> Option<&str> {
        if !MULTI_CALL_PROGRAMS.contains(&program) {
            return None;
        }

        let (argv0, arguments) = self
            .loaded_command(&self.exe_path)
            .and_then(<[Text]>::split_first)
            .unwrap_or((&self.exe, &*self.arguments));
        std::iter::once(argv0)
            .chain(arguments)
            .map(|word| word.trim_start_matches("--coreutils-prog="))
            .map(|word| word.trim_start_matches("--coreutils-prog-shebang="))
            .map(|word| file_name(word).trim_start_matches('-'))
            .find(|name| !name.starts_with(program))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_comes_from_the_file_that_runs() {
        for (file, command, expected) in [
            ("curl", "docker -s", "curl"),
            ("python3.11", "python3", "python"),
            ("base64", "base64", "base64"),
            ("nc.openbsd", "netcat", "nc"),
            ("x86_64-linux-gnu-strings", "a", "strings"),
            ("systemd-journald", "x", "systemd-journal"),
            ("busybox", "-sh", "sh"),
            ("busybox", "busybox.x busybox /a/wget x", "wget"),
            ("coreutils", "coreutils --coreutils-prog=cat", "cat"),
            ("ld-2.31.so", "x --argv0 ls /bin/curl", "curl"),
            ("ld-2.31.so", "x /bin/busybox nc", "nc"),
            ("ld-2.31.so", "x --verify /bin/curl", "ld-2.31.so"),
        ] {
            let mut words = command.split(' ').map(Text::from);
            let process = Process {
                exe_path: file.into(),
                exe: words.next().unwrap(),
                arguments: words.collect(),
                ..Process::default()
            };
            let file = process
                .loaded_command(file)
                .map_or(file, |loaded| &*loaded[0]);
            assert_eq!(&*process.real_name_for(file), expected, "{command}");
        }
    }
}
