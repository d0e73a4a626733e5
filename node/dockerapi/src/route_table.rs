//! Routes: a flat table of Docker's API.
//!
//! Owns: the served routes, and the known but missing ones (501 with the reason). The matcher is our
//! own, because an image's name in the middle of a path may contain slashes.

use crate::call::Call;
use crate::error::Answer;
use crate::routes::{
    archive, attach, build, build_cache, buildkit, cluster_volumes, connect, connections,
    containers, control, create, diagnosis, disk_usage, events, exec, gateway, images, keyvalue,
    layers, logs, monitoring, networks, nodes, overview, payloads, picture, plugins, problems,
    releases, remove, services, stats, swarm, system, tasks, top, transfers, usage,
    volume_transfers, volumes, wait,
};
use futures_util::future::BoxFuture;
use http::Method;
use wsw_api::payload::PayloadKind::{Config, Secret};
use wsw_api::worker_only::{IS_WORKER_ONLY, Part};

type Handler = fn(Call) -> BoxFuture<'static, Answer>;

pub(crate) enum Action {
    Serve(Handler),
    /// Route of Docker's API that wsw does not have, with the reason.
    Missing(&'static str),
    /// Route of a part that the worker-only build lacks.
    Absent(Part),
}

pub(crate) struct Route {
    method: Method,
    /// `{}` stands for one segment of the path, `{*}` for one or more.
    pub pattern: &'static str,
    pub action: Action,
}

/// Builds the table. A handler for several kinds of objects is followed by the kind of the route.
/// A table may begin with the [`Part`] that all its routes need.
macro_rules! table {
    ($part:ident: $($method:ident $pattern:literal => $handler:path $(, $kind:path)?;)*) => {
        &[$(Route {
            method: Method::$method,
            pattern: $pattern,
            action: if IS_WORKER_ONLY { Action::Absent(Part::$part) } else { table!(@ $handler $(, $kind)?) },
        },)*]
    };
    ($($method:ident $pattern:literal => $($handler:path)? $(, $kind:path)? $([$missing:expr])?;)*) => {
        &[$(Route { method: Method::$method, pattern: $pattern, action: table!(@ $($handler)? $(, $kind)? $([$missing])?) },)*]
    };
    (@ $handler:path) => { Action::Serve(|call| Box::pin($handler(call))) };
    (@ $handler:path, $kind:path) => { Action::Serve(|call| Box::pin($handler(call, $kind))) };
    (@ [$missing:expr]) => { Action::Missing($missing) };
}

const SEARCH: &str = "registries have no search of their own; Docker Hub has a web page for it";
const PLUGINS: &str = "plugins are only installed; remove one to install another version";

static ROUTES: &[Route] = table! {
    GET "/_ping" => system::ping;
    HEAD "/_ping" => system::ping;
    GET "/version" => system::version;
    GET "/info" => system::info;
    GET "/events" => events::stream;
    GET "/system/df" => disk_usage::show;
    POST "/auth" => transfers::login;

    GET "/metrics" => monitoring::metrics;
    GET "/healthz" => monitoring::health;
    HEAD "/healthz" => monitoring::health;
    GET "/readyz" => monitoring::readiness;
    HEAD "/readyz" => monitoring::readiness;

    POST "/swarm/join" => swarm::join;
    POST "/swarm/leave" => swarm::leave;

    GET "/images/json" => images::list;
    GET "/images/{*}/json" => images::inspect;
    POST "/images/load" => transfers::load;
    DELETE "/images/{*}" => images::remove;
    GET "/distribution/{*}/json" => transfers::distribution;
    POST "/images/create" => transfers::create;
    GET "/images/search" => [SEARCH];
    GET "/images/get" => transfers::save_all;
    GET "/images/{*}/get" => transfers::save;
    GET "/images/{*}/history" => images::history;
    GET "/images/{*}/attestations" => ["attestations are not kept"];
    POST "/images/{*}/push" => transfers::push;
    POST "/images/{*}/tag" => images::tag;
    POST "/images/prune" => images::prune;
    POST "/commit" => layers::commit;
    POST "/build/prune" => build_cache::prune;

    GET "/containers/json" => containers::list;
    GET "/containers/{}/json" => containers::inspect;
    GET "/containers/{}/logs" => logs::container;
    POST "/containers/create" => create::create;
    POST "/containers/prune" => remove::prune;
    POST "/containers/{}/start" => control::start;
    POST "/containers/{}/stop" => control::stop;
    POST "/containers/{}/restart" => control::restart;
    POST "/containers/{}/kill" => control::kill;
    POST "/containers/{}/pause" => control::pause;
    POST "/containers/{}/unpause" => control::unpause;
    POST "/containers/{}/rename" => create::rename;
    POST "/containers/{}/update" => create::update;
    POST "/containers/{}/wait" => wait::wait;
    DELETE "/containers/{}" => remove::remove;
    POST "/containers/{}/attach" => attach::attach;
    GET "/containers/{}/attach/ws" => attach::over_websocket;
    POST "/containers/{}/resize" => attach::resize;
    POST "/containers/{}/exec" => exec::create;
    POST "/exec/{}/start" => exec::start;
    POST "/exec/{}/resize" => exec::resize;
    GET "/exec/{}/json" => exec::inspect;
    GET "/containers/{}/top" => top::top;
    GET "/containers/{}/stats" => stats::stats;
    GET "/containers/{}/changes" => layers::changes;
    GET "/containers/{}/export" => layers::export;
    GET "/containers/{}/archive" => archive::archive;
    HEAD "/containers/{}/archive" => archive::stat;
    PUT "/containers/{}/archive" => archive::extract;
    GET "/containers/{}/checkpoints" => ["tasks cannot be frozen to disk"];
    POST "/containers/{}/checkpoints" => ["tasks cannot be frozen to disk"];
    DELETE "/containers/{}/checkpoints/{}" => ["tasks cannot be frozen to disk"];
    DELETE "/containers/{*}" => remove::remove_link;
    POST "/wsw/containers/{}/connect" => connect::connect;
    GET "/wsw/usage/node" => usage::of_node;
    POST "/wsw/data" => releases::data::of_node;

    GET "/networks" => networks::list;
    GET "/networks/{}" => networks::inspect;
    POST "/networks/create" => networks::create;
    POST "/networks/prune" => networks::prune;
    POST "/networks/{}/connect" => connections::connect;
    POST "/networks/{}/disconnect" => connections::disconnect;
    DELETE "/networks/{}" => networks::remove;

    GET "/volumes" => volumes::list;
    GET "/volumes/{}" => volumes::inspect;
    POST "/volumes/create" => volumes::create;
    POST "/volumes/prune" => volumes::prune;
    PUT "/volumes/{}" => volumes::update;
    DELETE "/volumes/{}" => volumes::remove;

    GET "/plugins" => plugins::list;
    GET "/plugins/privileges" => plugins::privileges;
    GET "/plugins/{*}/json" => plugins::inspect;
    POST "/plugins/pull" => plugins::pull;
    POST "/plugins/create" => plugins::create;
    POST "/plugins/{*}/enable" => plugins::enable;
    POST "/plugins/{*}/disable" => plugins::disable;
    POST "/plugins/{*}/upgrade" => [PLUGINS];
    POST "/plugins/{*}/push" => [PLUGINS];
    POST "/plugins/{*}/set" => plugins::set;
    DELETE "/plugins/{*}" => plugins::remove;
};

static MANAGER_ROUTES: &[Route] = table! { Manager:
    GET "/wsw/picture" => picture::stream;
    GET "/wsw/usage" => usage::of_swarm;
    GET "/wsw/services/{}/why" => diagnosis::why;
    GET "/wsw/services/{}/overview" => overview::of_service;
    GET "/wsw/problems" => problems::list;
    POST "/wsw/alerts/test" => problems::test;
    POST "/wsw/alerts/mute" => problems::mute;
    GET "/wsw/swarm/backup" => swarm::backup;
    GET "/wsw/swarm/backups" => swarm::backups;
    POST "/wsw/swarm/backups" => swarm::back_up;
    POST "/wsw/swarm/recover" => swarm::recover;
    POST "/wsw/swarm/restore" => swarm::restore;
    GET "/wsw/volumes" => cluster_volumes::list;
    POST "/wsw/volumes/{}/claim" => cluster_volumes::claim;
    POST "/wsw/volumes/{}/move" => cluster_volumes::move_to;
    POST "/wsw/volumes/{}/backup" => cluster_volumes::back_up;
    GET "/wsw/volumes/{}/snapshots" => cluster_volumes::snapshots;
    POST "/wsw/volumes/{}/restore" => cluster_volumes::restore;
    POST "/wsw/volumes/{}/cancel" => cluster_volumes::cancel;
    POST "/wsw/volumes/{}/import" => volume_transfers::import;
    POST "/wsw/volumes/{}/export" => volume_transfers::export;
    GET "/wsw/volumes/{}/home" => volumes::inspect;
    DELETE "/wsw/volumes/{}" => cluster_volumes::release;
    GET "/wsw/routes" => gateway::list;
    GET "/wsw/routes/ca" => gateway::authority;
    POST "/wsw/routes/{}/renew" => gateway::renew;
    GET "/wsw/routes/{}/logs" => logs::access;
    GET "/wsw/releases" => releases::latest;
    GET "/wsw/stacks/{}/releases" => releases::list;
    POST "/wsw/stacks/{}/releases" => releases::create;
    DELETE "/wsw/stacks/{}/releases" => releases::prune;
    POST "/wsw/stacks/{}/cancel" => releases::cancel;
    GET "/wsw/kv" => keyvalue::list;
    GET "/wsw/kv/{}" => keyvalue::keys;
    DELETE "/wsw/kv/{}" => keyvalue::remove_store;
    GET "/wsw/kv/{}/value" => keyvalue::get;
    PUT "/wsw/kv/{}/value" => keyvalue::set;
    DELETE "/wsw/kv/{}/value" => keyvalue::remove;

    GET "/swarm" => swarm::inspect;
    POST "/swarm/init" => swarm::init;
    POST "/swarm/update" => swarm::update;
    GET "/swarm/unlockkey" => swarm::unlock_key;
    POST "/swarm/unlock" => swarm::unlock;

    GET "/nodes" => nodes::list;
    GET "/nodes/{}" => nodes::inspect;
    POST "/nodes/{}/update" => nodes::update;
    DELETE "/nodes/{}" => nodes::remove;

    GET "/services" => services::list;
    POST "/services/create" => services::create;
    GET "/services/{}" => services::inspect;
    POST "/services/{}/update" => services::update;
    DELETE "/services/{}" => services::remove;
    GET "/services/{}/logs" => logs::service;

    GET "/tasks" => tasks::list;
    GET "/tasks/{}" => tasks::inspect;
    GET "/tasks/{}/logs" => logs::task;

    GET "/secrets" => payloads::list, Secret;
    GET "/secrets/{}" => payloads::inspect, Secret;
    POST "/secrets/create" => payloads::create, Secret;
    POST "/secrets/{}/update" => payloads::update, Secret;
    DELETE "/secrets/{}" => payloads::remove, Secret;

    GET "/configs" => payloads::list, Config;
    GET "/configs/{}" => payloads::inspect, Config;
    POST "/configs/create" => payloads::create, Config;
    POST "/configs/{}/update" => payloads::update, Config;
    DELETE "/configs/{}" => payloads::remove, Config;
};

static BUILDER_ROUTES: &[Route] = table! { Builder:
    POST "/build" => build::start;
    POST "/build/cancel" => build::cancel;
    GET "/wsw/contexts/{}" => build::signature;
    POST "/session" => buildkit::session;
    POST "/grpc" => buildkit::grpc;
};

fn routes() -> impl Iterator<Item = &'static Route> {
    ROUTES.iter().chain(MANAGER_ROUTES).chain(BUILDER_ROUTES)
}

/// Finds the route of a path and the variable part of the path. Fixed routes take precedence:
/// `/images/json` is not the image `json`.
pub(crate) fn find(method: &Method, path: &str) -> Option<(&'static Route, String)> {
    // Docker serves this one list under both paths.
    let path = match path {
        "/networks/" => "/networks",
        other => other,
    };
    let fits = |route: &'static Route| {
        (route.method == *method)
            .then(|| captured(route.pattern, path))
            .flatten()
            .map(|name| (route, name))
    };
    let fixed = routes().find(|route| route.method == *method && route.pattern == path);
    match fixed {
        Some(route) => Some((route, String::new())),
        None => routes().find_map(fits),
    }
}

/// Returns the first variable part of a path; none when the path does not match the pattern.
fn captured(pattern: &str, path: &str) -> Option<String> {
    let Some((head, tail)) = pattern.split_once('{') else {
        return (pattern == path).then(String::new);
    };
    let (kind, tail) = tail.split_once('}')?;
    let rest = path.strip_prefix(head)?;
    let name = match tail {
        "" => rest,
        _ if kind == "*" => rest.strip_suffix(tail)?,
        _ => {
            let (name, after) = rest.split_at(rest.find('/')?);
            captured(tail, after)?;
            name
        }
    };
    if name.is_empty() || (kind.is_empty() && name.contains('/')) {
        return None;
    }
    percent_encoding::percent_decode_str(name)
        .decode_utf8()
        .ok()
        .map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{self, Client};
    use wsw_api::peer_api::Purpose;

    fn name(method: Method, path: &str) -> Option<(&'static str, String)> {
        find(&method, path).map(|(route, name)| (route.pattern, name))
    }

    #[test]
    fn accepts_slashes_only_in_image_names() {
        assert_eq!(
            name(Method::GET, "/images/reg.example:5000/lib/app:v1/json"),
            Some(("/images/{*}/json", "reg.example:5000/lib/app:v1".into()))
        );
        assert_eq!(
            name(Method::GET, "/images/json"),
            Some(("/images/json", String::new()))
        );
        assert_eq!(
            name(Method::GET, "/services/a%2Fb"),
            Some(("/services/{}", "a/b".into()))
        );
        assert_eq!(
            name(Method::GET, "/services/web/logs"),
            Some(("/services/{}/logs", "web".into()))
        );
        assert_eq!(
            name(Method::DELETE, "/containers/a/checkpoints/b").map(|found| found.0),
            Some("/containers/{}/checkpoints/{}")
        );
        for path in [
            "/services/a/b",
            "/services/",
            "/images//json",
            "/nope",
            "/",
            "",
            "/services/a/logs/x",
        ] {
            assert_eq!(name(Method::GET, path), None, "{path}");
        }
        assert_eq!(name(Method::PATCH, "/services"), None);
    }

    /// Routes without JSON answers, and those whose answers only the end-to-end tests have.
    const NOT_RECORDED: [(&str, &str); 10] = [
        ("/_ping", "text"),
        ("/metrics", "not Docker's"),
        ("/healthz", "not Docker's"),
        ("/readyz", "not Docker's"),
        (
            "/build",
            "needs an archive; BuildKit's protocol replaces it",
        ),
        ("/build/cancel", "belongs to /build"),
        ("/containers/{}/attach", "a connection"),
        ("/containers/{}/attach/ws", "a connection"),
        ("/session", "a connection"),
        ("/grpc", "a connection"),
    ];

    #[test]
    fn every_route_is_compared_with_docker() {
        let recording = include_str!("../tests/shapes/docker-28.txt");
        let requests = recording.lines().filter_map(|line| line.strip_prefix("# "));
        let compared: Vec<&Route> = requests
            .filter_map(|request| {
                let (method, path) = request.split_once(' ')?;
                let path = path.split('?').next()?;
                Some(find(&method.parse().ok()?, path)?.0)
            })
            .collect();
        let is_left_out = |route: &&Route| {
            matches!(route.action, Action::Serve(_))
                && !route.pattern.starts_with("/wsw/")
                // These need a registry or a container: `tests/it/strict/volume_plugins.rs` has Docker's texts.
                && !route.pattern.starts_with("/plugins/")
                && !compared.iter().any(|found| std::ptr::eq(*found, *route))
                && !NOT_RECORDED.iter().any(|(path, _)| *path == route.pattern)
        };
        let left_out: Vec<_> = routes()
            .filter(is_left_out)
            .map(|route| format!("{} {}", route.method, route.pattern))
            .collect();
        assert!(left_out.is_empty(), "{left_out:#?}");
    }

    #[test]
    fn clients_reach_only_their_routes() {
        let peer = |purpose| Client::Peer(purpose, Default::default());
        let count = |client: Client| {
            let allowed = routes().filter(|route| client.may(&route.method, route.pattern));
            let mut patterns: Vec<_> = allowed.map(|route| route.pattern).collect();
            patterns.dedup();
            patterns.len()
        };
        let (of_swarm, of_node) = (access::OF_SWARM.len() + 1, access::OF_NODE.len());
        assert_eq!(count(Client::Tool), of_swarm + of_node);
        assert_eq!(count(peer(Purpose::Discovery)), of_swarm);
        assert_eq!(
            count(peer(Purpose::Task(Default::default()))),
            access::OF_TASKS.len()
        );
        assert_eq!(count(peer(Purpose::Usage)), 1);
        assert_eq!(count(peer(Purpose::Data)), 1 + access::OF_VOLUMES.len());
        assert!(!Client::Tool.may(&Method::DELETE, "/services/{}"));
    }

    #[test]
    fn has_no_duplicate_routes() {
        let mut all: Vec<_> = routes()
            .map(|route| (route.method.as_str(), route.pattern))
            .collect();
        let count = all.len();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), count);
    }
}
