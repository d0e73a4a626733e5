//! Images that Docker Compose builds, with and without the plugin buildx, and `docker compose watch`.

use crate::compose::Project;
use crate::harness::{self, Follow, Prerequisite, Root, require, run, until_value};

const PROJECT: &str = r#"
name: site
services:
  web:
    build: {context: ./web, args: {BUILDER: "${BUILDER:-}"}}
    develop:
      watch:
        - {action: sync, path: ./web/pages, target: /www}
        - {action: sync+restart, path: ./settings, target: /settings}
        - {action: rebuild, path: ./web/Dockerfile}
"#;
const DOCKERFILE: &str = r#"
FROM eon01/infinite
ARG BUILDER
RUN echo $BUILDER > /builder
COPY pages /www
CMD ["httpd", "-f", "-p", "80", "-h", "/www"]
"#;

fn buildx() -> Prerequisite<'static> {
    Prerequisite::Path(harness::buildx(), "run scripts/setup")
}

#[test]
fn service_is_the_context_of_another() {
    require!(Root, buildx());
    let project = Project::new(
        r#"
name: site
services:
  base: {build: {dockerfile_inline: "FROM eon01/infinite\nLABEL a=b\nWORKDIR /base"}}
  top:
    build:
      dockerfile_inline: "FROM first\nCOPY --from=first /base /copy"
      additional_contexts: {first: "service:base"}
"#,
    );
    harness::link_plugins(&project.0.directory().join("docker"), &[harness::buildx()]);
    run(project.command(&["build"]).env("COMPOSE_BAKE", "true")).ok();
    let label = project.0.line("inspect -f {{.Config.Labels.a}} site-top");
    assert_eq!(label.ok(), "b\n");
}

mod long {
    use super::*;

    #[test]
    fn builds_images_and_watches_their_files() {
        require!(Root, buildx());
        let project = Project::new(PROJECT);
        project.write("web/Dockerfile", DOCKERFILE);
        project.write("web/pages/index.html", "first");
        project.write("settings/app", "first");
        let built_by = |builder: &str| {
            let mut build = project.command(&["build"]);
            run(build.env("BUILDER", builder).env("COMPOSE_BAKE", "true")).ok();
            let words = ["run", "--rm", "-T", "web", "cat", "/builder"];
            assert_eq!(project.compose(&words).ok(), format!("{builder}\n"));
        };
        built_by("compose");
        harness::link_plugins(&project.0.directory().join("docker"), &[harness::buildx()]);
        built_by("buildx");

        project.compose(&["up", "-d"]).ok();
        let started = || {
            let words = ["inspect", "-f", "{{.State.StartedAt}}", "site-web-1"];
            project.0.wsw(&words).ok()
        };
        let first = started();
        // Its lock is a process id in this directory, which would otherwise outlast the test.
        let mut watch = project.command(&["watch", "--no-up"]);
        let watch = Follow::start(watch.env("XDG_RUNTIME_DIR", project.0.directory()));
        watch.line("the watch", |line| line.contains("Watch enabled"));
        project.write("web/pages/index.html", "second");
        project.wait_output("web", &["cat", "/www/index.html"], "second");
        assert_eq!(started(), first);
        project.write("settings/app", "second");
        until_value("a restart", started, |now| *now != first);
        project.wait_output("web", &["cat", "/settings/app"], "second");
        project.write(
            "web/Dockerfile",
            &format!("{DOCKERFILE}RUN echo again > /builder\n"),
        );
        project.wait_output("web", &["cat", "/builder"], "again\n");
    }
}
