//! Extracts the script path from a shell or interpreter command line.

use tiercel_alert::Text;
use tiercel_linux::{ProgramDirectory, SHELLS};

use super::{FdKind, Process, path};

/// Just enough of an interpreter's option syntax to find the script argument.
struct Interpreter {
    /// Program names, without version suffixes.
    names: &'static [&'static str],
    /// Short options that keep the interpreter from running a script file, usually because they
    /// take inline code or a module name, like `c` in `sh -c`.
    no_script_options: &'static str,
    /// Short options whose value is either attached (`-Xvalue`) or the next argument.
    value_options: &'static str,
    /// Short options whose value must be attached (`-Xvalue`).
    attached_value_options: &'static str,
}

const INTERPRETERS: [Interpreter; 8] = [
    Interpreter {
        names: SHELLS,
        no_script_options: "c",
        value_options: "oO",
        attached_value_options: "",
    },
    Interpreter {
        names: &["python", "pypy", "platform-python"],
        no_script_options: "cmV",
        value_options: "WX",
        attached_value_options: "",
    },
    Interpreter {
        names: &["perl"],
        no_script_options: "eE",
        value_options: "I",
        attached_value_options: "CDFMVdimx",
    },
    Interpreter {
        names: &["ruby"],
        no_script_options: "e",
        value_options: "CEIr",
        attached_value_options: "FWix",
    },
    Interpreter {
        names: &["node", "nodejs"],
        no_script_options: "ep",
        value_options: "Cr",
        attached_value_options: "",
    },
    Interpreter {
        names: &["php", "php-cgi"],
        no_script_options: "r",
        value_options: "cdStz",
        attached_value_options: "",
    },
    Interpreter {
        names: &["lua", "luajit", "Rscript"],
        no_script_options: "e",
        value_options: "l",
        attached_value_options: "",
    },
    Interpreter {
        names: &["tclsh", "expect"],
        no_script_options: "c",
        value_options: "",
        attached_value_options: "",
    },
];

/// Long options that keep the interpreter from running a script file.
const LONG_NO_SCRIPT_OPTIONS: [&str; 6] = ["check", "command", "eval", "help", "print", "version"];
const LONG_VALUE_OPTIONS: [&str; 7] = [
    "check-hash-based-pycs",
    "import",
    "init-file",
    "loader",
    "rcfile",
    "require",
    "title",
];
const STDIN_PATHS: [&str; 4] = ["-", "/dev/stdin", "/dev/fd/0", "/proc/self/fd/0"];

/// Programs that run the command in their arguments.
const WRAPPERS: [&str; 6] = ["sudo", "doas", "env", "nohup", "setsid", "xargs"];

/// Shell syntax that runs the output of the command that follows.
const EVALUATIONS: [&str; 9] = [
    "eval \"$(",
    "eval $(",
    "eval \"`",
    "eval `",
    "source <(",
    ". <(",
    " -c \"$(",
    " -c \"`",
    " -lc \"$(",
];

/// Where a shell or interpreter gets its code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CodeSource<'a> {
    /// A path, as given in the arguments.
    File(&'a str),
    Stdin,
    /// An argument, as with `sh -c`.
    Inline,
}

/// Returns the commands whose output the shell code runs, such as `curl` in `eval "$(curl URL)"`.
pub fn evaluated_commands(code: &str) -> Vec<Text> {
    let lines = code
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    lines
        .flat_map(|line| {
            EVALUATIONS
                .iter()
                .flat_map(move |syntax| line.split(*syntax).skip(1))
        })
        .filter_map(|command| command.split_whitespace().next().map(Text::from))
        .collect()
}

impl Process {
    pub fn is_interpreter(&self) -> bool {
        self.interpreter().is_some()
    }

    pub fn is_shell(&self) -> bool {
        self.interpreter()
            .is_some_and(|interpreter| interpreter.names == SHELLS)
    }

    /// Returns `None` unless the process is an interpreter, or a wrapper that is starting one.
    pub fn code_source(&self) -> Option<CodeSource<'_>> {
        let mut arguments = self.arguments.iter().map(|argument| &**argument).peekable();
        // Skip an applet's name, as in `busybox sh`.
        arguments.next_if_eq(&&*self.real_name);
        let interpreter = if WRAPPERS.contains(&&*self.real_name) {
            while let Some(option) =
                arguments.next_if(|word| word.starts_with('-') || word.contains('='))
            {
                arguments.next_if(|_| option == "-u");
            }
            Interpreter::from_name(file_name(arguments.next()?))?
        } else {
            self.interpreter()?
        };

        match interpreter.script(arguments.clone()) {
            Some(script) if STDIN_PATHS.contains(&script) => Some(CodeSource::Stdin),
            Some(script) => Some(CodeSource::File(script)),
            None => {
                arguments
                    .find(|word| word.starts_with('-') && word.ends_with(['c', 'e', 'E', 'r']))?;
                // If the code is missing, `xargs` supplies it.
                let runs_stdin = arguments.next().is_none_or(|code| {
                    (code.contains("exec") || code.contains("eval"))
                        && (code.contains("stdin") || code.contains("STDIN"))
                });
                Some(if runs_stdin {
                    CodeSource::Stdin
                } else {
                    CodeSource::Inline
                })
            }
        }
    }

    fn interpreter(&self) -> Option<&'static Interpreter> {
        match file_name(&self.exe_path) {
            "busybox" if self.script.is_some() => Interpreter::from_name("sh"),
            name => {
                Interpreter::from_name(&self.real_name).or_else(|| Interpreter::from_name(name))
            }
        }
    }

    /// Returns the script path if the process is running a script, or the executable path
    /// otherwise.
    ///
    /// The script path comes from the arguments, which any program can spoof, so it is only trusted
    /// if the executable is a system-installed interpreter.
    pub fn program(&self) -> &str {
        let is_interpreted = || {
            let is_installed = ProgramDirectory::AddOn.contains(&self.exe_path);
            let name = file_name(&self.exe_path);
            is_installed && (name == "busybox" || Interpreter::from_name(name).is_some())
        };
        self.script
            .as_deref()
            .filter(|_| is_interpreted())
            .unwrap_or(&self.exe_path)
    }

    /// Returns the absolute script path. Call this right after an exec. `exec_path` is the path
    /// passed to exec, or empty if unknown.
    pub fn find_script(&self, exec_path: &str) -> Option<Text> {
        // For a shebang script, the kernel inserts the interpreter and at most one option before
        // the path. If the interpreter is `env`, the script is detected on the next exec instead.
        let has_shebang = self
            .arguments
            .iter()
            .take(2)
            .any(|argument| **argument == *exec_path)
            && !["", "env", file_name(exec_path)].contains(&file_name(&self.exe));
        let script = if has_shebang && !exec_path.is_empty() {
            exec_path
        } else {
            self.script_argument()?
        };
        if !STDIN_PATHS.contains(&script) {
            return Some(path::absolute(&self.cwd, script).into());
        }

        // A script on standard input has a path only if it is redirected from a file.
        let (kind, name) = self.descriptors.as_ref()?.stdio[0].as_ref()?;
        (matches!(kind, FdKind::File | FdKind::Memfd) && !path::is_device(name))
            .then(|| name.clone())
    }

    /// Returns the argument that names the script, or `-` if the script is on standard input.
    fn script_argument(&self) -> Option<&str> {
        let mut arguments = self.arguments.iter().map(|argument| &**argument);
        let name = match file_name(&self.exe) {
            "busybox" | "toybox" => arguments.next()?,
            name => name,
        };
        let interpreter = Interpreter::from_name(file_name(&self.exe_path))
            .or_else(|| Interpreter::from_name(name))?;
        interpreter.script(arguments)
    }
}

impl Interpreter {
    fn from_name(program: &str) -> Option<&'static Self> {
        let name = without_version(program);
        INTERPRETERS
            .iter()
            .find(|interpreter| interpreter.names.contains(&name))
    }

    /// Skips the interpreter's options and returns the script argument, or `-` for stdin. Returns
    /// `None` if there is no script file, as with `sh -c` or `--eval`.
    fn script<'a>(&self, mut arguments: impl Iterator<Item = &'a str>) -> Option<&'a str> {
        let is_shell = self.names == SHELLS;
        while let Some(argument) = arguments.next() {
            let letters = argument
                .strip_prefix('-')
                .or_else(|| argument.strip_prefix('+').filter(|_| is_shell));
            let long_option = argument.strip_prefix("--");

            let consumes_next_argument = match (long_option, letters) {
                // `--` ends the options.
                (Some(""), _) => return arguments.next().or(Some("-")),
                // Shells ignore a lone `-` or `+`.
                (_, Some("")) if is_shell => false,
                // The first positional argument is the script.
                (_, None | Some("")) => return Some(argument),
                (Some(long), _) if LONG_NO_SCRIPT_OPTIONS.contains(&long.split('=').next()?) => {
                    return None;
                }
                (Some(long), _) => LONG_VALUE_OPTIONS.contains(&long),
                // With `-s`, a shell reads its script from standard input.
                (None, Some(letters))
                    if is_shell && letters.contains('s') && !letters.contains('c') =>
                {
                    break;
                }
                (None, Some(letters)) => {
                    // Short options can be combined, as in `-lc`. Skip to the first letter that
                    // takes inline code or a value.
                    let rest = letters.trim_start_matches(|letter| !self.takes_value(letter));
                    if rest.starts_with(|letter| self.no_script_options.contains(letter)) {
                        return None;
                    }
                    rest.len() == 1 && self.value_options.contains(rest)
                }
            };
            if consumes_next_argument {
                arguments.next();
            }
        }
        Some("-")
    }

    /// Returns whether a short option takes inline code or a value.
    fn takes_value(&self, letter: char) -> bool {
        [
            self.no_script_options,
            self.value_options,
            self.attached_value_options,
        ]
        .iter()
        .any(|letters| letters.contains(letter))
    }
}

/// Returns an interpreter's name without its version suffix.
pub(super) fn interpreter_name(program: &str) -> Option<&str> {
    Interpreter::from_name(program).map(|_| without_version(program))
}

fn without_version(program: &str) -> &str {
    program.trim_end_matches(|character: char| character.is_ascii_digit() || character == '.')
}

/// Returns the part of `path` after the last slash.
pub fn file_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::event::Descriptors;

    /// Columns: executable, path passed to exec, command line, stdin (`-` for none) and expected
    /// script.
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
        php         /bin/php    php -S [::]:80 -t www s      -             /dev/shm/d/s
        php8.2      /bin/php    php -d a=b -f s              -             /dev/shm/d/s";

    #[test]
    fn script_is_trusted_only_for_system_interpreters() {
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
    fn finds_script_for_each_invocation_style() {
        for case in CASES.lines().skip(1) {
            let words: Vec<&str> = case.split_whitespace().collect();
            let [program, exec_path, argv0, arguments @ .., stdin, expected] = &words[..] else {
                panic!("{case}")
            };
            let stdin = (*stdin != "-").then(|| (FdKind::File, Text::from(*stdin)));
            let process = Process {
                exe_path: format!("/usr/bin/{program}").into(),
                exe: (*argv0).into(),
                arguments: arguments
                    .iter()
                    .map(|argument| Text::from(*argument))
                    .collect(),
                cwd: "/dev/shm/d/".into(),
                descriptors: Some(Arc::new(Descriptors {
                    stdio: [stdin, None, None],
                    ..Descriptors::default()
                })),
                ..Process::default()
            };
            assert_eq!(
                process.find_script(exec_path).as_deref().unwrap_or("none"),
                *expected,
                "{case}"
            );
        }
    }
}
