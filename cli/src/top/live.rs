//! The loop of the cluster's view: keys, signals, news from the daemon, and drawing.
//!
//! Invariant: the terminal belongs to [`Screen`], which restores it however the loop exits. Errors of
//! the first requests are those of the command, and appear before the screen is taken.

use std::{rc::Rc, time::Duration};

use tokio::{
    sync::{mpsc, watch},
    task::{LocalSet, spawn_local},
    time::{MissedTickBehavior, interval},
};
use wsw_api::exec::Size;

use super::{
    keys, layout,
    refresh::{Due, Lists, LogStream, News, Refresher, follow_events},
    screen::Screen,
    view::{Action, View},
};
use crate::{
    Session,
    errors::Error,
    output,
    platform::{self, Continuations, WindowChanges},
    service::scale,
    terminal,
};

/// Least time between two drawings: a log may have thousands of lines a second.
const REDRAW_INTERVAL: Duration = Duration::from_millis(50);
/// Number of news that wait to be shown; the daemon's events wait then.
const WAITING_NEWS: usize = 64;
/// Size of a terminal that does not report one.
const DEFAULT_SIZE: Size = Size {
    height: 24,
    width: 80,
};
/// Exit code of a process that a signal kills, without the signal's number.
const SIGNAL_CODE: u8 = 128;

/// Shows the cluster until the user quits.
pub async fn run(session: Session) -> Result<(), Error> {
    let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    if is_dumb || !terminal::stdin_is_terminal() || !output::stdout_is_terminal() {
        return Err(Error::plain(
            "the view of the swarm needs a terminal; to list the processes of a container, name it: wsw top CONTAINER",
        ));
    }
    LocalSet::new().run_until(follow(session)).await
}

async fn follow(session: Session) -> Result<(), Error> {
    let due = Rc::new(Due::default());
    due.everything();
    let (shown, shown_nodes) = watch::channel(Vec::new());
    let (send, mut news) = mpsc::channel(WAITING_NEWS);
    let mut refresher = Refresher {
        client: session.client.clone(),
        due: due.clone(),
        shown: shown_nodes,
    };
    let mut view = View {
        host: session.host.clone(),
        ..View::default()
    };
    take_lists(&mut view, refresher.read().await?);
    shown.send_replace(layout::shown_nodes(&view, size()));
    spawn_local(refresher.run(send.clone()));
    spawn_local(follow_events(session.client.clone(), due, send.clone()));

    let mut signals = platform::forwarded_signals()?;
    let mut sizes = WindowChanges::new()?;
    let mut continuations = Continuations::new()?;
    let mut screen = Screen::open()?;
    let mut input = terminal::read_stdin();
    let mut log: Option<LogStream> = None;
    let mut frames = interval(REDRAW_INTERVAL);
    frames.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut is_drawn = false;
    loop {
        tokio::select! {
            _ = frames.tick(), if !is_drawn => {
                let size = size();
                screen.show(&layout::draw(&view, size))?;
                let nodes = layout::shown_nodes(&view, size);
                shown.send_if_modified(|old| {
                    let is_changed = *old != nodes;
                    *old = nodes;
                    is_changed
                });
                is_drawn = true;
                continue;
            }
            Some(found) = news.recv() => {
                if matches!(found, News::Problem(_)) {
                    // `ssh` writes its own errors to the terminal.
                    screen.clear()?;
                }
                take(&mut view, found);
            }
            line = LogStream::next(&mut log) => match line {
                Some(line) => view.add_log_line(line),
                None => {
                    log = None;
                    view.end_log();
                }
            },
            Some(()) = sizes.next() => screen.clear()?,
            Some(()) = continuations.next() => screen.reopen()?,
            Some(signal) = signals.recv() => return Err(Error::Silent(exit_code(signal))),
            typed = input.recv() => {
                // Without input nobody can quit the view.
                let Some(typed) = typed else { return Ok(()) };
                for key in keys::read(&typed) {
                    match view.press(key) {
                        None => {}
                        Some(Action::Quit) => return Ok(()),
                        Some(Action::Redraw) => screen.clear()?,
                        Some(Action::Suspend) => {
                            drop(screen);
                            platform::suspend()?;
                            screen = Screen::open()?;
                        }
                        Some(Action::Scale { service, name, replicas }) => {
                            let scaling = scale_service(session.clone(), service, name, replicas);
                            let send = send.clone();
                            spawn_local(async move { send.send(scaling.await).await });
                        }
                        Some(Action::OpenLog { path, has_tty }) => {
                            log = Some(LogStream::open(session.client.clone(), path, has_tty));
                        }
                        Some(Action::CloseLog) => log = None,
                    }
                }
            }
        }
        is_drawn = false;
    }
}

fn size() -> Size {
    terminal::size().unwrap_or(DEFAULT_SIZE)
}

fn take(view: &mut View, news: News) {
    match news {
        News::Lists(lists) => take_lists(view, lists),
        News::Problem(text) => view.problem = text,
        News::Event(line) => view.add_event(line),
        News::Notice(text) => view.notice = text,
    }
}

fn take_lists(view: &mut View, lists: Lists) {
    view.problem = lists.problems;
    if let Some(nodes) = lists.nodes {
        view.cluster.nodes = nodes;
    }
    view.cluster.services = lists.services;
    if let Some(tasks) = lists.tasks {
        view.cluster.set_tasks(tasks);
    }
    view.settle();
}

async fn scale_service(session: Session, id: String, name: String, replicas: u64) -> News {
    // Warnings concern the image, which does not change.
    match scale::set_replicas(&session, &id, replicas).await {
        Ok(_) => News::Notice(format!("{name} scaled to {replicas}")),
        Err(error) => News::Notice(format!("{name}: {error}")),
    }
}

fn exit_code(signal: &str) -> u8 {
    let number = match signal {
        "SIGHUP" => 1,
        "SIGINT" => 2,
        "SIGQUIT" => 3,
        _ => 15,
    };
    SIGNAL_CODE + number
}
