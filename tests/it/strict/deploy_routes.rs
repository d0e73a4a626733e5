//! The secrets that routes name, in releases and their rollbacks.

use crate::harness::for_each_kind;
use crate::harness::gateway::{Kind, Site, Visitor};
use crate::harness::project::{PATIENT, Project};

for_each_kind!(passwords_go_back_with_their_release);

const PAGE: &str = "http://shop.test/file/page";

/// The file of a user whose password is `test`.
fn users(name: &str) -> String {
    format!("{name}:{{SHA}}qUqP5cyxm6YcTAhz05Hph5gvu9M=\n")
}

fn passwords_go_back_with_their_release(kind: Kind) {
    let site = Site::of(1, kind);
    kind.load(&site.cluster);
    let project = Project::new("");
    project.write("page", "one");
    let deploy = |file: &str, keys: &str| {
        project.write("users", file);
        project.compose(&format!(
            "services: {{web: {{{keys}, labels: {{wsw.http.route: shop.test, wsw.http.tls: 'off', wsw.http.auth: users}}}}}}
secrets: {{users: {{file: users}}}}"
        ));
        project.deploy(&site)
    };
    let admits_only = |user: &str| {
        let visitor = |name: &str| Visitor::at(&site).with(&["-u", &format!("{name}:test")]);
        visitor(user).wait(PAGE, 200);
        for other in ["ada", "bob", "eve"].into_iter().filter(|it| *it != user) {
            visitor(other).wait(PAGE, 401);
        }
    };
    let works = format!("{}, deploy: *fast", kind.server("page"));
    deploy(&users("ada"), &works).ok();
    admits_only("ada");
    let tasks = site.running("app_web");

    let refused = deploy("bob:$6$salt$hash\n", &works).failed();
    assert!(refused.contains("is not USER:HASH"), "{refused}");
    deploy(&users("bob"), &works).ok();
    admits_only("bob");
    site.line("stack rollback app").ok();
    admits_only("ada");
    assert_eq!(site.running("app_web"), tasks);

    // A version that a user stores counts at once, and a failed release goes back to it.
    let update = |file: &str| {
        let path = project.write("by-hand", file);
        site.line(&format!("secret update app_users {}", path.display()))
    };
    assert!(update("eve:plain\n").failed().contains("is not USER:HASH"));
    update(&users("eve")).ok();
    admits_only("eve");
    let fails = format!("{}, deploy: {PATIENT}", kind.failing());
    deploy(&users("bob"), &fails).failed();
    admits_only("eve");

    // The name is with the version of the failed release.
    assert!(site.line("secret rm app_users").failed().contains("in use"));
    update(&users("bob")).ok();
    admits_only("bob");
    deploy(&users("bob"), &fails).failed();
    admits_only("bob");
}
