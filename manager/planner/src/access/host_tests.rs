//! Who gets the requests for a host, whatever the order of the writes is.

use super::tests::{create, grant, service};
use crate::fixture::{World, payload_spec};
use crate::gateway::{Routing, ServiceRoutes};
use wsw_api::automation::STACK;
use wsw_api::control::Write;
use wsw_api::gateway::route::Tls;
use wsw_api::gateway::settings::CONFIG;
use wsw_api::id::ServiceId;
use wsw_api::payload::PayloadKind;
use wsw_api::spec::ServiceSpec;

/// `shop` has the wildcard. The stack `root` has no grants, so it is the administrator's.
fn world() -> World {
    let mut world = World::latest(1);
    let spec = Box::new(payload_spec(CONFIG, "traefik-labels: true", &[]));
    let kind = PayloadKind::Config;
    world.write(Write::CreatePayload { kind, spec }).unwrap();
    grant(&mut world, "shop", &[("host", "*.example.com")]);
    world
}

/// A service with a route, or with a router of Traefik.
fn routed(stack: &str, rule: &str) -> ServiceSpec {
    let labels: Vec<(String, String)> = match rule.contains('(') {
        true => vec![
            ("traefik.enable".into(), "true".into()),
            (format!("traefik.http.routers.{stack}.rule"), rule.into()),
            (
                format!("traefik.http.services.{stack}.loadbalancer.server.port"),
                "80".into(),
            ),
        ],
        false => vec![
            ("wsw.http.route".into(), rule.into()),
            ("wsw.http.tls".into(), "off".into()),
        ],
    };
    let mut spec = service(stack, "web");
    spec.annotations.labels.extend(labels);
    spec
}

fn routes(world: &World, id: ServiceId) -> ServiceRoutes {
    world.store.assert_consistent();
    (*Routing::of(&world.store).services()[&id]).clone()
}

fn leaves(world: &World, id: ServiceId, host: &str, path: &str) -> bool {
    routes(world, id).routes[0].leaves(host, path)
}

#[test]
fn a_wildcard_leaves_the_routes_of_others_in_either_order() {
    for wide in ["*.example.com", "Host(`*.example.com`)"] {
        for narrow in ["a.example.com", "Host(`a.example.com`)"] {
            for is_wide_first in [true, false] {
                let mut world = world();
                let first = is_wide_first.then(|| world.create(routed("shop", wide)));
                let other = world.create(routed("root", narrow));
                let shop = first.unwrap_or_else(|| world.create(routed("shop", wide)));
                assert!(leaves(&world, shop, "a.example.com", "/"));
                assert!(!leaves(&world, shop, "b.example.com", "/"));
                assert!(!leaves(&world, other, "a.example.com", "/"));

                world.write(Write::RemoveService { id: other }).unwrap();
                assert!(!leaves(&world, shop, "a.example.com", "/"));
            }
        }
    }
}

#[test]
fn a_grant_keeps_its_requests_without_a_route() {
    let mut world = world();
    let shop = world.create(routed("shop", "*.example.com"));
    grant(&mut world, "blog", &[("host", "a.example.com/blog")]);
    assert!(leaves(&world, shop, "a.example.com", "/blog/login"));
    assert!(!leaves(&world, shop, "a.example.com", "/blogs"));
}

#[test]
fn an_earlier_route_below_a_wildcard_grant_gives_way_to_the_owner_of_the_host() {
    for (early, stack) in [
        ("a.example.com", "blog"),
        ("a.example.com/login", "blog"),
        ("a.example.com/login", "root"),
        ("Host(`a.example.com`) && Method(`POST`)", "root"),
    ] {
        let mut world = world();
        let shop = world.create(routed("shop", early));
        if stack == "blog" {
            grant(&mut world, stack, &[("host", "a.example.com")]);
        }
        let owner = world.create(routed(stack, "Host(`a.example.com`)"));
        let lost = routes(&world, shop);
        assert_eq!((lost.routes.len(), lost.errors.len()), (0, 1), "{early}");
        assert!(!leaves(&world, owner, "a.example.com", "/login"));
    }
}

#[test]
fn a_router_keeps_its_other_hosts() {
    let mut world = world();
    let rule = "Host(`a.example.com`) || Host(`b.example.com`)";
    let shop = world.create(routed("shop", rule));
    grant(&mut world, "blog", &[("host", "a.example.com")]);
    world.create(routed("blog", "a.example.com"));
    assert_eq!(routes(&world, shop).routes[0].hosts(), ["b.example.com"]);
}

#[test]
fn a_route_is_not_lost_to_a_later_one_of_the_same_name() {
    let mut world = world();
    let shop = world.create(routed("shop", "a.example.com/x, b.example.com"));
    let same = world.write(create(routed("root", "b.example.com")));
    assert!(same.is_err());
    assert_eq!(routes(&world, shop).routes.len(), 2);
}

#[test]
fn a_certificate_goes_with_the_host() {
    let mut world = world();
    grant(&mut world, "shop", &[("host", "a.example.com/shop")]);
    world.create_secret("shop_tls", "x", &[(STACK, "shop")]);
    let mut spec = routed("shop", "a.example.com/shop");
    let labels = &mut spec.annotations.labels;
    labels.insert("wsw.http.tls".into(), "secret:shop_tls".into());
    let shop = world.create(spec);
    grant(&mut world, "blog", &[("host", "a.example.com")]);
    assert_eq!(routes(&world, shop).routes[0].tls, Some(Tls::Auto));
}
