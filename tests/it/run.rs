//! `run`, `create`, `start` and `build` with real containers: the same output and exit codes from
//! both clients.

use crate::harness::containers::infinite;
use crate::harness::{
    Comparison, Node, Root, WSW, clients, guest, newest_docker, on_a_terminal, require, run,
    run_with_input,
};
use std::io::Write;
use std::path::Path;

/// Commands that print the same; each removes what it made.
const SAME: &[&str] = &[
    "run --rm IMAGE busybox echo here",
    "run --rm IMAGE busybox sh -c exit\u{a0}3",
    "run --rm IMAGE busybox sh -c echo\u{a0}out;echo\u{a0}err\u{a0}>&2",
    "run --rm -a stderr IMAGE busybox sh -c echo\u{a0}out;echo\u{a0}err\u{a0}>&2",
    "run --rm -e A=b -w /tmp -h host IMAGE busybox sh -c echo\u{a0}$A\u{a0}$PWD\u{a0}$(busybox\u{a0}hostname)",
    "run --rm IMAGE nosuch",
    "run --rm IMAGE /etc",
    "run --rm --pull never nosuch:1",
    "run --rm --network nosuch IMAGE",
    "run --rm --name box IMAGE",
    "create --name box IMAGE",
    "start -a nosuch",
    "rename box box",
    "update --restart nosuch box",
    "diff box",
    "commit box UP",
];

fn node_with_image() -> Node {
    let node = Node::start();
    let image = infinite(node.directory());
    node.wsw(&["load", "-i", &image.to_string_lossy()]).ok();
    node
}

#[test]
fn containers_run_as_with_docker() {
    require!(Root);
    let node = node_with_image();
    node.line("create --name box eon01/infinite").ok();
    let mut comparison = Comparison::new(&newest_docker()).once();
    for line in SAME {
        let words = line.split(' ').map(|word| match word {
            "IMAGE" => "eon01/infinite".to_owned(),
            word => word.replace('\u{a0}', " "),
        });
        let words: Vec<String> = words.collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        comparison.words(&node, &words);
    }
    comparison.finish();
    assert_eq!(node.line("ps -aq").ok().lines().count(), 1);
}

#[test]
fn a_local_wasm_file_runs_as_an_image() {
    let node = Node::start();
    let file = guest("tick").display().to_string();
    let id = node.wsw(&["run", "-d", "--name", "tick", &file]).ok();
    assert!(id.trim().len() == 64, "{id}");
    let image = node.line("inspect --format {{.Config.Image}} tick").ok();
    assert_eq!(image, "tick:latest\n");
    node.line("rm -f tick").ok();
}

mod long {
    use super::*;

    #[test]
    fn input_and_terminals_reach_the_container() {
        require!(Root);
        let node = node_with_image();
        for client in clients() {
            let words = ["run", "-i", "--rm", "eon01/infinite", "busybox", "cat"];
            let (out, code) = run_with_input(&mut node.client(&client, &words), b"through\n");
            assert_eq!((out.as_slice(), code), (&b"through\n"[..], 0));

            // The size may arrive after the start.
            let script = "until busybox stty size | busybox grep \"33 99\"; do :; done";
            let words = ["run", "-it", "--rm", "eon01/infinite", "sh", "-c", script];
            let mut terminal = on_a_terminal(&node, &client, &words);
            let shown = run_with_input(&mut terminal, b"").0;
            let shown = String::from_utf8_lossy(&shown).into_owned();
            assert!(shown.contains("33 99"), "{}: {shown}", client.display());
        }
    }

    #[test]
    fn containers_are_kept_started_and_removed() {
        require!(Root);
        let node = node_with_image();
        let file = node.directory().join("id").display().to_string();
        let script = "echo run >> /tmp/runs; busybox cat /tmp/runs";
        let words = [
            "create",
            "--name",
            "box",
            "--cidfile",
            &file,
            "eon01/infinite",
        ];
        let id = node.wsw(&[&words[..], &["sh", "-c", script]].concat()).ok();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), id.trim());
        assert_eq!(node.line("start -a box").ok(), "run\n");
        // The second run finds the files of the first one.
        assert_eq!(node.line("start -a box").ok(), "run\nrun\n");
        assert!(node.line("diff box").ok().contains("A /tmp/runs\n"));
        node.line("commit box kept:1").ok();
        let again = node.line("run --rm kept:1 busybox cat /tmp/runs").ok();
        assert_eq!(again, "run\nrun\n");
        node.line("rename box other").ok();
        node.line("rm other").ok();
        assert_eq!(node.line("ps -aq").ok(), "");
    }

    #[test]
    fn build_sends_the_files_of_the_context() {
        require!(Root);
        let node = node_with_image();
        let directory = node.directory().join("context");
        std::fs::create_dir(&directory).unwrap();
        for (name, text) in [
            ("Dockerfile", "FROM eon01/infinite\nCOPY . /files/\n"),
            (".dockerignore", "*.log\n"),
            ("kept", "x"),
            ("dropped.log", "x"),
        ] {
            let mut file = std::fs::File::create(directory.join(name)).unwrap();
            file.write_all(text.as_bytes()).unwrap();
        }
        let id_file = node.directory().join("iid").display().to_string();
        let context = directory.display().to_string();
        let words = ["build", "-t", "made:1", "--iidfile", &id_file, &context];
        let shown = run(&mut node.client(Path::new(*WSW), &words)).ok();
        assert!(shown.contains("Successfully tagged made:1"), "{shown}");
        assert!(
            std::fs::read_to_string(&id_file)
                .unwrap()
                .starts_with("sha256:")
        );
        let files = node.line("run --rm made:1 busybox ls /files").ok();
        assert_eq!(files, "Dockerfile\nkept\n");
    }
}
