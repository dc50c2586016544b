//! Finds the script in the command line of a shell or an interpreter.

use tiercel_alert::Text;

use super::{FdKind, Process, path};

/// The options of a family of interpreters that decide which argument is the script.
struct Interpreter {
    /// The names of the programs, without a version at the end.
    names: &'static [&'static str],
    /// Letters of the options that take inline code or a module name, such as `c` in `sh -c`.
    inline: &'static str,
    /// Letters of the options whose value is either attached (`-Xvalue`) or the next argument.
    with_value: &'static str,
    /// Letters of the options whose value must be attached (`-Xvalue`).
    with_rest: &'static str,
}

const SHELLS: &[&str] = &[
    "sh", "bash", "rbash", "dash", "ash", "zsh", "ksh", "mksh", "csh", "tcsh", "fish",
];

const INTERPRETERS: [Interpreter; 8] = [
    Interpreter {
        names: SHELLS,
        inline: "c",
        with_value: "oO",
        with_rest: "",
    },
    Interpreter {
        names: &["python", "pypy", "platform-python"],
        inline: "cmV",
        with_value: "WX",
        with_rest: "",
    },
    Interpreter {
        names: &["perl"],
        inline: "eE",
        with_value: "I",
        with_rest: "CDFMVdimx",
    },
    Interpreter {
        names: &["ruby"],
        inline: "e",
        with_value: "CEIr",
        with_rest: "FWix",
    },
    Interpreter {
        names: &["node", "nodejs"],
        inline: "ep",
        with_value: "Cr",
        with_rest: "",
    },
    Interpreter {
        names: &["php", "php-cgi"],
        inline: "r",
        with_value: "cdz",
        with_rest: "",
    },
    Interpreter {
        names: &["lua", "luajit", "Rscript"],
        inline: "e",
        with_value: "l",
        with_rest: "",
    },
    Interpreter {
        names: &["tclsh", "expect"],
        inline: "c",
        with_value: "",
        with_rest: "",
    },
];

/// The long options with which an interpreter runs no script file.
const LONG_INLINE: [&str; 6] = ["check", "command", "eval", "help", "print", "version"];
const LONG_WITH_VALUE: [&str; 7] = [
    "check-hash-based-pycs",
    "import",
    "init-file",
    "loader",
    "rcfile",
    "require",
    "title",
];
const STANDARD_INPUT: [&str; 4] = ["-", "/dev/stdin", "/dev/fd/0", "/proc/self/fd/0"];

/// The directories in which only root installs interpreters.
const SYSTEM_DIRECTORIES: [&str; 5] = ["/usr/", "/bin/", "/sbin/", "/opt/", "/nix/store/"];

impl Process {
    /// Returns the path of what the process runs: its script, or else its executable.
    ///
    /// The script is found in the arguments, which any program can imitate. So it counts only if the
    /// executable is an installed interpreter.
    pub fn program(&self) -> &str {
        let is_interpreted = || {
            let is_installed = SYSTEM_DIRECTORIES
                .iter()
                .any(|directory| self.exe_path.starts_with(directory));
            let name = file_name(&self.exe_path);
            is_installed && (name == "busybox" || Interpreter::named(name).is_some())
        };
        self.script
            .as_deref()
            .filter(|_| is_interpreted())
            .unwrap_or(&self.exe_path)
    }

    /// Returns the absolute path of the script, right after an exec. `executed` is the path that
    /// was passed to that call, or empty if it is unknown.
    pub fn find_script(&self, executed: &str) -> Option<Text> {
        // For a script with `#!`, the kernel puts the interpreter and at most one option before the
        // path. If the interpreter is `env`, the script is found at the next exec instead.
        let has_shebang = self
            .arguments
            .iter()
            .take(2)
            .any(|argument| **argument == *executed)
            && !["", "env", file_name(executed)].contains(&file_name(&self.exe));
        let given = if has_shebang && !executed.is_empty() {
            executed
        } else {
            self.script_argument()?
        };
        if !STANDARD_INPUT.contains(&given) {
            return Some(path::absolute(&self.cwd, given).into());
        }

        // A script on standard input has a path only if it is redirected from a file.
        let (kind, name) = self.descriptors.as_ref()?.standard[0].as_ref()?;
        let is_device = name.starts_with("/dev/")
            && !name.starts_with("/dev/shm/")
            && !name.starts_with("/dev/mqueue/");
        (matches!(kind, FdKind::File | FdKind::Memfd) && !is_device).then(|| name.clone())
    }

    /// Returns the argument that names the script, or `-` if the script is on standard input.
    fn script_argument(&self) -> Option<&str> {
        let mut arguments = self.arguments.iter().map(|argument| &**argument);
        let name = match file_name(&self.exe) {
            "busybox" | "toybox" => arguments.next()?,
            name => name,
        };
        let interpreter =
            Interpreter::named(file_name(&self.exe_path)).or_else(|| Interpreter::named(name))?;
        interpreter.script(arguments)
    }
}

impl Interpreter {
    fn named(program: &str) -> Option<&'static Self> {
        let name =
            program.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
        INTERPRETERS
            .iter()
            .find(|interpreter| interpreter.names.contains(&name))
    }

    /// Skips the options of this interpreter and returns the argument that names the script, or `-`
    /// for standard input. Returns `None` if the interpreter runs no script file, because an option
    /// such as `sh -c` or `--eval` has the program inline.
    fn script<'a>(&self, mut arguments: impl Iterator<Item = &'a str>) -> Option<&'a str> {
        let is_shell = self.names == SHELLS;
        while let Some(argument) = arguments.next() {
            let letters = argument
                .strip_prefix('-')
                .or_else(|| argument.strip_prefix('+').filter(|_| is_shell));
            let long_option = argument.strip_prefix("--");

            // `letters` is `None` if the argument is not an option. `takes_next` says whether the
            // next argument is the value of this option, and so must be skipped too.
            let takes_next = match (long_option, letters) {
                // `--` ends the options.
                (Some(""), _) => return arguments.next().or(Some("-")),
                // A shell skips a single `-` or `+`.
                (_, Some("")) if is_shell => false,
                // The first argument that is not an option is the script.
                (_, None | Some("")) => return Some(argument),
                (Some(long), _) if LONG_INLINE.contains(&long.split('=').next()?) => return None,
                (Some(long), _) => LONG_WITH_VALUE.contains(&long),
                // With `-s`, a shell reads its script from standard input.
                (None, Some(letters))
                    if is_shell && letters.contains('s') && !letters.contains('c') =>
                {
                    break;
                }
                (None, Some(letters)) => {
                    // Skip the letters that are plain flags. The next letter may introduce an
                    // inline program, or take the next argument as its value.
                    let rest = letters.trim_start_matches(|letter| !self.takes_text(letter));
                    if rest.starts_with(|letter| self.inline.contains(letter)) {
                        return None;
                    }
                    rest.len() == 1 && self.with_value.contains(rest)
                }
            };
            if takes_next {
                arguments.next();
            }
        }
        Some("-")
    }

    /// Returns whether an option letter is followed by a program or a value, not by further
    /// letters.
    fn takes_text(&self, letter: char) -> bool {
        [self.inline, self.with_value, self.with_rest]
            .iter()
            .any(|letters| letters.contains(letter))
    }
}

fn file_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::event::Descriptors;

    /// Each is the executable, the path passed to exec, the command line, the standard input, and
    /// the script.
    const CASES: &str = "
        dash        ./s.sh      /bin/sh ./s.sh               -             /dev/shm/d/s.sh
        gawk        ./a         /usr/bin/awk -f ./a          -             /dev/shm/d/a
        env         ./s.py      /usr/bin/env python3 ./s.py  -             none
        ls          /bin/ls     ls /bin/ls                   -             none
        cat         /bin/cat    cat /dev/shm/d/s.sh          /dev/shm/x    none
        bash        /bin/bash   bash -eo pipefail +x ../s    -             /dev/shm/s
        bash        /bin/bash   bash --rcfile /a --login b   -             /dev/shm/d/b
        bash        /bin/bash   bash -- -s                   -             /dev/shm/d/-s
        bash        /bin/bash   bash - s                     -             /dev/shm/d/s
        bash        /bin/bash   bash -lc cat /dev/shm/x      /dev/shm/x    none
        bash        /tmp/link   harmless /dev/shm/x          -             /dev/shm/x
        dash        /bin/sh     sh                           /dev/shm/x    /dev/shm/x
        dash        /bin/sh     sh -es argument              /dev/shm/x    /dev/shm/x
        dash        /bin/sh     sh                           /dev/null     none
        busybox     /bin/sh     sh s                         -             /dev/shm/d/s
        busybox     /bin/busybox busybox ash s               -             /dev/shm/d/s
        busybox     /bin/busybox busybox cat s               -             none
        python3.11  /bin/python3 python3 -u -W error -Xdev s -             /dev/shm/d/s
        python3.11  /bin/python3 python3 -Im pip /dev/shm/x  -             none
        python3.11  /bin/python3 python3 - /other            /dev/shm/x    /dev/shm/x
        perl        /bin/perl   perl -MData::Dumper -I lib s -             /dev/shm/d/s
        perl        /bin/perl   perl -i -pe s/a/b/ file      -             none
        node        /bin/node   node --require a --eval=1 b  -             none
        php8.2      /bin/php    php -d a=b -f s              -             /dev/shm/d/s";

    #[test]
    fn script_is_the_program_only_if_an_installed_interpreter_runs_it() {
        for (executable, expected) in [
            ("/usr/bin/python3.11", "/usr/bin/certbot"),
            ("/bin/busybox", "/usr/bin/certbot"),
            ("/tmp/python3", "/tmp/python3"),
            ("/usr/bin/cat", "/usr/bin/cat"),
        ] {
            let process = Process {
                exe_path: executable.into(),
                script: Some("/usr/bin/certbot".into()),
                ..Process::default()
            };
            assert_eq!(process.program(), expected);
        }
    }

    #[test]
    fn script_is_found_in_each_form() {
        // `CASES` is a table, after an empty first line. A line has these words: the executable,
        // the path passed to exec, the command line, the file on standard input (`-` for none), and
        // the expected script (or `none`). An example is `bash /bin/bash bash - s - /dev/shm/d/s`:
        // the script `s` is resolved against the working directory of the process.
        for case in CASES.lines().skip(1) {
            let words: Vec<&str> = case.split_whitespace().collect();
            let [program, executed, first, arguments @ .., input, expected] = &words[..] else {
                panic!("{case}")
            };
            let input = (*input != "-").then(|| (FdKind::File, Text::from(*input)));
            let process = Process {
                exe_path: format!("/usr/bin/{program}").into(),
                exe: (*first).into(),
                arguments: arguments
                    .iter()
                    .map(|argument| Text::from(*argument))
                    .collect(),
                cwd: "/dev/shm/d/".into(),
                descriptors: Some(Arc::new(Descriptors {
                    standard: [input, None, None],
                    ..Descriptors::default()
                })),
                ..Process::default()
            };
            assert_eq!(
                process.find_script(executed).as_deref().unwrap_or("none"),
                *expected,
                "{case}"
            );
        }
    }
}
