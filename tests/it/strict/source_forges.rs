//! Sources whose repositories are served as forges do it.

use super::sources::{grant, project, wait_page};
use crate::harness::for_each_kind;
use crate::harness::gateway::{Kind, Site};
use crate::harness::git::{GitServer, Repository};
use crate::harness::{Prerequisite::Program, require};

for_each_kind!(sha256_is_deployed_and_lfs_pointers_are_refused);

const POINTER: &str = "version https://git-lfs.github.com/spec/v1\noid sha256:01\nsize 48000\n";

fn sha256_is_deployed_and_lfs_pointers_are_refused(kind: Kind) {
    require!(Program("git"));
    let (site, repository) = (Site::of(1, kind), Repository::new());
    std::fs::remove_dir_all(repository.path().join(".git")).unwrap();
    repository.git("init -q -b main --object-format=sha256");
    let server = GitServer::on(repository.directory(), site.addr(), 9418);
    grant(&site);

    // No service gets the picture.
    let commit = repository.commit(&[
        ("deploy/compose.yaml", &project(kind, &repository)),
        ("page", "one"),
        ("design/logo.png", POINTER),
        (".dockerignore", "design"),
    ]);
    let address = server.url("#main:deploy");
    site.line(&format!("source add --interval 1h app {address}"))
        .ok();
    assert_eq!(commit.len(), 64);
    site.wait_source(&commit, "current");
    wait_page(&site, "one");

    repository.commit(&[("page", POINTER)]);
    let refused = site.line("source sync app").failed();
    assert!(refused.contains("page is kept in Git LFS"), "{refused}");
    wait_page(&site, "one");
}

#[test]
fn default_branch_is_followed_to_its_next_commit_and_its_next_name() {
    require!(Program("git"));
    let (site, repository) = (Site::of(1, Kind::Wasm), Repository::new());
    let server = GitServer::on(repository.directory(), site.addr(), 9418);
    grant(&site);
    let compose = project(Kind::Wasm, &repository);
    repository.commit(&[("deploy/compose.yaml", &compose), ("page", "one")]);
    let address = server.url("#:deploy");
    (site.line(&format!("source add --interval 1s app {address}"))).ok();
    site.wait_source(&repository.commit(&[("page", "two")]), "current");

    repository.git("checkout -q -b next");
    repository.commit(&[("page", "three")]);
    site.line("source sync app").ok();
    wait_page(&site, "three");
}
