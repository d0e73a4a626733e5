//! Alerts to the real ntfy, Alertmanager and an SMTP server.

use crate::alerts::break_service;
use crate::harness::gateway::store;
use crate::harness::inbox::hurried;
use crate::harness::{
    Follow, Net, Prerequisite, Root, Setup, cache, get, require, until, until_value,
};
use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

fn program(path: &str) -> PathBuf {
    cache().expect("HOME is set").join(path)
}

#[test]
fn each_shows_an_alert_and_its_end() {
    let [ntfy, alertmanager, smtpd] = [
        "ntfy/bin/ntfy",
        "alert-receivers/usr/bin/prometheus-alertmanager",
        "alert-receivers/usr/lib/python3/dist-packages",
    ]
    .map(program);
    let fetched =
        |path: &PathBuf| Prerequisite::Path(path.clone(), "run make test-long PART=receivers");
    require!(
        Root,
        fetched(&ntfy),
        fetched(&alertmanager),
        fetched(&smtpd)
    );
    let net = Net::of(1);
    let (manager, host) = (net.node_with(0, hurried(Setup::default())), net.hosts[0].v4);
    net.hosts[0].enter_thread();
    manager.line("swarm init").ok();
    let directory = manager.directory();
    let own = rcgen::generate_simple_self_signed([host.to_string()]).unwrap();
    fs::write(directory.join("cert"), own.cert.pem()).unwrap();
    fs::write(directory.join("key"), own.signing_key.serialize_pem()).unwrap();
    fs::write(
        directory.join("am.yml"),
        "{route: {receiver: none}, receivers: [{name: none}]}",
    )
    .unwrap();
    let (python, mailbox) = (
        PathBuf::from("/usr/bin/python3"),
        "-m aiosmtpd -n -c aiosmtpd.handlers.Mailbox",
    );
    // Debian's Alertmanager reads its templates from /usr/share.
    let (shell, share) = (
        PathBuf::from("/bin/sh"),
        program("alert-receivers/usr/share"),
    );
    let script = format!(
        "exec unshare -m sh -c 'mount --bind {} /usr/share && exec {} \"$@\"' - \"$@\"",
        share.display(),
        alertmanager.display()
    );
    fs::write(directory.join("am.sh"), script).unwrap();
    let servers = [
        (&ntfy, "serve --listen-http 127.0.0.1:8001 --listen-https 127.0.0.1:8443 --cert-file cert --key-file key".to_owned()),
        (&shell, "am.sh --config.file am.yml --storage.path am --web.listen-address 127.0.0.1:8002 --cluster.listen-address=".into()),
        (&python, format!("{mailbox} local -l 0.0.0.0:8025")),
        (&python, format!("{mailbox} remote -l 0.0.0.0:8587 --tlscert cert --tlskey key")),
    ];
    let _servers = servers.map(|(program, arguments)| {
        let mut command = Command::new(program);
        command
            .args(arguments.split(' '))
            .current_dir(directory)
            .env("PYTHONPATH", &smtpd);
        Follow::start(&mut command)
    });
    for port in [8001, 8443, 8002, 8025, 8587] {
        until("a server", || {
            TcpStream::connect(("127.0.0.1", port)).map_err(|error| format!("{port}: {error}"))
        });
    }
    let mail = "format: smtp, from: wsw@example.com, to: [ops@example.com]";
    let receivers = [
        (
            "phone",
            "format: ntfy",
            "http://127.0.0.1:8001/topic".to_owned(),
        ),
        (
            "routing",
            "format: alertmanager",
            "http://127.0.0.1:8002".into(),
        ),
        ("local", mail, "smtp://127.0.0.1:8025".into()),
        ("remote", mail, format!("smtp://{host}:8587")),
        (
            "plain",
            &format!("{mail}, stacks: none"),
            format!("smtp://{host}:8025"),
        ),
        (
            "forged",
            "format: ntfy, stacks: none",
            "https://127.0.0.1:8443/topic".into(),
        ),
    ];
    let mut config = "name: prod\nreceivers:\n".to_owned();
    for (name, keys, url) in &receivers {
        store(&manager, "secret", name, url);
        config += &format!("  {name}: {{{keys}, secret: {name}}}\n");
    }
    store(&manager, "config", "wsw-alerts", &config);
    assert!(
        manager
            .line("alert test remote")
            .failed()
            .contains("certificate is not trusted")
    );
    config += &format!("ca: |\n  {}", own.cert.pem().replace('\n', "\n  "));
    store(&manager, "config", "wsw-alerts", &config);
    assert!(
        manager
            .line("alert test plain")
            .failed()
            .contains("offers no TLS")
    );
    assert!(
        manager
            .line("alert test forged")
            .failed()
            .contains("certificate is not trusted")
    );
    assert_eq!(manager.line("alert test remote").ok(), "remote: 250\n");

    let page = |port, path| get(port, path).unwrap().body;
    let letters = |name: &str| {
        let files = fs::read_dir(directory.join(name).join("new"))
            .into_iter()
            .flatten();
        files
            .map(|it| fs::read_to_string(it.unwrap().path()).unwrap())
            .collect::<String>()
    };
    let wait_all = |words: &str| {
        let seen = || {
            [
                page(8001, "/topic/json?poll=1"),
                letters("local"),
                letters("remote"),
            ]
        };
        until_value(words, seen, |all| all.iter().all(|it| it.contains(words)))
    };
    break_service(&manager, "web", "");
    let [phone, letter, _] = wait_all("prod: no node can run web");
    assert!(
        phone.contains(r#""priority":4"#) && letter.contains("Subject: prod: no node"),
        "{phone}{letter}"
    );
    let active = || page(8002, "/api/v2/alerts");
    let first = until_value("the alert", active, |it| it.contains(r#""name":"web""#));
    until_value("its repetition", active, |it| *it != first);
    manager.line("service rm web").ok();
    wait_all("prod: resolved after");
    until_value("its end", active, |it| it.trim() == "[]");
}
