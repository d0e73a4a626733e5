//! Backups of volumes to servers: restic's own protocol, SFTP and S3.

use crate::harness::{
    Follow, Node, Prerequisite, Prerequisite::Program, Root, Setup, Workload, cache, free_tcp_port,
    require, run, until, until_value,
};
use crate::strict::volume_backups::{PASSWORD, rows, set_labels};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

fn wait_server(address: &str) {
    until("the server", || {
        std::net::TcpStream::connect(address).map_err(|error| error.to_string())
    });
}

#[test]
fn rest_server_keeps_what_the_retention_says() {
    require!(Root, Program("restic"), Program("rclone"));
    let (node, address) = (Node::swarm(), format!("127.0.0.1:{}", free_tcp_port()));
    Workload::Container.load([&node]);
    // The protocol has a directory of this name.
    Workload::Container.create(&node, "db", "source=data", &[]);
    node.wait_running("db", 1);
    node.create_secret("keys", PASSWORD);
    let to = format!(".to=rest:http://{address}/");
    set_labels(
        &node,
        &[
            &to,
            ".secret=keys",
            ".keep=1",
            ".before=echo dump >>/data/rows",
        ],
    );
    let back_up = || node.line("volume backup -q data");
    let error = back_up().failed();
    assert!(error.contains("connection refused"), "{error}");

    let mut rclone = Command::new("rclone");
    rclone.args(["serve", "restic", "--config=", "--addr", &address]);
    let _server = Follow::start(rclone.arg(node.directory().join("backups")));
    wait_server(&address);
    back_up().ok();
    assert_eq!(back_up().ok(), node.line("volume snapshots -q data").ok());
    node.line("volume restore -f --as copy data").ok();
    until_value(
        "the copy",
        || rows(&node, "copy"),
        |rows| rows == "dump\ndump\n",
    );

    set_labels(&node, &[".before=echo no room >&2; exit 3"]);
    let error = back_up().failed();
    assert!(error.contains("exit code 3: no room"), "{error}");
}

#[test]
fn a_rest_server_gets_its_login_and_cannot_redirect_restic() {
    require!(Program("restic"), Program("rclone"));
    let (node, address) = (Node::swarm(), format!("127.0.0.1:{}", free_tcp_port()));
    let mut rclone = Command::new("rclone");
    rclone.args(["serve", "restic", "--config=", "--addr", &address]);
    rclone.args(["--user", "shop", "--pass", "a@b/c"]);
    let _server = Follow::start(rclone.arg(node.directory().join("backups")));
    wait_server(&address);
    let login = "RESTIC_REST_USERNAME=shop\nRESTIC_REST_PASSWORD=a@b/c";
    let secret = format!("RESTIC_PASSWORD={PASSWORD}\n{login}");
    round_trip(&node, &format!("rest:http://{address}/"), &secret);

    let [server, target] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [from, to] = [&server, &target].map(|it| it.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in server.incoming().flatten() {
            let head = BufReader::new(&stream).lines().map_while(Result::ok);
            head.take_while(|line| !line.is_empty()).for_each(drop);
            let fields =
                format!("location: http://{to}/\r\ncontent-length: 0\r\nconnection: close");
            let _ = write!(stream, "HTTP/1.1 307 Moved\r\n{fields}\r\n\r\n");
        }
    });
    let backup = format!("volume backup --to rest:http://{from}/ --secret keys orders");
    let error = node.line(&backup).failed();
    assert!(
        error.contains(&format!("{from}: the server redirects")),
        "{error}"
    );
    target.set_nonblocking(true).unwrap();
    target.accept().unwrap_err();
}

/// Backs a volume up to a repository, and restores it under another name.
fn round_trip(node: &Node, to: &str, secret: &str) {
    Workload::Wasm.load([node]);
    Workload::Wasm.create(node, "db", "source=orders", &[]);
    node.wait_running("db", 1);
    fs::write(node.volume("orders").join("rows"), "all").unwrap();
    node.create_secret("keys", secret);
    set_labels(node, &[&format!(".to={to}"), ".secret=keys", ".pause=1m"]);
    let snapshot = node.line("volume backup -q orders").ok();
    assert_eq!(node.line("volume snapshots -q orders").ok(), snapshot);
    node.line("volume restore -f --as copy orders").ok();
    until_value("the copy", || rows(node, "copy"), |rows| rows == "all");
}

/// A server that `make test-long` has put into the cache directory.
fn server(path: &str) -> (PathBuf, Prerequisite<'static>) {
    let path = cache().unwrap().join(path);
    (
        path.clone(),
        Prerequisite::Path(path, "run make test-long PART=backups"),
    )
}

#[test]
fn remote_sftp_server_takes_the_keys_of_the_daemon() {
    let (sshd, is_there) = server("sshd/usr/sbin/sshd");
    require!(Root, Program("restic"), Program("ssh"), is_there);
    let (directory, port) = (tempfile::tempdir().unwrap(), free_tcp_port());
    let (path, address) = (directory.path().display(), format!("127.0.0.1:{port}"));
    let key = format!("{path}/key");
    run(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f", &key])).ok();
    let settings = format!(
        "ListenAddress {address}\nHostKey {key}\nAuthorizedKeysFile {key}.pub\nStrictModes no\nPasswordAuthentication no\nPidFile none\nSubsystem sftp internal-sftp\n"
    );
    fs::write(format!("{path}/settings"), settings).unwrap();
    let _server = Follow::start(Command::new(sshd).args(["-D", "-f", &format!("{path}/settings")]));
    wait_server(&address);

    // The test's settings replace those in the home directory, which ssh does not take from `HOME`.
    let public = fs::read_to_string(format!("{key}.pub")).unwrap();
    fs::write(
        format!("{path}/known"),
        format!("[127.0.0.1]:{port} {public}"),
    )
    .unwrap();
    let ssh = format!(
        "#!/bin/sh\nPATH=${{PATH#*:}} exec ssh -F none -p {port} -i {key} -o UserKnownHostsFile={path}/known \"$@\"\n"
    );
    fs::write(format!("{path}/ssh"), ssh).unwrap();
    fs::set_permissions(format!("{path}/ssh"), fs::Permissions::from_mode(0o755)).unwrap();
    let search = format!("{path}:{}", std::env::var("PATH").unwrap());
    let node = Node::swarm_with(Setup {
        env: vec![("PATH".into(), search)],
        ..Setup::default()
    });
    round_trip(
        &node,
        &format!("sftp:root@127.0.0.1:{path}/backups"),
        PASSWORD,
    );
    assert!(directory.path().join("backups/orders/config").is_file());
}

#[test]
fn remote_s3_server_takes_the_keys_of_the_secret() {
    let (minio, is_there) = server("minio/bin/minio");
    require!(Program("restic"), is_there);
    let (node, address) = (Node::swarm(), format!("127.0.0.1:{}", free_tcp_port()));
    let mut server = Command::new(minio);
    server.args(["server", "--address", &address]).envs([
        ("MINIO_ROOT_USER", "shop"),
        ("MINIO_ROOT_PASSWORD", "battery staple"),
        ("MINIO_BROWSER", "off"),
        ("MINIO_UPDATE", "off"),
    ]);
    server.env("HOME", node.directory());
    let _server = Follow::start(server.arg(node.directory().join("buckets")));
    wait_server(&address);
    let secret = |key| {
        format!("RESTIC_PASSWORD={PASSWORD}\nAWS_ACCESS_KEY_ID=shop\nAWS_SECRET_ACCESS_KEY={key}")
    };
    let to = format!("s3:http://{address}/backups");
    round_trip(&node, &to, &secret("battery staple"));

    node.create_secret("wrong", &secret("hunter2"));
    let error = node.line("volume backup orders --secret wrong").failed();
    assert!(
        error.contains("signature") && !error.contains("hunter2"),
        "{error}"
    );
}
