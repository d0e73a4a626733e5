//! Single variables of a source, and the logs of its releases. Requires root.

use super::super::sources::{grant, project};
use crate::harness::gateway::{Kind, Site, store};
use crate::harness::git::{GitServer, Repository};
use crate::harness::{Prerequisite::Program, Run, for_each_kind, require, until_value};

for_each_kind!(variable_is_a_release_that_can_be_rolled_back);

fn variable_is_a_release_that_can_be_rolled_back(kind: Kind) {
    require!(Program("git"));
    let (site, repository) = (Site::of(1, kind), Repository::new());
    let server = GitServer::start(repository.directory());
    let compose = project(kind, &repository);
    let first = repository.commit(&[("deploy/compose.yaml", &compose), ("page", "one")]);
    grant(&site);
    store(&site, "secret", "variables", "WORD=stored\n");
    let url = server.url("#main:deploy");
    (site.line(&format!(
        "source add --interval 1h --env-secret variables app {url}"
    )))
    .ok();
    let word = || {
        site.json("/services/app_web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"][0].clone()
    };

    let value = "WORD=open \"$sesame\" #1";
    assert!(
        site.wsw(&["source", "env", "set", "app", value])
            .ok()
            .ends_with("as release 2.\n")
    );
    assert_eq!(word(), value);
    let shown = [
        "source env ls app",
        "stack history app",
        "source logs app",
        "audit",
    ];
    let shown = shown.map(|it| site.line(it).ok());
    assert_eq!(shown[0], "WORD\n");
    assert!(shown[1].contains("variables WORD"), "{}", shown[1]);
    assert!(!(shown.concat() + &site.log()).contains("sesame"));

    site.line("stack rollback app").ok();
    assert_eq!(site.line("source env ls app").ok(), "");
    let second = repository.commit(&[("page", "two")]);
    site.line("source sync app").ok();
    assert_eq!(word(), "WORD=stored");
    for (release, own, other) in [(1, &first, &second), (4, &second, &first)] {
        let log = site
            .line(&format!("source logs --release {release} app"))
            .ok();
        assert!(log.contains(own) && !log.contains(other), "{log}");
    }

    // No service uses it yet, and a later rollback keeps it.
    let early = site.line("source env set app EARLY=1").ok();
    assert!(early.ends_with("as release 5.\n"), "{early}");
    repository.commit(&[("page", "three")]);
    site.line("source sync app").ok();
    site.line("source pause app").ok();
    site.line("source env set app LATER=1").ok();
    site.line("stack rollback app").ok();
    assert_eq!(site.line("source env ls app").ok(), "EARLY\nLATER\n");
    site.line("source resume app").ok();

    // A release that is cancelled takes its variable back too.
    let patient = compose.replace(
        "*fast",
        "{update_config: {monitor: '${MONITOR:-200ms}'}, rollback_config: {monitor: 200ms}}",
    );
    let last = repository.commit(&[("deploy/compose.yaml", &patient)]);
    site.line("source sync app").ok();
    site.line("source env set -d app MONITOR=1h WORD=cancelled")
        .ok();
    site.wait_release("deploying");
    site.line("source env set -d app WORD=newer").ok();
    site.line("stack rollback app").ok();
    assert_eq!(site.line("source env ls app").ok(), "EARLY\nLATER\nWORD\n");
    until_value("the newer value", word, |it| it == "WORD=newer");

    // It cancels the variable's release, or is refused before that has begun.
    site.wait_source(&last, "current");
    site.line("source env set -d app MONITOR=1h WORD=typo").ok();
    let cancel = || site.line("stack rollback app");
    let is_taken = |it: &Run| !it.err.contains("about to deploy");
    let said = until_value("the rollback", cancel, is_taken).ok();
    assert!(said.contains("cancelled by a user"), "{said}");

    site.line("source env set app WORD=again").ok();
    site.line("source env rm app WORD").ok();
    assert_eq!(word(), "WORD=stored");
    assert!(
        site.line("source env rm app WORD")
            .failed()
            .contains("was not set")
    );
    assert!(
        site.line("source env set app A/B=1")
            .failed()
            .contains("only letters")
    );
}
