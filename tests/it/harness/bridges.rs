//! Removes the bridges, routing rules and nftables tables that a node has left on the machine.

use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// Takes the digits of the data root and the names of bridges.
const REMOVE: &str = r#"
    for link; do
        for family in -4 -6; do
            ip $family route show dev "$link" | while read -r subnet _; do
                printf 'rule delete priority %s to %s\n' 32701 "$subnet" 32700 "$subnet"
            done | ip $family -force -batch -
        done
        ip link delete "$link"
    done
    nft list tables | sed -n "/ wsw_$0/s/^/delete /p" | nft -f -"#;

pub fn remove(data_root: &Path, id: &str) {
    let files = std::fs::read_dir(data_root.join("networks")).into_iter();
    let links = files.flatten().flatten().filter_map(|file| {
        let network: Value = serde_json::from_slice(&std::fs::read(file.path()).ok()?).ok()?;
        let link = network["link"].as_str()?.to_owned();
        (network["spec"]["driver"] == "bridge").then_some(link)
    });
    let mut links: Vec<String> = links.chain([format!("wsw{id:.8}")]).collect();
    links.retain(|link| Path::new(&format!("/sys/class/net/{link}/bridge")).exists());
    // Published ports have tables without any bridge.
    let _ = Command::new("sh")
        .args(["-c", REMOVE, id])
        .args(links)
        .output();
}
