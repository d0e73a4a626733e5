//! `wsw up` and `wsw down`: a background node of an ordinary user, with default settings.

use crate::harness::{
    Home, free_udp_port, give_to_ordinary_user, guest, ordinary_user, processes_below, run, until,
};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// Command line in the environment of a user session: no root, and only the session's directories.
fn wsw(home: &Path, arguments: &[&str]) -> Command {
    let (binary, user) = ordinary_user(home);
    let mut command = Command::new(binary);
    command
        .args(arguments)
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("HOME", home);
    command
        .env("XDG_DATA_HOME", home.join("d"))
        .env("XDG_RUNTIME_DIR", home.join("r"))
        .current_dir(home);
    if let Some(user) = user {
        command.uid(user).gid(user);
    }
    command
}

/// Join command as the node reports it.
fn join_command(directory: &Path) -> String {
    run(&mut wsw(directory, &["swarm", "join-token", "worker"])).ok()
}

#[test]
fn up_and_down_need_no_settings() {
    let home = Home::new();
    let directory = home.path();
    std::fs::create_dir(directory.join("r")).expect("the directory is writable");
    std::fs::copy(guest("tick"), directory.join("tick.wasm")).expect("the directory is writable");
    give_to_ordinary_user(directory);
    // A concurrent test run may use the default port.
    let listen = format!("127.0.0.1:{}", free_udp_port());
    run(&mut wsw(
        directory,
        &["up", "--listen-addr", &listen, "--data-root", "big"],
    ))
    .ok();
    let nodes = run(&mut wsw(directory, &["node", "ls"])).ok();
    assert!(nodes.contains("Leader"), "up makes a swarm of one: {nodes}");
    // Repeating the command with the same flags or none has no effect. Different flags are rejected
    // by name.
    run(&mut wsw(directory, &["up", "--listen-addr", &listen])).ok();
    run(&mut wsw(directory, &["up"])).ok();
    let other = format!("127.0.0.1:{}", free_udp_port());
    for (flag, value) in [
        ("--listen-addr", other.as_str()),
        ("--advertise-addr", "127.0.0.9"),
        ("--data-root", "small"),
        ("--log-level", "warn"),
    ] {
        let message = run(&mut wsw(directory, &["up", flag, value])).failed();
        assert!(
            message.contains(flag) && message.contains("wsw down"),
            "{flag}: {message}"
        );
    }
    run(&mut wsw(
        directory,
        &[
            "service",
            "create",
            "--name",
            "infinite_service",
            "./tick.wasm",
        ],
    ))
    .ok();
    let tasks = || {
        run(&mut wsw(
            directory,
            &["service", "ps", "-q", "--no-trunc", "infinite_service"],
        ))
        .ok()
    };
    let before = tasks();

    let message = run(&mut wsw(directory, &["down"])).ok();
    assert!(message.contains("1 task goes on"), "{message}");
    run(&mut wsw(directory, &["node", "ls"])).failed();
    run(&mut wsw(directory, &["up"])).ok();
    assert_eq!(tasks(), before, "the task went on, and is found again");
    assert!(
        join_command(directory).contains(&listen),
        "{}",
        join_command(directory)
    );

    // After `down`, a flag changes only its own setting.
    run(&mut wsw(directory, &["down"])).ok();
    run(&mut wsw(directory, &["up", "--listen-addr", &other])).ok();
    assert_eq!(tasks(), before);
    until("the node to say its new address", || {
        if join_command(directory).contains(&other) {
            Ok(())
        } else {
            Err(join_command(directory))
        }
    });

    run(&mut wsw(directory, &["run", "-d", "./tick.wasm"])).ok();
    run(&mut wsw(directory, &["kv", "set", "carts", "key", "1"])).ok();
    let refused = run(&mut wsw(directory, &["down", "--all"]));
    assert!(refused.out.contains("\"carts\""), "{}", refused.out);
    assert!(refused.failed().contains("use --force"));
    run(&mut wsw(directory, &["kv", "rm", "carts"])).failed();
    run(&mut wsw(directory, &["kv", "rm", "--force", "carts"])).ok();
    run(&mut wsw(directory, &["down", "--all"])).ok();
    until(
        "nothing to run after down --all",
        || match processes_below(directory) {
            pids if pids.is_empty() => Ok(()),
            pids => Err(format!("{pids:?}")),
        },
    );
}
