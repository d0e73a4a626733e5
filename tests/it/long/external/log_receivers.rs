//! Log drivers with the real rsyslog and journald, which `make test-long PART=receivers` provides.

use crate::harness::gateway::Kind;
use crate::harness::{
    Follow, cache, for_each_kind, free_tcp_port, free_udp_port, run, until, until_value,
};
use crate::log_drivers::{node, print};
use std::process::Command;

for_each_kind!(rsyslog_parses_each_format, journald_stores_the_fields);

fn rsyslog_parses_each_format(kind: Kind) {
    let (node, directory) = node(kind);
    let (programs, directory) = (cache().unwrap().join("rsyslog/usr"), directory.path());
    let (tcp, udp, out) = (free_tcp_port(), free_udp_port(), directory.join("out"));
    let socket = format!("{}/syslog", directory.display());
    let config = format!(
        r#"module(load="imtcp") module(load="imudp") module(load="imuxsock" SysSock.Use="off")
input(type="imtcp" address="127.0.0.1" port="{tcp}")
input(type="imudp" address="127.0.0.1" port="{udp}")
input(type="imuxsock" socket="{socket}" UseSpecialParser="off" ParseHostname="off")
template(name="line" type="string" string="%programname% %syslogfacility-text%.%syslogseverity-text% %msg:::drop-last-lf%\n")
action(type="omfile" file="{}" template="line")"#,
        out.display()
    );
    std::fs::write(directory.join("rsyslog.conf"), config).unwrap();
    let libraries = programs.join(format!("lib/{}-linux-gnu", std::env::consts::ARCH));
    let _rsyslog = Follow::start(
        Command::new(programs.join("sbin/rsyslogd"))
            .args(["-n", "-iNONE", "-f"])
            .arg(directory.join("rsyslog.conf"))
            .env("RSYSLOG_MODDIR", libraries.join("rsyslog/"))
            .env("LD_LIBRARY_PATH", &libraries),
    );
    until("rsyslog to listen", || {
        std::net::TcpStream::connect(("127.0.0.1", tcp)).map_err(|error| error.to_string())
    });
    for (name, address, format) in [
        ("plain", format!("tcp://127.0.0.1:{tcp}"), ""),
        ("old", format!("udp://127.0.0.1:{udp}"), "rfc3164"),
        ("new", format!("tcp://127.0.0.1:{tcp}"), "rfc5424"),
        ("micro", format!("udp://127.0.0.1:{udp}"), "rfc5424micro"),
        ("local", format!("unixgram://{socket}"), ""),
    ] {
        let options = format!(
            "syslog-address={address} syslog-format={format} syslog-facility=local1 tag={name}"
        );
        let flags: String = options
            .split(' ')
            .flat_map(|it| [" --log-opt ", it])
            .collect();
        print(&node, kind, name, &format!("--log-driver syslog{flags}"), 2);
        let is_there = |line: &str| {
            line.starts_with(&format!("{name} local1.info ")) && line.contains("read:1 !")
        };
        let stored = || std::fs::read_to_string(&out).unwrap_or_default();
        until_value(name, stored, |text| text.lines().any(is_there));
    }
}

fn journald_stores_the_fields(kind: Kind) {
    let (node, directory) = node(kind);
    let directory = directory.path();
    // It sees the node's `/run/systemd`, and nothing of the machine's journal, log socket or kernel log.
    let script = r#"mount -t tmpfs none /run && mount -t tmpfs none /dev && mount -t tmpfs none /var/log && mount -t tmpfs none /etc &&
        mknod /dev/null c 1 3 && echo 0123456789abcdef0123456789abcdef >/etc/machine-id &&
        mkdir -p /run/systemd /run/log "$0/log" && mount --bind "$0" /run/systemd && mount --bind "$0/log" /run/log &&
        exec /lib/systemd/systemd-journald"#;
    let _journald = Follow::start(
        Command::new("unshare")
            .args(["--mount", "--net", "sh", "-c", script])
            .arg(directory),
    );
    print(
        &node,
        kind,
        "web",
        "--log-driver journald --log-opt tag=mine",
        2,
    );
    let entries = || {
        let mut command = Command::new("journalctl");
        run(command
            .args([
                "--output=cat",
                "CONTAINER_TAG=mine",
                "PRIORITY=6",
                "--directory",
            ])
            .arg(directory.join("log/journal")))
        .out
    };
    until_value("both lines", entries, |text| {
        text.contains("read:0 !") && text.contains("read:1 !")
    });
}
