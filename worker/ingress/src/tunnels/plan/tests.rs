//! Tests of the plan, with times that they choose.

use super::*;
use wsw_api::spec::NodeRole;

const OWN: u8 = 100;
const PROCESS: u64 = 1;

fn id(node: u8) -> NodeId {
    NodeId::from_bytes([node; 16])
}

fn member(node: u8, port: u16) -> (NodeId, PeerNode) {
    let row = PeerNode {
        node: id(node),
        addr: SocketAddr::from(([10, 0, 0, node], port)),
        role: NodeRole::Worker,
    };
    (id(node), row)
}

fn members(nodes: impl IntoIterator<Item = u8>) -> BTreeMap<NodeId, PeerNode> {
    nodes.into_iter().map(|node| member(node, 2377)).collect()
}

/// Plan of node 100 that wants tunnels to all of these members.
struct Case {
    plan: Plan,
    start: Instant,
    wanted: BTreeSet<NodeId>,
    members: BTreeMap<NodeId, PeerNode>,
}

impl Case {
    fn new(nodes: impl IntoIterator<Item = u8>) -> Self {
        let members = members(nodes);
        let mut case = Self {
            plan: Plan::new(id(OWN), PROCESS),
            start: Instant::now(),
            wanted: members.keys().copied().collect(),
            members,
        };
        assert!(case.update(Duration::ZERO).is_empty());
        case
    }

    fn update(&mut self, after: Duration) -> Vec<NodeId> {
        let now = self.start + after;
        self.plan.update(&self.wanted, &self.members, now)
    }

    fn begin(&mut self, after: Duration) -> Vec<Dial> {
        self.plan.begin(self.start + after)
    }

    /// Begins the only dial that is due.
    fn begin_one(&mut self, after: Duration) -> Dial {
        let dials = self.begin(after);
        assert_eq!(dials.len(), 1);
        dials[0]
    }

    fn end(&mut self, dial: &Dial, result: Result<(), Failure>, after: Duration) {
        self.plan.end(dial, result, self.start + after);
    }

    fn next(&self) -> Option<Duration> {
        self.plan.next().map(|next| next - self.start)
    }
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn lower_id_dials_first() {
    let mut case = Case::new([1, 200]);
    assert_eq!(case.begin_one(Duration::ZERO).node, id(200));
    assert_eq!(case.next(), Some(DIAL_DELAY));
    assert!(case.begin(DIAL_DELAY - SECOND).is_empty());
    assert_eq!(case.begin_one(DIAL_DELAY).node, id(1));
    assert_eq!(case.next(), None);
}

#[test]
fn accepted_keys_replace_the_own_dial() {
    let mut case = Case::new([1]);
    let addr = case.members[&id(1)].addr;
    case.plan.accept(id(1), addr, PROCESS, case.start + SECOND);
    assert!(case.begin(DIAL_DELAY).is_empty());
    assert_eq!(case.next(), Some(SECOND + RENEWAL_INTERVAL + DIAL_DELAY));
    // Also while the own dial fails.
    let mut case = Case::new([200]);
    let dial = case.begin_one(Duration::ZERO);
    case.plan
        .accept(id(200), addr, PROCESS, case.start + SECOND);
    case.end(&dial, Err(Failure::Temporary), SECOND * 2);
    assert_eq!(case.next(), Some(SECOND + RENEWAL_INTERVAL));
}

#[test]
fn pauses_grow_up_to_a_limit() {
    let mut case = Case::new([200]);
    let mut now = Duration::ZERO;
    let mut pauses = Vec::new();
    for _ in 0..40 {
        let dial = case.begin_one(now);
        case.end(&dial, Err(Failure::Temporary), now);
        let next = case.next().unwrap();
        pauses.push(next - now);
        now = next;
    }
    assert_eq!(pauses[..3], [MIN_BACKOFF, MIN_BACKOFF * 2, MIN_BACKOFF * 4]);
    assert_eq!(pauses.last(), Some(&MAX_BACKOFF));
    let dial = case.begin_one(now);
    case.end(&dial, Ok(()), now);
    let renewal = now + RENEWAL_INTERVAL;
    assert_eq!(case.next(), Some(renewal));
    let dial = case.begin_one(renewal);
    case.end(&dial, Err(Failure::Temporary), renewal);
    assert_eq!(case.next(), Some(renewal + MIN_BACKOFF));
}

#[test]
fn nodes_without_tunnels_are_retried_rarely() {
    let mut case = Case::new([200]);
    let dial = case.begin_one(Duration::ZERO);
    case.end(&dial, Err(Failure::Lasting), SECOND);
    assert_eq!(case.next(), Some(SECOND + MAX_BACKOFF));
}

#[test]
fn concurrent_dials_are_limited() {
    let nodes = 101..200;
    let mut case = Case::new(nodes.clone());
    let mut seen = BTreeSet::new();
    while seen.len() < nodes.len() {
        let dials = case.begin(Duration::ZERO);
        assert!(!dials.is_empty() && dials.len() <= MAX_DIALS);
        assert!(case.begin(Duration::ZERO).is_empty());
        for dial in dials {
            assert!(seen.insert(dial.node), "dialled once");
            case.end(&dial, Ok(()), Duration::ZERO);
        }
    }
}

#[test]
fn new_address_gets_new_keys() {
    let mut case = Case::new([200]);
    let outdated = case.begin_one(Duration::ZERO);
    case.members.extend([member(200, 9)]);
    assert!(case.update(SECOND).is_empty());
    assert!(case.begin(SECOND).is_empty(), "dialled once at a time");
    case.end(&outdated, Ok(()), SECOND);
    let dial = case.begin_one(SECOND);
    assert_eq!(dial.addr.port(), 9);
    case.end(&dial, Ok(()), SECOND);
    assert_eq!(case.next(), Some(SECOND + RENEWAL_INTERVAL));
}

#[test]
fn new_net_shim_gets_all_keys() {
    let mut case = Case::new([1, 200]);
    for dial in case.begin(DIAL_DELAY) {
        case.end(&dial, Ok(()), DIAL_DELAY);
    }
    let now = DIAL_DELAY * 2;
    case.plan.set_process(PROCESS, case.start + now);
    assert!(case.begin(now).is_empty());
    case.plan.set_process(PROCESS + 1, case.start + now);
    let addr = case.members[&id(1)].addr;
    // The keys went to the earlier process.
    case.plan.accept(id(1), addr, PROCESS, case.start + now);
    assert_eq!(case.begin(now).len(), 2, "whatever the ids");
}

#[test]
fn removed_nodes_are_reported_once() {
    let mut case = Case::new([1, 200]);
    let dial = case.begin_one(Duration::ZERO);
    case.members.remove(&id(200));
    assert_eq!(case.update(SECOND), [id(200)]);
    assert!(case.update(SECOND).is_empty());
    // The node joins again while the earlier dial ends.
    case.members.extend([member(200, 2377)]);
    assert!(case.update(SECOND).is_empty());
    let again = case.begin_one(SECOND);
    case.end(&dial, Err(Failure::Lasting), SECOND);
    case.end(&again, Ok(()), SECOND);
    assert_eq!(case.next(), Some(DIAL_DELAY));
}

#[test]
fn keys_stay_while_no_task_needs_them() {
    let mut case = Case::new([1, 200]);
    for dial in case.begin(DIAL_DELAY) {
        case.end(&dial, Ok(()), DIAL_DELAY);
    }
    let wanted = std::mem::take(&mut case.wanted);
    assert!(case.update(SECOND).is_empty());
    assert_eq!(case.next(), None);
    case.wanted = wanted;
    let late = RENEWAL_INTERVAL * 2;
    assert!(case.update(late).is_empty());
    assert_eq!(case.begin_one(late).node, id(200));
    assert_eq!(case.next(), Some(late + DIAL_DELAY));
}

#[test]
fn rejected_dials_are_answered_by_an_own_one() {
    let mut case = Case::new([1]);
    case.plan.reject(id(1), case.start);
    assert_eq!(case.next(), Some(MIN_BACKOFF));
}

#[test]
fn required_node_is_dialled_at_once_whatever_its_id() {
    let mut case = Case::new([]);
    case.members = members([1, 2]);
    assert!(case.plan.require(id(1)) && !case.plan.require(id(1)));
    case.update(Duration::ZERO);
    let dials = case.plan.begin(case.start);
    assert_eq!(dials.iter().map(|it| it.node).collect::<Vec<_>>(), [id(1)]);
    case.plan.end(&dials[0], Ok(()), case.start);
    case.update(Duration::ZERO);
    assert_eq!(
        case.plan.next(),
        Some(case.start + RENEWAL_INTERVAL + DIAL_DELAY)
    );
    case.plan.renew(id(1), case.start);
    assert_eq!(case.plan.begin(case.start).len(), 1);
}

#[test]
fn adopted_keys_are_deleted_when_their_node_is_removed() {
    let mut case = Case::new([]);
    case.plan.adopt([id(1), id(2)]);
    assert_eq!(case.update(Duration::ZERO), [], "members are not known yet");
    case.members = members([2, 3]);
    assert_eq!(case.update(Duration::ZERO), [id(1)]);
    assert_eq!(case.plan.next(), None);
    case.members = members([3]);
    assert_eq!(case.update(Duration::ZERO), [id(2)]);
}
