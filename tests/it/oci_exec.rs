//! `docker exec` and `docker top` with every client: exit codes, streams, users, terminals, and
//! concurrent commands.

use crate::harness::containers::contained;
use crate::harness::place::Place;
use crate::harness::{
    Node, Run, clients, for_each_place, on_a_terminal, run, run_with_input, until, until_value,
};
use std::io::{Read, Write};
use std::path::Path;

fn exec(node: &Node, client: &Path, words: &[&str]) -> Run {
    run(&mut node.client(client, &[&["exec"], words].concat()))
}

/// The same with standard input.
fn exec_with_input(node: &Node, client: &Path, words: &[&str], input: Vec<u8>) -> (Vec<u8>, i32) {
    run_with_input(
        &mut node.client(client, &[&["exec"], words].concat()),
        &input,
    )
}

fn exec_supports_streams_users_and_directories(place: Place) {
    let (node, id) =
        place.with_container(&["--env", "WHO=service", "--user", "web", "--workdir", "/www"]);
    let name = node
        .runner()
        .wsw(&["ps", "--format", "{{.Names}}"])
        .ok()
        .trim()
        .to_owned();
    for client in &clients() {
        let exec = |words: &[&str]| exec(&node, client, words);
        assert_eq!(
            (
                exec(&[&id, "true"]).code,
                exec(&[&id[..12], "sh", "-c", "exit 7"]).code
            ),
            (0, 7)
        );
        assert_eq!(exec(&[&id, "sh", "-c", "kill -9 $$"]).code, 137);
        for (words, code, message) in [
            (
                &["nosuch"][..],
                127,
                // runc precedes the message with "exec failed: ".
                "unable to start container process: exec: \"nosuch\": executable file not found in $PATH: unknown",
            ),
            (
                &["/etc/passwd"],
                126,
                "exec: \"/etc/passwd\": permission denied: unknown",
            ),
        ] {
            let result = exec(&[&[id.as_str()], words].concat());
            assert!(
                result.code == code && format!("{}{}", result.out, result.err).contains(message),
                "{result}"
            );
        }
        let both = exec(&[&name, "sh", "-c", "echo out; echo err >&2; exit 3"]);
        assert_eq!(
            (both.code, both.out.as_str(), both.err.as_str()),
            (3, "out\n", "err\n")
        );
        // User, directory and environment of the container, and other ones.
        assert_eq!(
            exec(&[&id, "sh", "-c", "id -u; echo $PWD $WHO $HOME"]).ok(),
            "33\n/www service /www\n"
        );
        let other = exec(&[
            "-u",
            "root:logs",
            "-w",
            "/tmp",
            "-e",
            "WHO=me",
            "-e",
            "B=1",
            &id,
            "sh",
            "-c",
            "id -u; id -g; echo $PWD $WHO $B",
        ])
        .ok();
        assert_eq!(other, "0\n50\n/tmp me 1\n");
        let stranger = exec(&["-u", "4711", &id, "sh", "-c", "echo $HOME"]).ok();
        assert_eq!(stranger, "/\n", "a user without an account");
        let file = node.directory().join("env");
        std::fs::write(&file, "# no\nFROM=file\nWHO=file\n").expect("the directory is writable");
        assert_eq!(
            exec(&[
                "--env-file",
                &file.to_string_lossy(),
                "-e",
                "WHO=flag",
                &id,
                "sh",
                "-c",
                "echo $FROM $WHO"
            ])
            .ok(),
            "file flag\n"
        );
        // Commands have the container's capabilities, unless they are privileged.
        let caps = |words: &[&str]| {
            let shown = exec(&[words, &[&id, "sh", "-c", "while read a b; do test $a = CapEff: && echo $b; done < /proc/self/status; true"]].concat()).ok();
            u64::from_str_radix(shown.trim(), 16)
                .expect("a number")
                .count_ones()
        };
        assert_eq!((caps(&[]), caps(&["-u", "root"])), (0, 14));
        assert!(caps(&["-u", "root", "--privileged"]) > 30);
        // Binary input arrives completely.
        let input: Vec<u8> = (0..3_000_000_u32).map(|n| (n / 7) as u8).collect();
        let (out, code) = exec_with_input(&node, client, &["-i", &id, "cat"], input.clone());
        assert!(
            out == input && code == 0,
            "{} of {} bytes, code {code}",
            out.len(),
            input.len()
        );
        let (out, code) = exec_with_input(
            &node,
            client,
            &["-i", &id, "sh", "-c", "read a; echo got $a"],
            b"one\ntwo\n".to_vec(),
        );
        assert_eq!(
            (String::from_utf8_lossy(&out).as_ref(), code),
            ("got one\n", 0)
        );
        assert_eq!(exec(&[&id, "cat"]).ok(), "", "without -i there is no input");
        for (words, code, message) in [
            (&["nosuch", "true"][..], 1, "No such container: nosuch"),
            (
                &["-u", "nobody9", &id, "true"],
                126,
                "unable to find user nobody9: no matching entries in passwd file",
            ),
            (&["-w", "/nope", &id, "true"], 127, "/nope"),
            (
                &["--detach-keys", "ctrl-1", &id, "true"],
                1,
                "Invalid escape keys (ctrl-1) provided",
            ),
            (&["-it", &id, "true"], 1, "TTY"),
        ] {
            let refused = exec(words);
            assert!(
                refused.code == code && format!("{}{}", refused.out, refused.err).contains(message),
                "{words:?}: {refused}"
            );
        }
    }
}

/// Output and exit code of a client on a terminal. `typed` is entered once `mark` appears.
fn type_on_a_terminal(
    node: &Node,
    client: &Path,
    words: &[&str],
    mark: &str,
    typed: &[u8],
) -> (String, i32) {
    let mut child = on_a_terminal(node, client, words)
        .spawn()
        .expect("script is installed");
    let (mut stdin, mut stdout) = (
        child.stdin.take().expect("it is piped"),
        child.stdout.take().expect("it is piped"),
    );
    let (mut out, mut byte) = (Vec::new(), [0]);
    while !String::from_utf8_lossy(&out).contains(mark) {
        assert!(
            stdout.read(&mut byte).expect("it is a pipe") > 0,
            "the client ended before {mark:?}: {}",
            String::from_utf8_lossy(&out)
        );
        out.push(byte[0]);
    }
    stdin.write_all(typed).expect("it reads");
    stdout.read_to_end(&mut out).expect("it is a pipe");
    drop(stdin);
    (
        String::from_utf8_lossy(&out).into_owned(),
        child
            .wait()
            .expect("it is a child process")
            .code()
            .unwrap_or(-1),
    )
}

fn terminals_support_sizes_and_detach_keys(place: Place) {
    let (node, id) = place.with_container(&[]);
    for client in &clients() {
        let script = "tty; read a; until test \"$(busybox stty size)\" = \"33 99\"; do sleep 1; done; echo sized $TERM; exit 5";
        let (shown, code) = type_on_a_terminal(
            &node,
            client,
            &["exec", "-it", &id, "sh", "-c", script],
            "/dev/pts/",
            b"\n",
        );
        assert!(
            shown.contains("sized xterm") && code == 5,
            "{code}: {shown}"
        );
        let script = "echo mark; sleep 7777";
        for (flags, keys) in [
            (&["exec", "-it"][..], &b"\x10\x11"[..]),
            (&["exec", "--detach-keys", "ctrl-x,x", "-it"], b"\x18x"),
        ] {
            let (shown, code) = type_on_a_terminal(
                &node,
                client,
                &[flags, &[&id, "sh", "-c", script]].concat(),
                "mark",
                keys,
            );
            assert!(
                code == 1 && (shown.contains("read escape sequence") || !shown.contains("rror")),
                "{code}: {shown}"
            );
        }
        let left = node.wsw(&["exec", &id, "ps"]).ok();
        assert!(
            left.matches("sleep 7777").count() >= 2,
            "who left ended nothing: {left}"
        );
        node.wsw(&["exec", &id, "busybox", "killall", "sleep"]).ok();
    }
}

fn many_commands_run_concurrently(place: Place) {
    let (node, id) = place.with_container(&[]);
    let (runner, node) = (node.runner(), &*node);
    for client in &clients() {
        std::thread::scope(|scope| {
            let runs: Vec<_> = (0..12)
                .map(|n| {
                    let id = &id;
                    scope.spawn(move || {
                        (
                            n,
                            exec(
                                node,
                                client,
                                &[id, "sh", "-c", &format!("echo {n}; exit {n}")],
                            ),
                        )
                    })
                })
                .collect();
            for (n, result) in runs.into_iter().map(|run| run.join().expect("it ends")) {
                assert_eq!((result.code, result.out), (n, format!("{n}\n")));
            }
        });
        assert_eq!(
            exec(
                node,
                client,
                &["-d", &id, "sh", "-c", "echo x >> /tmp/file"]
            )
            .ok(),
            ""
        );
    }
    let lines = || {
        node.wsw(&["exec", &id, "cat", "/tmp/file"])
            .out
            .lines()
            .count()
    };
    until("what runs in the background to be done", || {
        if lines() == clients().len() {
            Ok(())
        } else {
            Err(lines().to_string())
        }
    });
    until(
        "nothing but the container to be left",
        || match contained(runner.data_root()).len() {
            1 => Ok(()),
            other => Err(format!("{other} processes")),
        },
    );
}

fn top_shows_the_processes_of_a_container(place: Place) {
    let (node, id) = place.with_container(&[]);
    node.wsw(&["exec", "-d", &id, "sleep", "7777"]).ok();
    for client in &clients() {
        let top = |words: &[&str]| run(&mut node.client(client, &[&["top", &id], words].concat()));
        let plain = until_value(
            "both processes",
            || top(&[]).ok(),
            |shown| shown.lines().count() == 3,
        );
        assert!(
            plain.starts_with("UID")
                && plain.contains("tail -f /dev/null")
                && plain.contains("sleep 7777"),
            "{plain}"
        );
        let chosen = top(&["-eo", "pid,comm"]).ok();
        assert!(
            chosen.starts_with("PID") && chosen.contains("COMMAND") && chosen.lines().count() == 3,
            "{chosen}"
        );
        assert!(
            top(&["-eo", "comm"])
                .failed()
                .contains("couldn't find PID field in ps output")
        );
        assert!(
            top(&["-eo", "comm=PID,pid"])
                .failed()
                .contains("is not allowed")
        );
    }
}

for_each_place!(
    exec_supports_streams_users_and_directories,
    terminals_support_sizes_and_detach_keys;
    long:
    many_commands_run_concurrently,
    top_shows_the_processes_of_a_container
);
