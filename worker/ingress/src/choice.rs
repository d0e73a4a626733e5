//! First step of load balancing: the order in which nodes are asked to take a connection, from
//! outside or in an overlay network. A pure function.
//!
//! Invariants: over many connections a node is first in proportion to its running tasks, and equal
//! nodes alternate instead of receiving runs of connections. Nodes that recently did not respond
//! come last. This node is always included, because it knows of its own tasks before the leader
//! does.

use wsw_api::NodeId;

/// Maximum number of nodes asked for one connection: a refusal costs a round trip, a dead node a
/// time-out.
const MAX_ASKED: usize = 8;
/// 2^64 / golden ratio: its multiples modulo 2^64 are spread evenly, however many there are.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// Returns the nodes to ask, best first.
pub fn order(
    row: &[(NodeId, u32)],
    own: NodeId,
    count: u64,
    is_unresponsive: impl Fn(NodeId) -> bool,
) -> Vec<NodeId> {
    let mut left: Vec<(NodeId, u32)> = row
        .iter()
        .copied()
        .filter(|(_, running)| *running > 0)
        .collect();
    let (mut order, mut unresponsive) = (
        Vec::with_capacity(left.len().min(MAX_ASKED) + 1),
        Vec::new(),
    );
    let point = count.wrapping_mul(GOLDEN);
    while order.len() + unresponsive.len() < MAX_ASKED
        && let Some(at) = pick(&left, point)
    {
        let (node, _) = left.remove(at);
        if is_unresponsive(node) {
            unresponsive.push(node)
        } else {
            order.push(node)
        }
    }
    order.append(&mut unresponsive);
    if !order.contains(&own) {
        order.push(own);
    }
    order
}

/// Returns the index of the node whose share of all tasks contains the point.
fn pick(row: &[(NodeId, u32)], point: u64) -> Option<usize> {
    let total: u64 = row.iter().map(|(_, running)| u64::from(*running)).sum();
    let mut rest = u64::try_from((u128::from(point) * u128::from(total)) >> 64).unwrap_or(0);
    row.iter()
        .position(|(_, running)| match rest.checked_sub(u64::from(*running)) {
            Some(left) => {
                rest = left;
                false
            }
            None => true,
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::node_id;

    fn firsts(row: &[(NodeId, u32)], count: u64) -> Vec<NodeId> {
        (0..count)
            .map(|n| order(row, node_id(9), n, |_| false)[0])
            .collect()
    }

    #[test]
    fn balances_by_number_of_running_tasks() {
        let row = [
            (node_id(1), 6),
            (node_id(2), 3),
            (node_id(3), 1),
            (node_id(4), 0),
        ];
        let firsts = firsts(&row, 1_000);
        let counts =
            [1, 2, 3, 4].map(|n| firsts.iter().filter(|first| **first == node_id(n)).count());
        for (count, wanted) in counts.into_iter().zip([600_usize, 300, 100, 0]) {
            assert!(count.abs_diff(wanted) <= 3, "{counts:?}");
        }
    }

    #[test]
    fn alternates_between_equal_nodes() {
        let firsts = firsts(&[(node_id(1), 50), (node_id(2), 50)], 100);
        let longest = firsts.chunk_by(|a, b| a == b).map(<[_]>::len).max();
        assert!(longest <= Some(2), "{longest:?}");
    }

    #[test]
    fn asks_unresponsive_nodes_last() {
        let row = [(node_id(1), 5), (node_id(2), 1), (node_id(3), 1)];
        for count in 0..20 {
            let order = order(&row, node_id(2), count, |node| node == node_id(1));
            assert_eq!((order.len(), order[2]), (3, node_id(1)));
        }
    }

    #[test]
    fn always_asks_this_node() {
        assert_eq!(order(&[], node_id(2), 7, |_| false), [node_id(2)]);
        assert_eq!(
            order(&[(node_id(1), 1)], node_id(2), 7, |_| false),
            [node_id(1), node_id(2)]
        );
        let many: Vec<_> = (10..60).map(|n| (node_id(n), 1)).collect();
        assert_eq!(order(&many, node_id(2), 7, |_| true).len(), MAX_ASKED + 1);
    }
}
