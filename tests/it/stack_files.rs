//! Compose files: `wsw stack config` and docker interpret them in the same way, with the same errors.

use crate::harness::{Comparison, Run, WSW, newest_docker, run};
use std::path::Path;
use std::process::Command;

/// Valid and invalid files that cover the notations of all keys. Docker's output is the reference.
const FILES: &[&str] = &[
    "services: {}",
    "version: '3'",
    "version: 3.8\nservices: {w: {image: a}}",
    "version: '2.1'\nservices: {}",
    "services: {w: {image: a}}\n---\nfoo: 1",
    "services: {w: {image: a, command: \"echo 'a b' $$HOME\", entrypoint: [x, y]}}",
    "services: {w: {image: a, command: 'a \"b'}}",
    "services: {w: {image: a, ports: ['8000-8002:80', '53/udp', '9000-9001:90-91', 99, '5:6/UDP']}}",
    "services: {w: {image: a, ports: [{target: 80, published: 8080, protocol: udp, mode: host}, {target: 90}]}}",
    "services: {w: {image: a, ports: ['80:80', '80:80']}}",
    "services: {w: {image: a, ports: [x]}}",
    "services: {w: {image: a, ports: [99999]}}",
    "services: {w: {image: a, ports: [{target: 80, name: x}]}}",
    "services: {w: {image: a, volumes: [x, /data, 'named:/d:ro,nocopy', './rel:/z', '../up:/u', 'C:\\a:/b', '/b:/y:rshared']}}",
    "services: {w: {image: a, volumes: ['/a:/b:ro:x']}}",
    "services: {w: {image: a, volumes: ['']}}",
    "services: {w: {image: a, volumes: [{source: a}]}}",
    "services: {w: {image: a, volumes: [{type: bind, target: /a}]}}",
    "services: {w: {image: a, volumes: [{type: bind, source: ., target: /a, bind: {propagation: rslave}, read_only: true}, {type: tmpfs, target: /t, tmpfs: {size: 1000}}, {type: volume, source: v, target: /v, volume: {nocopy: true}}]}}",
    "services: {w: {image: a, environment: [A, B=, 'C=d=e', N]}}",
    "services: {w: {image: a, env_file: [one.env, ./two.env], environment: {A: , EMPTY: y, N: ''}}}",
    "services: {w: {image: a, env_file: nosuch}}",
    "services: {w: {image: a, environment: {A: true}}}",
    "services: {w: {image: '$A/${N}-${NO:-x}$$'}}",
    "services: {w: {image: '${NO:?set it}'}}",
    "services: {w: {image: '${A'}}",
    "services: {w: {image: a, deploy: {replicas: '${N}'}, tty: '${NO:-yes}'}}",
    "services: {w: {image: a, deploy: {replicas: '${A}'}}}",
    "services: {w: {image: a, tty: '${A}'}}",
    "services: {w: {image: a, deploy: {replicas: -1}}}",
    "services: {w: {image: a, deploy: {replicas: '5'}}}",
    "services: {w: {image: a, deploy: {mode: global, update_config: {parallelism: 0, delay: 0s, max_failure_ratio: 0.25, order: start-first}, restart_policy: {condition: any, delay: 5s, max_attempts: 0, window: 120s}}}}",
    "services: {w: {image: a, deploy: {resources: {limits: {cpus: '0.5', memory: 50M, pids: 5}, reservations: {memory: 20M}}, placement: {constraints: [a==b], preferences: [{spread: z}], max_replicas_per_node: 2}, labels: [a, b=c], endpoint_mode: dnsrr}}}",
    "services: {w: {image: a, deploy: {resources: {limits: {memory: x}}}}}",
    "services: {w: {image: a, deploy: {update_config: {order: x}}}}",
    "services: {w: {image: a, deploy: {resources: {limits: {cpus: 0.5}}}}}",
    "services: {w: {image: a, healthcheck: {test: curl, interval: 1m30s, timeout: 1s, retries: 3, start_period: 5s}}}",
    "services: {w: {image: a, healthcheck: {interval: x}}}",
    "version: '3.8'\nservices: {w: {image: a, healthcheck: {start_interval: 5s}}}",
    "services: {w: {image: a, networks: {x: {aliases: [b], ipv4_address: 1.2.3.4}, y: }}}",
    "services: {w: {image: a, networks: [x, y]}}",
    "services: {w: {image: a, ulimits: {nofile: 5, nproc: {soft: 1, hard: 2}}, sysctls: {a: 1}, tmpfs: /x, dns: 1.1.1.1, extra_hosts: ['a=1.2.3.4', 'b:[::1]']}}",
    "services: {w: {image: a, ulimits: {nofile: {soft: 1}}}}",
    "services: {w: {image: a, init: false, tty: true, stop_grace_period: 90s, user: '5', working_dir: /x, hostname: h, stop_signal: SIGINT, logging: {driver: x, options: {a: 5, b: null}}}}",
    "services: {w: {image: a, user: 5}}",
    "services: {w: {image: a, shm_size: 5}}",
    "services: {w: {image: a, extends: b}}",
    "services: {w: {image: a, foo: 1}}",
    "services: {w w: {image: a}}",
    "services: [a]",
    "services: {w: null}",
    "services: {w: {image: 5}}",
    "services: {w: {image: a, image: b}}",
    "foo: 1",
    "x",
    "services: {w: {image: a}}\nnetworks: {x: {external: true}, y: {driver: overlay, attachable: true, labels: {a: b}, ipam: {config: [{subnet: 10.0.0.0/8}]}}}",
    "services: {w: {image: a}}\nnetworks: {x: {external: {name: y}, name: z}}",
    "services: {w: {image: a}}\nvolumes: {x: {external: true, driver: y}}",
    "services: {w: {image: a}}\nvolumes: {x: , y: {driver_opts: {a: 5}, name: z}}",
    "services: {w: {image: a, secrets: [a, {source: b, target: c, uid: '5', mode: 0400}]}}\nsecrets: {a: {file: ./x, labels: [a=b]}, b: {external: true}}",
    "services: {w: {image: a}}\nsecrets: {y: {driver: z, file: a}}",
    "x-base: &b {image: a, tty: true}\nservices: {w: {<<: *b, command: x}, v: *b}",
    "services: {w: {image: a, labels: {d: '2020-01-01', e: 0x10, f: 1e3, g: 07, h: yes, i: ~, j: 1.50, k: 'a #b', l: '*x', m: 'x: y', n: ' lead', o: \"a\\nb\\n\", p: '1:30', q: '- a', r: '{a}', s: \"tab\\there\"}}}",
];

/// Two files to be merged.
const BASE: &str = "version: '3.8'\nservices:\n  w:\n    image: a\n    command: x y\n    environment: {A: 1, B: 2}\n    ports: ['80:80', '90:91']\n    volumes: ['v:/a', '/b:/b']\n    labels: {a: 1}\n    healthcheck: {test: [CMD, a], interval: 5s}\n    logging: {driver: x, options: {a: 1}}\n    networks: {n: {aliases: [q]}, m: }\n    deploy: {replicas: 2, labels: {z: 1}, placement: {constraints: [a==b]}}\n    dns: 1.1.1.1\n    stop_grace_period: 5s\n  only: {image: b}\nvolumes: {v: {driver: x, labels: {a: b}}}\nnetworks: {n: {driver: overlay, labels: {a: b}}, m: }\n";

const OVER: &str = "version: '3.8'\nservices:\n  w:\n    image: c\n    command: z\n    environment: {B: 3, C: , D: ''}\n    ports: ['81:81', '90:92/udp']\n    volumes: ['w:/a', '/c:/c']\n    labels: {a: 3, b: 4}\n    healthcheck: {test: [CMD, b], timeout: 5s}\n    logging: {options: {b: 1}}\n    networks: {n: {aliases: [r]}, o: }\n    deploy: {replicas: 0, labels: {y: 1}, placement: {constraints: [c==d]}}\n    dns: [2.2.2.2]\n    stop_grace_period: 0s\n  another: {image: d}\nvolumes: {v: {driver_opts: {a: b}}, w: }\nnetworks: {n: {labels: {c: d}}, o: {attachable: true}}\n";

fn in_directory(program: &Path, directory: &Path, words: &[&str]) -> Run {
    run(Command::new(program)
        .args(words)
        .current_dir(directory)
        .env("A", "one")
        .env("N", "3")
        .env("EMPTY", ""))
}

/// Syntax errors, which the parsers word differently: both report the line.
#[test]
fn syntax_errors_name_the_line() {
    let directory = tempfile::tempdir().unwrap();
    let bomb = (1..9).fold(
        "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned(),
        |text, at| {
            format!(
                "{text}a{at}: &a{at} [{}]\n",
                vec![format!("*a{}", at - 1); 10].join(", ")
            )
        },
    );
    for (text, named) in [
        ("services:\n  w:\n    image: a\n   b: c", "yaml: line 4"),
        ("services:\n\tw: 1", "yaml: line 2"),
        ("a: [1", "yaml: line"),
        ("a: @1", "yaml: line 1"),
        ("a: \"x", "yaml: line"),
        ("a: *b", "anchor"),
        (
            "services:\n  5: {image: a}",
            "line 2: the key 5 must be a string",
        ),
        (bomb.as_str(), "excessive aliasing"),
    ] {
        std::fs::write(directory.path().join("f.yml"), text).unwrap();
        let ours = in_directory(
            Path::new(*WSW),
            directory.path(),
            &["stack", "config", "-c", "f.yml"],
        );
        assert_eq!(ours.code, 1, "{ours}");
        assert!(ours.clone().failed().contains(named), "{named}: {ours}");
    }
}

mod long {
    use super::*;

    #[test]
    fn config_prints_what_docker_prints() {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("one.env", "# a comment\nFOO=one\nBAR=b=c\nN\n"),
            ("two.env", "FOO=two\nEMPTY=\n"),
        ] {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        let mut comparison = Comparison::new(&newest_docker());
        let mut compare = |title: &str, words: &[&str]| {
            comparison.run(title, |program| {
                in_directory(program, directory.path(), words)
            });
        };
        for text in FILES {
            std::fs::write(directory.path().join("f.yml"), text).unwrap();
            compare(text, &["stack", "config", "-c", "f.yml"]);
            let raw = ["stack", "config", "--skip-interpolation", "-c", "f.yml"];
            compare(text, &raw);
        }
        std::fs::write(directory.path().join("a.yml"), BASE).unwrap();
        std::fs::write(directory.path().join("b.yml"), OVER).unwrap();
        std::fs::write(
            directory.path().join("old.yml"),
            "version: '3.7'\nservices: {w: {image: a}}",
        )
        .unwrap();
        for words in [
            &["-c", "a.yml", "-c", "b.yml"][..],
            &["-c", "b.yml,a.yml"],
            &["-c", "a.yml", "-c", "old.yml"],
            &["-c", "nosuch.yml"],
        ] {
            compare(&words.join(" "), &[&["stack", "config"], words].concat());
        }
        comparison.finish();
    }
}
