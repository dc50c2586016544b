//! Manages a process under test.

use std::fs::{File, OpenOptions};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::wait::{run_with_timeout, wait_for};

/// Grace period between SIGTERM and SIGKILL.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for SIGSTOP to take effect.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of log lines in error messages.
const LOG_TAIL_LINES: usize = 30;

/// A Python script that uses ptrace to pause the thread whose ID is its argument. It prints a line
/// once the thread has stopped, and resumes the thread when stdin is closed.
const TRACER_SCRIPT: &str = "import ctypes, os, sys
SEIZE, INTERRUPT, ALL = 0x4206, 0x4207, 0x40000000
thread = int(sys.argv[1])
assert all(ctypes.CDLL(None).ptrace(request, thread, None, None) == 0 for request in [SEIZE, INTERRUPT])
os.waitpid(thread, ALL)
print(flush=True)
sys.stdin.read()";

/// A guard that resumes a paused thread when dropped.
#[derive(Debug)]
pub struct PausedThread(Child);

impl Drop for PausedThread {
    fn drop(&mut self) {
        // `wait` closes the tracer's stdin, which makes it exit.
        let status = self.0.wait();
        assert!(
            std::thread::panicking() || status.is_ok_and(|status| status.success()),
            "the tracer failed"
        );
    }
}

/// A running process whose output is redirected to files. Terminated when dropped.
#[derive(Debug)]
pub struct Daemon {
    name: String,
    child: Option<Child>,
    /// The program's PID if it runs in a container, in which case `child` is the container runtime.
    container_pid: Option<u32>,
    log_file: PathBuf,
    output_file: PathBuf,
}

static PLANTS_CRASHES: AtomicBool = AtomicBool::new(false);

impl Daemon {
    /// Lets inputs trigger crashes in the daemons that start from now on. See
    /// `tiercel_panic::plant`.
    pub fn enable_planted_crashes() {
        PLANTS_CRASHES.store(true, Ordering::Relaxed);
    }

    /// Starts a program and appends standard error to `NAME.log` and standard output to `NAME.out`
    /// in `directory`. The kernel kills the program if this process is killed.
    ///
    /// # Errors
    /// Fails if the program cannot be started.
    pub fn start(
        name: &str,
        program: &Path,
        arguments: &[&str],
        directory: &Path,
    ) -> anyhow::Result<Self> {
        Self::start_in(None, name, program, arguments, directory)
    }

    /// Like [`Daemon::start`], but optionally in another network namespace, identified by its path
    /// under /proc.
    ///
    /// # Errors
    /// Fails if the program cannot be started.
    pub fn start_in(
        network_namespace: Option<&Path>,
        name: &str,
        program: &Path,
        arguments: &[&str],
        directory: &Path,
    ) -> anyhow::Result<Self> {
        let log_file = directory.join(format!("{name}.log"));
        let output_file = directory.join(format!("{name}.out"));

        // `setpriv` and `nsenter` each exec the next command, so the PID doesn't change.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]);
        if let Some(namespace) = network_namespace {
            command
                .arg("nsenter")
                .arg(format!("--net={}", namespace.display()))
                .arg("--");
        }

        if PLANTS_CRASHES.load(Ordering::Relaxed) {
            command.env("TIERCEL_PLANTED_CRASHES", "1");
        }

        let child = command
            .arg(program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(open_for_append(&output_file)?)
            .stderr(open_for_append(&log_file)?)
            .spawn()
            .with_context(|| format!("failed to start {}", program.display()))?;
        Ok(Self {
            name: name.to_owned(),
            child: Some(child),
            container_pid: None,
            log_file,
            output_file,
        })
    }

    /// Redirects future signals to the program inside the container. That program is the only child
    /// of the container runtime process that we spawned.
    pub(super) fn follow_into_container(&mut self) -> anyhow::Result<()> {
        let children = run_with_timeout(
            Command::new("pgrep").arg(format!("--parent={}", self.pid())),
            STOP_TIMEOUT,
        )?;
        let pid = String::from_utf8_lossy(&children.stdout).trim().parse();
        self.container_pid =
            Some(pid.with_context(|| format!("failed to find {} in its container", self.name))?);
        Ok(())
    }

    /// Returns the PID, or 0 once the process has been killed or terminated.
    pub fn pid(&self) -> u32 {
        self.child
            .as_ref()
            .map_or(0, |child| self.container_pid.unwrap_or_else(|| child.id()))
    }

    /// Returns whether the process is running.
    pub fn is_running(&mut self) -> bool {
        self.child
            .as_mut()
            .is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Sends SIGKILL, like a crash or the OOM killer.
    ///
    /// # Errors
    /// Fails if the signal cannot be sent.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        if self.is_running() {
            self.signal(Signal::SIGKILL)?;
        }
        if let Some(mut child) = self.child.take() {
            child
                .wait()
                .with_context(|| format!("failed to wait for {}", self.name))?;
        }
        Ok(())
    }

    /// Sends SIGSTOP, like a debugger or a paused virtual machine, and waits until the process is
    /// stopped.
    ///
    /// # Errors
    /// Fails if the process does not stop.
    pub fn pause(&self) -> anyhow::Result<()> {
        self.signal(Signal::SIGSTOP)?;
        wait_for(&format!("{} to stop", self.name), STOP_TIMEOUT, || {
            self.is_paused().then_some(())
        })
    }

    /// Pauses the first thread whose name starts with `name`, as if it were stuck. Requires root.
    ///
    /// # Errors
    /// Fails if there is no such thread, or it cannot be traced.
    pub fn pause_thread(&self, name: &str) -> anyhow::Result<PausedThread> {
        let is_named = |task: &Path| {
            std::fs::read_to_string(task.join("comm")).is_ok_and(|comm| comm.starts_with(name))
        };
        let mut tasks = std::fs::read_dir(format!("/proc/{}/task", self.pid()))?.flatten();
        let task = tasks
            .find(|task| is_named(&task.path()))
            .with_context(|| format!("no thread named {name}"))?;

        let mut command = Command::new("python3");
        command
            .args(["-c", TRACER_SCRIPT])
            .arg(task.file_name())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut tracer = PausedThread(command.spawn().context("failed to start python3")?);

        // The tracer prints a line once the thread has stopped.
        let output = tracer
            .0
            .stdout
            .as_mut()
            .context("failed to capture python3's stdout")?;
        output
            .read_exact(&mut [0])
            .with_context(|| format!("failed to pause thread {name}"))?;
        Ok(tracer)
    }

    /// Returns whether the process has been paused by a signal such as SIGSTOP.
    pub fn is_paused(&self) -> bool {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid()));
        status.is_ok_and(|status| status.contains("State:\tT"))
    }

    /// Resumes the process after [`Daemon::pause`].
    ///
    /// # Errors
    /// Fails if the signal cannot be sent.
    pub fn resume(&self) -> anyhow::Result<()> {
        self.signal(Signal::SIGCONT)
    }

    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        anyhow::ensure!(self.child.is_some(), "{} is not running", self.name);
        let pid =
            Pid::from_raw(i32::try_from(self.pid()).context("failed to convert a process ID")?);
        kill(pid, signal).with_context(|| format!("failed to signal {}", self.name))
    }

    /// Sends SIGTERM and waits for the process to exit.
    ///
    /// # Errors
    /// Kills the process and fails if it doesn't exit within ten seconds.
    pub fn terminate(&mut self) -> anyhow::Result<ExitStatus> {
        self.signal(Signal::SIGTERM)?;
        let child = self
            .child
            .as_mut()
            .with_context(|| format!("{} is not running", self.name))?;
        let exited = wait_for(&format!("{} to exit", self.name), SHUTDOWN_TIMEOUT, || {
            child.try_wait().transpose()
        });
        self.kill()?;
        exited?.context("failed to wait for the process")
    }

    /// Returns everything written to stderr so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log_file).unwrap_or_default()
    }

    /// Returns everything written to stdout so far.
    pub fn output(&self) -> String {
        std::fs::read_to_string(&self.output_file).unwrap_or_default()
    }

    /// Returns the last lines of the log, for error messages.
    pub fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        let tail = lines
            .iter()
            .skip(lines.len().saturating_sub(LOG_TAIL_LINES));
        tail.fold(
            format!("\n--- last lines of {}:\n", self.log_file.display()),
            |text, line| text + line + "\n",
        )
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if self.child.is_some() {
            drop(self.terminate());
        }
    }
}

fn open_for_append(path: &Path) -> anyhow::Result<File> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .with_context(|| format!("failed to open {}", path.display()))
}
