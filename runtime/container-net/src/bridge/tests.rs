//! Tests of the default bridge and its addresses.

use super::*;
use crate::kernel::program;
use crate::net_shim::tests::Shim;
use wsw_api::overlay::shim::{CONTRACT, State as ShimState};
use wsw_test_support::prerequisites::Prerequisite::Root;
use wsw_test_support::require;

fn task(number: u16) -> TaskId {
    TaskId::from_bytes(u128::from(number).to_le_bytes())
}

/// Runs a test in a network namespace of its own, which stands for the node.
fn on_node(test: impl FnOnce(&Network) + Send + 'static) {
    let folder = tempfile::tempdir().unwrap();
    let network = Network::open(folder.path(), "0123456789ab", Vec::new()).unwrap();
    let node = folder.path().join("node");
    drop(namespace::make(&node).unwrap());
    let tested = namespace::enter(&node, move || {
        test(&network);
        Ok(())
    });
    namespace::remove(&node).unwrap();
    tested.unwrap();
}

/// Runs `ip` in the calling thread's namespace.
pub(crate) fn ip(words: &str) {
    let words: Vec<&str> = words.split(' ').collect();
    program::run("ip", &words, None).unwrap();
}

/// Adds a port with a lower hardware address than any other to a bridge.
pub(crate) fn add_lowest_port(bridge: &str) {
    ip("link add low address 00:00:00:00:00:01 type veth peer name other");
    ip(&format!("link set low master {bridge}"));
}

/// Hardware address of a link in the calling thread's namespace.
pub(crate) fn mac_of(name: &str) -> [u8; 6] {
    let links = Socket::open().unwrap().links().unwrap();
    let link = links.iter().find(|link| link.name == name);
    link.unwrap().mac.unwrap()
}

#[test]
fn the_bridge_keeps_its_hardware_address() {
    require!(Root);
    on_node(|network| {
        drop(namespace::make(&network.namespace(task(1))).unwrap());
        let address = network.join(task(1), "eth0", None).unwrap();
        let known = mac_of(network.link());
        add_lowest_port(network.link());
        network.detach(task(1), Some(address)).unwrap();
        assert_eq!(mac_of(network.link()), known);
    });
}

#[test]
fn a_bridge_of_an_earlier_version_keeps_its_hardware_address() {
    require!(Root);
    on_node(|network| {
        ip(&format!("link add {} type bridge", network.link()));
        add_lowest_port(network.link());
        let known = mac_of(network.link());
        network.sweep(&BTreeSet::new());
        assert_eq!(Socket::open().unwrap().index("low").unwrap(), None);
        assert_eq!(mac_of(network.link()), known);
    });
}

#[test]
fn links_of_earlier_versions_are_adopted() {
    require!(Root);
    on_node(|network| {
        let (bridge, name) = (network.link(), "wsw010000000000");
        ip(&format!("link add {bridge} type bridge"));
        ip(&format!("link add {name} master {bridge} type veth"));
        let exists = || Socket::open().unwrap().index(name).unwrap().is_some();
        network.sweep(&[task(1)].into());
        assert!(exists());
        network.part(task(1)).unwrap();
        assert!(!exists());
    });
}

#[tokio::test]
async fn internal_containers_never_join_the_bridge() {
    require!(Root);
    let folder = tempfile::tempdir().unwrap();
    let network = Network::open(folder.path(), "0123456789ab", Vec::new()).unwrap();
    let shim = Shim::start(CONTRACT, Vec::new()).client();
    let router = Router::open(folder.path().join("net"), None, shim, &ShimState::default());
    let task = task(1);
    // As on a node without overlay networks.
    let links = Attachments::default();
    let (address, path) = network.attach(task, &links, false, &router).unwrap();
    let found = namespace::enter(&path, || Socket::open()?.links()).unwrap();
    network.detach(task, address).unwrap();
    assert_eq!(address, None);
    assert!(found.iter().all(|link| link.name != link_inside(0)));
}

#[test]
fn does_not_reuse_a_released_address_at_once() {
    let mut state = State::default();
    let base = Subnet::parse("10.128.0.0/22").unwrap();
    let first = take_address(&mut state, base, task(0)).unwrap();
    assert_eq!(
        (first, take_address(&mut state, base, task(0)).unwrap()),
        (Ipv4Addr::new(10, 128, 0, 2), first)
    );
    state.taken.clear();
    assert_eq!(
        take_address(&mut state, base, task(1)).unwrap(),
        Ipv4Addr::new(10, 128, 0, 3)
    );
    let all = (1..1_022)
        .filter(|n| take_address(&mut state, base, task(*n)).is_ok())
        .count();
    assert_eq!(
        (all, state.taken.values().collect::<BTreeSet<_>>().len()),
        (1_021, 1_021)
    );
    assert!(
        take_address(&mut state, base, task(2_000))
            .unwrap_err()
            .to_string()
            .contains("all 1021 addresses")
    );
}
