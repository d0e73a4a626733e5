//! Layout of the cluster's view: which nodes, services and lines are on the screen, and their text.
//!
//! Owns: the sizes of the parts. The work depends on the size of the screen, not on that of the
//! cluster. Never: changes the view or writes to the terminal.

use crate::format::text;
use std::{collections::BTreeMap, ops::Range};

use wsw_api::exec::Size;

use super::{
    line::{Line, Style},
    model::{Node, Phase, Service, Task},
    view::{Log, Pane, View},
};

/// Rows of the header and the footer.
const FRAME_ROWS: usize = 2;
/// Least number of rows for more than one list.
const ROWS_FOR_BOTH: usize = 6;
/// Least number of rows for the events, too.
const ROWS_FOR_EVENTS: usize = 16;
/// Least height of a list that has a title.
const ROWS_FOR_TITLE: usize = 3;
/// Least width of a list with more than names and cells.
const WIDE: usize = 50;
const MARK_WIDTH: usize = 2;
/// Width of a service's letter and the space behind it.
const LETTER_WIDTH: usize = 2;
const COUNT_WIDTH: usize = 12;
const NOTE_WIDTH: usize = 8;
const TASKS_WIDTH: usize = 6;
const NAME_WIDTHS: Range<usize> = 8..25;

const RED: Style = Style::coloured(31);
const YELLOW: Style = Style::coloured(33);
/// Colours of services. Red and yellow are left out, because they mean states.
const COLOURS: [u8; 6] = [32, 36, 35, 34, 92, 95];
const LETTERS: usize = 26;

const LEGEND: &str = "a-z running  A-Z updated  + starting  - stopping  ! failed";

/// Heights of the lists, with their titles; 0 hides one.
struct Heights {
    services: usize,
    nodes: usize,
    events: usize,
}

impl Heights {
    fn new(view: &View, screen: usize) -> Self {
        let rows = screen.saturating_sub(FRAME_ROWS);
        if rows < ROWS_FOR_BOTH {
            let (services, nodes) = match view.focus {
                Pane::Services => (rows, 0),
                Pane::Nodes => (0, rows),
            };
            return Self {
                services,
                nodes,
                events: 0,
            };
        }
        let events = if rows < ROWS_FOR_EVENTS { 0 } else { rows / 4 };
        let most = (rows - events) / 2;
        let services = (view.cluster.services.len() + 1).clamp(ROWS_FOR_TITLE, most);
        Self {
            services,
            nodes: rows - events - services,
            events,
        }
    }
}

const fn has_title(height: usize) -> bool {
    height >= ROWS_FOR_TITLE
}

/// Number of rows below the title.
const fn rows(height: usize) -> usize {
    if has_title(height) {
        height - 1
    } else {
        height
    }
}

/// Part of a list that is shown: `room` elements around the selected one.
fn window(selected: usize, count: usize, room: usize) -> Range<usize> {
    let first = selected
        .saturating_sub(room / 2)
        .min(count.saturating_sub(room));
    first..(first + room).min(count)
}

/// Number of rows that each node may have: more than one if all nodes fit.
fn rows_per_node(view: &View, room: usize) -> usize {
    (room / view.cluster.nodes.len().max(1)).max(1)
}

fn node_window(view: &View, height: usize) -> Range<usize> {
    let room = rows(height);
    let count = view.cluster.nodes.len();
    window(view.node.index(), count, room / rows_per_node(view, room))
}

/// Returns the IDs of the nodes on the screen, whose tasks are needed.
pub fn shown_nodes(view: &View, size: Size) -> Vec<String> {
    let heights = Heights::new(view, size.height.into());
    let range = node_window(view, heights.nodes);
    let nodes = view.cluster.nodes.iter().skip(range.start);
    nodes
        .take(range.len())
        .map(|node| node.id.clone())
        .collect()
}

/// Draws the whole screen: one line for each of its rows.
pub fn draw(view: &View, size: Size) -> Vec<Line> {
    let (height, width) = (usize::from(size.height), usize::from(size.width));
    let mut lines = vec![header(view, width)];
    if let Some(log) = &view.log {
        lines.extend(log_lines(log, height.saturating_sub(FRAME_ROWS), width));
    } else {
        let heights = Heights::new(view, height);
        lines.extend(filled(
            services(view, heights.services, width),
            heights.services,
            width,
        ));
        lines.extend(filled(
            nodes(view, heights.nodes, width),
            heights.nodes,
            width,
        ));
        lines.extend(events(view, heights.events, width));
    }
    lines.resize(height.saturating_sub(1), Line::new(width));
    lines.push(footer(view, width));
    lines
}

fn filled(mut lines: Vec<Line>, height: usize, width: usize) -> Vec<Line> {
    lines.resize(height, Line::new(width));
    lines
}

fn header(view: &View, width: usize) -> Line {
    let cluster = &view.cluster;
    let mut line = Line::new(width);
    if let Some(log) = &view.log {
        line.push(&format!("Log of {}", log.title), Style::BOLD);
        return line;
    }
    let down = cluster.nodes.iter().filter(|node| !node.is_ready).count();
    let sum = |count: fn(&Service) -> u64| cluster.services.iter().map(count).sum::<u64>();
    line.push(&counted(cluster.nodes.len(), "node"), Style::BOLD);
    if down > 0 {
        line.push(&format!(" ({down} not ready)"), RED);
    }
    let counts = format!(
        "  {}  {}/{} tasks  ",
        counted(cluster.services.len(), "service"),
        sum(|service| service.running),
        sum(|service| service.desired)
    );
    line.push(&counts, Style::BOLD);
    if view.problem.is_empty() {
        line.push(&view.host, Style::PLAIN);
    } else {
        line.push(&view.problem, RED);
    }
    line
}

fn counted(number: usize, noun: &str) -> String {
    let ending = if number == 1 { "" } else { "s" };
    format!("{number} {noun}{ending}")
}

fn footer(view: &View, width: usize) -> Line {
    let mut line = Line::new(width);
    if let Some(scaling) = &view.scaling {
        line.push(
            &format!("Scale {} to {}", scaling.name, scaling.number),
            Style::BOLD,
        );
        line.push("_  Enter: scale  Esc: cancel", Style::PLAIN);
    } else if !view.notice.is_empty() {
        line.push(&view.notice, Style::BOLD);
    } else {
        let keys = match (&view.log, view.focus) {
            (Some(_), _) => "q back  Up/Down scroll",
            (None, Pane::Services) => "q quit  Tab nodes  l logs  +/- scale  s scale to",
            (None, Pane::Nodes) => "q quit  Tab services  l logs  Left/Right task",
        };
        line.push(keys, Style::PLAIN);
    }
    line
}

/// Style of a list's title, which shows where the keys work.
fn title_style(view: &View, pane: Pane) -> Style {
    if view.focus == pane {
        Style::REVERSED
    } else {
        Style::BOLD
    }
}

fn name_width<'a>(names: impl Iterator<Item = &'a str>, width: usize) -> usize {
    let longest = names.map(text::columns).max().unwrap_or(0);
    longest
        .min(width / 3)
        .clamp(NAME_WIDTHS.start, NAME_WIDTHS.end - 1)
}

const fn mark(is_selected: bool) -> &'static str {
    if is_selected { "> " } else { "  " }
}

fn letter(index: usize) -> char {
    let offset = u8::try_from(index % LETTERS).unwrap_or(0);
    char::from(b'a' + offset)
}

fn colour(index: usize) -> Style {
    COLOURS
        .get(index % COLOURS.len())
        .map_or(Style::PLAIN, |colour| Style::coloured(*colour))
}

fn services(view: &View, height: usize, width: usize) -> Vec<Line> {
    let services = &view.cluster.services;
    let shown = window(view.service.index(), services.len(), rows(height));
    let names = services.iter().map(|service| service.name.as_str());
    let name = name_width(names, width);
    let mut lines = Vec::new();
    if has_title(height) {
        let style = title_style(view, Pane::Services);
        let mut title = Line::new(width);
        title.push_column("  SERVICE", MARK_WIDTH + LETTER_WIDTH + name + 1, style);
        title.push_column("TASKS", COUNT_WIDTH, style);
        title.push("STATUS", style);
        lines.push(title);
    }
    let indexed = services.iter().enumerate().skip(shown.start);
    for (index, service) in indexed.take(shown.len()) {
        let mut line = Line::new(width);
        line.push(mark(index == view.service.index()), Style::BOLD);
        line.push_column(&letter(index).to_string(), LETTER_WIDTH, colour(index));
        line.push_column(&service.name, name + 1, Style::PLAIN);
        let asleep = if service.is_asleep { " asleep" } else { "" };
        let count = format!("{}/{}{asleep}", service.running, service.desired);
        let is_short = service.running < service.desired && !service.is_settled;
        let style = if is_short { YELLOW } else { Style::PLAIN };
        line.push_column(&count, COUNT_WIDTH, style);
        match service.problem.as_str() {
            "" => line.push(&service.update, YELLOW),
            problem => line.push(problem, RED),
        };
        lines.push(line);
    }
    lines
}

fn nodes(view: &View, height: usize, width: usize) -> Vec<Line> {
    let cluster = &view.cluster;
    let mut lines = Vec::new();
    if has_title(height) {
        let mut title = Line::new(width);
        title.push("  NODE", title_style(view, Pane::Nodes));
        let selected = view.selected_task().filter(|_| view.focus == Pane::Nodes);
        let detail = selected.map_or_else(|| LEGEND.to_owned(), |task| task_detail(view, task));
        title.push(&format!("  {detail}"), Style::PLAIN);
        lines.push(title);
    }
    let names = cluster.nodes.iter().map(|node| node.name.as_str());
    let columns = Columns {
        name: name_width(names, width),
        width,
    };
    let services: BTreeMap<&str, (usize, &Service)> = cluster
        .services
        .iter()
        .enumerate()
        .map(|(index, service)| (service.id.as_str(), (index, service)))
        .collect();
    let most = rows_per_node(view, rows(height));
    let shown = node_window(view, height);
    let indexed = cluster.nodes.iter().enumerate().skip(shown.start);
    for (index, node) in indexed.take(shown.len()) {
        let is_selected = index == view.node.index();
        let tasks = cluster.tasks_on(&node.id);
        let cells: Vec<(char, Style)> = tasks
            .iter()
            .map(|task| cell(task, services.get(task.service.as_str()).copied()))
            .collect();
        let chosen = is_selected.then(|| view.task.index());
        let is_focused = view.focus == Pane::Nodes;
        lines.extend(columns.rows(node, &cells, chosen, is_focused, most));
    }
    lines
}

fn task_detail(view: &View, task: &Task) -> String {
    let name = view.task_name(task);
    if task.error.is_empty() {
        format!("{name}: {}", task.state)
    } else {
        format!("{name}: {}: {}", task.state, task.error)
    }
}

/// Draws a task: a running one with its service's letter, in upper case if it is newer than the
/// start of an update.
fn cell(task: &Task, service: Option<(usize, &Service)>) -> (char, Style) {
    match task.phase {
        Phase::Starting => ('+', YELLOW),
        Phase::Stopping => ('-', YELLOW),
        Phase::Failed | Phase::Finished => ('!', RED),
        Phase::Running => {
            let Some((index, service)) = service else {
                return ('?', Style::PLAIN);
            };
            let is_updated = service
                .updating_since
                .is_some_and(|start| task.created.is_some_and(|created| created >= start));
            let letter = letter(index);
            let shown = if is_updated {
                letter.to_ascii_uppercase()
            } else {
                letter
            };
            (shown, colour(index))
        }
    }
}

/// Columns of the list of nodes.
struct Columns {
    name: usize,
    width: usize,
}

impl Columns {
    /// Draws a node and its tasks in at most `most` rows, around the task that is `chosen` if the
    /// node is selected.
    fn rows(
        &self,
        node: &Node,
        cells: &[(char, Style)],
        chosen: Option<usize>,
        is_focused: bool,
        most: usize,
    ) -> Vec<Line> {
        let is_wide = self.width >= WIDE;
        let details = if is_wide { NOTE_WIDTH + TASKS_WIDTH } else { 0 };
        let head = MARK_WIDTH + self.name + 1 + details;
        // The last column shows that a node has more tasks than are shown.
        let room = self.width.saturating_sub(head + 1).max(1);
        let needed = cells.len().div_ceil(room).max(1);
        let shown = window(chosen.unwrap_or(0) / room, needed, most.min(needed));
        // After scrolling, the tasks of a node are unknown until they are read.
        let count = Some(cells.len()).filter(|count| *count > 0);
        let count = count.map(|count| count.to_string()).unwrap_or_default();
        let mut lines = Vec::new();
        for row in shown.clone() {
            let mut line = Line::new(self.width);
            if row == shown.start {
                line.push(mark(chosen.is_some()), Style::BOLD);
                let style = if node.is_ready { Style::PLAIN } else { RED };
                line.push_column(&node.name, self.name + 1, style);
                if is_wide {
                    line.push_column(&node.note, NOTE_WIDTH, style);
                    line.push_column(&count, TASKS_WIDTH, Style::PLAIN);
                }
            } else {
                line.push_column("", head, Style::PLAIN);
            }
            let indexed = cells.iter().enumerate().skip(row * room);
            for (index, (character, style)) in indexed.take(room) {
                let is_reversed = is_focused && chosen == Some(index);
                let style = Style {
                    is_reversed,
                    ..*style
                };
                line.push(character.encode_utf8(&mut [0; 4]), style);
            }
            if row + 1 == shown.end && shown.len() < needed {
                line.push("…", Style::PLAIN);
            }
            lines.push(line);
        }
        lines
    }
}

fn events(view: &View, height: usize, width: usize) -> Vec<Line> {
    let mut lines = Vec::new();
    if has_title(height) {
        let mut title = Line::new(width);
        title.push("  EVENTS", Style::BOLD);
        lines.push(title);
    }
    let shown = view.events.len().saturating_sub(rows(height));
    for event in view.events.iter().skip(shown) {
        let mut line = Line::new(width);
        line.push(&format!("  {event}"), Style::PLAIN);
        lines.push(line);
    }
    lines
}

/// Draws the end of a log, or an earlier part if the user has scrolled back. Long lines are wrapped.
fn log_lines(log: &Log, height: usize, width: usize) -> Vec<Line> {
    let mut rows: Vec<String> = Vec::new();
    if log.is_closed && log.back == 0 {
        rows.push("(the log has ended)".to_owned());
    }
    for line in log.lines.iter().rev().skip(log.back) {
        if rows.len() >= height {
            break;
        }
        rows.extend(text::wrap(line, width).into_iter().rev());
    }
    rows.truncate(height);
    let draw = |row: &String| {
        let mut line = Line::new(width);
        line.push(row, Style::PLAIN);
        line
    };
    rows.iter().rev().map(draw).collect()
}
