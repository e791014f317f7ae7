//! Starts `kvfs` processes and observes them: for `kvfs up --processes`, the demos and the tests.
//!
//! A child process is ready once it has written its address into a file, the *ready file*. Its
//! standard input is a pipe from the parent, and it stops when the pipe closes. So it does not
//! outlive the parent, even after `kill -9`. It has its own process group, so that ctrl-c only
//! reaches the parent.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use platform::retry::Backoff;
use rustix::process::{Pid, Signal, kill_process};

use crate::shutdown;

/// Time in which a process must become ready. Generous, for busy machines.
const READY_WITHIN: Duration = Duration::from_secs(120);

/// Time after which a process that does not stop is killed.
const STOP_WITHIN: Duration = Duration::from_secs(20);

/// First and longest pause between two checks of a process.
const PAUSES: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(50));

/// A process to start.
#[derive(Clone, Debug, Default)]
pub struct Launch {
    /// Name for error messages, and for its files `NAME.log` and `NAME.ready`.
    pub name: String,
    /// The `kvfs` binary.
    pub binary: PathBuf,
    /// A program and its arguments, which runs first and then executes `kvfs` in its own place.
    /// Empty if `kvfs` is started directly.
    pub wrapper: Vec<String>,
    /// Arguments of `kvfs`.
    pub arguments: Vec<String>,
    /// The complete environment.
    pub variables: Vec<(String, String)>,
    /// The working directory of the process.
    pub dir: PathBuf,
    /// Directory for its log and ready file.
    pub logs: PathBuf,
}

/// The reason why a process is not ready, or did not stop as it should.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// A system call failed.
    #[error("{name}: {error}")]
    Io {
        /// Name of the process.
        name: String,
        /// The error.
        error: io::Error,
    },
    /// The process has ended too early, or with an error.
    #[error("{name} ended with {status}; last lines of its log: {log}")]
    Ended {
        /// Name of the process.
        name: String,
        /// Its exit status.
        status: ExitStatus,
        /// The last lines of its log.
        log: String,
    },
    /// The process has not reached the expected state in time.
    #[error("{name} was not {state} within {limit:?}; last lines of its log: {log}")]
    Late {
        /// Name of the process.
        name: String,
        /// The expected state.
        state: &'static str,
        /// The time limit.
        limit: Duration,
        /// The last lines of its log.
        log: String,
    },
}

/// A running process. It is killed when this is dropped.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    /// The process stops when this pipe is closed. It is kept here because `Child` would close it
    /// before waiting.
    stdin: Option<ChildStdin>,
    log: PathBuf,
    ready: PathBuf,
    begun: Instant,
    /// Address on which it listens. Empty until it is ready.
    pub address: String,
    /// Time from its start until it was ready.
    pub started_in: Duration,
}

impl Launch {
    /// Starts the process and waits until it is ready.
    pub fn start(&self) -> BoxFuture<'_, Result<Process, ProcessError>> {
        Box::pin(async move {
            let mut process = self.spawn()?;
            process.until_ready().await?;
            Ok(process)
        })
    }

    /// Starts the process without waiting.
    pub fn spawn(&self) -> Result<Process, ProcessError> {
        self.create().map_err(|error| ProcessError::Io {
            name: self.name.clone(),
            error,
        })
    }

    fn create(&self) -> io::Result<Process> {
        std::fs::create_dir_all(&self.logs)?;
        let file = |kind| self.logs.join(format!("{}.{kind}", self.name));
        let (log, ready) = (file("log"), file("ready"));
        std::fs::remove_file(&ready).ok();
        let output = OpenOptions::new().create(true).append(true).open(&log)?;

        let mut command = match &self.wrapper[..] {
            [] => Command::new(&self.binary),
            [program, arguments @ ..] => {
                let mut command = Command::new(program);
                command.args(arguments).arg(&self.binary);
                command
            }
        };
        let mut child = command
            .args(&self.arguments)
            .arg("--ready-file")
            .arg(&ready)
            .current_dir(&self.dir)
            .env_clear()
            .envs(self.variables.iter().cloned())
            .env(shutdown::SUPERVISED, "1")
            .stdin(Stdio::piped())
            .stdout(output.try_clone()?)
            .stderr(output)
            .process_group(0)
            .spawn()?;
        Ok(Process {
            name: self.name.clone(),
            stdin: child.stdin.take(),
            child,
            log,
            ready,
            begun: Instant::now(),
            address: String::new(),
            started_in: Duration::ZERO,
        })
    }
}

impl Process {
    /// Lets a waiting wrapper program (see `Launch::wrapper`) execute `kvfs`, by sending a line to
    /// its standard input.
    pub fn begin(&mut self) -> Result<(), ProcessError> {
        let sent = match &mut self.stdin {
            Some(stdin) => stdin.write_all(b"\n"),
            None => Ok(()),
        };
        sent.map_err(|error| self.failed(error))
    }

    /// Waits until the process is ready.
    pub async fn until_ready(&mut self) -> Result<(), ProcessError> {
        while !self.is_ready()? {
            // waits: for a file that another process writes; `is_ready` has a deadline
            tokio::time::sleep((self.begun.elapsed() / 20).clamp(PAUSES.0, PAUSES.1)).await;
        }
        Ok(())
    }

    /// Returns whether the process is ready. Fails if it has ended or takes too long.
    pub fn is_ready(&mut self) -> Result<bool, ProcessError> {
        if let Ok(address) = std::fs::read_to_string(&self.ready)
            && address.ends_with('\n')
        {
            self.address = address.trim().to_string();
            self.started_in = self.begun.elapsed();
            return Ok(true);
        }
        if let Some(status) = self.status()? {
            return Err(self.ended_with(status));
        }
        if self.begun.elapsed() > READY_WITHIN {
            return Err(self.late("ready", READY_WITHIN));
        }
        Ok(false)
    }

    /// Returns its process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the exit status if the process has ended.
    pub fn status(&mut self) -> Result<Option<ExitStatus>, ProcessError> {
        let status = self.child.try_wait();
        status.map_err(|error| self.failed(error))
    }

    /// Waits until the process has ended.
    pub async fn ended(&mut self) -> Result<ExitStatus, ProcessError> {
        let mut backoff = Backoff::new(PAUSES.0, PAUSES.1);
        loop {
            if let Some(status) = self.status()? {
                return Ok(status);
            }
            // waits: for the end of another process; callers have deadlines
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) -> Result<(), ProcessError> {
        let pid = Pid::from_raw(self.id().cast_signed());
        let sent = pid.map_or(Ok(()), |pid| kill_process(pid, signal));
        sent.map_err(|error| self.failed(error.into()))
    }

    /// Kills the process and waits until it has ended.
    pub async fn kill(&mut self) -> Result<(), ProcessError> {
        self.child.kill().map_err(|error| self.failed(error))?;
        self.ended().await.map(drop)
    }

    /// Interrupts the process and waits until it has ended. Fails if it reports an error, or if it
    /// must be killed.
    pub async fn stop(mut self) -> Result<(), ProcessError> {
        self.end().await
    }

    /// Like [`Self::stop`], for a caller that cannot give up ownership of the process.
    pub async fn end(&mut self) -> Result<(), ProcessError> {
        self.signal(Signal::INT)?;
        match tokio::time::timeout(STOP_WITHIN, self.ended()).await {
            Ok(status) => match status? {
                status if status.success() => Ok(()),
                status => Err(self.ended_with(status)),
            },
            Err(_) => {
                self.kill().await?;
                Err(self.late("stopped", STOP_WITHIN))
            }
        }
    }

    /// Returns the number of its open files and sockets.
    pub fn open_files(&self) -> Result<usize, ProcessError> {
        let files = std::fs::read_dir(format!("/proc/{}/fd", self.id()));
        Ok(files.map_err(|error| self.failed(error))?.count())
    }

    /// Returns a value of `/proc/PID/status` in KiB, such as `VmHWM`, its peak memory.
    pub fn memory_kib(&self, line: &str) -> Result<u64, ProcessError> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.id()));
        let status = status.map_err(|error| self.failed(error))?;
        let mut lines = status.lines();
        let value = lines.find_map(|text| text.strip_prefix(line)?.strip_prefix(':'));
        let kib = value.and_then(|text| text.split_whitespace().next()?.parse().ok());
        kib.ok_or_else(|| self.failed(io::Error::other(format!("its status has no {line}"))))
    }

    /// Returns its log.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    fn last_lines(&self) -> String {
        let log = self.log();
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(5)..].join(" | ")
    }

    fn failed(&self, error: io::Error) -> ProcessError {
        ProcessError::Io {
            name: self.name.clone(),
            error,
        }
    }

    fn ended_with(&self, status: ExitStatus) -> ProcessError {
        ProcessError::Ended {
            name: self.name.clone(),
            status,
            log: self.last_lines(),
        }
    }

    fn late(&self, state: &'static str, limit: Duration) -> ProcessError {
        ProcessError::Late {
            name: self.name.clone(),
            state,
            limit,
            log: self.last_lines(),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // SIGKILL also ends a process that SIGSTOP has paused. It fails only if the process has
        // ended.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
