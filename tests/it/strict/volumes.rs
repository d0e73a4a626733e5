//! Volumes of Wasm tasks: creation, sharing, removal, updates of mounts, and how clients show them.

use crate::harness::{self, Node, free_tcp_port, guest, guest_path, until};
use crate::strict::mounts::{create, nothing_mounted, steps};
use std::path::{Path, PathBuf};

#[test]
fn volumes_are_created_on_demand_and_persist() {
    let node = Node::swarm();
    let mount = "source=shared,target=/data,volume-label=tier=back";
    create(
        &node,
        "two",
        &["--replicas", "2", "--mount", mount],
        &guest("files"),
        &["append:/data/log:x", "wait"],
    );
    assert_eq!(node.wait_running("two", 2).len(), 2);
    let data = node.data_root().join("volumes/shared/_data");
    until("both to have written", || {
        match std::fs::read_to_string(data.join("log")).unwrap_or_default() {
            text if text == "xx" => Ok(()),
            text => Err(text),
        }
    });
    assert_eq!(
        node.wsw(&["volume", "ls", "--format", "{{.Name}} {{.Labels}}"])
            .ok(),
        "shared tier=back\n"
    );
    assert_eq!(
        node.wsw(&["volume", "ls", "-q", "--filter", "dangling=true"])
            .ok(),
        ""
    );
    let refused = node.wsw(&["volume", "rm", "shared"]).failed();
    assert!(
        refused.starts_with("Error response from daemon: remove shared: volume is in use - ["),
        "{refused}"
    );
    assert_eq!(
        node.wsw(&["volume", "prune", "-af"]).ok(),
        "Total reclaimed space: 0B\n"
    );
    node.wsw(&["service", "rm", "two"]).ok();
    until("the volume to be free", || {
        match node
            .wsw(&["volume", "ls", "-q", "--filter", "dangling=true"])
            .ok()
        {
            text if text == "shared\n" => Ok(()),
            text => Err(text),
        }
    });
    // Another service finds the data of the first one.
    assert_eq!(
        steps(
            &node,
            "later",
            &["--mount", "source=shared,target=/data"],
            &["read:/data/log"]
        ),
        ["read:/data/log = xx"]
    );
    node.wsw(&["service", "rm", "later"]).ok();
    until("the volume to be removed", || {
        match node.wsw(&["volume", "rm", "shared"]) {
            run if run.code == 0 => Ok(()),
            run => Err(run.err),
        }
    });
    assert!(!data.exists());
    nothing_mounted(&node);
}

#[test]
fn anonymous_volumes_of_a_cache_are_removed_with_their_task() {
    let node = Node::swarm();
    create(
        &node,
        "own",
        &[
            "--mount=type=volume,target=/data",
            "-lwsw.volume.scope=node",
        ],
        &guest("files"),
        &["write:/data/x:y", "wait"],
    );
    node.wait_running("own", 1);
    assert_eq!(node.wsw(&["volume", "ls", "-q"]).ok().trim().len(), 64);
    node.wsw(&["service", "rm", "own"]).ok();
    until("the volume to go", || {
        match node.wsw(&["volume", "ls", "-q"]).ok() {
            text if text.is_empty() => Ok(()),
            text => Err(text),
        }
    });
}

#[test]
fn mounts_can_be_inspected_and_updated() {
    let node = Node::swarm();
    create(
        &node,
        "web",
        &["--replicas", "0", "--mount", "source=aa,target=/a,readonly"],
        &guest("tick"),
        &[],
    );
    node.line("service update -d --mount-add type=bind,source=/srv,target=/b web")
        .ok();
    let shown = |node: &Node| {
        node.wsw(&[
            "service",
            "inspect",
            "--format",
            "{{json .Spec.TaskTemplate.ContainerSpec.Mounts}}",
            "web",
        ])
        .ok()
    };
    let both = r#"[{"Type":"bind","Source":"/srv","Target":"/b"},{"Type":"volume","Source":"aa","Target":"/a","ReadOnly":true}]"#;
    assert_eq!(shown(&node).trim(), both);
    node.wsw(&["service", "update", "-d", "--mount-rm", "/a", "web"])
        .ok();
    assert_eq!(
        shown(&node).trim(),
        r#"[{"Type":"bind","Source":"/srv","Target":"/b"}]"#
    );
    let twice = node
        .line(&format!(
            "service create --mount source=aa,target=/a --mount source=bb,target=/a {}",
            guest("tick").display()
        ))
        .failed();
    assert!(
        twice.contains("ContainerSpec: duplicate mount point: /a"),
        "{twice}"
    );
}

/// Directories work for HTTP servers as for commands.
#[test]
fn http_servers_can_use_volumes() {
    let node = Node::swarm();
    let port = free_tcp_port();
    let (publish, lab) = (format!("{port}:80"), guest_path("lab_http"));
    node.line(&format!(
        "service create --name lab -p {publish} --replicas 2 --mount \
         source=shared,target=/data {lab}"
    ))
    .ok();
    let get = |path: &str| harness::get(port, path).unwrap();
    assert_eq!(get("/read/f").status, 500);
    assert_eq!(get("/keep/f").status, 200);
    // All replicas share the volume.
    for _ in 0..4 {
        assert!(
            get("/read/f").body.starts_with("kept"),
            "{:?}",
            get("/read/f")
        );
    }
    let data = node.json("/volumes/shared")["Mountpoint"]
        .as_str()
        .map(PathBuf::from)
        .expect("it exists");
    assert_eq!(
        std::fs::read_to_string(data.join("f")).expect("it exists"),
        "kept\n"
    );
    node.line("service update -d --mount-add source=shared,target=/data,readonly lab")
        .ok();
    let status = |path: &str| harness::get(port, path).map(|answer| answer.status);
    until("the read-only replicas alone", || {
        match [status("/keep/g"), status("/keep/g"), status("/read/f")] {
            [Ok(500), Ok(500), Ok(200)] => Ok(()),
            answers => Err(format!("{answers:?}")),
        }
    });
}

/// Events about volumes, and mounts in the container list.
#[test]
fn volumes_appear_in_events_and_containers() {
    let node = Node::swarm();
    node.wsw(&["volume", "create", "kept"]).ok();
    let kept = "source=kept,target=/data,readonly";
    let tmpfs = if harness::is_root() {
        &["--mount", "type=tmpfs,target=/t"][..]
    } else {
        &[]
    };
    node.line_with(
        &format!("service create --name ticking --mount {kept} --mount target=/own"),
        &[tmpfs, &[&guest("tick").to_string_lossy()]],
    )
    .ok();
    let id = node.wsw(&["ps", "-q", "--no-trunc"]).ok().trim().to_owned();
    let inspected = node.json(&format!("/containers/{id}/json"));
    let mounts = inspected["Mounts"].as_array().expect("a list");
    assert_eq!(mounts[0]["Name"], "kept");
    assert!(
        mounts[0]["Source"]
            .as_str()
            .is_some_and(|path| Path::new(path).is_dir())
            && mounts[0]["Driver"] == "local",
        "{inspected}"
    );
    assert_eq!(
        (
            &mounts[0]["Destination"],
            &mounts[0]["RW"],
            &mounts[0]["Type"]
        ),
        (&"/data".into(), &false.into(), &"volume".into())
    );
    let own = mounts[1]["Name"]
        .as_str()
        .expect("it has a name")
        .to_owned();
    assert!(
        own.len() == 64
            && mounts[1]["RW"] == true
            && mounts.len() == if harness::is_root() { 3 } else { 2 },
        "{inspected}"
    );
    let shown = |filter: &str| {
        node.wsw(&[
            "ps",
            "--filter",
            filter,
            "--no-trunc",
            "--format",
            "{{.Mounts}} {{.LocalVolumes}}",
        ])
        .ok()
    };
    assert!(
        shown("volume=kept").starts_with(&format!("kept,{own}"))
            && shown("volume=kept").trim().ends_with('2'),
        "{}",
        shown("volume=kept")
    );
    assert!(!shown("volume=/own").is_empty() && shown("volume=nosuch").is_empty());
    node.wsw(&["service", "rm", "ticking"]).ok();
    until("the volumes to be free", || {
        match node.wsw(&["volume", "rm", "kept"]) {
            run if run.code == 0 => Ok(()),
            run => Err(run.err),
        }
    });
    node.wsw(&["volume", "prune", "-f"]).ok();
    let format = "{{.Action}} {{.Actor.ID}} {{json .Actor.Attributes}}";
    let events = node.past_events(&["--filter", "type=volume", "--format", format], |events| {
        events.contains("prune ") && events.contains(&format!("destroy {own} "))
    });
    let of = |name: &str| {
        events
            .lines()
            .filter(|line| line.contains(name))
            .map(|line| line.split(' ').next().unwrap_or_default())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        of(" kept "),
        ["create", "mount", "unmount", "destroy"],
        "{events}"
    );
    assert_eq!(
        of(&format!(" {own} ")),
        ["create", "mount", "unmount", "destroy"],
        "{events}"
    );
    let mount = events
        .lines()
        .find(|line| line.starts_with("mount kept"))
        .expect("it was reported");
    for part in [
        format!("\"container\":\"{id}\""),
        "\"destination\":\"/data\"".into(),
        "\"read/write\":\"false\"".into(),
        "\"driver\":\"local\"".into(),
    ] {
        assert!(mount.contains(&part), "{part} in {mount}");
    }
    assert!(
        events
            .lines()
            .any(|line| line.starts_with("prune") && line.contains("\"reclaimed\"")),
        "{events}"
    );
    let only = node.past_events(
        &["--filter", "volume=kept", "--format", "{{.Action}}"],
        |events| events.contains("destroy"),
    );
    assert_eq!(
        only.lines().collect::<Vec<_>>(),
        ["create", "mount", "unmount", "destroy"]
    );
}
