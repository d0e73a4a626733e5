//! Node certificates: renewal before they expire, and rejection of invalid ones. The cluster's root
//! belongs to the test, which can therefore sign any certificate.

use crate::harness::root_authority::{
    CertificateSpec, RootAuthority, identity_file, identity_text, validity,
};
use crate::harness::untrusted_peer::{Reaction, UntrustedPeer};
use crate::harness::{Cluster, Node, guest, until};
use std::net::SocketAddr;
use time::{Duration, OffsetDateTime};
use wsw_net::{Error, Protocol};

/// Remaining lifetime of a certificate that is about to be renewed.
const REMAINING_TTL: Duration = Duration::seconds(100);

/// Starts a cluster with one worker and the test's own root.
fn given() -> (RootAuthority, Cluster) {
    let (authority, cluster) = (RootAuthority::new(400), Cluster::of(1));
    authority.install(&cluster.manager);
    (authority, cluster)
}

/// Replaces the certificate of a stopped node.
fn put(authority: &RootAuthority, node: &Node, claim: &CertificateSpec) -> String {
    let certificate = authority.certify(claim, &identity_text(node, "node.key"));
    std::fs::write(identity_file(node, "node.crt"), &certificate)
        .expect("the directory is writable");
    certificate
}

const KINDS: [Protocol; 8] = [
    Protocol::Session,
    Protocol::Blob,
    Protocol::Relay,
    Protocol::Logs,
    Protocol::Frames,
    Protocol::Attach,
    Protocol::Volume,
    Protocol::Raft,
];

#[test]
fn invalid_certificates_are_rejected() {
    let (authority, cluster) = given();
    let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
    let key = identity_text(worker, "node.key");
    let own = CertificateSpec::of(worker, "swarm-worker");
    let from = worker.addr();
    let peer = |authority: &RootAuthority, claim: &CertificateSpec| {
        UntrustedPeer::new(&authority.pem, &authority.certify(claim, &key), &key, from)
    };
    let hours = Duration::hours;
    let (other, alien) = (Cluster::of(0), RootAuthority::new(400));
    let elsewhere = CertificateSpec::of(&other.manager, "swarm-manager");
    for (what, claim) in [
        (
            "expired",
            CertificateSpec {
                from: -hours(3),
                until: -hours(1),
                ..own.clone()
            },
        ),
        (
            "not yet valid",
            CertificateSpec {
                from: hours(1),
                until: hours(3),
                ..own.clone()
            },
        ),
        (
            "another cluster's",
            CertificateSpec {
                cluster: elsewhere.cluster.clone(),
                ..own.clone()
            },
        ),
        ("another cluster's manager", elsewhere.clone()),
        (
            "a node that never was",
            CertificateSpec {
                node: elsewhere.node,
                ..own.clone()
            },
        ),
    ] {
        let peer = peer(&authority, &claim);
        for kind in KINDS {
            let reaction = peer.ask(manager, kind);
            assert!(
                reaction.is_err(),
                "{what} certificate, {}: {reaction:?}",
                kind.name()
            );
        }
    }
    // The same names, signed by another root.
    let peer_of = UntrustedPeer::new(&authority.pem, &alien.certify(&own, &key), &key, from);
    assert!(
        KINDS
            .iter()
            .all(|kind| peer_of.ask(manager, *kind).is_err())
    );
    // A worker's certificate gives no access to Raft or to logs of others, and a manager's
    // certificate does not turn a worker into a manager.
    let as_worker = peer(&authority, &own);
    let as_manager = peer(
        &authority,
        &CertificateSpec {
            role: "swarm-manager",
            ..own
        },
    );
    let refused = |reaction: Reaction, expected: &str| {
        assert!(
            matches!(&reaction, Err(Error::Refused(reason)) if reason.contains(expected)),
            "{expected}: {reaction:?}"
        )
    };
    refused(
        as_worker.ask(manager, Protocol::Raft),
        "a manager's certificate is needed",
    );
    refused(
        as_manager.ask(manager, Protocol::Raft),
        "this node is not a manager of the swarm any more",
    );
    for peer in [&as_worker, &as_manager] {
        refused(
            peer.ask(manager, Protocol::Logs),
            "only managers read the logs of other nodes",
        );
    }
    cluster.wait_states(&["ready"], 2);
}

#[test]
fn a_removed_node_has_no_access() {
    let (authority, cluster) = given();
    let late = Cluster::apart();
    cluster.join(&late);
    cluster.wait_states(&["ready"], 3);
    let (claim, id) = (CertificateSpec::of(&late, "swarm-worker"), late.id());
    let key = identity_text(&late, "node.key");
    let mut late = late;
    late.kill();
    cluster.wait_state(&id, "down");
    cluster.manager.wsw(&["node", "rm", &id]).ok();
    let gone = UntrustedPeer::new(
        &authority.pem,
        &authority.certify(&claim, &key),
        &key,
        late.addr(),
    );
    for kind in KINDS {
        let reaction = gone.ask(&cluster.manager, kind);
        assert!(
            matches!(reaction, Err(Error::Refused(_))),
            "{}: {reaction:?}",
            kind.name()
        );
    }
    // Workers learn about the removal, too.
    until("a worker to refuse it", || {
        let reactions: Vec<Reaction> = [
            Protocol::Blob,
            Protocol::Relay,
            Protocol::Logs,
            Protocol::Frames,
        ]
        .into_iter()
        .map(|kind| gone.ask(&cluster.workers[0], kind))
        .collect();
        if reactions
            .iter()
            .all(|reaction| matches!(reaction, Err(Error::Refused(reason)) if reason.contains("removed")))
        {
            Ok(())
        } else {
            Err(format!("{reactions:?}"))
        }
    });
    // The node cannot get a new certificate either.
    late.restart();
    until("the removed node to hear of it", || {
        let info = late.json("/info");
        if info["Swarm"]["Error"]
            .as_str()
            .is_some_and(|error| error.contains("removed"))
        {
            Ok(())
        } else {
            Err(info["Swarm"].to_string())
        }
    });
    assert_eq!(cluster.states().len(), 2);
}

#[test]
fn the_cluster_survives_a_flood_of_untrusted_peers() {
    let cluster = Cluster::of(1);
    // Longer heartbeats, because the flood also takes CPU time from the cluster's own nodes.
    cluster.set_heartbeat("5s");
    let id = cluster.workers[0].id();
    let sessions = cluster.sessions(&id);
    let at: SocketAddr = cluster.manager.remote().parse().expect("it is an address");
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("there are threads");
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let flood: Vec<_> = (0..100)
        .map(|_| {
            let stopped = stopped.clone();
            runtime.spawn(async move {
                let mut tried = 0_u64;
                while !*stopped.borrow() {
                    let dialled =
                        wsw_net::dial_unknown(at, std::sync::Arc::new(|_: &[u8; 32]| true));
                    if let Ok(Ok((connection, _))) =
                        tokio::time::timeout(std::time::Duration::from_secs(5), dialled).await
                    {
                        drop(connection.open().await);
                    }
                    tried += 1;
                }
                tried
            })
        })
        .collect();
    let joiner = Cluster::apart();
    for number in 0..20 {
        cluster
            .manager
            .wsw(&["node", "update", "--label-add", &format!("n={number}"), &id])
            .ok();
    }
    until("a node to join in between", || {
        let run = joiner.line(&format!(
            "swarm join --token {} {}",
            cluster.token("worker"),
            cluster.manager.remote()
        ));
        if run.code == 0 || run.err.contains("already part of a swarm") {
            Ok(())
        } else {
            Err(run.err)
        }
    });
    cluster.wait_states(&["ready"], 2 + 1);
    stop.send_replace(true);
    let tried: u64 = flood
        .into_iter()
        .map(|one| runtime.block_on(one).expect("it does not panic"))
        .sum();
    assert!(tried > 100, "{tried} connections were tried");
    assert_eq!(cluster.sessions(&id), sessions, "no session ended");
    assert_eq!(cluster.states().len(), 3);
}

mod long {
    use super::*;

    #[test]
    fn renewal_keeps_connections_open() {
        let (authority, mut cluster) = given();
        cluster.load_everywhere("tick", &guest("tick"));
        cluster
            .manager
            .line("service create -d --name t --mode global tick")
            .ok();
        let running = cluster.manager.wait_running("t", 2);
        let claims = [
            (&cluster.manager, "swarm-manager"),
            (&cluster.workers[0], "swarm-worker"),
        ]
        .map(|(node, role)| CertificateSpec::of(node, role));
        let id = cluster.workers[0].id();
        cluster
            .manager
            .wsw(&["swarm", "update", "--cert-expiry", "30h"])
            .ok();
        // The certificate is valid for 150 s without the backdated part. 50 s of these are over, so
        // that renewal is due in 25 to 70 s.
        let brief = |claim: &CertificateSpec| CertificateSpec {
            from: -Duration::seconds(200),
            until: REMAINING_TTL,
            ..claim.clone()
        };
        cluster.manager.terminate();
        cluster.workers[0].terminate();
        let ends = OffsetDateTime::now_utc() + REMAINING_TTL;
        let before = [
            put(&authority, &cluster.manager, &brief(&claims[0])),
            put(&authority, &cluster.workers[0], &brief(&claims[1])),
        ];
        cluster.workers[0].restart();
        cluster.restart_manager(&[&id]);
        let sessions = cluster.sessions(&id);
        for (node, before) in [&cluster.manager, &cluster.workers[0]]
            .into_iter()
            .zip(&before)
        {
            until("a new certificate", || {
                if identity_text(node, "node.crt") == *before {
                    Err("it has the old one".to_owned())
                } else {
                    Ok(())
                }
            });
            let left = validity(node).1 - OffsetDateTime::now_utc();
            assert!(
                left > Duration::hours(29) && left <= Duration::hours(30),
                "the cluster's setting counts: {left}"
            );
            assert!(node.log().contains("renewing certificate"), "it is logged");
        }
        // The session was opened with the old certificate and continues after that has expired.
        until("the old certificates to end", || {
            let left = ends + Duration::seconds(3) - OffsetDateTime::now_utc();
            if left.is_positive() {
                Err(left.to_string())
            } else {
                Ok(())
            }
        });
        cluster.wait_states(&["ready"], 2);
        assert_eq!(cluster.sessions(&id), sessions);
        assert!(
            running
                .keys()
                .all(|task| cluster.manager.running("t").contains_key(task))
        );
    }

    #[test]
    fn an_expired_certificate_is_reported() {
        let (authority, mut cluster) = given();
        cluster.load_everywhere("tick", &guest("tick"));
        cluster
            .manager
            .line("service create -d --name t --mode global tick")
            .ok();
        cluster.manager.wait_running("t", 2);
        let claim = CertificateSpec::of(&cluster.workers[0], "swarm-worker");
        let id = cluster.workers[0].id();
        cluster.workers[0].terminate();
        put(
            &authority,
            &cluster.workers[0],
            &CertificateSpec {
                from: -Duration::hours(3),
                until: -Duration::hours(1),
                ..claim
            },
        );
        cluster.workers[0].restart();
        let node = &cluster.workers[0];
        let info = node.json("/info");
        assert_eq!(info["Swarm"]["LocalNodeState"], "error");
        let error = info["Swarm"]["Error"].as_str().unwrap();
        assert!(
            error.starts_with("Swarm certificates have expired"),
            "{error}"
        );
        assert!(
            error.ends_with("leave the swarm and join again."),
            "{error}"
        );
        assert!(node.log().contains("Swarm certificates have expired"));
        cluster.wait_state(&id, "down");
        // The tasks of the node continue, and following the advice in the error message solves the
        // problem.
        assert_eq!(node.local().len(), 1);
        node.wsw(&["swarm", "leave"]).ok();
        cluster.join(node);
        cluster.manager.wsw(&["node", "rm", &id]).ok();
        cluster.wait_states(&["ready"], 2);
        cluster.manager.wait_running("t", 2);
    }
}
