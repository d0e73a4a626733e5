//! `wsw doctor` on a node whose disk, DNS server and link to another node fail and recover.

use crate::harness::{Cluster, DnsServer, Net, Node, Root, Setup, SmallDisk, require, until_value};

#[test]
fn names_each_problem_with_its_fix_until_it_is_gone() {
    require!(Root);
    let (net, disk) = (Net::of(2), SmallDisk::mount());
    let (own, other) = (&net.hosts[0], &net.hosts[1]);
    let resolv = disk.path().join("resolv.conf");
    std::fs::write(&resolv, format!("nameserver {}\n", own.v4)).unwrap();
    let enter = own.enter();
    let mut prefix = vec![enter.get_program().to_str().unwrap()];
    prefix.extend(enter.get_args().map(|word| word.to_str().unwrap()));
    let script = r#"mount --bind "$0" /etc/resolv.conf && exec "$@""#;
    prefix.extend([
        "unshare",
        "-m",
        "sh",
        "-c",
        script,
        resolv.to_str().unwrap(),
    ]);
    let manager = Node::start_with(Setup {
        prefix: prefix.into_iter().map(str::to_owned).collect(),
        addr: Some(own.v4.into()),
        data_root: Some(disk.path().join("d")),
        ..Setup::default()
    });

    let filler = disk.fill();
    let found = manager.line("doctor");
    assert_eq!(found.code, 1);
    for part in ["is nearly full\n    Fix: ", "DNS server 10.77.0.1 does not"] {
        assert!(found.out.contains(part), "{}", found.out);
    }
    let same = found.out.replace("Problem: ", "WARNING: ");
    assert_eq!(manager.line("info").err, same.replace("\n    Fix", ". Fix"));
    std::fs::remove_file(filler).unwrap();
    let _dns = DnsServer::start(own, own.v4, &[]);

    manager.line("swarm init --dispatcher-heartbeat 1m").ok();
    let workers = vec![net.node(1, &[])];
    let mut cluster = Cluster { manager, workers };
    cluster.join(&cluster.workers[0]);
    cluster.wait_states(&["ready"], 2);
    let doctor = || cluster.manager.line("doctor").out;
    net.cut(0, 1);
    let silent = format!("does not answer at {}:", other.v4);
    until_value("the silent node", doctor, |out| out.contains(&silent));
    net.heal();
    // The machine's kernel may have problems of its own.
    let is_well = |out: &String| !out.contains("does not answer") && !out.contains("/d is nearly");
    until_value("no problem", doctor, is_well);
    let last = cluster.manager.line("doctor");
    assert_eq!(last.code, i32::from(last.out.contains("Problem: ")));

    cluster.manager.terminate();
    let stopped = cluster.manager.line("doctor");
    assert_eq!(stopped.code, 1);
    assert!(stopped.out.contains("Fix: start the daemon"));
}
