//! Traefik's labels: what each becomes, and what disables a route.

use super::*;
use crate::gateway::settings::Settings;
use proptest::prelude::*;

const BASE: &str = "enable=true http.routers.web.rule=Host(`a.com`) \
    http.services.web.loadbalancer.server.port=80";

impl Services for BTreeMap<ServiceId, Labels> {
    fn labels(&self, service: ServiceId) -> Option<(&Labels, Option<u16>)> {
        Some((self.get(&service)?, None))
    }

    fn definers(&self, name: Defined) -> Vec<ServiceId> {
        let found = self.iter().filter(|(_, it)| defined(it).contains(&name));
        found.map(|(id, _)| *id).collect()
    }

    fn find(&self, _: Option<&str>, host: &str) -> Option<ServiceId> {
        (host == "login").then(ServiceId::default)
    }

    fn may_use(&self, _: ServiceId, _: ServiceId) -> bool {
        true
    }
}

/// Translates the first of these services. Their labels lack the prefix, and are separated by spaces.
fn translate(services: &[&str]) -> (Vec<Route>, Vec<String>) {
    let label = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        let name = if name == "stack" {
            STACK.into()
        } else {
            format!("{PREFIX}{name}")
        };
        Some((name, value.to_owned()))
    };
    let read = |text: &&str| text.split(' ').filter_map(label).collect();
    let labels: Vec<Labels> = services.iter().map(read).collect();
    let ids = (0..).map(|number| ServiceId::from_bytes([number; 16]));
    let settings = Traefik {
        reads_labels: true,
        ..Settings::default().traefik
    };
    let services = BTreeMap::from_iter(ids.zip(labels));
    let translator = Translator::new(&settings, &services);
    translator.routes(ServiceId::default(), &Tls::Auto)
}

fn route(more: &str) -> Route {
    translate(&[&format!("{BASE} {more}")]).0.remove(0)
}

#[test]
fn https_is_the_default() {
    for (options, schemes) in [
        ("", Schemes::Https),
        ("entrypoints=websecure", Schemes::Https),
        ("entryPoints=web", Schemes::Http),
        ("tls=false", Schemes::Http),
        ("entrypoints=web,websecure", Schemes::Both),
        (
            "entrypoints=web,websecure tls.certresolver=le",
            Schemes::Https,
        ),
    ] {
        let labels = options.split_whitespace();
        let labels: Vec<_> = labels.map(|it| format!("http.routers.web.{it}")).collect();
        let route = route(&labels.join(" "));
        assert!(
            route.schemes == schemes && route.target.is_ok(),
            "{options}"
        );
    }
}

#[test]
fn what_is_not_understood_disables_the_route() {
    let middleware = |own: &str| format!("http.routers.web.middlewares=m http.middlewares.m.{own}");
    for (labels, wanted) in [
        (
            "http.routers.web.middlewares=auth@file".into(),
            "auth@file: no label",
        ),
        ("http.routers.web.tls.options=mtls".into(), "tls.options"),
        (
            "http.routers.web.service=api@internal".into(),
            "api@internal",
        ),
        (
            "http.services.web.loadbalancer.server.scheme=ftp".into(),
            "scheme ftp",
        ),
        (middleware("inflightreq.amount=1"), "kind inflightreq"),
        (
            middleware("ratelimit.sourcecriterion.requesthost=true"),
            "sourcecriterion",
        ),
        (
            middleware("errors.service=pages"),
            "service pages: no label",
        ),
        (middleware("chain.middlewares=m"), "more than 64"),
        (middleware("basicauth.users=ann:secret"), "entry 1"),
        (middleware("headers.allowedhosts=a"), "allowedhosts"),
        (
            middleware("headers.customrequestheaders.Content-Length=1"),
            "cannot be set",
        ),
        (
            middleware("forwardauth.address=http://elsewhere/"),
            "service of the swarm",
        ),
    ] {
        let reason = route(&labels).target.unwrap_err();
        assert!(reason.contains(wanted), "{reason}");
    }
    assert!(
        route(&middleware("forwardauth.address=http://login:9091"))
            .target
            .is_ok()
    );
}

#[test]
fn a_rate_is_an_average_for_a_period() {
    for (options, interval, burst) in [
        ("average=100", 10, 1),
        ("average=6 period=1m burst=3", 10_000, 3),
        ("average=1 period=2", 2_000, 1),
    ] {
        let labels = options.split(' ');
        let labels = labels.map(|it| format!(" http.middlewares.m.ratelimit.{it}"));
        let route = route(&format!(
            "http.routers.web.middlewares=m{}",
            String::from_iter(labels)
        ));
        let interval = interval * crate::time::MILLISECOND;
        let rate = crate::gateway::route::Rate { interval, burst };
        assert_eq!(*route.middlewares[0], Middleware::RateLimit(rate));
    }
}

#[test]
fn nothing_is_exposed_by_accident() {
    for (labels, wanted) in [
        (BASE.replace("enable=true", ""), "traefik.enable=true"),
        (
            format!("{BASE} http.routers.web.entrypoints=admin"),
            "entry point admin",
        ),
        (
            "enable=true tcp.routers.db.rule=x".into(),
            "traefik.tcp.routers.db.rule",
        ),
    ] {
        let (routes, warnings) = translate(&[&labels]);
        assert!(
            routes.is_empty() && warnings[0].contains(wanted),
            "{warnings:?}"
        );
    }
    assert_eq!(
        translate(&[&BASE.replace("=true", "=false")]),
        Default::default()
    );
}

#[test]
fn middlewares_of_the_own_stack_come_first() {
    let user = format!("stack=shop {BASE} http.routers.web.middlewares=m@docker");
    let definer =
        |stack| format!("stack={stack} enable=true http.middlewares.m.addprefix.prefix=/{stack}");
    let steps = |stacks: [&str; 2]| {
        let route = translate(&[
            &user,
            &definer(stacks[0].to_owned()),
            &definer(stacks[1].to_owned()),
        ])
        .0
        .remove(0);
        route.target.map(|_| route.middlewares)
    };
    let adds = |prefix: &str| Ok(vec![Arc::new(Middleware::AddPrefix(prefix.into()))]);
    assert_eq!(steps(["blog", "shop"]), adds("/shop"));
    assert_eq!(steps(["blog", "blog"]), adds("/blog"));
    assert!(steps(["blog", "wiki"]).unwrap_err().contains("differently"));
}

proptest! {
    #[test]
    fn no_label_panics(
        labels in r"(http\.(routers|services|middlewares)\.(web|m)(\.(middlewares|headers|chain|tls|loadbalancer|sticky|cookie|forwardauth|address|ä|)){0,3}=(m|true|http://|ä){0,2} ){0,6}"
    ) {
        translate(&[&format!("{BASE} {labels}")]);
    }
}
