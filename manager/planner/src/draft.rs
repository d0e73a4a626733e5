//! One group commit: API writes, reports of workers, and the resulting plan, on one copy of the
//! applied state.
//!
//! Owns: the order (workers, writes, releases, plan), the choice of guards, and the split into entries.
//! Invariants: an entry is at most [`MAX_ENTRY_BYTES`]; a guard that becomes true only through
//! earlier changes of this draft is left out; a refused write leaves no trace.

use crate::Mint;
use crate::agenda::Agenda;
use crate::control;
use crate::fetches::Asker;
use crate::plan::{Piece, Plan, plan};
use crate::release;
use crate::store::{ChangeSet, Store};
use wsw_api::control::Request;
use wsw_api::entry::{Change, Entry, Guard, MAX_ENTRY_BYTES, Outcome};
use wsw_api::error::Result;
use wsw_api::id::{NodeId, RequestId, SessionId, TaskId};
use wsw_api::task::TaskStatus;
use wsw_api::time::Time;

/// Bytes reserved in an entry for its header and framing.
const MARGIN: usize = 4 * 1024;

/// Entries in preparation.
#[derive(Debug, Clone)]
pub struct Draft {
    base: Store,
    copy: Store,
    now: Time,
    done: Vec<Entry>,
    open: Entry,
    bytes: usize,
    touched: ChangeSet,
}

impl Draft {
    /// Starts a draft on the applied state.
    pub fn new(applied: &Store, now: Time) -> Self {
        let now = now.max(applied.time());
        let open = Entry {
            time: now,
            ..Entry::default()
        };
        Self {
            base: applied.clone(),
            copy: applied.clone(),
            now,
            done: Vec::new(),
            open,
            bytes: 0,
            touched: ChangeSet::default(),
        }
    }

    /// Working copy: the applied state with everything in the draft, except the plan.
    pub fn view(&self) -> &Store {
        &self.copy
    }

    /// Cluster time of the draft.
    pub fn now(&self) -> Time {
        self.now
    }

    /// Adds one API write. The returned outcome is valid once the entry that names the request is
    /// applied.
    pub fn write(&mut self, request: &Request, mint: &mut Mint<'_>) -> Result<Outcome> {
        if let Some(outcome) = self.copy.outcome(&request.id) {
            return Ok(outcome);
        }
        let decision = control::handle(&self.copy, &request.write, self.now, mint)?;
        let mut guards = vec![Guard::RequestNew(request.id)];
        guards.extend(decision.guards);
        self.stage(
            Some((request.id, decision.outcome.clone())),
            guards,
            decision.changes,
        );
        Ok(decision.outcome)
    }

    /// Adds changes that need no guard: statuses, sessions, states of nodes.
    pub fn change(&mut self, changes: Vec<Change>) {
        for change in changes {
            match change {
                Change::Statuses {
                    node,
                    session,
                    rows,
                } => self.statuses(node, session, rows),
                change => self.stage(None, Vec::new(), vec![change]),
            }
        }
    }

    /// Plans everything that is dirty on the copy, and updates the agenda.
    pub fn plan(&mut self, agenda: &mut Agenda, mint: &mut Mint<'_>) -> Plan {
        agenda.touch(&self.touched);
        self.advance_releases(agenda, mint);
        agenda.reports.prune(&self.copy);
        (agenda.fetches.iter_mut()).for_each(|it| it.prune(&self.copy));
        let plan = plan(&self.copy, &agenda.take(self.now), self.now, mint);
        agenda.absorb(&plan);
        agenda.holders_at = crate::floating::next_check(&self.copy, self.now);
        for piece in &plan.pieces {
            self.piece(piece);
        }
        plan
    }

    /// Returns the entries, to be proposed one after the other. If one is refused or lost, the rest
    /// must not be proposed.
    pub fn finish(mut self) -> Vec<Entry> {
        self.cut();
        self.done
    }

    /// Takes the steps of releases that are due. They are writes to services, so each needs the state
    /// after the one before.
    fn advance_releases(&mut self, agenda: &mut Agenda, mint: &mut Mint<'_>) {
        loop {
            let mut actions = Vec::new();
            for stack in agenda.take_stacks(&self.copy, self.now) {
                let fetched = agenda.fetches.as_ref().map(|it| &it.fetched);
                let due = release::due(&self.copy, &stack, fetched, self.now);
                agenda.stacks.note(&stack, &due);
                if let Some(fetches) = &mut agenda.fetches {
                    fetches.ask(&Asker::Release(stack), &due.fetches, !due.keeps_fetches);
                }
                actions.extend(due.actions);
            }
            if actions.is_empty() {
                return;
            }
            for action in actions {
                let piece = release::carry_out(&self.copy, action, self.now, mint);
                self.stage(None, piece.guards, piece.changes);
            }
            agenda.touch(&self.touched);
        }
    }

    /// Adds the statuses of a frame, which may need several entries.
    fn statuses(&mut self, node: NodeId, session: SessionId, rows: Vec<(TaskId, TaskStatus)>) {
        let mut part = Vec::new();
        let mut bytes = 0;
        for row in rows {
            let size = crate::encoding::size(&row);
            if bytes + size > MAX_ENTRY_BYTES / 2 {
                let rows = std::mem::take(&mut part);
                self.stage(
                    None,
                    Vec::new(),
                    vec![Change::Statuses {
                        node,
                        session,
                        rows,
                    }],
                );
                bytes = 0;
            }
            bytes += size;
            part.push(row);
        }
        if !part.is_empty() {
            self.stage(
                None,
                Vec::new(),
                vec![Change::Statuses {
                    node,
                    session,
                    rows: part,
                }],
            );
        }
    }

    /// Adds to the open entry and to the copy.
    fn stage(
        &mut self,
        request: Option<(RequestId, Outcome)>,
        guards: Vec<Guard>,
        changes: Vec<Change>,
    ) {
        self.room_for(
            crate::encoding::size(&guards)
                + crate::encoding::size(&changes)
                + crate::encoding::size(&request),
        );
        self.guard(&guards);
        let entry = Entry {
            time: self.now,
            requests: request.into_iter().collect(),
            guards: Vec::new(),
            changes,
        };
        // All entries of the draft use the same index: the copy never runs ahead of the log, and
        // clients cannot know the version of an entry that is not applied.
        self.copy
            .apply_touching(self.base.index() + 1, &entry, &mut self.touched);
        self.open.requests.extend(entry.requests);
        self.open.changes.extend(entry.changes);
    }

    /// Adds a piece of the plan. The copy stays unchanged, since nothing is decided after the plan.
    fn piece(&mut self, piece: &Piece) {
        self.room_for(crate::encoding::size(&piece.guards) + crate::encoding::size(&piece.changes));
        self.guard(&piece.guards);
        self.open.changes.extend(piece.changes.iter().cloned());
    }

    /// Adds the guards that hold on the applied state. The others depend on changes of this draft,
    /// perhaps of the same entry, whose guards are checked before any of its changes.
    fn guard(&mut self, guards: &[Guard]) {
        let holds = |guard: &&Guard| self.base.check(guard).is_ok();
        self.open
            .guards
            .extend(guards.iter().filter(holds).cloned());
    }

    fn room_for(&mut self, bytes: usize) {
        if self.bytes + bytes > MAX_ENTRY_BYTES - MARGIN {
            self.cut();
        }
        self.bytes += bytes;
    }

    fn cut(&mut self) {
        let entry = std::mem::replace(
            &mut self.open,
            Entry {
                time: self.now,
                ..Entry::default()
            },
        );
        self.bytes = 0;
        if !entry.changes.is_empty() || !entry.requests.is_empty() {
            self.done.push(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, World, node_id, session, spec};
    use wsw_api::control::Write;
    use wsw_api::entry::ApplyResult;
    use wsw_api::task::TaskState;

    fn request(number: u64, name: &str) -> Request {
        let write = Write::CreateService {
            spec: Box::new(spec(name, 2)),
        };
        Request {
            id: RequestId::from_bytes(fixture::bytes(8, number)),
            write,
        }
    }

    #[test]
    fn write_and_plan_are_one_entry() {
        let mut world = World::new(2);
        let mut mint = fixture::counter(5);
        let mut draft = Draft::new(&world.store, Time(5));
        let first = draft.write(&request(1, "web"), &mut mint).unwrap();
        assert_eq!(draft.write(&request(1, "web"), &mut mint).unwrap(), first);
        assert!(
            draft.write(&request(2, "web"), &mut mint).is_err(),
            "the name is taken within the draft"
        );
        draft.plan(&mut world.agenda, &mut mint);
        let entries = draft.finish();
        assert_eq!(entries.len(), 1);
        assert_eq!(entries[0].requests, [(request(1, "web").id, first.clone())]);
        assert_eq!(world.commit(&entries[0]), ApplyResult::Done);
        assert_eq!(world.store.task_count(), 2);
        assert!(
            matches!(world.commit(&entries[0]), ApplyResult::Refused(_)),
            "once only"
        );
        let mut again = Draft::new(&world.store, Time(6));
        assert_eq!(again.write(&request(1, "web"), &mut mint).unwrap(), first);
        assert!(again.finish().is_empty());
    }

    #[test]
    fn refuses_an_entry_for_an_older_state() {
        let mut world = World::new(1);
        let mut mint = fixture::counter(5);
        let mut entries = Vec::new();
        for number in 1..=2 {
            let mut draft = Draft::new(&world.store, Time(5));
            draft.write(&request(number, "web"), &mut mint).unwrap();
            entries.extend(draft.finish());
        }
        assert_eq!(world.commit(&entries[0]), ApplyResult::Done);
        let ApplyResult::Refused(error) = world.commit(&entries[1]) else {
            panic!("two services of one name")
        };
        assert_eq!(error.message, "service web already exists");
    }

    #[test]
    fn object_of_a_later_entry_needs_no_guard() {
        let mut world = World::new(1);
        let mut mint = fixture::counter(5);
        let mut draft = Draft::new(&world.store, Time(5));
        for number in 1..=5 {
            let mut large = spec(&format!("web{number}"), 1);
            large.task.container.env = vec!["x".repeat(200_000)];
            let write = Write::CreateService {
                spec: Box::new(large),
            };
            let id = RequestId::from_bytes(fixture::bytes(8, number));
            draft.write(&Request { id, write }, &mut mint).unwrap();
        }
        draft.plan(&mut world.agenda, &mut mint);
        let entries = draft.finish();
        assert!(entries.len() > 1);
        for entry in &entries {
            assert_eq!(world.commit(entry), ApplyResult::Done);
        }
        assert_eq!(world.store.task_count(), 5);
    }

    #[test]
    fn splits_many_statuses_into_entries() {
        let mut world = World::new(1);
        world.create(spec("web", 2_000));
        let long: std::sync::Arc<str> = "x".repeat(1_000).into();
        let row = |id: TaskId| {
            (
                id,
                TaskStatus {
                    err: long.clone(),
                    ..TaskStatus::new(TaskState::Failed, Time(9), "")
                },
            )
        };
        let rows: Vec<_> = world.store.tasks().map(|task| row(task.id)).collect();
        let mut draft = Draft::new(&world.store, Time(9));
        draft.change(vec![Change::Statuses {
            node: node_id(1),
            session: session(1),
            rows,
        }]);
        let entries = draft.finish();
        assert!(entries.len() > 1);
        for entry in &entries {
            assert!(crate::encoding::size(entry) <= MAX_ENTRY_BYTES);
            assert_eq!(world.commit(entry), ApplyResult::Done);
        }
        assert!(
            world
                .store
                .tasks()
                .all(|task| task.status.state == TaskState::Failed)
        );
    }
}
