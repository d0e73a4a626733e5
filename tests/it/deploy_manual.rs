//! `docs/start/deploy.md` and the README's Compose project, run as they are written.

use crate::harness::programs::{program_images, programs};
use crate::harness::{
    Cluster, Net, Node, Prerequisite::Program, Root, WSW, guest, image_tar, require, run,
    run_with_input, until,
};
use crate::manual::search_path;
use crate::manual_commands::README;
use std::path::Path;
use wsw_tidy::pages::shown_files;

pub(crate) const PAGE: &str = "docs/start/deploy.md";

/// What the page needs of the image `postgres`, on top of Debian's PostgreSQL.
const POSTGRES: &[u8] = br##"FROM shop/postgres
USER root
RUN busybox ln -s /usr/lib/postgresql/*/bin/* /bin/; echo 'PGPASSWORD=$(cat $POSTGRES_PASSWORD_FILE) psql -U postgres -c "select 1" "$@"' | busybox sed '1i#!/bin/sh' > /bin/pg_isready; busybox chmod +x /bin/pg_isready
RUN busybox mkdir -p /var/lib/postgresql/data && busybox chown web /var/lib/postgresql/data
USER web
ENV PGDATA=/var/lib/postgresql/data/db PGHOST=/tmp
CMD ["sh", "-c", "[ -d $PGDATA ] || { /usr/lib/postgresql/*/bin/initdb -U postgres --no-locale --no-sync --wal-segsize=1 --auth-host md5 --auth-local trust --pwfile=$POSTGRES_PASSWORD_FILE && echo host all all all md5 >> $PGDATA/pg_hba.conf; }; exec /usr/lib/postgresql/*/bin/postgres -k /tmp -h '*' -c shared_buffers=16MB"]
"##;

/// Builds the image `postgres:17` on a node.
pub(crate) fn load_postgres(node: &Node) {
    let [.., postgres] = program_images(node.directory());
    node.line(&format!("load -q -i {}", postgres.display()))
        .ok();
    assert_eq!(
        run_with_input(
            &mut node.client(WSW.as_ref(), &["build", "-t", "postgres:17", "-"]),
            POSTGRES
        )
        .1,
        0
    );
}

/// Runs a command of a page. True if the page shows its result, which it then waits for.
pub(crate) fn run_line(node: &Node, directory: &Path, line: &str) -> bool {
    let shell = || {
        let mut shell = node.client(Path::new("bash"), &["-c", &format!("{line}\n")]);
        run(shell
            .current_dir(directory)
            .env("PATH", search_path(&[Path::new(*WSW)]))
            .env("no_proxy", "*"))
    };
    match line.split_once("# ").map(|it| it.1) {
        Some("exits with 1") => assert_eq!(shell().code, 1),
        Some(shown) => until(line, || {
            Some(shell())
                .filter(|it| it.code != 0 || !it.out.contains(shown))
                .map_or(Ok(()), |it| Err(it.to_string()))
        }),
        None => drop(shell().ok()),
    }
    line.contains("# ")
}

#[test]
fn readme_takes_a_project_to_https() {
    require!(Root);
    let net = Net::of(1);
    let cluster = Cluster::on(&net);
    net.hosts[0].enter_thread();
    let node = &cluster.manager;
    let image = image_tar(node.directory(), "nginx", &guest("hello_http"));
    node.wsw(&["load", "-i", &image.to_string_lossy()]).ok();
    let directory = node.directory().join("shop");
    std::fs::create_dir(&directory).unwrap();
    let text = std::fs::read_to_string(wsw_tidy::root().join(README)).unwrap();
    for (name, content) in shown_files(&text) {
        std::fs::write(directory.join(name), content).unwrap();
    }
    let (_, rest) = text.split_once("```sh\n").unwrap();
    let (script, _) = rest.split_once("```").unwrap();
    let script = script.replace("curl ", "curl --fail ");
    let mut shell = node.client(Path::new("bash"), &["-ec", &script]);
    shell
        .current_dir(&directory)
        .env("PATH", search_path(&[Path::new(*WSW)]))
        .env("no_proxy", "*");
    run(&mut shell).ok();
}

#[test]
fn application_is_deployed_backed_up_updated_and_rolled_back() {
    require!(Root, programs(), Program("restic"));
    let net = Net::of(1);
    let cluster = Cluster::on(&net);
    net.hosts[0].enter_thread();
    let node = &cluster.manager;
    load_postgres(node);
    node.line("tag eon01/infinite busybox").ok();
    let directory = tempfile::tempdir().unwrap();
    let backups = node.directory().join("backups").display().to_string();
    let text = std::fs::read_to_string(wsw_tidy::root().join(PAGE))
        .unwrap()
        .replace("/srv/backups", &backups);
    for (name, content) in shown_files(&text) {
        std::fs::write(directory.path().join(name), content).unwrap();
    }
    let prose = text.split("```").step_by(2);
    let mut compared = 0;
    for line in prose
        .flat_map(str::lines)
        .filter_map(|line| line.strip_prefix("    "))
    {
        compared += usize::from(run_line(node, directory.path(), line));
    }
    assert!(compared >= 5, "only {compared} results are shown");
    assert_eq!(
        node.line("volume snapshots -q shop_rows")
            .ok()
            .lines()
            .count(),
        1
    );
}
