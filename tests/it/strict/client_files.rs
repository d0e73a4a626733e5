//! Files of the user that the client reads and writes: accepted in the encodings of common editors,
//! and never damaged.

use crate::harness::{Node, Registry, WSW, guest, newest_docker, require, run};
use serde_json::{Value, json};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

const STACK: &str = "version: '3.8'\nservices:\n  w:\n    image: a\n    labels:\n      town: Zürich\n    env_file: v.env\n";

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}")
        .encode_utf16()
        .flat_map(bytes)
        .collect()
}

#[test]
fn stack_files_are_read_in_common_encodings() {
    let (docker, directory) = (newest_docker(), tempfile::tempdir().unwrap());
    let config = |program: &Path| {
        run(Command::new(program)
            .args(["stack", "config", "-c", "s.yml"])
            .current_dir(directory.path()))
    };
    let windows = STACK.replace('\n', "\r\n");
    let variables = "A=1\r\nB=two words\r\n";
    std::fs::write(directory.path().join("v.env"), variables).unwrap();
    std::fs::write(directory.path().join("s.yml"), STACK).unwrap();
    let expected = config(&docker).ok();
    assert!(
        expected.contains("B: two words") && expected.contains("Zürich"),
        "{expected}"
    );
    let stacks = [
        STACK.as_bytes().to_vec(),
        format!("\u{feff}{windows}").into_bytes(),
        STACK.replace('\n', "\r").into_bytes(),
        utf16(&windows, u16::to_le_bytes),
        utf16(&windows, u16::to_be_bytes),
    ];
    for stack in stacks {
        std::fs::write(directory.path().join("s.yml"), &stack).unwrap();
        assert_eq!(
            config(&docker).ok(),
            expected,
            "docker reads it: {stack:x?}"
        );
        assert_eq!(config(Path::new(*WSW)).ok(), expected, "{stack:x?}");
    }
    // docker's client does not read the encoding that PowerShell writes here.
    std::fs::write(
        directory.path().join("v.env"),
        utf16(variables, u16::to_le_bytes),
    )
    .unwrap();
    assert_eq!(config(Path::new(*WSW)).ok(), expected);
    std::fs::write(directory.path().join("v.env"), b"A=1\nB=\xe9t\xe9\n").unwrap();
    let refused = config(Path::new(*WSW)).failed();
    assert!(
        refused.contains("v.env") && refused.contains("invalid utf8 bytes at line 2"),
        "{refused}"
    );
    std::fs::write(
        directory.path().join("s.yml"),
        b"services:\n  w:\n    image: \"\xe9\"\n",
    )
    .unwrap();
    let refused = config(Path::new(*WSW)).failed();
    assert!(
        refused.contains("s.yml") && refused.contains("line 3"),
        "{refused}"
    );
}

#[test]
fn login_and_logout_keep_other_settings() {
    require!(Registry::PROGRAM, Registry::LOGIN);
    let (node, registry) = (Node::swarm(), Registry::with_login());
    let (directory, host) = (tempfile::tempdir().unwrap(), registry.host());
    let (file, link) = (
        directory.path().join("dotfiles.json"),
        directory.path().join("config.json"),
    );
    let client = |words: &[&str]| {
        run(node
            .client(Path::new(*WSW), words)
            .env("DOCKER_CONFIG", directory.path()))
    };
    let login = || client(&["login", "-u", "wendy", "-p", "s3cret-pass", &host]);
    let before = "{\n\t\"psFormat\": \"table {{.ID}}  {{.Names}}\",\n\t\"auths\": {\n\t\t\"other.test\": {\n\t\t\t\"auth\": \"dTpw\"\n\t\t}\n\t},\n\t\"ours\": {\n\t\t\"z\": \"a  b\",\n\t\t\"a\": 1.50\n\t}\n}";
    std::fs::write(&file, before).unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o640)).unwrap();
    symlink("dotfiles.json", &link).unwrap();
    login().ok();
    let kept: Value =
        serde_json::from_slice(&std::fs::read(&file).unwrap()).expect("the file is JSON");
    assert_eq!(
        kept["auths"][&host],
        json!({"auth": "d2VuZHk6czNjcmV0LXBhc3M="})
    );
    client(&["logout", &host]).ok();
    assert_eq!(std::fs::read_to_string(&file).unwrap(), before);
    assert!(link.is_symlink());
    assert_eq!(
        std::fs::metadata(&file).unwrap().permissions().mode() & 0o777,
        0o640
    );
    // The client does not touch a configuration file with a syntax error.
    let broken = before.replace("\"ours\":", "\"ours\"");
    std::fs::write(&file, &broken).unwrap();
    for refused in [login(), client(&["logout", &host])] {
        let message = refused.failed();
        assert!(
            message.contains(&*link.to_string_lossy()) && message.contains("left as it is"),
            "{message}"
        );
        assert_eq!(std::fs::read_to_string(&file).unwrap(), broken);
    }
    assert_eq!(
        std::fs::read_dir(directory.path()).unwrap().count(),
        2,
        "a temporary file is left"
    );
}

#[test]
fn credentials_can_come_from_the_environment() {
    require!(Registry::PROGRAM, Registry::LOGIN);
    let (node, registry) = (Node::swarm(), Registry::with_login());
    registry.artifact("private/sum", "1", &guest("sum"));
    let image = format!("{}/private/sum:1", registry.host());
    let auths =
        json!({"auths": {registry.host(): {"auth": "d2VuZHk6czNjcmV0LXBhc3M="}}}).to_string();
    let pull = |given: &str| {
        run(node
            .client(Path::new(*WSW), &["pull", "-q", &image])
            .env("DOCKER_AUTH_CONFIG", given))
    };
    let refused = pull("{\"auths\": {\"x\": {}}}").failed();
    assert!(
        refused.contains("DOCKER_AUTH_CONFIG environment variable is missing key `auth` for x"),
        "{refused}"
    );
    assert_eq!(pull(&auths).ok(), format!("{image}\n"));
}

#[test]
fn save_replaces_only_regular_files() {
    let node = Node::swarm();
    node.wsw(&[
        "load",
        "-i",
        &crate::harness::image_tar(node.directory(), "sum", &guest("sum")).to_string_lossy(),
    ])
    .ok();
    let (real, link) = (node.directory().join("real"), node.directory().join("link"));
    std::fs::write(&real, "mine").unwrap();
    symlink(&real, &link).unwrap();
    let refused = node
        .wsw(&["save", "-o", &link.to_string_lossy(), "sum"])
        .failed();
    assert!(
        refused.contains("cannot write to a symbolic link directly"),
        "{refused}"
    );
    assert!(link.is_symlink() && std::fs::read_to_string(&real).unwrap() == "mine");
}
