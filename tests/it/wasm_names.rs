//! Names that Docker's users give the Wasm runtime and platform, and those of the node's processes.

use crate::harness::containers::node_with_image;
use crate::harness::{Node, Root, image_tar, processes_below, require, until_value, wat};

#[test]
fn dockers_names_for_wasm_are_accepted() {
    let node = Node::swarm();
    let image = image_tar(node.directory(), "app", &wat(node.directory(), "copy"));
    node.line(&format!("load -i {}", image.display())).ok();
    for (name, platform) in [("wasmtime", "wasi/wasm32"), ("wasmedge", "wasip1/wasm")] {
        let runtime = format!("io.containerd.{name}.v1");
        node.line(&format!(
            "run --pull never --name {name} --runtime {runtime} --platform {platform} app"
        ))
        .ok();
        let shown = node.json(&format!("/containers/{name}/json"));
        assert_eq!(shown["HostConfig"]["Runtime"], runtime);
    }
    node.line("service create -d --name app --restart-condition none --container-label wsw.runtime=io.containerd.wasmtime.v1 app").ok();
    node.wait_task("app", "complete");
    let error = node
        .line("run --runtime io.containerd.slight.v1 app")
        .failed();
    assert!(
        error.contains("HostConfig.Runtime: runtime io.containerd.slight.v1"),
        "{error}"
    );
    let error = node
        .line("run --pull never --platform linux/amd64 app")
        .failed();
    assert!(error.contains("does not match"), "{error}");
}

#[test]
fn shims_have_process_names() {
    require!(Root);
    let node = node_with_image();
    node.line(&format!(
        "run -di {}",
        wat(node.directory(), "copy").display()
    ))
    .ok();
    node.line("network create own").ok();
    node.line("run -d --network own eon01/infinite").ok();
    let name = |pid| std::fs::read_to_string(format!("/proc/{pid}/comm")).ok();
    until_value(
        "both shims",
        || {
            processes_below(node.directory())
                .into_iter()
                .filter_map(name)
                .collect::<String>()
        },
        |names| names.contains("wsw-wasm-shim\n") && names.contains("wsw-net-shim\n"),
    );
}
