//! Requests that keep the cluster's view up to date: its lists, the events, and the lines of a log.
//!
//! Invariant: one list is requested at a time, and tasks only of the nodes on the screen, so the cost
//! does not grow with the number of tasks. Events of services, nodes and the daemon's own containers
//! start a refresh; tasks of other nodes have no events, so the lists are also read periodically.

use crate::format::text::without_colours;
use std::{cell::Cell, rc::Rc, time::Duration};

use ::time::OffsetDateTime;
use http::Method;
use tokio::{
    sync::{Notify, mpsc, watch},
    time::sleep,
};
use tokio_util::task::AbortOnDropHandle;
use wsw_api::problem::Kind;
use wsw_engine_types::diagnosis::ProblemList;
use wsw_engine_types::system::Event;

use super::model::{self, Node, Service, Task, event_line};
use crate::{
    client::{Client, filters},
    errors::Error,
    stream::Reader,
};

/// Least time between two refreshes: a burst of events causes one.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(200);
/// Time until the next refresh while tasks start or services are updated.
const BUSY_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Time until the next refresh of a settled cluster, in which a task of another node may fail.
const IDLE_REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Age of the oldest events that are shown at the start.
const HISTORY_WINDOW: Duration = Duration::from_secs(600);
const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// Time before the next attempt to read events, of a daemon that restarts for example.
const RECONNECT_DELAY: Duration = Duration::from_secs(2);
/// Number of earlier log lines of each task: a service may have thousands of tasks.
const EARLIER_LINES: usize = 200;
/// Number of log lines that wait to be shown; the daemon waits then.
const WAITING_LINES: usize = 256;
/// Longest part of a log that is taken for one line.
const LONGEST_LINE: usize = 64 << 10;

/// News for the view.
pub enum News {
    Lists(Lists),
    /// The lists cannot be read; the text says why.
    Problem(String),
    Event(String),
    /// Result of an action.
    Notice(String),
}

/// Lists of the cluster; `None` if they have not changed or cannot be read now.
pub struct Lists {
    pub nodes: Option<Vec<Node>>,
    pub services: Vec<Service>,
    pub tasks: Option<Vec<Task>>,
    /// The swarm's problems in one line; empty without any.
    pub problems: String,
}

/// Reasons to refresh before the period is over.
#[derive(Default)]
pub struct Due {
    anything: Notify,
    nodes: Cell<bool>,
}

impl Due {
    /// Requests all lists. The nodes are read only after their events, because their list is long.
    pub fn everything(&self) {
        self.nodes.set(true);
        self.anything.notify_one();
    }
}

/// Reader of the lists.
pub struct Refresher {
    pub client: Rc<Client>,
    pub due: Rc<Due>,
    /// IDs of the nodes on the screen.
    pub shown: watch::Receiver<Vec<String>>,
}

impl Refresher {
    pub async fn read(&mut self) -> Result<Lists, Error> {
        let nodes = if self.due.nodes.replace(false) {
            let list: Vec<_> = self.client.get("/nodes", &[]).await?;
            Some(model::nodes(&list))
        } else {
            None
        };
        let status = [("status", "true".to_owned())];
        let services: Vec<_> = self.client.get("/services", &status).await?;
        Ok(Lists {
            nodes,
            services: model::services(&services),
            tasks: self.tasks().await?,
            problems: self.problems().await?,
        })
    }

    /// Names the first serious problem, and counts all.
    async fn problems(&self) -> Result<String, Error> {
        let list: ProblemList = match self.client.get("/wsw/problems", &[]).await {
            // An earlier version.
            Err(error) if error.is_not_found() => ProblemList::default(),
            list => list?,
        };
        let all = list
            .problems
            .iter()
            .filter(|it| it.kind != Kind::Starting.as_str());
        let first = all.clone().min_by_key(|it| it.is_mild);
        let first = first.map(|it| it.summary.clone()).unwrap_or_default();
        Ok(match all.count() as u64 + list.more {
            0 | 1 => first,
            count => format!("{first}, and {} more (wsw alert ls)", count - 1),
        })
    }

    async fn tasks(&mut self) -> Result<Option<Vec<Task>>, Error> {
        let shown = self.shown.borrow_and_update().clone();
        if shown.is_empty() {
            return Ok(None);
        }
        let pairs = shown.iter().map(|id| ("node", id.as_str()));
        let query = [("filters", filters(pairs))];
        match self.client.get::<Vec<_>>("/tasks", &query).await {
            Ok(list) => Ok(Some(model::tasks(&list))),
            // One of the nodes has been removed.
            Err(error) if error.is_not_found() => {
                self.due.everything();
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Refreshes until the view is closed.
    pub async fn run(mut self, news: mpsc::Sender<News>) {
        loop {
            let (found, period) = match self.read().await {
                Ok(lists) => {
                    let is_settled = lists.services.iter().all(|service| service.is_settled);
                    let period = if is_settled {
                        IDLE_REFRESH_INTERVAL
                    } else {
                        BUSY_REFRESH_INTERVAL
                    };
                    (News::Lists(lists), period)
                }
                Err(error) => {
                    // The nodes may have been read before the error.
                    self.due.nodes.set(true);
                    (News::Problem(error.to_string()), BUSY_REFRESH_INTERVAL)
                }
            };
            if news.send(found).await.is_err() {
                return;
            }
            sleep(MIN_REFRESH_INTERVAL).await;
            tokio::select! {
                () = self.due.anything.notified() => {}
                changed = self.shown.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                () = sleep(period) => {}
            }
        }
    }
}

/// Reads events until the view is closed. Connects again if the daemon closes the stream, and goes
/// on behind the last event.
pub async fn follow_events(client: Rc<Client>, due: Rc<Due>, news: mpsc::Sender<News>) {
    let mut since = (OffsetDateTime::now_utc() - HISTORY_WINDOW).unix_timestamp_nanos();
    while !news.is_closed() {
        // The refresher, which asks the same daemon, reports what is wrong with it.
        let _ = read_events(&client, &due, &news, &mut since).await;
        sleep(RECONNECT_DELAY).await;
    }
}

async fn read_events(
    client: &Client,
    due: &Due,
    news: &mpsc::Sender<News>,
    since: &mut i128,
) -> Result<(), Error> {
    let (seconds, nanos) = (*since / NANOS_PER_SECOND, *since % NANOS_PER_SECOND);
    let query = [("since", format!("{seconds}.{nanos:09}"))];
    let answer = client.stream(Method::GET, "/events", &query, None).await?;
    // Changes before this moment were not reported.
    due.everything();
    let mut events = Reader::new(answer.into_body());
    while let Some(event) = events.message::<Event>().await? {
        let time = event.time_nanos();
        *since = (*since).max(i128::from(time) + 1);
        match event.kind() {
            "node" => due.everything(),
            "service" | "container" => due.anything.notify_one(),
            _ => {}
        }
        if let Some(line) = event_line(&event)
            && news.send(News::Event(line)).await.is_err()
        {
            return Ok(());
        }
    }
    Ok(())
}

/// Lines of a log, read in the background. Dropping it closes the connection.
pub struct LogStream {
    lines: mpsc::Receiver<String>,
    _reader: AbortOnDropHandle<()>,
}

impl LogStream {
    pub fn open(client: Rc<Client>, path: String, has_tty: bool) -> Self {
        let (send, lines) = mpsc::channel(WAITING_LINES);
        let reader = tokio::task::spawn_local(async move {
            if let Err(error) = read_log(&client, &path, has_tty, &send).await {
                let _ = send.send(error.to_string()).await;
            }
        });
        Self {
            lines,
            _reader: AbortOnDropHandle::new(reader),
        }
    }

    /// Returns the next line; `None` at the end. Without a log it waits forever.
    pub async fn next(log: &mut Option<Self>) -> Option<String> {
        match log {
            Some(log) => log.lines.recv().await,
            None => std::future::pending().await,
        }
    }
}

async fn read_log(
    client: &Client,
    path: &str,
    has_tty: bool,
    lines: &mpsc::Sender<String>,
) -> Result<(), Error> {
    let on = || "1".to_owned();
    let query = [
        ("stdout", on()),
        ("stderr", on()),
        ("follow", on()),
        ("tail", EARLIER_LINES.to_string()),
    ];
    let answer = client.stream(Method::GET, path, &query, None).await?;
    let mut stream = Reader::new(answer.into_body());
    let mut rest = Vec::new();
    loop {
        let chunk = if has_tty {
            stream.chunk().await?
        } else {
            stream.frame().await?.map(|(_, frame)| frame)
        };
        let Some(chunk) = chunk else { break };
        rest.extend_from_slice(&chunk);
        for line in complete_lines(&mut rest) {
            if lines.send(line).await.is_err() {
                return Ok(());
            }
        }
    }
    if !rest.is_empty() {
        let _ = lines.send(decode(&rest)).await;
    }
    Ok(())
}

/// Removes the complete lines from `bytes` and returns them. A part that is too long for a line is
/// one, too.
fn complete_lines(bytes: &mut Vec<u8>) -> Vec<String> {
    let end = match bytes.iter().rposition(|byte| *byte == b'\n') {
        Some(end) => end + 1,
        None if bytes.len() > LONGEST_LINE => bytes.len(),
        None => return Vec::new(),
    };
    let complete: Vec<u8> = bytes.drain(..end).collect();
    let complete = complete.strip_suffix(b"\n").unwrap_or(&complete);
    complete.split(|byte| *byte == b'\n').map(decode).collect()
}

fn decode(line: &[u8]) -> String {
    let text = String::from_utf8_lossy(line);
    without_colours(text.trim_end_matches('\r'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_a_stream_into_lines() {
        let mut bytes = b"one\r\n\n\x1b[31mtwo\x1b[0m\nthr".to_vec();
        assert_eq!(complete_lines(&mut bytes), ["one", "", "two"]);
        assert!(complete_lines(&mut bytes).is_empty());
        bytes.extend_from_slice(b"ee\n");
        assert_eq!(complete_lines(&mut bytes), ["three"]);
        assert!(bytes.is_empty());
        bytes = vec![b'x'; LONGEST_LINE + 1];
        assert_eq!(complete_lines(&mut bytes).len(), 1);
    }
}
