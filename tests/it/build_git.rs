//! Git repositories as contexts of builds and as sources of `ADD`.

use crate::harness::containers::{INFINITE, infinite};
use crate::harness::git::{GitServer, git};
use crate::harness::{self, Node, Prerequisite, Root, newest_docker, require, run};
use std::path::Path;

/// Creates a repository with the tag `v1` and a later commit on `main`. Returns the id of the first.
fn create_repository(directory: &Path) -> String {
    let site = directory.join("site");
    let web = site.join("web");
    std::fs::create_dir_all(&web).expect("the directory is writable");
    git(&site, &["init", "--quiet"]);
    git(&site, &["checkout", "--quiet", "-b", "main"]);
    for version in ["one", "two"] {
        let dockerfile = format!(
            "FROM alpine\nLABEL version={version}\nCOPY . /web/\n\
             RUN test -e /web/page && test ! -e /web/.git\n"
        );
        std::fs::write(web.join("Dockerfile"), dockerfile).expect("the directory is writable");
        for name in ["Guarded", "Guarded.rego"] {
            std::fs::write(web.join(name), "FROM alpine").expect("the directory is writable");
        }
        std::fs::write(web.join("page"), version).expect("the directory is writable");
        git(&site, &["add", "."]);
        git(&site, &["commit", "--quiet", "-m", version]);
        if version == "one" {
            git(&site, &["tag", "-a", "-m", "first", "v1"]);
        }
    }
    git(&site, &["rev-parse", "v1^{commit}"])
}

#[test]
fn builds_use_git_repositories() {
    let buildx = Prerequisite::Path(harness::buildx(), "run scripts/setup");
    require!(Root, Prerequisite::Program("git"), buildx);
    let node = Node::start();
    harness::link_plugins(&node.directory().join("docker"), &[harness::buildx()]);
    let file = infinite(node.directory());
    node.wsw(&["load", "-i", &file.to_string_lossy()]).ok();
    node.wsw(&["tag", INFINITE, "alpine:latest"]).ok();
    let directory = node.directory().join("repositories");
    std::fs::create_dir(&directory).expect("the directory is new");
    let first = create_repository(&directory);
    let server = GitServer::start(&directory);
    let version = |image: &str| {
        let format = "{{.Config.Labels.version}}";
        let words = ["image", "inspect", "--format", format, image];
        node.wsw(&words).ok().trim().to_owned()
    };

    // The older protocol with a tag, BuildKit's with a branch.
    node.wsw(&["build", "-t", "old", &server.url("#v1:web")])
        .ok();
    assert_eq!(version("old"), "one");
    let address = server.url("#main:web");
    let words = ["build", "--progress=plain", "-t", "new", &address];
    run(&mut node.client(&newest_docker(), &words)).ok();
    assert_eq!(version("new"), "two");

    // No entrance builds past a policy.
    let web = directory.join("site/web").display().to_string();
    let beside = format!("{web}/Guarded");
    for (context, file) in [(&address, "Guarded"), (&web, beside.as_str())] {
        let words = ["build", "-f", file, context];
        for built in [
            node.wsw(&words),
            run(&mut node.client(&newest_docker(), &words)),
        ] {
            let why = built.failed();
            assert!(why.contains("which wsw cannot apply"), "{why}");
        }
    }
    let missing = node.wsw(&["build", &server.url("#none")]).failed();
    assert!(missing.contains("no branch or tag"), "{missing}");

    // A commit by its id, which is not the latest, and a branch with its directory `.git`.
    let context = node.directory().join("context");
    std::fs::create_dir(&context).expect("the directory is new");
    let build = |dockerfile: String| {
        std::fs::write(context.join("Dockerfile"), dockerfile).expect("the directory is writable");
        node.wsw(&["build", &context.to_string_lossy()])
    };
    let by_id = format!(
        "FROM alpine\nADD --checksum={first} {} /old/\nRUN test \"$(cat /old/page)\" = one\n",
        server.url(&format!("#{first}:web"))
    );
    build(by_id.clone()).ok();
    let with_git = format!(
        "FROM alpine\nADD --keep-git-dir {} /src/\n\
         RUN test -e /src/.git/HEAD && test \"$(cat /src/web/page)\" = two\n",
        server.url("")
    );
    build(with_git).ok();
    let wrong = format!("FROM alpine\nADD --checksum={first} {} /\n", server.url(""));
    let refused = build(wrong).failed();
    assert!(refused.contains("expected checksum to match"), "{refused}");

    // The id of a commit is enough for the cache.
    drop(server);
    build(by_id).ok();
}
