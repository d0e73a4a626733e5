//! A released version that is started after this one: it refuses the data root, and harms nothing.

use crate::harness::{Net, Release, Version, for_each_release, run};
use std::fs;

for_each_release!(a_release_refuses_an_upgraded_data_root);

fn a_release_refuses_an_upgraded_data_root(version: Version) {
    let (release, net) = (Release::unpack(version, "one-manager"), Net::of(1));
    let format = || fs::read_to_string(release.data_root(1).join("format")).expect("it exists");
    let mut node = release.start(&net, 1, Some(&release.binary()));
    let mut released = node.daemon_command();
    node.terminate();
    assert_eq!(format(), "1\n");
    node.restart_upgraded();
    node.terminate();

    let message = run(&mut released).failed();
    let reason = "has format 2, this wsw reads up to 1: run a newer wsw, nothing was changed";
    assert!(message.contains(reason), "{message}");
    assert_eq!(format(), "2\n");
    node.restart();
    assert!(node.line("service ls").ok().contains("hello"));
}
