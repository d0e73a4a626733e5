//! A released version that is started after this one. It refuses a data root of a later format, does
//! not manage a swarm of a later feature level, and harms nothing.

use crate::harness::{Net, Release, Version, for_each_release, run, until_value};
use std::fs;

for_each_release!(a_release_refuses_an_upgraded_data_root);

fn a_release_refuses_an_upgraded_data_root(version: Version) {
    let (release, net) = (Release::unpack(version, "one-manager"), Net::of(1));
    let format = || fs::read_to_string(release.data_root(1).join("format")).expect("it exists");
    let binary = release.binary();
    let mut node = release.start(&net, 1, Some(&binary));
    let mut released = node.daemon_command();
    node.terminate();
    assert_eq!(
        format(),
        if version < Version::V0_3 {
            "1\n"
        } else {
            "2\n"
        }
    );
    node.restart_upgraded();
    until_value(
        "the feature level to rise",
        || node.log(),
        |log| log.contains("raising the feature level"),
    );
    node.line("swarm join-token --rotate worker").ok();
    node.terminate();

    if version < Version::V0_3 {
        let message = run(&mut released).failed();
        let reason = "has format 2, this wsw reads up to 1: run a newer wsw, nothing was changed";
        assert!(message.contains(reason), "{message}");
    } else {
        node.restart_as(&binary);
        let message = node.line("service ls").failed();
        assert!(message.contains("too old for a manager"), "{message}");
        node.terminate();
    }
    assert_eq!(format(), "2\n");
    node.restart_upgraded();
    assert!(node.line("service ls").ok().contains("hello"));
}
