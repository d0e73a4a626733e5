//! Root certificate of the cluster: displayed, and replaced by a generated or supplied one while
//! the cluster keeps working. Invalid replacements are rejected.

use crate::harness::root_authority::RootAuthority;
use crate::harness::{Cluster, Managers, Node, guest, until};
use serde_json::Value;

fn root(node: &Node) -> String {
    node.wsw(&["swarm", "ca"]).ok()
}

/// Trusted root and certificate issuer that each node reports.
fn tls_infos(node: &Node) -> Vec<Value> {
    node.json("/nodes")
        .as_array()
        .expect("it is a list")
        .iter()
        .map(|node| node["Description"]["TLSInfo"].clone())
        .collect()
}

/// Waits until a rotation is complete and every node trusts the new root.
#[track_caller]
fn wait_rotated(node: &Node, nodes: usize) -> Value {
    until("the new root to be believed by all", || {
        let swarm = node.json("/swarm");
        let infos = tls_infos(node);
        let over = swarm["RootRotationInProgress"] == false
            && infos.len() == nodes
            && infos.iter().all(|info| *info == swarm["TLSInfo"]);
        if over {
            Ok(swarm["TLSInfo"].clone())
        } else {
            Err(format!("{} {infos:?}", swarm["RootRotationInProgress"]))
        }
    })
}

#[test]
fn rotation_interrupts_no_task_or_session() {
    let cluster = Cluster::of(2);
    let manager = &cluster.manager;
    cluster.load_everywhere("tick", &guest("tick"));
    manager
        .line("service create -d --name t --mode global tick")
        .ok();
    let running = manager.wait_running("t", 3);
    let ids: Vec<String> = cluster.workers.iter().map(Node::id).collect();
    let sessions: Vec<usize> = ids.iter().map(|id| cluster.sessions(id)).collect();
    let (before, token, info) = (
        root(manager),
        cluster.token("worker"),
        manager.json("/swarm")["TLSInfo"].clone(),
    );
    assert!(
        before.starts_with("-----BEGIN CERTIFICATE-----")
            && before.trim_end().ends_with("-----END CERTIFICATE-----"),
        "{before}"
    );
    assert_eq!(wait_rotated(manager, 3), info);

    let printed = manager.wsw(&["swarm", "ca", "--rotate"]).ok();
    assert!(
        printed.contains("desired root digest: sha256:"),
        "{printed}"
    );
    assert!(
        printed.ends_with(&root(manager)) && root(manager) != before,
        "{printed}"
    );
    let after = wait_rotated(manager, 3);
    assert!(
        after["TrustRoot"] != info["TrustRoot"]
            && after["CertIssuerPublicKey"] != info["CertIssuerPublicKey"]
    );
    assert_eq!(
        after["TrustRoot"].as_str().map(str::trim),
        Some(root(manager).trim())
    );
    assert_eq!(manager.json("/info")["Swarm"]["Cluster"]["TLSInfo"], after);
    let listed = manager
        .wsw(&["node", "ls", "--format", "{{.TLSStatus}}"])
        .ok();
    assert_eq!(listed, "Ready\n".repeat(3));
    // Join tokens contain a digest of the new root.
    let new_token = cluster.token("worker");
    assert_ne!(token.split('-').nth(2), new_token.split('-').nth(2));
    let late = Cluster::apart();
    let refused = late
        .wsw(&["swarm", "join", "--token", &token, &manager.remote()])
        .failed();
    assert!(
        refused.contains("remote CA does not match fingerprint"),
        "{refused}"
    );
    cluster.join(&late);
    cluster.wait_states(&["ready"], 4);
    // No task and no session was interrupted.
    assert!(
        running
            .keys()
            .all(|id| manager.running("t").contains_key(id))
    );
    let now: Vec<usize> = ids.iter().map(|id| cluster.sessions(id)).collect();
    assert_eq!(now, sessions);
    // Workers can restart after the rotation, those that were present during it included.
    let mut cluster = cluster;
    cluster.workers[0].kill();
    cluster.workers[0].restart();
    cluster.manager.kill();
    cluster.restart_manager(&[&ids[0], &ids[1]]);
    cluster.wait_states(&["ready"], 4);
}

#[test]
fn accepts_a_supplied_root_and_rejects_invalid_ones() {
    let cluster = Cluster::of(1);
    let manager = &cluster.manager;
    let (own, short, other) = (
        RootAuthority::new(400),
        RootAuthority::new(300),
        RootAuthority::new(400),
    );
    let (cert, key) = own.files(manager);
    let path = |name: &str, text: &str| {
        let path = manager.directory().join(name).display().to_string();
        std::fs::write(&path, text).expect("the directory is writable");
        path
    };
    let rotate = |cert: &str, key: &str| {
        manager
            .wsw(&[
                "swarm",
                "ca",
                "--rotate",
                "-q",
                "--ca-cert",
                cert,
                "--ca-key",
                key,
            ])
            .failed()
    };
    let version = manager.json("/swarm")["Version"].clone();
    let leaf = own.certify(
        &crate::harness::root_authority::CertificateSpec::of(manager, "swarm-manager"),
        &own.key,
    );
    for (cert, key, expected) in [
        (
            cert.clone(),
            path("other.key", &other.key),
            "certificate key mismatch",
        ),
        (
            path("short.crt", &short.pem),
            path("short.key", &short.key),
            "CA certificate expires too soon",
        ),
        (
            path("two.crt", &format!("{}{}", own.pem, other.pem)),
            key.clone(),
            "the desired CA certificate cannot contain multiple certificates",
        ),
        (
            path("leaf.crt", &leaf),
            key.clone(),
            "is not the certificate of a certificate authority",
        ),
        (
            path(
                "bad.crt",
                "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
            ),
            key.clone(),
            "could not parse the desired CA certificate",
        ),
        (
            cert.clone(),
            path(
                "bad.key",
                "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n",
            ),
            "could not parse the desired CA key",
        ),
    ] {
        let message = rotate(&cert, &key);
        assert!(
            message.contains("rpc error: code = InvalidArgument desc = ")
                && message.contains(expected),
            "{expected:?}: {message}"
        );
    }
    let mut spec = manager.json("/swarm")["Spec"].clone();
    spec["CAConfig"]["SigningCAKey"] = own.key.clone().into();
    let answer = manager.api(
        "POST",
        &format!("/swarm/update?version={}", version["Index"]),
        spec.to_string().as_bytes(),
    );
    assert!(
        answer.status == 400
            && answer.message().contains(
                "if a signing CA key is provided, the signing CA cert must also be provided"
            ),
        "{answer:?}"
    );
    let message = manager
        .wsw(&[
            "swarm",
            "ca",
            "--rotate",
            "--ca-cert",
            &cert,
            "--external-ca",
            "protocol=cfssl,url=https://ca.example",
        ])
        .failed();
    assert!(
        message.contains("CAConfig.ExternalCAs: not supported by this version of wsw"),
        "{message}"
    );
    assert_eq!(
        manager.json("/swarm")["Version"],
        version,
        "nothing has changed"
    );

    manager
        .wsw(&[
            "swarm",
            "ca",
            "--rotate",
            "-q",
            "--cert-expiry",
            "48h",
            "--ca-cert",
            &cert,
            "--ca-key",
            &key,
        ])
        .ok();
    let swarm = manager.json("/swarm");
    assert_eq!(
        swarm["TLSInfo"]["TrustRoot"].as_str().map(str::trim),
        Some(own.pem.trim())
    );
    assert!(!swarm.to_string().contains("PRIVATE KEY"));
    // The new expiry applies to certificates issued from now on, and the rotation issued new ones.
    for node in [manager, &cluster.workers[0]] {
        let left =
            crate::harness::root_authority::validity(node).1 - time::OffsetDateTime::now_utc();
        assert!(
            left > time::Duration::hours(40) && left <= time::Duration::hours(48),
            "{left}"
        );
    }
    // Installing the same root again has no effect. The last rotation returns to a generated root,
    // without waiting for completion.
    own.install(manager);
    manager.wsw(&["swarm", "ca", "--rotate", "--detach"]).ok();
    let after = wait_rotated(manager, 2);
    assert_ne!(
        after["TrustRoot"].as_str().map(str::trim),
        Some(own.pem.trim())
    );
}

#[test]
fn rotation_waits_for_absent_nodes() {
    let mut cluster = Cluster::of(2);
    let ids: Vec<String> = cluster.workers.iter().map(Node::id).collect();
    let before = cluster.manager.json("/swarm")["TLSInfo"].clone();
    cluster.workers.iter_mut().for_each(Node::kill);
    ids.iter().for_each(|id| cluster.wait_state(id, "down"));
    cluster.manager.wsw(&["swarm", "ca", "--rotate", "-d"]).ok();
    let manager = &cluster.manager;
    until("the manager to have a certificate of the new root", || {
        let (swarm, own) = (
            manager.json("/swarm"),
            manager.json(&format!("/nodes/{}", manager.id())),
        );
        let right = own["Description"]["TLSInfo"] == swarm["TLSInfo"]
            && swarm["TLSInfo"]["CertIssuerPublicKey"] != before["CertIssuerPublicKey"];
        if right {
            Ok(())
        } else {
            Err(format!("{swarm} {own}"))
        }
    });
    let swarm = manager.json("/swarm");
    assert_eq!(
        (
            &swarm["RootRotationInProgress"],
            &swarm["TLSInfo"]["TrustRoot"]
        ),
        (&Value::Bool(true), &before["TrustRoot"])
    );
    let listed = manager
        .wsw(&["node", "ls", "--format", "{{.TLSStatus}}"])
        .ok();
    assert_eq!(listed.matches("Needs Rotation").count(), 2, "{listed}");
    // The rotation continues after the manager's restart, and a new node joins during it.
    cluster.manager.kill();
    cluster.manager.restart();
    let late = Cluster::apart();
    cluster.join(&late);
    cluster.workers[0].restart();
    cluster.wait_state(&ids[0], "ready");
    assert_eq!(
        cluster.manager.json("/swarm")["RootRotationInProgress"],
        true
    );
    cluster.manager.wsw(&["node", "rm", &ids[1]]).ok();
    let after = wait_rotated(&cluster.manager, 3);
    assert_ne!(after["TrustRoot"], before["TrustRoot"]);
}

/// Waits until all nodes but one trust the new root.
#[track_caller]
fn wait_rotated_but(node: &Node, away: &str) -> Value {
    until("the new root to be believed by all others", || {
        let (swarm, nodes) = (node.json("/swarm"), node.json("/nodes"));
        let mut others = nodes
            .as_array()
            .expect("it is a list")
            .iter()
            .filter(|node| node["ID"] != away);
        let over = swarm["RootRotationInProgress"] == false
            && others.all(|node| node["Description"]["TLSInfo"] == swarm["TLSInfo"]);
        if over {
            Ok(swarm["TLSInfo"].clone())
        } else {
            Err(format!("{} {nodes}", swarm["RootRotationInProgress"]))
        }
    })
}

#[test]
fn a_new_leader_completes_the_rotation() {
    let mut managers = Managers::of(3);
    let worker = Managers::node();
    managers.join(&worker, "worker");
    let before = managers.nodes[0].json("/swarm")["TLSInfo"].clone();
    let leader = managers.leader(0);
    worker.hold(true);
    managers.nodes[leader]
        .wsw(&["swarm", "ca", "--rotate", "-d"])
        .ok();
    until("the managers to have certificates of the new root", || {
        let (wanted, infos) = (
            managers.nodes[leader].json("/swarm")["TLSInfo"].clone(),
            tls_infos(&managers.nodes[leader]),
        );
        let right = infos
            .iter()
            .filter(|info| info["CertIssuerPublicKey"] == wanted["CertIssuerPublicKey"])
            .count();
        if right == 3 {
            Ok(())
        } else {
            Err(format!("{right} of 3"))
        }
    });
    managers.nodes[leader].kill();
    worker.hold(false);
    let other = managers.others(leader)[0];
    let after = wait_rotated_but(&managers.nodes[other], &managers.ids[leader]);
    assert_ne!(after["TrustRoot"], before["TrustRoot"]);
    // The former leader returns while it still trusts the old root.
    managers.nodes[leader].restart();
    assert_eq!(wait_rotated(&managers.nodes[other], 4), after);
    managers.wait_settled(other, 3);
}
