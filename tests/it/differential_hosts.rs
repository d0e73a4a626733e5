//! Generated files of containers and the environment of links, compared with dockerd.

use crate::harness::differential::{Difference, Results, compare};
use crate::harness::{Root, require};
use serde_json::json;

const OWN_NAMES: &str = "tail -n 1 /etc/hosts | busybox cut -f 2";
/// Variables of a link, without the address.
const VARIABLES: &str =
    r#"env | busybox grep ^MY_DB | busybox sed "s/$MY_DB_PORT_80_TCP_ADDR/IP/" | busybox sort"#;

#[test]
fn files_and_links_are_as_in_docker() {
    require!(Root);
    let differences =
        ["line in host name", "line in domain", "line in alias"].map(|case| Difference {
            case,
            wsw: "contains a control character",
            reason: "dockerd writes the line into /etc/hosts",
        });
    compare("hosts", &differences, |engine| {
        let run = |flags: &str, script: &str| {
            let words = ["run"].into_iter().chain(flags.split(' '));
            engine.docker(
                &words
                    .chain(["busybox", "sh", "-c", script])
                    .collect::<Vec<_>>(),
            )
        };
        run(
            "-d --name db -e A=b=c -e HOME=/x --expose 80 --expose 53/udp",
            "sleep 600",
        )
        .ok();
        let mut results = Results::new();
        for (case, flags, script) in [
            ("dots", "-h web.example.org", OWN_NAMES),
            ("domain", "-h web --domainname example.org", OWN_NAMES),
            (
                "node",
                "--network host -v /etc/hosts:/node:ro",
                "busybox cmp /etc/hosts /node",
            ),
            (
                "added files",
                "--read-only",
                "busybox readlink /etc/mtab; ls /.dockerenv",
            ),
            ("link", "--name web --link db:my-db", VARIABLES),
            ("line in host name", "-h a\n::6\tx", "true"),
            ("line in domain", "--domainname a\n::6\tx", "true"),
            ("line in alias", "--link db:a\nx", "true"),
        ] {
            let done = run(&format!("--rm {flags}"), script);
            results.insert(
                case.into(),
                json!({"code": done.code, "out": done.out, "message": done.err}),
            );
        }
        let missing = engine.docker(&["create", "--link", "nosuch:x", "busybox"]);
        results.insert("link to nothing".into(), json!(missing.err));
        results.insert("diff".into(), json!(engine.docker(&["diff", "db"]).ok()));
        engine.docker(&["rm", "-f", "db"]).ok();
        results
    });
}
