//! A receiver of alerts on loopback, and the problems that a manager lists.

use super::gateway::store;
use super::{Node, Run, Setup, until};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Instant;

/// Makes the daemon's two minutes a second.
pub fn hurried(mut setup: Setup) -> Setup {
    setup.env.push(("WSW_ALERT_SPEED".into(), "120".into()));
    setup
}

#[derive(Debug, Clone)]
pub struct Received {
    pub at: Instant,
    /// Request line and headers, in lower case.
    pub head: String,
    pub body: String,
}

#[derive(Default)]
struct State {
    received: BTreeMap<String, Vec<Received>>,
    /// Status and headers by path; an empty text for no answer at all.
    answers: BTreeMap<String, &'static str>,
    hanging: Vec<TcpStream>,
}

pub struct Inbox {
    addr: SocketAddr,
    state: Arc<Mutex<State>>,
}

fn serve(stream: TcpStream, state: &Mutex<State>) -> Option<()> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        reader.read_line(&mut head).ok().filter(|read| *read > 0)?;
    }
    let head = head.to_lowercase();
    let length = head
        .lines()
        .find_map(|it| it.strip_prefix("content-length: "));
    let mut body = vec![0; length.unwrap_or("0").parse().ok()?];
    reader.read_exact(&mut body).ok()?;
    let path = head.split(['/', ' ']).nth(2)?.to_owned();
    let (at, body, mut state) = (Instant::now(), String::from_utf8(body).ok()?, state.lock());
    let answer = state.answers.get(&path).copied().unwrap_or("200 OK");
    state
        .received
        .entry(path)
        .or_default()
        .push(Received { at, head, body });
    let mut stream = reader.into_inner();
    match answer {
        "" => state.hanging.push(stream),
        _ => write!(stream, "HTTP/1.1 {answer}\r\ncontent-length: 0\r\n\r\n").ok()?,
    }
    Some(())
}

impl Inbox {
    /// Listens in the network of this thread.
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
        let (addr, state) = (
            listener.local_addr().expect("it is bound"),
            Arc::<Mutex<State>>::default(),
        );
        let shared = Arc::downgrade(&state);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let Some(state) = shared.upgrade() else {
                    return;
                };
                std::thread::spawn(move || serve(stream, &state));
            }
        });
        Self { addr, state }
    }

    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Stores an address with a token as a secret, whose name is its path.
    pub fn address(&self, manager: &Node, name: &str) {
        let url = format!("http://{}/{name}/sesame\n", self.addr);
        store(manager, "secret", name, &url);
    }

    /// Makes it the webhook `all`, and the only receiver.
    pub fn subscribe(&self, manager: &Node) {
        self.address(manager, "all");
        let config = "receivers: {all: {format: webhook, secret: all}}";
        store(manager, "config", "wsw-alerts", config);
    }

    pub fn answer(&self, name: &str, status: &'static str) {
        let mut state = self.state.lock();
        state.answers.insert(name.to_owned(), status);
        state.hanging.clear();
    }

    pub fn clear(&self) {
        self.state.lock().received.clear();
    }

    pub fn received(&self, name: &str) -> Vec<Received> {
        self.state
            .lock()
            .received
            .get(name)
            .cloned()
            .unwrap_or_default()
    }

    /// Waits for a message with these words.
    #[track_caller]
    pub fn wait(&self, name: &str, words: &str) -> Received {
        until(words, || {
            let all = self.received(name);
            let found = all.iter().find(|it| it.body.contains(words));
            found.cloned().ok_or_else(|| format!("{all:#?}"))
        })
    }

    /// Waits until the last message to `all` about a listed problem has this status and its words.
    #[track_caller]
    pub fn wait_status(&self, problem: &Value, status: &str) {
        let words = problem["Summary"].as_str().filter(|_| status == "open");
        until(&format!("{status}: {}", problem["Summary"]), || {
            let bodies = self.received("all").into_iter().map(|it| it.body);
            let messages: Vec<Value> = bodies.flat_map(|it| serde_json::from_str(&it)).collect();
            let mut alerts = messages
                .iter()
                .flat_map(|it| it["alerts"].as_array())
                .flatten();
            let last = alerts
                .rfind(|it| (&it["object"], &it["name"]) == (&problem["Object"], &problem["Name"]));
            let has_words = |it: &Value| {
                it["summary"]
                    .to_string()
                    .contains(words.unwrap_or_default())
            };
            match last {
                Some(it) if it["status"] == status && has_words(it) => Ok(()),
                _ => Err(format!("{last:?}")),
            }
        });
    }

    /// Follows a problem from its message to its end. `repair` comes before its command, and `values`
    /// replace the command's words in capitals.
    #[track_caller]
    pub fn follow(
        &self,
        manager: &Node,
        problem: &Value,
        repair: impl FnOnce(),
        values: &[(&str, &str)],
    ) {
        self.wait_status(problem, "open");
        repair();
        manager.fix(problem, values).ok();
        self.wait_status(problem, "resolved");
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        // Ends the thread that accepts.
        self.state = Arc::default();
        let _ = TcpStream::connect(self.addr);
    }
}

impl Node {
    pub fn problems(&self) -> Vec<Value> {
        let list: Value =
            serde_json::from_str(&self.api("GET", "/wsw/problems", &[]).body).unwrap_or_default();
        list["Problems"].as_array().cloned().unwrap_or_default()
    }

    /// Waits until a problem of this kind is listed for the name; for any, if that is empty.
    #[track_caller]
    pub fn problem(&self, name: &str, kind: &str) -> Value {
        until(&format!("{name}: {kind}"), || {
            let all = self.problems();
            let found = all
                .iter()
                .find(|it| it["Kind"] == kind && (name.is_empty() || it["Name"] == name));
            found.cloned().ok_or_else(|| format!("{all:#?}"))
        })
    }

    /// Runs the command of a problem.
    pub fn fix(&self, problem: &Value, values: &[(&str, &str)]) -> Run {
        let command = problem["Fix"]
            .as_str()
            .and_then(|it| it.strip_prefix("wsw "));
        let command = command.expect("it has a command").to_owned();
        // Nobody answers a question, and the test waits by itself.
        let options = [
            ("service update ", "service update -d "),
            ("service rollback ", "service rollback -d "),
            ("volume claim ", "volume claim -f "),
            ("volume promote ", "volume promote -f "),
            ("volume restore ", "volume restore -f "),
            ("system prune", "system prune -f"),
        ];
        let all = options.iter().chain(values);
        self.line(&all.fold(command, |command, (word, value)| {
            command.replace(word, value)
        }))
    }
}
