//! Splits a plan into pieces: steps become columns, and each piece fits into one entry.
//!
//! Owns: [`Piece`], its guards and its limits. Splits are at slot boundaries, so that a task and
//! its successor are in one piece.

use super::generic::Claim;
use super::work::{Create, Op, Work};
use crate::Mint;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::entry::{Change, Guard, MAX_ENTRY_BYTES, MAX_ROWS, NewTask, NewTasks};
use wsw_api::id::{NetworkId, NodeId, ServiceId, TaskId, VolumeId};
use wsw_api::network::NetworkAddress;
use wsw_api::task::{DesiredState, TaskStatus};
use wsw_api::time::Time;

/// Maximum size of the rows; the rest of an entry is for its header, guards and other changes.
const PIECE_BYTES: usize = MAX_ENTRY_BYTES / 4 * 3;
/// Upper limits for the size of a part in MessagePack.
const CREATE_BYTES: usize = 64;
const ROW_BYTES: usize = 26;
/// Size of an address of a task, and of the change that has all those of one network.
const ADDRESS_BYTES: usize = 32;
const ATTACH_BYTES: usize = 40;
/// Size of a node, which appears in a guard and in the list that rows refer to.
const NODE_BYTES: usize = 56;

/// Guards and changes for one entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Piece {
    pub guards: Vec<Guard>,
    pub changes: Vec<Change>,
}

/// Converts the decisions into pieces.
pub(super) fn pieces(works: Vec<Work<'_>>, mint: &mut Mint<'_>) -> Vec<Piece> {
    let mut cutter = Cutter::default();
    let parts = works.into_iter().flat_map(|mut work| {
        let kept = work.kept.take();
        [work].into_iter().chain(kept.map(|kept| *kept))
    });
    for mut work in parts {
        cutter.tail(Vec::new(), work.vips.take().into_iter().collect());
        work.ops.sort_by_key(|(group, _)| *group);
        for group in work.ops.chunk_by(|a, b| a.0 == b.0) {
            cutter.begin(&work, group);
            for (_, op) in group {
                cutter.step(&work, op, mint);
            }
        }
        cutter.end_service(&work);
        cutter.tail(work.guards, work.tail);
    }
    cutter.finish()
}

#[derive(Default)]
struct Cutter {
    done: Vec<Piece>,
    open: Piece,
    nodes: BTreeSet<NodeId>,
    rows: usize,
    bytes: usize,
    columns: Columns,
}

impl Cutter {
    /// Closes the piece if the slot does not fit any more.
    fn begin(&mut self, work: &Work<'_>, group: &[(u32, Op)]) {
        let bytes: usize = group.iter().map(|(_, op)| upper_bound(work, op)).sum();
        if self.rows + group.len() > MAX_ROWS || self.bytes + bytes > PIECE_BYTES {
            self.end_service(work);
            self.cut();
        }
    }

    fn step(&mut self, work: &Work<'_>, op: &Op, mint: &mut Mint<'_>) {
        self.rows += 1;
        self.bytes += ROW_BYTES;
        let columns = &mut self.columns;
        match op {
            Op::Judge(id, judgement) => columns.judge.entry(*judgement).or_default().push(*id),
            Op::Desired(id, desired) => columns.desired.entry(*desired).or_default().push(*id),
            Op::Reap(id) => columns.reap.push(*id),
            Op::Assign(id, node) => {
                let at = columns.assign_nodes.at(*node);
                columns.assign.push((*id, at));
                self.node(*node);
            }
            Op::Explain(id, reason) => columns.explain.entry(reason.clone()).or_default().push(*id),
            Op::Claim(id, claim) => {
                self.bytes += columns.claim(*id, claim);
            }
            Op::Attach(id, address) => self.bytes += columns.attach(*id, address),
            Op::Reserve(claim) => {
                let mut claim = (**claim).clone();
                if claim.copy.volume == VolumeId::default() {
                    claim.copy.volume = VolumeId::from_bytes(mint());
                }
                self.bytes += crate::encoding::size(&claim);
                columns
                    .volumes
                    .push(Change::PutVolumeClaim(Arc::new(claim)));
            }
            Op::Create(at) => {
                if let Some(create) = work.creates.get(*at as usize) {
                    self.create(work, create, TaskId::from_bytes(mint()));
                }
            }
        }
    }

    fn create(&mut self, work: &Work<'_>, create: &Create, id: TaskId) {
        self.bytes += CREATE_BYTES;
        let (service, template) = (work.service.id, work.service.template);
        let waits = create.node.is_some() && create.reason.is_some();
        let (new, nodes) = self
            .columns
            .create
            .entry((waits, create.desired, create.restart_at, create.attempts))
            .or_insert_with(|| {
                let (desired, restart_at, attempts, job_iteration) = (
                    create.desired,
                    create.restart_at,
                    create.attempts,
                    work.job.unwrap_or_default(),
                );
                let new = NewTasks {
                    service,
                    template,
                    desired,
                    restart_at,
                    job_iteration,
                    nodes: Vec::new(),
                    rows: Vec::new(),
                    attempts,
                };
                (new, NodeList::default())
            });
        new.rows.push(NewTask {
            id,
            slot: create.slot,
            node: create.node.map(|node| nodes.at(node)),
            replaces: create.replaces,
        });
        if let Some(reason) = &create.reason {
            self.columns
                .explain
                .entry(reason.clone())
                .or_default()
                .push(id);
            self.rows += 1;
            self.bytes += ROW_BYTES;
        }
        if let Some(claim) = &create.claim {
            self.bytes += self.columns.claim(id, claim) + ROW_BYTES;
            self.rows += 1;
        }
        for address in &create.addresses {
            self.bytes += self.columns.attach(id, address);
        }
        if let Some(node) = create.node {
            self.node(node);
        }
    }

    fn node(&mut self, node: NodeId) {
        if self.nodes.insert(node) {
            self.bytes += NODE_BYTES;
        }
    }

    /// Writes the columns of the service.
    fn end_service(&mut self, work: &Work<'_>) {
        let columns = std::mem::take(&mut self.columns);
        if !columns.create.is_empty() {
            let (service, template) = (work.service.id, work.service.template);
            self.open.guards.extend([
                Guard::ServiceExists(service),
                Guard::TemplateExists(service, template),
            ]);
        }
        columns.write(work.now, &mut self.open.changes);
    }

    /// Adds the changes of the service itself. A rollback contains whole specs, so it may need a
    /// piece of its own.
    fn tail(&mut self, guards: Vec<Guard>, tail: Vec<Change>) {
        let bytes = tail.iter().map(crate::encoding::size).sum::<usize>();
        if self.bytes + bytes > PIECE_BYTES {
            self.cut();
        }
        self.bytes += bytes;
        self.open.guards.extend(guards);
        self.open.changes.extend(tail);
    }

    fn cut(&mut self) {
        let mut piece = std::mem::take(&mut self.open);
        piece.guards.extend(
            std::mem::take(&mut self.nodes)
                .into_iter()
                .map(Guard::NodeExists),
        );
        (self.rows, self.bytes) = (0, 0);
        if !piece.changes.is_empty() {
            self.done.push(piece);
        }
    }

    fn finish(mut self) -> Vec<Piece> {
        self.cut();
        self.done
    }
}

/// Properties that all new tasks of a change share: waiting on their node, desired state, start
/// time, attempts so far.
type Alike = (bool, DesiredState, Option<Time>, u32);

/// The steps of one service in the open piece, by kind.
#[derive(Default)]
struct Columns {
    judge: BTreeMap<super::work::Judgement, Vec<TaskId>>,
    desired: BTreeMap<DesiredState, Vec<TaskId>>,
    reap: Vec<TaskId>,
    create: BTreeMap<Alike, (NewTasks, NodeList)>,
    assign_nodes: NodeList,
    assign: Vec<(TaskId, u32)>,
    explain: BTreeMap<Arc<str>, Vec<TaskId>>,
    /// Claims, with the tasks that share them: counted resources are often equal, named ones are
    /// not.
    claims: BTreeMap<Claim, Vec<TaskId>>,
    attach: BTreeMap<NetworkId, Vec<(TaskId, Ipv4Addr)>>,
    volumes: Vec<Change>,
}

/// Maximum size of a step.
fn upper_bound(work: &Work<'_>, op: &Op) -> usize {
    let claim = |claim: &Claim| crate::encoding::size(claim) + ROW_BYTES;
    match op {
        Op::Create(at) => {
            let create = work.creates.get(*at as usize);
            let given = create.and_then(|create| create.claim.as_ref());
            let addresses = create.map_or(0, |create| create.addresses.len());
            CREATE_BYTES
                + NODE_BYTES
                + given.map_or(0, claim)
                + addresses * (ADDRESS_BYTES + ATTACH_BYTES)
        }
        Op::Attach(..) => ADDRESS_BYTES + ATTACH_BYTES,
        Op::Claim(_, given) => claim(given),
        Op::Reserve(claim) => crate::encoding::size(claim) + ROW_BYTES,
        _ => ROW_BYTES,
    }
}

impl Columns {
    /// Adds a claim; returns its size in addition to the row.
    fn claim(&mut self, id: TaskId, claim: &Claim) -> usize {
        let known = self.claims.contains_key(claim);
        self.claims.entry(claim.clone()).or_default().push(id);
        if known {
            0
        } else {
            crate::encoding::size(claim)
        }
    }

    /// Adds an address; returns its size.
    fn attach(&mut self, id: TaskId, address: &NetworkAddress) -> usize {
        let rows = self.attach.entry(address.network).or_default();
        rows.push((id, address.address));
        ADDRESS_BYTES + if rows.len() == 1 { ATTACH_BYTES } else { 0 }
    }

    fn write(self, now: Time, changes: &mut Vec<Change>) {
        changes.extend(self.volumes);
        for (judgement, tasks) in self.judge {
            let (message, err) = judgement.texts();
            let status = TaskStatus {
                err: err.into(),
                ..TaskStatus::new(judgement.state(), now, message)
            };
            changes.push(Change::Judge { status, tasks });
        }
        changes.extend(
            self.desired
                .into_iter()
                .map(|(desired, tasks)| Change::SetDesired { desired, tasks }),
        );
        if !self.reap.is_empty() {
            changes.push(Change::RemoveTasks(self.reap));
        }
        changes.extend(self.create.into_iter().map(|((waits, ..), (new, nodes))| {
            let new = NewTasks {
                nodes: nodes.nodes,
                ..new
            };
            if waits {
                Change::CreateWaiting(new)
            } else {
                Change::CreateTasks(new)
            }
        }));
        if !self.assign.is_empty() {
            changes.push(Change::AssignTasks {
                nodes: self.assign_nodes.nodes,
                rows: self.assign,
            });
        }
        changes.extend(
            self.claims
                .into_iter()
                .map(|(resources, tasks)| Change::Claim { resources, tasks }),
        );
        changes.extend(
            self.attach
                .into_iter()
                .map(|(network, rows)| Change::Attach { network, rows }),
        );
        changes.extend(
            self.explain
                .into_iter()
                .map(|(reason, tasks)| Change::Explain { reason, tasks }),
        );
    }
}

/// Nodes that rows refer to by index.
#[derive(Default)]
struct NodeList {
    nodes: Vec<NodeId>,
    indexes: BTreeMap<NodeId, u32>,
}

impl NodeList {
    fn at(&mut self, node: NodeId) -> u32 {
        *self.indexes.entry(node).or_insert_with(|| {
            self.nodes.push(node);
            u32::try_from(self.nodes.len() - 1).unwrap_or(u32::MAX)
        })
    }
}

/// Services that the piece creates tasks of; for tests and logs.
impl Piece {
    pub fn services(&self) -> impl Iterator<Item = ServiceId> + '_ {
        self.changes.iter().filter_map(|change| {
            if let Change::CreateTasks(new) | Change::CreateWaiting(new) = change {
                Some(new.service)
            } else {
                None
            }
        })
    }
}
