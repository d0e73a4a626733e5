//! Log drivers with a receiver, and receivers that are away.

use crate::harness::gateway::Kind;
use crate::harness::{
    Authority, Client, Cluster, Node, Root, Setup, for_each_kind, free_tcp_port, guest, require,
    sized, until_value,
};
use parking_lot::Mutex;
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{TcpListener, UdpSocket};
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned, crypto::ring};

for_each_kind!(
    all_drivers_deliver_and_keep_the_local_log,
    lines_wait_for_the_receiver_across_a_crash,
    passwords_reach_the_receiver_and_no_client
);

/// Everything that has arrived at one address. Its threads end with the test's process.
#[derive(Clone, Default)]
struct Received(Arc<Mutex<Vec<u8>>>);

impl Received {
    /// With `is_http`, each request is answered.
    fn tcp(port: u16, is_http: bool) -> Self {
        let (this, listener) = (
            Self::default(),
            TcpListener::bind(("127.0.0.1", port)).unwrap(),
        );
        let all = this.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let all = all.clone();
                std::thread::spawn(move || all.read(stream, is_http));
            }
        });
        this
    }

    fn read(&self, mut stream: impl Read + Write, is_http: bool) {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = stream.read(&mut buffer) {
            self.0.lock().extend(&buffer[..length]);
            if is_http && buffer[..length].ends_with(b"]}]}") {
                let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
            }
        }
    }

    fn datagrams(receive: impl Fn(&mut [u8]) -> std::io::Result<usize> + Send + 'static) -> Self {
        let this = Self::default();
        let (all, mut buffer) = (this.clone(), vec![0; 1 << 16]);
        std::thread::spawn(move || {
            while let Ok(length) = receive(&mut buffer) {
                let mut plain = Vec::new();
                if flate2::read::GzDecoder::new(&buffer[..length])
                    .read_to_end(&mut plain)
                    .is_err()
                {
                    plain = buffer[..length].to_vec();
                }
                all.0.lock().extend(plain);
            }
        });
        this
    }

    #[track_caller]
    fn wait(&self, parts: &[&str]) -> String {
        let text = || String::from_utf8_lossy(&self.0.lock()).into_owned();
        until_value(&format!("{parts:?}"), text, |text| {
            parts.iter().all(|part| text.contains(part))
        })
    }
}

/// Creates a service that prints `sleep:0` and so on, one line for each number, and exits.
pub fn print(node: &Node, kind: Kind, name: &str, flags: &str, lines: usize) {
    let steps: Vec<String> = (0..lines).map(|at| format!("read:{at}")).collect();
    let program = match kind {
        Kind::Container => vec![
            "eon01/infinite",
            "sh",
            "-c",
            "for it; do echo $it !; done",
            "sh",
        ],
        Kind::Wasm => vec!["files"],
    };
    let create = format!("service create -d --name {name} --restart-condition none {flags}");
    node.line_with(
        &create,
        &[
            &program,
            &steps.iter().map(String::as_str).collect::<Vec<_>>(),
        ],
    )
    .ok();
}

/// A node with a `/run` of its own, so that the journal's socket is the test's.
pub fn node(kind: Kind) -> (Node, tempfile::TempDir) {
    let run = tempfile::tempdir().unwrap();
    let script = format!(
        "mkdir -p /run/systemd && mount --bind {} /run/systemd && exec \"$@\"",
        run.path().display()
    );
    let node = Node::swarm_with(Setup {
        prefix: [
            "unshare",
            "--mount",
            "--propagation",
            "slave",
            "sh",
            "-c",
            &script,
            "sh",
        ]
        .map(String::from)
        .into(),
        ..Setup::default()
    });
    match kind {
        Kind::Container => drop(
            node.line(&format!(
                "load -i {}",
                crate::harness::containers::infinite(node.directory()).display()
            ))
            .ok(),
        ),
        Kind::Wasm => crate::harness::load_everywhere([&node], "files", &guest("files")),
    }
    (node, run)
}

fn all_drivers_deliver_and_keep_the_local_log(kind: Kind) {
    let (node, run) = node(kind);
    std::fs::create_dir(run.path().join("journal")).unwrap();
    let journal = UnixDatagram::bind(run.path().join("journal/socket")).unwrap();
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let [syslog, fluentd, loki] = [(); 3].map(|()| free_tcp_port());
    let options = [
        "journald".to_owned(),
        format!(
            "gelf --log-opt gelf-address=udp://{}",
            udp.local_addr().unwrap()
        ),
        format!(
            "syslog --log-opt syslog-address=tcp://127.0.0.1:{syslog} --log-opt syslog-format=rfc5424 --log-opt syslog-facility=local1"
        ),
        format!("fluentd --log-opt fluentd-address=127.0.0.1:{fluentd}"),
        format!(
            "loki --log-opt loki-url=http://127.0.0.1:{loki}/loki/api/v1/push --log-opt loki-tenant-id=team"
        ),
    ];
    let receivers: [(Received, &[&str]); 5] = [
        (
            Received::datagrams(move |it| journal.recv(it)),
            &[
                "PRIORITY=6\n",
                "MESSAGE=read:1 !",
                "CONTAINER_TAG=mine\n",
                "CONTAINER_NAME=s0.1.",
            ],
        ),
        (
            Received::datagrams(move |it| udp.recv(it)),
            &[
                r#""short_message":"read:1 !"#,
                r#""_tag":"mine""#,
                r#""version":"1.1""#,
            ],
        ),
        (
            Received::tcp(syslog, false),
            &["<142>1 ", " mine - read:1 !"],
        ),
        (
            Received::tcp(fluentd, false),
            &["mine", "container_name", "stdout", "read:1 !"],
        ),
        (
            Received::tcp(loki, true),
            &[
                "POST /loki/api/v1/push",
                "team\r\n",
                r#""swarm_service":"s4""#,
                "read:1 !",
            ],
        ),
    ];
    for (at, options) in options.iter().enumerate() {
        print(
            &node,
            kind,
            &format!("s{at}"),
            &format!("--log-driver {options} --log-opt tag=mine"),
            2,
        );
    }
    for (at, (receiver, parts)) in receivers.iter().enumerate() {
        receiver.wait(parts);
        assert!(
            node.line(&format!("service logs --raw s{at}"))
                .ok()
                .contains("read:1 !")
        );
    }
    let refused = node
        .line("service create -d --log-driver gelf --log-opt gelf-address=nowhere files")
        .failed();
    assert!(refused.contains("gelf-address"), "{refused}");
}

fn lines_wait_for_the_receiver_across_a_crash(kind: Kind) {
    let mut cluster = Cluster::of(0);
    kind.load(&cluster);
    let (node, port, lines) = (&mut cluster.manager, free_tcp_port(), 3_000);
    let flags = format!(
        "--log-driver syslog --log-opt syslog-address=tcp://127.0.0.1:{port} --log-opt tag={{{{.Name}}}}"
    );
    for name in ["kept", "removed"] {
        print(node, kind, name, &flags, lines);
        node.wait_task(name, "complete");
    }
    node.line("service rm removed").ok();
    until_value(
        "a warning",
        || node.line("info").to_string(),
        |info| info.contains(&format!("127.0.0.1:{port}")),
    );
    node.kill();
    node.restart();
    crate::harness::stays(
        "the receiver to be away",
        std::time::Duration::from_secs(sized(0, 60)),
        || {
            node.running("kept")
                .is_empty()
                .then_some(())
                .ok_or_else(String::new)
        },
    );
    let receiver = Received::tcp(port, false);
    for name in ["kept", "removed"] {
        let numbers = || {
            let text = receiver.wait(&[]);
            let own = text
                .lines()
                .filter(|line| line.contains(&format!(" {name}.1.")));
            own.filter_map(|line| line.split_once("read:")?.1.split_once(" !")?.0.parse().ok())
                .collect::<Vec<usize>>()
        };
        until_value("all lines", || numbers().len(), |count| *count >= lines);
        assert_eq!(numbers(), Vec::from_iter(0..lines));
    }
}

fn passwords_reach_the_receiver_and_no_client(kind: Kind) {
    let mut cluster = Cluster::of(0);
    kind.load(&cluster);
    let (node, port) = (&mut cluster.manager, free_tcp_port());
    let loki = |password: &str| {
        format!("--log-driver loki --log-opt loki-url=http://me:{password}@127.0.0.1:{port}/push")
    };
    node.create_secret("loki", "hunter/2\n");
    print(
        node,
        kind,
        "named",
        &format!("--secret loki {}", loki("secret:loki")),
        1,
    );

    // The client of an update sends back what it was shown.
    let share = "--mount src=share,dst=/a,volume-opt=type=cifs,volume-opt=device=//127.0.0.1/a,volume-opt=o=pass=hunter4";
    print(
        node,
        kind,
        "written",
        &format!("--replicas 0 {share} {}", loki("hunter3")),
        1,
    );
    node.line("service update -d --env-add A=b written").ok();
    node.line("volume create -o type=cifs -o device=//127.0.0.1/a -o o=pass=hunter4 share")
        .ok();
    let moved = loki("********").replace("/push", "/other");
    let refused = node
        .line(&format!("service update -d {moved} written"))
        .failed();
    assert!(refused.contains("give the password again"), "{refused}");
    let shown = node.json("/services/written").to_string() + &node.json("/volumes").to_string();
    assert!(
        shown.contains("pass=********") && !shown.contains("hunter"),
        "{shown}"
    );
    node.line("service update -d --mount-rm /a --replicas 1 written")
        .ok();

    for name in ["named", "written"] {
        node.wait_task(name, "complete");
    }
    let shown = node.json("/tasks").to_string() + &node.line("service inspect named").ok();
    assert!(
        shown.contains("secret:loki") && !shown.contains("hunter"),
        "{shown}"
    );
    for entry in std::fs::read_dir(node.data_root().join("logs/unsent")).unwrap() {
        let stored = std::fs::read_to_string(entry.unwrap().path()).unwrap_or_default();
        assert!(
            !stored.contains("hunter%2F2") && !stored.contains("hunter/2"),
            "{stored}"
        );
    }

    node.kill();
    node.restart();
    // `me:hunter/2` and `me:hunter3`.
    Received::tcp(port, true).wait(&["Basic bWU6aHVudGVyLzI=", "Basic bWU6aHVudGVyMw=="]);
}

#[test]
fn receiver_that_reads_nothing_holds_up_no_container() {
    require!(Root);
    let node = crate::harness::containers::node_with_image();
    let stuck = TcpListener::bind("127.0.0.1:0").unwrap();
    let run = format!(
        "run --name loud --log-driver fluentd --log-opt fluentd-address={} eon01/infinite sh -c",
        stuck.local_addr().unwrap()
    );
    node.line_with(&run, &[&["busybox seq 200000; echo end"]])
        .ok();
    assert_eq!(node.line("logs --tail 1 loud").ok(), "end\n");
    node.line("rm loud").ok();
}

#[test]
fn fluentd_gets_a_line_again_until_it_acknowledges() {
    type Fields = std::collections::BTreeMap<String, String>;
    let node = Node::swarm();
    crate::harness::load_everywhere([&node], "files", &guest("files"));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let flags = format!(
        "--log-driver fluentd --log-opt fluentd-address={} --log-opt fluentd-request-ack=true",
        listener.local_addr().unwrap()
    );
    print(&node, Kind::Wasm, "one", &flags, 1);
    for acknowledges in [false, true] {
        let (mut stream, _) = listener.accept().unwrap();
        let (_tag, _time, record, options): (String, u64, Fields, Fields) =
            rmp_serde::from_read(&stream).unwrap();
        assert!(
            record["log"].starts_with("read:0 !") && record["source"] == "stdout",
            "{record:?}"
        );
        if acknowledges {
            rmp_serde::encode::write(
                &mut stream,
                &Fields::from([("ack".into(), options["chunk"].clone())]),
            )
            .unwrap();
            node.line("service rm one").ok();
            let unsent = || {
                std::fs::read_dir(node.data_root().join("logs/unsent"))
                    .unwrap()
                    .count()
            };
            until_value("the end of the shipment", unsent, |files| *files == 0);
        }
    }
}

/// Answers a push as Loki does: 401 without a tenant, 422 without a stream, 400 for a label's name. The
/// first valid one exceeds the rate.
fn loki_status(head: &[String], push: &Value, is_limited: &mut bool) -> u16 {
    let streams = push["streams"].as_array().cloned().unwrap_or_default();
    let is_name = |name: &String| {
        !name.starts_with(|it: char| it.is_ascii_digit())
            && name
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || it == b'_')
    };
    let is_valid = |stream: &Value| {
        stream["stream"]
            .as_object()
            .is_some_and(|it| it.keys().all(is_name))
    };
    match () {
        () if !head.iter().any(|line| line.starts_with("x-scope-orgid:")) => 401,
        () if streams.is_empty() => 422,
        () if !streams.iter().all(is_valid) => 400,
        () if std::mem::take(is_limited) => 429,
        () => 204,
    }
}

#[test]
fn loki_gets_valid_streams_and_a_refused_push_again() {
    require!(Root);
    let node = crate::harness::containers::node_with_image();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let run = format!(
        "run --log-driver loki --log-opt loki-url=http://{}/loki/api/v1/push --log-opt loki-tenant-id=team \
         --log-opt labels=1st.tier -l 1st.tier=a -l com.docker.compose.project=shop -l com.docker.compose.service=web eon01/infinite sh -c",
        listener.local_addr().unwrap()
    );
    node.line_with(&run, &[&["echo; echo line"]]).ok();
    let mut is_limited = true;
    for expected in [429, 204] {
        let mut daemon = Client::of(listener.accept().unwrap().0);
        let head = daemon.head();
        let push: Value = serde_json::from_str(&daemon.body(&head)).unwrap();
        let status = loki_status(&head, &push, &mut is_limited);
        assert_eq!(status, expected, "{push}");
        daemon.send(&format!(
            "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
        ));
        let stream = &push["streams"][0];
        assert_eq!(stream["values"][0][1], "line");
        let labels = ["compose_project", "compose_service", "_1st_tier"];
        assert_eq!(
            labels.map(|name| &stream["stream"][name]),
            ["shop", "web", "a"]
        );
    }
}

mod strict {
    use super::*;

    #[test]
    fn syslog_over_tls_checks_the_certificate() {
        let (node, authority) = (Node::swarm(), Authority::new());
        crate::harness::load_everywhere([&node], "files", &guest("files"));
        let (certificate, key) = authority.vouch("localhost");
        let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions();
        let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
        let config = Arc::new(
            config
                .unwrap()
                .with_no_client_auth()
                .with_single_cert(chain, key)
                .unwrap(),
        );
        let (listener, received) = (
            TcpListener::bind("127.0.0.1:0").unwrap(),
            Received::default(),
        );
        let (port, all) = (listener.local_addr().unwrap().port(), received.clone());
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (all, tls) = (all.clone(), ServerConnection::new(config.clone()).unwrap());
                std::thread::spawn(move || all.read(StreamOwned::new(tls, stream), false));
            }
        });
        let flags = format!(
            "--log-driver syslog --log-opt syslog-address=tcp+tls://localhost:{port} --log-opt tag={{{{.Name}}}}"
        );
        print(&node, Kind::Wasm, "doubting", &flags, 1);
        until_value(
            "a warning",
            || node.line("info").to_string(),
            |info| info.contains("certificate"),
        );
        let file = node.directory().join("ca.pem");
        std::fs::write(&file, &authority.pem).unwrap();
        print(
            &node,
            Kind::Wasm,
            "trusting",
            &format!("{flags} --log-opt syslog-tls-ca-cert={}", file.display()),
            1,
        );
        assert!(
            !received
                .wait(&["trusting.1.", "read:0 !"])
                .contains("doubting")
        );
    }
}
