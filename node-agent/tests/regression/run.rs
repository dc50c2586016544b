//! Runs the binary under test.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(15);

/// A command line.
#[derive(Clone)]
pub(super) struct Invocation {
    pub(super) config: PathBuf,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
}

pub(super) struct RunOutput {
    pub(super) exit_code: Option<i32>,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

impl Invocation {
    pub(super) fn new(config: &Path) -> Self {
        Self {
            config: config.to_owned(),
            arguments: Vec::new(),
            environment: Vec::new(),
        }
    }

    pub(super) fn arg(&mut self, argument: &str) {
        self.arguments.push(argument.to_owned());
    }

    /// Adds `-o OPTION`, which overrides a configuration key.
    pub(super) fn set_option(&mut self, option: &str) {
        self.arg("-o");
        self.arg(option);
    }

    pub(super) fn set_env(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Runs the binary with the options that Falco's tests always add.
    pub(super) fn run(&self) -> RunOutput {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tiercel-agent"));
        command
            .arg("falco")
            .arg("-c")
            .arg(&self.config)
            .args(&self.arguments);
        for option in [
            "log_level=debug",
            "log_stderr=true",
            "log_syslog=false",
            "stdout_output.enabled=true",
            "append_output.suggested_output=false",
        ] {
            command.args(["-o", option]);
        }
        command
            .env("TZ", "UTC")
            .env_remove("RUST_LOG")
            .env_remove("FALCO_HOSTNAME");
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (stdout, stderr) = (
            read_in_background(child.stdout.take().unwrap()),
            read_in_background(child.stderr.take().unwrap()),
        );
        let exit_code = wait(&mut child);
        RunOutput {
            exit_code,
            stdout: stdout.join().unwrap(),
            stderr: stderr.join().unwrap(),
        }
    }
}

fn read_in_background(mut stream: impl Read + Send + 'static) -> JoinHandle<String> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes).into_owned()
    })
}

/// Returns the exit code, or `None` if the process was killed, for example after the timeout.
fn wait(child: &mut Child) -> Option<i32> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(status) = child.try_wait().unwrap() {
            return status.code();
        }
        if Instant::now() >= deadline {
            child.kill().unwrap();
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

impl RunOutput {
    /// Returns the JSON objects on stdout, such as alerts or validation results.
    pub(super) fn json_objects(&self) -> Vec<Value> {
        let lines = self
            .stdout
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok());
        lines.filter(Value::is_object).collect()
    }

    /// Returns the errors or warnings reported by `-V`.
    pub(super) fn diagnostics(&self, kind: &str) -> Vec<Value> {
        let results = self.load_results();
        results
            .iter()
            .filter_map(|result| result[kind].as_array())
            .flatten()
            .cloned()
            .collect()
    }

    /// Returns the per-file results reported by `-V`.
    pub(super) fn load_results(&self) -> Vec<Value> {
        let documents = self.json_objects();
        let results = documents
            .iter()
            .filter_map(|document| document["falco_load_results"].as_array());
        results.flatten().cloned().collect()
    }
}
