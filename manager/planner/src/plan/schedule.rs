//! Scheduler: assigns nodes to tasks, in one batch per service.
//!
//! Owns: the batch. `filter.rs` has the filters, `spread.rs` the order of nodes. Nodes are scored
//! once per batch.
//! Invariant: a task is only placed on a node that passes all filters, including the effects of
//! earlier placements of this plan, and with an address in each of its networks.

use super::addresses::Addresses;
use super::claims::Claims;
use super::demands::{self, first_lack};
use super::filter::{self, Failures, Filter, Pipeline};
use super::generic::Claim;
use super::nodes::{Row, Table};
use super::rebalance;
use super::spread::{Branch, Key, MAX_FAILURES};
use super::together::bound_node;
use super::work::{Create, Op, Work};
use crate::Store;
use crate::constraint::Attribute;
use crate::local_data::{self, Home, Homes};
use crate::store::is_container;
use crate::volumes;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::id::NodeId;
use wsw_api::network::NetworkAddress;
use wsw_api::object::{Node, Template};
use wsw_api::service_labels::is_binpack;
use wsw_api::task::Task;

/// Finds nodes for all tasks without one; those that cannot be placed get the reason.
pub(super) fn place<'a>(view: &'a Store, works: &mut [Work<'a>], addresses: &mut Addresses<'a>) {
    let mut waiting = BTreeSet::new();
    for work in works.iter_mut() {
        if hold_back(work) {
            waiting.insert(work.service.id);
        }
        if let Some(kept) = &mut work.kept {
            for (node, tasks) in &kept.retired {
                *work.retired.entry(*node).or_default() += tasks;
            }
            kept.retired.clone_from(&work.retired);
        }
    }
    let has_tasks = |work: &Work<'_>| {
        work.hold.is_none() && !(work.creates.is_empty() && work.waiting.is_empty())
    };
    if !works.iter().any(|work| {
        has_tasks(work) || work.kept.as_deref().is_some_and(has_tasks) || work.moves.free > 0
    }) {
        return;
    }
    let mut table = Table::new(view);
    for work in works.iter() {
        let containers = work.template.is_some_and(|template| is_container(template));
        for (node, tasks) in &work.retired {
            table.release(node, *tasks, containers);
        }
    }
    let mut claims = Claims::new(view);
    for work in works.iter_mut() {
        // The tasks of both versions spread as one service.
        let (mut kept, mut copies) = (work.kept.take(), None);
        let parts = [&mut *work].into_iter().chain(kept.as_deref_mut());
        for part in parts.filter(|part| has_tasks(part)) {
            let Some(template) = part.template else {
                continue;
            };
            if !template.spec.resources.generic.is_empty() {
                table.count_generic(view);
            }
            let mut batch = Batch::new(view, part, template, &table);
            batch.copies = copies.take().unwrap_or(batch.copies);
            if place_service(part, &mut batch, &mut table, addresses, &mut claims) {
                waiting.insert(part.service.id);
            }
            claims.reserve(part);
            copies = Some(batch.copies);
        }
        work.kept = kept;
    }
    // Tasks without a node come first.
    for work in works.iter_mut().filter(|work| work.moves.free > 0) {
        rebalance::begin(view, work, &mut table, addresses);
    }
    for work in works {
        let networks = &work.service.spec.task.networks;
        if waiting.contains(&work.service.id) && addresses.ran_out(networks) {
            // An update with `start-first` may have to stop old tasks first from now on.
            work.wake_at(work.now);
        }
    }
}

/// Leaves all new tasks of a service pending while it waits for another one. True if it has any.
fn hold_back(work: &mut Work<'_>) -> bool {
    let Some(hold) = &work.hold else { return false };
    let text = hold.text.clone();
    let waiting = std::mem::take(&mut work.waiting);
    let tasks = waiting.len() + work.creates.len();
    for create in &mut work.creates {
        create.reason = Some(text.clone());
    }
    for (group, task) in waiting {
        if task.status.err != text {
            work.ops.push((group, Op::Explain(task.id, text.clone())));
        }
    }
    tasks > 0
}

/// Places the tasks of one service. True if some stay pending.
fn place_service<'a>(
    work: &mut Work<'a>,
    batch: &mut Batch<'a>,
    table: &mut Table<'a>,
    addresses: &mut Addresses<'a>,
    claims: &mut Claims<'a>,
) -> bool {
    let unfit = batch.place_bound(work, table, addresses, claims);
    let waiting = std::mem::take(&mut work.waiting);
    if waiting.is_empty() && !work.creates.iter().any(Create::needs_node) {
        return unfit;
    }
    let mut tree = batch.tree(table);
    let unplaced = batch.place_waiting(work, waiting, &mut tree, table, addresses);
    batch.place_new(work, &mut tree, table, addresses);
    let missing: Vec<&mut Create> = work
        .creates
        .iter_mut()
        .filter(|create| create.needs_node())
        .collect();
    let tasks = unplaced.len() + missing.len();
    if tasks == 0 {
        return unfit;
    }
    let shortage = addresses.shortage(&batch.template.spec.networks);
    let shortage = shortage.or_else(|| table.budgets.shortage(batch.template));
    let text = shortage.unwrap_or_else(|| {
        let text = filter::explain(&batch.failures(table), |filter| batch.cause(filter, table));
        text.into()
    });
    for create in missing {
        create.reason = Some(text.clone());
    }
    for (group, task) in unplaced {
        if task.status.err != text {
            work.ops.push((group, Op::Explain(task.id, text.clone())));
        }
    }
    true
}

/// Placement of a task: its node, and what is assigned to it there.
pub(super) struct Spot {
    node: NodeId,
    claim: Option<Claim>,
    addresses: Vec<NetworkAddress>,
}

impl Spot {
    /// Places an existing task.
    fn assign(self, work: &mut Work<'_>, group: u32, task: &Task) {
        let claim = self.claim.map(|claim| Op::Claim(task.id, claim));
        let addresses = self.addresses.into_iter();
        let steps = std::iter::once(Op::Assign(task.id, self.node))
            .chain(claim)
            .chain(addresses.map(|address| Op::Attach(task.id, address)));
        work.ops.extend(steps.map(|step| (group, step)));
    }

    /// Places a task that this plan creates.
    pub(super) fn fill(self, create: &mut Create) {
        create.node = Some(self.node);
        create.claim = self.claim;
        create.addresses = self.addresses;
    }
}

/// Tasks of one service that need nodes.
pub(super) struct Batch<'t> {
    view: &'t Store,
    pub(super) template: &'t Template,
    pipeline: Pipeline<'t>,
    /// Active tasks and recent failures of the service, by index in the table.
    copies: Vec<u32>,
    failed: Vec<u32>,
    packs: bool,
    prepared: BTreeSet<NodeId>,
}

impl<'t> Batch<'t> {
    pub(super) fn new(
        view: &'t Store,
        work: &Work<'t>,
        template: &'t Template,
        table: &Table<'_>,
    ) -> Self {
        let mut copies = vec![0_u32; table.rows.len()];
        let mut failed = copies.clone();
        for (node, placed) in view.placed(&work.service.id) {
            if let Some(count) = table.find(&node).and_then(|at| copies.get_mut(at)) {
                *count = placed.active;
            }
        }
        for (node, tasks) in &work.retired {
            if let Some(count) = table.find(node).and_then(|at| copies.get_mut(at)) {
                *count = count.saturating_sub(*tasks);
            }
        }
        for (node, failures) in view.recent_failures(work.service, work.now) {
            if let Some(count) = table.find(&node).and_then(|at| failed.get_mut(at)) {
                *count = failures;
            }
        }

        // A node that lacks a wish ranks like one on which the tasks keep failing.
        let wishes = demands::wishes(view, work.service, template);
        for (row, count) in table.rows.iter().zip(&mut failed) {
            if first_lack(row.node, &wishes).is_some() {
                *count = count.saturating_add(MAX_FAILURES);
            }
        }

        Self {
            view,
            template,
            pipeline: Pipeline::new(view, template),
            copies,
            failed,
            packs: is_binpack(&work.service.spec.annotations.labels),
            prepared: work.prepared.clone(),
        }
    }

    /// Number of the service's tasks on a node of the table.
    pub(super) fn copies_at(&self, at: usize) -> u32 {
        self.copies.get(at).copied().unwrap_or(0)
    }

    /// True if a node of the table takes another task and the service did not fail there recently.
    pub(super) fn accepts(&self, at: usize, row: &Row<'_>) -> bool {
        let failed = self.failed.get(at).copied().unwrap_or(0);
        let refusal = self.pipeline.check(self.view, row, self.copies_at(at));
        failed == 0 && refusal.is_none()
    }

    /// Stops counting a task on the node, because its successor starts elsewhere.
    pub(super) fn leave(&mut self, node: NodeId, table: &Table<'_>) {
        if let Some(count) = table.find(&node).and_then(|at| self.copies.get_mut(at)) {
            *count = count.saturating_sub(1);
        }
    }

    /// Places the tasks that can have one node only, or records why they do not fit there yet. True
    /// if some stay pending.
    fn place_bound(
        &mut self,
        work: &mut Work<'_>,
        table: &mut Table<'_>,
        addresses: &mut Addresses<'_>,
        claims: &mut Claims<'_>,
    ) -> bool {
        let (view, service, mounted) = (self.view, work.service, work.mounted);
        let joined = Some(work.service).filter(|_| work.is_joined);
        let is_idle = work.waiting.is_empty() && work.creates.is_empty();
        let mut homes = if is_idle {
            None
        } else {
            Homes::of(view, work.service)
        };
        let (now, mut wakes) = (work.now, Vec::new());
        // A task of a global service has its node already; others get that of their data or partners.
        let mut place = |node: Option<NodeId>, slot: u32| {
            if let Some(node) = node {
                return Some(self.fit(node, table, addresses));
            }
            let bound = bound_node(view, (mounted, joined), slot, claims).and_then(|bound| {
                crate::anonymous::awaited(view, service, slot).map_or(Ok(()), Err)?;
                let of_original = super::one_off::home(view, service)?;
                Ok(bound.or(of_original.map(|(node, data)| (node, data.to_string()))))
            });
            let placed = match bound {
                Err(why) => Err(why.into()),
                Ok(Some((node, what))) => self.fit(node, table, addresses).map_err(|why| {
                    format!("{what} is on {}: {why}", volumes::node_name(view, &node)).into()
                }),
                // The first replica chooses the home for all.
                Ok(None) if mounted.is_some_and(|it| claims.lacks_shared(it, slot)) => {
                    let mut tree = self.tree(table);
                    Ok(self.take(&mut tree, table, addresses)?)
                }
                Ok(None) => match homes.as_mut()?.of_slot(slot) {
                    Ok(None) => return None,
                    Ok(Some(Home::Preferred(node))) => Ok(self.fit(node, table, addresses).ok()?),
                    Ok(Some(Home::Undecided(_, _, Some(until)))) if until <= now => return None,
                    Ok(Some(Home::Undecided(node, data, until))) => {
                        wakes.extend(until);
                        let node = volumes::node_name(view, &node);
                        Err(format!("waiting for {node} to say whether {data} has data").into())
                    }
                    Ok(Some(Home::Required(node, data))) => {
                        self.fit(node, table, addresses).map_err(|why| {
                            let node = volumes::node_name(view, &node);
                            format!("{data} is on {node}: {why}; {}", local_data::REMEDY).into()
                        })
                    }
                    Err(why) => Err(why.into()),
                },
            };
            if let (Ok(spot), Some(mounted)) = (&placed, mounted) {
                claims.share(mounted, slot, spot.node);
            }
            Some(placed)
        };
        let mut has_pending = false;
        for (group, task) in std::mem::take(&mut work.waiting) {
            match place(task.node, task.slot) {
                None => work.waiting.push((group, task)),
                Some(Ok(spot)) => spot.assign(work, group, task),
                Some(Err(text)) => {
                    has_pending = true;
                    if task.status.err != text {
                        work.ops.push((group, Op::Explain(task.id, text)));
                    }
                }
            }
        }
        for create in &mut work.creates {
            match place(create.node, create.slot) {
                None => {}
                Some(Ok(spot)) => spot.fill(create),
                Some(Err(text)) => {
                    has_pending = true;
                    create.reason = Some(text);
                }
            }
        }
        wakes.into_iter().for_each(|at| work.wake_at(at));
        has_pending
    }

    /// Finds nodes for existing tasks; returns those that remain without one.
    fn place_waiting<'w>(
        &mut self,
        work: &mut Work<'_>,
        waiting: Vec<(u32, &'w Arc<Task>)>,
        tree: &mut Branch,
        table: &mut Table<'_>,
        addresses: &mut Addresses<'_>,
    ) -> Vec<(u32, &'w Arc<Task>)> {
        let mut unplaced = Vec::new();
        for (group, task) in waiting {
            match self.take(tree, table, addresses) {
                Some(spot) => spot.assign(work, group, task),
                None => unplaced.push((group, task)),
            }
        }
        unplaced
    }

    /// Finds nodes for the tasks that this plan creates, as far as there are any.
    fn place_new(
        &mut self,
        work: &mut Work<'_>,
        tree: &mut Branch,
        table: &mut Table<'_>,
        addresses: &mut Addresses<'_>,
    ) {
        let new = work.creates.iter_mut().filter(|create| create.needs_node());
        for create in new {
            let Some(spot) = self.take(tree, table, addresses) else {
                return;
            };
            spot.fill(create);
        }
    }

    /// Places a task on its node, or returns the reason against it.
    pub(super) fn fit(
        &mut self,
        node: NodeId,
        table: &mut Table<'_>,
        addresses: &mut Addresses<'_>,
    ) -> Result<Spot, Arc<str>> {
        let networks = &self.template.spec.networks;
        let shortage = addresses.shortage(networks);
        if let Some(shortage) = shortage.or_else(|| table.budgets.shortage(self.template)) {
            return Err(shortage);
        }
        match self.add(node, table) {
            Ok(claim) => {
                table.budgets.take(self.template);
                Ok(Spot {
                    node,
                    claim,
                    addresses: addresses.take(networks),
                })
            }
            Err(filter) => {
                let cause = self
                    .view
                    .node(&node)
                    .map(|it| self.pipeline.cause(filter, it));
                Err(filter.explain(1, &cause.unwrap_or_default()).into())
            }
        }
    }

    /// Counts a task on a node and returns its generic resources, or the filter that refuses it.
    fn add(&mut self, node: NodeId, table: &mut Table<'_>) -> Result<Option<Claim>, Filter> {
        let at = table.find(&node);
        // A removed node takes no tasks; its existing ones were handled before.
        let found = at.and_then(|at| Some((table.rows.get_mut(at)?, self.copies.get_mut(at)?)));
        let Some((row, copies)) = found else {
            return Err(Filter::Ready);
        };
        match self.pipeline.check(self.view, row, *copies) {
            Some(failed) => Err(failed),
            None => {
                *copies += 1;
                Ok(row.add(
                    &self.pipeline.wants,
                    self.pipeline.container,
                    &self.pipeline.host_ports,
                    self.pipeline.generic,
                ))
            }
        }
    }

    /// Nodes that fit, in the branches of the placement preferences.
    fn tree(&self, table: &Table<'_>) -> Branch {
        let mut root = Branch::default();
        for (at, row) in table.rows.iter().enumerate() {
            let copies = self.copies.get(at).copied().unwrap_or(0);
            let failed = self.failed.get(at).copied().unwrap_or(0);
            let fits = self.pipeline.check(self.view, row, copies).is_none();
            let values: Vec<_> = self
                .template
                .spec
                .placement
                .spread
                .iter()
                .map(|descriptor| label(row.node, descriptor))
                .collect();
            root.add(
                &values,
                copies,
                fits.then(|| {
                    Key::new(
                        self.packs,
                        self.prepared.contains(&row.node.id),
                        failed,
                        copies,
                        row,
                        at,
                    )
                }),
            );
        }
        root.finish();
        root
    }

    /// Takes the best node and counts the task there.
    fn take(
        &mut self,
        tree: &mut Branch,
        table: &mut Table<'_>,
        addresses: &mut Addresses<'_>,
    ) -> Option<Spot> {
        let networks = &self.template.spec.networks;
        if addresses.shortage(networks).is_some() || table.budgets.shortage(self.template).is_some()
        {
            return None;
        }
        let Self {
            view,
            pipeline,
            copies,
            failed,
            packs,
            ..
        } = self;
        let mut claim = None;
        let taken = tree.take(&mut |at| {
            let (row, copies) = (table.rows.get_mut(at)?, copies.get_mut(at)?);
            claim = row.add(
                &pipeline.wants,
                pipeline.container,
                &pipeline.host_ports,
                pipeline.generic,
            );
            *copies += 1;
            let failed = failed.get(at).copied().unwrap_or(0);
            pipeline
                .still_fits(view, row, *copies)
                .then(|| Key::new(*packs, false, failed, *copies, row, at))
        });
        let row = table.rows.get(taken?)?;
        table.budgets.take(self.template);
        Some(Spot {
            node: row.node.id,
            claim,
            addresses: addresses.take(networks),
        })
    }

    /// The first cause that a node has given for which a filter refuses it.
    fn cause(&self, filter: Filter, table: &Table<'_>) -> String {
        let is_refused = |(row, copies): &(&Row<'_>, &u32)| {
            self.pipeline.check(self.view, row, **copies) == Some(filter)
        };
        let refused = table.rows.iter().zip(&self.copies).filter(is_refused);
        let mut causes = refused.map(|(row, _)| self.pipeline.cause(filter, row.node));
        causes.find(|cause| !cause.is_empty()).unwrap_or_default()
    }

    /// Number of nodes that each filter refuses now.
    fn failures(&self, table: &Table<'_>) -> Failures {
        let mut failures = Failures::default();
        for (row, copies) in table.rows.iter().zip(&self.copies) {
            if let Some(filter) = self.pipeline.check(self.view, row, *copies) {
                failures[filter as usize] += 1;
            }
        }
        failures
    }
}

/// Value of a spread descriptor for the node; empty if it does not have the label.
pub(super) fn label<'n>(node: &'n Node, descriptor: &str) -> Cow<'n, str> {
    Attribute::parse(descriptor)
        .map(|attribute| attribute.of(node))
        .unwrap_or_default()
}
