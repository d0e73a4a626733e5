//! Docker's SDK for Python with this daemon. The calls and the expected results are in
//! `python_client.py`.

use crate::harness::containers::infinite;
use crate::harness::{Node, Prerequisite, Root, docker_python, free_tcp_port, require, run};

const SCRIPT: &str = "tests/it/python_client.py";

#[test]
fn python_sdk_works_with_containers_images_and_services() {
    require!(
        Root,
        Prerequisite::Path(docker_python(), "run scripts/setup")
    );
    let node = Node::swarm();
    let image = infinite(node.directory());
    node.wsw(&["load", "-i", &image.to_string_lossy()]).ok();
    let port = free_tcp_port().to_string();
    let words = [SCRIPT, "eon01/infinite", &port];
    run(&mut node.client(&docker_python(), &words)).ok();
}
