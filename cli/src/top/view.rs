//! State of the cluster's view: the selection, an open log, a number that is being typed; and the
//! effect of keys on it.
//!
//! Owns: decisions without I/O. [`Action`] is what the terminal and the client have to do.
//! Invariant: a service is scaled by the ID that was selected when its number was asked for, even if
//! the list changes in the meantime.

use std::collections::VecDeque;

use super::{
    keys::Key,
    model::{Cluster, Service, Task},
};

/// Number of events that are kept: more than a large terminal has rows.
const KEPT_EVENTS: usize = 200;
/// Number of log lines that are kept for scrolling back.
const KEPT_LOG_LINES: usize = 2000;
/// Length of a number of replicas; a swarm has fewer than 10^9 tasks.
const MAX_DIGITS: usize = 9;
/// Number of rows that the keys for pages move.
const PAGE: isize = 10;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Pane {
    #[default]
    Services,
    Nodes,
}

/// Selected element of a list that changes: follows its ID, and stays at its position when the element
/// is gone.
#[derive(Debug, Default)]
pub struct Selection {
    id: String,
    index: usize,
}

impl Selection {
    pub fn index(&self) -> usize {
        self.index
    }

    fn follow<'a>(&mut self, ids: impl Iterator<Item = &'a str>) {
        let ids: Vec<&str> = ids.collect();
        let last = ids.len().saturating_sub(1);
        let found = ids.iter().position(|id| *id == self.id);
        self.index = found.unwrap_or(self.index.min(last));
        self.id = ids.get(self.index).copied().unwrap_or_default().to_owned();
    }

    /// Moves; [`Self::follow`] corrects a position behind the end.
    fn step(&mut self, steps: isize) {
        self.index = self.index.saturating_add_signed(steps);
        self.id.clear();
    }
}

/// Number of replicas that the user types.
#[derive(Debug)]
pub struct Scaling {
    service: String,
    pub name: String,
    pub number: String,
}

impl Scaling {
    fn step(&mut self, steps: i64) {
        let number: u64 = self.number.parse().unwrap_or(0);
        self.number = number.saturating_add_signed(steps).to_string();
    }
}

/// Log of a task or service.
#[derive(Debug, Default)]
pub struct Log {
    pub title: String,
    pub lines: VecDeque<String>,
    /// Number of lines below the last one that is shown.
    pub back: usize,
    pub is_closed: bool,
}

impl Log {
    fn scroll(&mut self, steps: isize) {
        let oldest = self.lines.len().saturating_sub(1);
        self.back = self.back.saturating_add_signed(steps).min(oldest);
    }
}

/// Effect of a key outside of the view.
#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    Quit,
    Suspend,
    Redraw,
    Scale {
        service: String,
        name: String,
        replicas: u64,
    },
    OpenLog {
        path: String,
        has_tty: bool,
    },
    CloseLog,
}

#[derive(Debug, Default)]
pub struct View {
    pub cluster: Cluster,
    /// Address of the daemon.
    pub host: String,
    pub focus: Pane,
    pub service: Selection,
    pub node: Selection,
    /// Task of the selected node.
    pub task: Selection,
    pub scaling: Option<Scaling>,
    pub log: Option<Log>,
    pub events: VecDeque<String>,
    /// Result of the last action, shown until the next key.
    pub notice: String,
    /// Reason why the lists are not up to date, or else the swarm's problems.
    pub problem: String,
}

impl View {
    /// Adapts the selection after a change of the lists or of the selection itself.
    pub fn settle(&mut self) {
        let services = self.cluster.services.iter();
        self.service
            .follow(services.map(|service| service.id.as_str()));
        let nodes = self.cluster.nodes.iter();
        self.node.follow(nodes.map(|node| node.id.as_str()));
        let tasks = self.cluster.tasks_on(&self.node.id).iter();
        self.task.follow(tasks.map(|task| task.id.as_str()));
    }

    pub fn selected_service(&self) -> Option<&Service> {
        self.cluster.services.get(self.service.index)
    }

    pub fn selected_task(&self) -> Option<&Task> {
        self.cluster.tasks_on(&self.node.id).get(self.task.index)
    }

    /// Names a task like `service ps`: by its slot, or by its node if the service is global.
    pub fn task_name(&self, task: &Task) -> String {
        let service = self
            .cluster
            .service(&task.service)
            .map_or(task.service.as_str(), |service| &service.name);
        if task.slot > 0 {
            return format!("{service}.{}", task.slot);
        }
        let node = self.cluster.nodes.iter().find(|node| node.id == task.node);
        format!("{service}.{}", node.map_or(&task.node, |node| &node.name))
    }

    pub fn add_event(&mut self, line: String) {
        self.events.push_back(line);
        if self.events.len() > KEPT_EVENTS {
            self.events.pop_front();
        }
    }

    pub fn add_log_line(&mut self, line: String) {
        let Some(log) = &mut self.log else { return };
        log.lines.push_back(line);
        if log.lines.len() > KEPT_LOG_LINES {
            log.lines.pop_front();
        }
        // A reader who has scrolled back keeps the lines that are shown.
        if log.back > 0 {
            log.scroll(1);
        }
    }

    pub fn end_log(&mut self) {
        if let Some(log) = &mut self.log {
            log.is_closed = true;
        }
    }

    pub fn press(&mut self, key: Key) -> Option<Action> {
        self.notice.clear();
        match key {
            Key::Interrupt => Some(Action::Quit),
            Key::Suspend => Some(Action::Suspend),
            Key::Redraw => Some(Action::Redraw),
            _ if self.scaling.is_some() => self.press_in_scaling(key),
            _ if self.log.is_some() => self.press_in_log(key),
            _ => self.press_in_lists(key),
        }
    }

    fn press_in_scaling(&mut self, key: Key) -> Option<Action> {
        let scaling = self.scaling.as_mut()?;
        match key {
            Key::Char(digit @ '0'..='9') if scaling.number.len() < MAX_DIGITS => {
                scaling.number.push(digit);
            }
            Key::Backspace => {
                scaling.number.pop();
            }
            Key::Char('+' | '=') | Key::Up => scaling.step(1),
            Key::Char('-') | Key::Down => scaling.step(-1),
            Key::Char('q') | Key::Escape => self.scaling = None,
            Key::Enter => {
                let replicas = scaling.number.parse::<u64>().ok()?;
                let Scaling { service, name, .. } = self.scaling.take()?;
                return Some(Action::Scale {
                    service,
                    name,
                    replicas,
                });
            }
            _ => {}
        }
        None
    }

    fn press_in_log(&mut self, key: Key) -> Option<Action> {
        let log = self.log.as_mut()?;
        match key {
            Key::Up | Key::Char('k') => log.scroll(1),
            Key::Down | Key::Char('j') => log.scroll(-1),
            Key::PageUp => log.scroll(PAGE),
            Key::PageDown | Key::Char(' ') => log.scroll(-PAGE),
            Key::Home => log.scroll(isize::MAX),
            Key::End => log.scroll(isize::MIN),
            Key::Escape | Key::Left | Key::Char('q') => {
                self.log = None;
                return Some(Action::CloseLog);
            }
            _ => {}
        }
        None
    }

    fn press_in_lists(&mut self, key: Key) -> Option<Action> {
        match key {
            Key::Char('q') => return Some(Action::Quit),
            Key::Tab => {
                self.focus = match self.focus {
                    Pane::Services => Pane::Nodes,
                    Pane::Nodes => Pane::Services,
                };
            }
            Key::Up | Key::Char('k') => self.step(-1),
            Key::Down | Key::Char('j') => self.step(1),
            Key::PageUp => self.step(-PAGE),
            Key::PageDown => self.step(PAGE),
            Key::Home => self.step(isize::MIN),
            Key::End => self.step(isize::MAX),
            Key::Left if self.focus == Pane::Nodes => self.task.step(-1),
            Key::Right if self.focus == Pane::Nodes => self.task.step(1),
            Key::Char('+' | '=') => self.ask_replicas(Some(1)),
            Key::Char('-') => self.ask_replicas(Some(-1)),
            Key::Char('s') => self.ask_replicas(None),
            Key::Char('l') | Key::Enter => return self.open_log(),
            _ => {}
        }
        self.settle();
        None
    }

    fn step(&mut self, steps: isize) {
        match self.focus {
            Pane::Services => self.service.step(steps),
            Pane::Nodes => self.node.step(steps),
        }
    }

    /// Asks for a number of replicas; with `steps`, one that differs from the current number is
    /// proposed.
    fn ask_replicas(&mut self, steps: Option<i64>) {
        let Some(service) = self.selected_service() else {
            return;
        };
        let Some(replicas) = service.replicas else {
            self.notice = format!("{} has no number of replicas: it is global", service.name);
            return;
        };
        let proposed = steps.map(|steps| replicas.saturating_add_signed(steps).to_string());
        self.scaling = Some(Scaling {
            service: service.id.clone(),
            name: service.name.clone(),
            number: proposed.unwrap_or_default(),
        });
    }

    fn open_log(&mut self) -> Option<Action> {
        let (title, path, has_tty) = match self.focus {
            Pane::Services => {
                let service = self.selected_service()?;
                let path = format!("/services/{}/logs", service.id);
                (service.name.clone(), path, service.has_tty)
            }
            Pane::Nodes => {
                let task = self.selected_task()?;
                let service = self.cluster.service(&task.service);
                let path = format!("/tasks/{}/logs", task.id);
                let has_tty = service.is_some_and(|service| service.has_tty);
                (self.task_name(task), path, has_tty)
            }
        };
        self.log = Some(Log {
            title,
            ..Log::default()
        });
        Some(Action::OpenLog { path, has_tty })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(id: &str, replicas: Option<u64>) -> Service {
        Service {
            id: id.into(),
            name: format!("name-{id}"),
            replicas,
            ..Service::default()
        }
    }

    fn view(services: Vec<Service>) -> View {
        let mut view = View::default();
        view.cluster.services = services;
        view.settle();
        view
    }

    #[test]
    fn scales_the_service_that_was_selected() {
        let mut view = view(vec![service("b", Some(3))]);
        assert_eq!(view.press(Key::Char('+')), None);
        assert_eq!(view.press(Key::Char('+')), None);
        // Another service takes its place before the number is confirmed.
        view.cluster.services.insert(0, service("a", Some(1)));
        view.settle();
        assert_eq!(view.service.index(), 1);
        let action = Action::Scale {
            service: "b".into(),
            name: "name-b".into(),
            replicas: 5,
        };
        assert_eq!(view.press(Key::Enter), Some(action));
        assert!(view.scaling.is_none());
    }

    #[test]
    fn typed_numbers_can_be_corrected_and_cancelled() {
        let mut view = view(vec![service("a", Some(3))]);
        for key in [Key::Char('s'), Key::Enter, Key::Char('1'), Key::Char('2')] {
            assert_eq!(view.press(key), None);
        }
        view.press(Key::Backspace);
        view.press(Key::Char('x'));
        assert_eq!(view.scaling.as_ref().unwrap().number, "1");
        assert_eq!(view.press(Key::Escape), None);
        assert!(view.scaling.is_none());
        for _ in 0..99 {
            view.press(Key::Char('s'));
            view.press(Key::Char('9'));
        }
        assert_eq!(view.scaling.as_ref().unwrap().number.len(), MAX_DIGITS);
    }

    #[test]
    fn global_services_are_not_scaled() {
        let mut view = view(vec![service("a", None)]);
        assert_eq!(view.press(Key::Char('-')), None);
        assert!(view.scaling.is_none() && view.notice.contains("it is global"));
    }

    #[test]
    fn selection_stays_when_its_element_is_gone() {
        let mut view = view(vec![service("a", None), service("b", None)]);
        view.press(Key::End);
        assert_eq!(view.service.index(), 1);
        view.cluster.services.pop();
        view.settle();
        assert_eq!(view.selected_service().unwrap().id, "a");
        view.cluster.services.clear();
        view.settle();
        assert_eq!(view.press(Key::Char('l')), None);
    }

    #[test]
    fn logs_scroll_and_close() {
        let mut view = view(vec![service("a", None)]);
        let opened = view.press(Key::Enter);
        assert!(matches!(opened, Some(Action::OpenLog { path, .. }) if path == "/services/a/logs"));
        for number in 0..KEPT_LOG_LINES + 5 {
            view.add_log_line(number.to_string());
        }
        view.press(Key::Up);
        view.add_log_line("later".into());
        let log = view.log.as_ref().unwrap();
        assert_eq!((log.lines.len(), log.back), (KEPT_LOG_LINES, 2));
        view.press(Key::Home);
        assert_eq!(view.log.as_ref().unwrap().back, KEPT_LOG_LINES - 1);
        assert_eq!(view.press(Key::Char('q')), Some(Action::CloseLog));
        assert_eq!(view.press(Key::Char('q')), Some(Action::Quit));
    }
}
