//! Client programs: run to completion with a time limit, or followed line by line.

use super::wait::{WAIT_TIMEOUT, limit};
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// Result of a completed program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    pub shown: String,
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl Run {
    /// Standard output of a program that must have succeeded.
    #[track_caller]
    pub fn ok(self) -> String {
        assert!(self.code == 0, "{self}");
        self.out
    }

    /// Standard error and output of a program that must have failed without a panic.
    #[track_caller]
    pub fn failed(self) -> String {
        assert!(self.code != 0, "this should have failed:\n{self}");
        assert!(!self.err.contains("panicked at"), "{self}");
        format!("{}{}", self.err, self.out)
    }
}

impl std::fmt::Display for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "$ {}\nexit code {}\n--- stdout\n{}--- stderr\n{}",
            self.shown, self.code, self.out, self.err
        )
    }
}

/// Arguments of a command line; a template such as `{{json .x}}` is part of one argument.
pub fn words_of(typed: &str) -> Vec<String> {
    let is_open = |word: &str| word.matches("{{").count() > word.matches("}}").count();
    let mut words: Vec<String> = Vec::new();
    for word in typed.split(' ') {
        match words.last_mut() {
            Some(last) if is_open(last) => {
                last.push(' ');
                last.push_str(word);
            }
            _ => words.push(word.to_owned()),
        }
    }
    words
}

/// Runs a program to completion. Kills it and panics if that takes longer than [`limit`].
#[track_caller]
pub fn run(command: &mut Command) -> Run {
    let limit = limit();
    let run = run_for(command, limit);
    assert!(run.code != -1, "did not end within {limit:?}:\n{run}");
    run
}

/// Runs a program for at most this time. The exit code of one that had to be killed is -1.
pub fn run_for(command: &mut Command, limit: Duration) -> Run {
    let shown = shown(command);
    let mut child = spawn(command, &shown);
    let out = drain(child.stdout.take());
    let err = drain(child.stderr.take());
    let status = wait(&mut child, limit);
    if status.is_none() {
        let _ = child.kill();
        let _ = child.wait();
    }
    Run {
        shown,
        code: status.map_or(-1, code),
        out: out.join().expect("the reader ends"),
        err: err.join().expect("the reader ends"),
    }
}

/// Runs a program with this standard input and returns its output and exit code.
pub fn run_with_input(command: &mut Command, input: &[u8]) -> (Vec<u8>, i32) {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the client starts");
    let (mut stdin, input) = (child.stdin.take().expect("it is piped"), input.to_vec());
    let writer = std::thread::spawn(move || drop(stdin.write_all(&input)));
    let mut out = Vec::new();
    child
        .stdout
        .take()
        .expect("it is piped")
        .read_to_end(&mut out)
        .expect("it is a pipe");
    writer.join().expect("the writer ends");
    (
        out,
        child
            .wait()
            .expect("it is a child process")
            .code()
            .unwrap_or(-1),
    )
}

fn spawn(command: &mut Command, shown: &str) -> Child {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("{shown}: {error}"))
}

fn shown(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words
        .map(|word| word.to_string_lossy().into_owned())
        .collect::<Vec<_>>()
        .join(" ")
}

fn code(status: ExitStatus) -> i32 {
    use std::os::unix::process::ExitStatusExt;
    status
        .code()
        .unwrap_or_else(|| 128 + status.signal().unwrap_or(0))
}

/// Waits until a child process exits, for at most `limit`.
pub fn wait(child: &mut Child, limit: Duration) -> Option<ExitStatus> {
    let start = Instant::now();
    while start.elapsed() < limit {
        if let Some(status) = child.try_wait().expect("it is a child process") {
            return Some(status);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    None
}

fn drain(stream: Option<impl Read + Send + 'static>) -> std::thread::JoinHandle<String> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut stream) = stream {
            let _ = stream.read_to_end(&mut bytes);
        }
        String::from_utf8_lossy(&bytes).into_owned()
    })
}

/// Program with continuous output (`logs -f`, `events`), killed on drop.
pub struct Follow {
    child: Child,
    lines: Receiver<String>,
}

impl Follow {
    /// Starts the program. Lines of standard output and standard error arrive in one sequence.
    pub fn start(command: &mut Command) -> Self {
        let shown = shown(command);
        let mut child = spawn(command, &shown);
        let (send, lines) = channel();
        let streams: [Box<dyn Read + Send>; 2] = [
            Box::new(child.stdout.take().expect("it is piped")),
            Box::new(child.stderr.take().expect("it is piped")),
        ];
        for stream in streams {
            let send = send.clone();
            std::thread::spawn(move || {
                BufReader::new(stream)
                    .lines()
                    .map_while(Result::ok)
                    .try_for_each(|line| send.send(line))
            });
        }
        Self { child, lines }
    }

    /// Next line that `wanted` accepts. Panics if none arrives within [`WAIT_TIMEOUT`].
    #[track_caller]
    pub fn line(&self, what: &str, wanted: impl Fn(&str) -> bool) -> String {
        let start = Instant::now();
        let mut seen = Vec::new();
        loop {
            match self
                .lines
                .recv_timeout(WAIT_TIMEOUT.saturating_sub(start.elapsed()))
            {
                Ok(line) if wanted(&line) => return line,
                Ok(line) => seen.push(line),
                Err(RecvTimeoutError::Timeout) => {
                    panic!("waited {WAIT_TIMEOUT:?} for {what}; lines: {seen:#?}")
                }
                Err(RecvTimeoutError::Disconnected) => {
                    panic!("the program ended before {what}; lines: {seen:#?}")
                }
            }
        }
    }
}

impl Follow {
    /// ID of the process.
    pub fn pid(&self) -> i32 {
        self.child.id() as i32
    }

    /// Next line, if one has arrived.
    pub fn next_line(&self) -> Option<String> {
        self.lines.try_recv().ok()
    }

    /// Waits until the program exits by itself and returns its exit code.
    #[track_caller]
    pub fn end(mut self) -> i32 {
        wait(&mut self.child, WAIT_TIMEOUT)
            .map(code)
            .unwrap_or_else(|| panic!("did not end within {WAIT_TIMEOUT:?}"))
    }
}

impl Drop for Follow {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
