//! Routes: a flat table of Docker's API.
//!
//! Owns: the served routes with the role that each needs, and the known but missing ones (501 with the reason). The matcher is our
//! own, because an image's name in the middle of a path may contain slashes.

use crate::call::Call;
use crate::error::Answer;
use crate::routes::{
    archive, attach, audit, build, build_cache, buildkit, cluster_volumes, connect, connections,
    containers, control, create, delivery, diagnosis, disk_usage, events, exec, gateway, grants,
    images, keyvalue, layers, login, logs, monitoring, networks, nodes, overview, payloads,
    picture, plugins, problems, releases, remove, services, sources, stats, suspensions, swarm,
    system, tasks, top, transfers, usage, users, volume_transfers, volumes, wait,
};
use crate::rule::{Rule, Scope};
use futures_util::future::BoxFuture;
use http::Method;
use std::borrow::Cow;
use wsw_api::access::Role;
use wsw_api::payload::PayloadKind::{Config, Secret};
use wsw_api::worker_only::{IS_WORKER_ONLY, Part};

pub(crate) type Handler = fn(Call) -> BoxFuture<'static, Answer>;

pub(crate) enum Action {
    Serve(Handler),
    /// Route of Docker's API that wsw does not have, with the reason.
    Missing(&'static str),
    /// Route of a part that the worker-only build lacks.
    Absent(Part),
}

pub(crate) struct Route {
    pub method: Method,
    /// `{}` stands for one segment of the path, `{*}` for one or more.
    pub pattern: &'static str,
    pub rule: Rule,
    pub action: Action,
}

impl Route {
    /// Returns its name in refusals and in the audit log.
    pub fn name(&self) -> Cow<'static, str> {
        let request = || format!("{} {}", self.method, self.pattern).into();
        self.rule.action.map_or_else(request, Cow::Borrowed)
    }
}

/// Builds a [`Rule`] from `(ROLE in SCOPE, "name in the audit log")`, whose last two parts are optional.
macro_rules! rule {
    ($role:ident $(in $scope:ident)? $(, $action:literal)?) => {
        Rule { role: rule!(@role $role), scope: rule!(@scope $($scope)?), action: rule!(@action $($action)?) }
    };
    (@role Anyone) => { None };
    (@role $role:ident) => { Some(Role::$role) };
    (@scope) => { Scope::Swarm };
    (@scope $scope:ident) => { Scope::$scope };
    (@action) => { None };
    (@action $action:literal) => { Some($action) };
}

/// Builds the table, in which a row without a rule does not compile. A handler for several kinds of objects is followed by the kind of the route.
/// A table may begin with the [`Part`] that all its routes need.
macro_rules! table {
    ($part:ident: $($method:ident $pattern:literal $rule:tt => $handler:path $(, $kind:path)?;)*) => {
        &[$(Route {
            method: Method::$method,
            pattern: $pattern,
            rule: rule! $rule,
            action: if IS_WORKER_ONLY { Action::Absent(Part::$part) } else { table!(@ $handler $(, $kind)?) },
        },)*]
    };
    ($($method:ident $pattern:literal $rule:tt => $($handler:path)? $(, $kind:path)? $([$missing:expr])?;)*) => {
        &[$(Route { method: Method::$method, pattern: $pattern, rule: rule! $rule, action: table!(@ $($handler)? $(, $kind)? $([$missing])?) },)*]
    };
    (@ $handler:path) => { Action::Serve(|call| Box::pin($handler(call))) };
    (@ $handler:path, $kind:path) => { Action::Serve(|call| Box::pin($handler(call, $kind))) };
    (@ [$missing:expr]) => { Action::Missing($missing) };
}

const SEARCH: &str = "registries have no search of their own; Docker Hub has a web page for it";
const PLUGINS: &str = "plugins are only installed; remove one to install another version";

static ROUTES: &[Route] = table! {
    GET "/_ping" (Anyone) => system::ping;
    HEAD "/_ping" (Anyone) => system::ping;
    GET "/version" (View) => system::version;
    GET "/info" (View in Filtered) => system::info;
    GET "/events" (View in Filtered) => events::stream;
    GET "/system/df" (Admin) => disk_usage::show;
    POST "/auth" (Deploy) => transfers::login;

    GET "/metrics" (Admin) => monitoring::metrics;
    GET "/healthz" (View) => monitoring::health;
    HEAD "/healthz" (View) => monitoring::health;
    GET "/readyz" (View) => monitoring::readiness;
    HEAD "/readyz" (View) => monitoring::readiness;

    POST "/swarm/join" (Admin, "swarm join") => swarm::join;
    POST "/swarm/leave" (Admin, "swarm leave") => swarm::leave;

    GET "/images/json" (View in Filtered) => images::list;
    GET "/images/{*}/json" (Deploy in Image) => images::inspect;
    POST "/images/load" (Admin, "image load") => transfers::load;
    DELETE "/images/{*}" (Deploy in OwnImage, "image remove") => images::remove;
    GET "/distribution/{*}/json" (Deploy in Image) => transfers::distribution;
    POST "/images/create" (Admin, "image pull") => transfers::create;
    GET "/images/search" (Admin) => [SEARCH];
    GET "/images/get" (Admin, "image save") => transfers::save_all;
    GET "/images/{*}/get" (Deploy in OwnImage, "image save") => transfers::save;
    GET "/images/{*}/history" (Deploy in Image) => images::history;
    GET "/images/{*}/attestations" (Admin) => ["attestations are not kept"];
    POST "/images/{*}/push" (Deploy in OwnImage, "image push") => transfers::push;
    POST "/images/{*}/tag" (Deploy in Image, "image tag") => images::tag;
    POST "/images/prune" (Admin, "image prune") => images::prune;
    POST "/commit" (Admin, "container commit") => layers::commit;
    POST "/build/prune" (Admin, "builder prune") => build_cache::prune;

    GET "/containers/json" (View in Filtered) => containers::list;
    GET "/containers/{}/json" (View in Container) => containers::inspect;
    GET "/containers/{}/logs" (View in Container) => logs::container;
    POST "/containers/create" (Admin, "container create") => create::create;
    POST "/containers/prune" (Admin, "container prune") => remove::prune;
    POST "/containers/{}/start" (Operate in Container, "container start") => control::start;
    POST "/containers/{}/stop" (Operate in Container, "container stop") => control::stop;
    POST "/containers/{}/restart" (Operate in Container, "container restart") => control::restart;
    POST "/containers/{}/kill" (Operate in Container, "container kill") => control::kill;
    POST "/containers/{}/pause" (Operate in Container, "container pause") => control::pause;
    POST "/containers/{}/unpause" (Operate in Container, "container unpause") => control::unpause;
    POST "/containers/{}/rename" (Admin in Container, "container rename") => create::rename;
    POST "/containers/{}/update" (Admin in Container, "container update") => create::update;
    POST "/containers/{}/wait" (View in Container) => wait::wait;
    DELETE "/containers/{}" (Admin in Container, "container remove") => remove::remove;
    POST "/containers/{}/attach" (Operate in Container, "attach") => attach::attach;
    GET "/containers/{}/attach/ws" (Operate in Container, "attach") => attach::over_websocket;
    POST "/containers/{}/resize" (Operate in Container) => attach::resize;
    POST "/containers/{}/exec" (Operate in Container, "exec create") => exec::create;
    POST "/exec/{}/start" (Operate in Exec, "exec start") => exec::start;
    POST "/exec/{}/resize" (Operate in Exec) => exec::resize;
    GET "/exec/{}/json" (Operate in Exec) => exec::inspect;
    GET "/containers/{}/top" (View in Container) => top::top;
    GET "/containers/{}/stats" (View in Container) => stats::stats;
    GET "/containers/{}/changes" (Operate in Container) => layers::changes;
    GET "/containers/{}/export" (Operate in Container, "container export") => layers::export;
    GET "/containers/{}/archive" (Operate in Container, "copy out") => archive::archive;
    HEAD "/containers/{}/archive" (Operate in Container) => archive::stat;
    PUT "/containers/{}/archive" (Operate in Container, "copy in") => archive::extract;
    GET "/containers/{}/checkpoints" (Admin) => ["tasks cannot be frozen to disk"];
    POST "/containers/{}/checkpoints" (Admin) => ["tasks cannot be frozen to disk"];
    DELETE "/containers/{}/checkpoints/{}" (Admin) => ["tasks cannot be frozen to disk"];
    DELETE "/containers/{*}" (Admin, "link remove") => remove::remove_link;
    POST "/wsw/containers/{}/connect" (Operate in Container, "port forward") => connect::connect;
    GET "/wsw/usage/node" (Admin) => usage::of_node;
    POST "/wsw/data" (Admin) => releases::data::of_node;

    GET "/networks" (View in Filtered) => networks::list;
    GET "/networks/{}" (View in Network) => networks::inspect;
    POST "/networks/create" (Deploy in Body, "network create") => networks::create;
    POST "/networks/prune" (Admin, "network prune") => networks::prune;
    POST "/networks/{}/connect" (Admin in Network, "network connect") => connections::connect;
    POST "/networks/{}/disconnect" (Admin in Network, "network disconnect") => connections::disconnect;
    DELETE "/networks/{}" (Deploy in Network, "network remove") => networks::remove;

    GET "/volumes" (View in Filtered) => volumes::list;
    GET "/volumes/{}" (View in Volume) => volumes::inspect;
    POST "/volumes/create" (Deploy in Body, "volume create") => volumes::create;
    POST "/volumes/prune" (Admin, "volume prune") => volumes::prune;
    PUT "/volumes/{}" (Admin in Volume, "volume update") => volumes::update;
    DELETE "/volumes/{}" (Deploy in Volume, "volume remove") => volumes::remove;

    GET "/plugins" (Admin) => plugins::list;
    GET "/plugins/privileges" (Admin) => plugins::privileges;
    GET "/plugins/{*}/json" (Admin) => plugins::inspect;
    POST "/plugins/pull" (Admin, "plugin install") => plugins::pull;
    POST "/plugins/create" (Admin, "plugin create") => plugins::create;
    POST "/plugins/{*}/enable" (Admin, "plugin enable") => plugins::enable;
    POST "/plugins/{*}/disable" (Admin, "plugin disable") => plugins::disable;
    POST "/plugins/{*}/upgrade" (Admin) => [PLUGINS];
    POST "/plugins/{*}/push" (Admin) => [PLUGINS];
    POST "/plugins/{*}/set" (Admin, "plugin set") => plugins::set;
    DELETE "/plugins/{*}" (Admin, "plugin remove") => plugins::remove;
};

static MANAGER_ROUTES: &[Route] = table! { Manager:
    GET "/wsw/picture" (View in Filtered) => picture::stream;
    GET "/wsw/usage" (View in Filtered) => usage::of_swarm;
    GET "/wsw/services/{}/why" (View in Service) => diagnosis::why;
    GET "/wsw/services/{}/overview" (View in Service) => overview::of_service;
    POST "/wsw/services/{}/promote" (Operate in Service, "service promote") => delivery::promote;
    GET "/wsw/services/{}/image" (View in Service) => delivery::image;
    POST "/wsw/services/{}/image" (Deploy in Service, "service refresh") => delivery::refresh;
    GET "/wsw/problems" (View in Filtered) => problems::list;
    POST "/wsw/alerts/test" (Admin, "alert test") => problems::test;
    POST "/wsw/alerts/mute" (Admin, "alert mute") => problems::mute;
    GET "/wsw/swarm/backup" (Admin, "swarm backup") => swarm::backup;
    GET "/wsw/swarm/backups" (View in Filtered) => swarm::backups;
    POST "/wsw/swarm/backups" (Admin, "swarm backup") => swarm::back_up;
    POST "/wsw/swarm/recover" (Admin, "swarm restore") => swarm::recover;
    POST "/wsw/swarm/restore" (Admin, "swarm restore") => swarm::restore;
    GET "/wsw/swarm/suspended" (Admin) => suspensions::list;
    POST "/wsw/swarm/confirm" (Admin in Body, "swarm confirm") => suspensions::confirm;
    GET "/wsw/volumes" (View in Filtered) => cluster_volumes::list;
    POST "/wsw/volumes/{}/claim" (Deploy in Volume, "volume claim") => cluster_volumes::claim;
    POST "/wsw/volumes/{}/move" (Deploy in Volume, "volume move") => cluster_volumes::move_to;
    POST "/wsw/volumes/{}/promote" (Deploy in Volume, "volume promote") => cluster_volumes::promote;
    POST "/wsw/volumes/{}/backup" (Deploy in Volume, "volume backup") => cluster_volumes::back_up;
    GET "/wsw/volumes/{}/snapshots" (Deploy in Volume) => cluster_volumes::snapshots;
    POST "/wsw/volumes/{}/restore" (Deploy in Volume, "volume restore") => cluster_volumes::restore;
    POST "/wsw/volumes/{}/cancel" (Deploy in Volume, "volume cancel") => cluster_volumes::cancel;
    POST "/wsw/volumes/{}/import" (Deploy in AnyVolume, "volume import") => volume_transfers::import;
    POST "/wsw/volumes/{}/export" (Deploy in Volume, "volume export") => volume_transfers::export;
    POST "/wsw/volumes/{}/compare" (Deploy in Volume, "volume compare") => volume_transfers::compare;
    GET "/wsw/volumes/{}/home" (View in Volume) => volumes::inspect;
    DELETE "/wsw/volumes/{}" (Deploy in Volume, "volume release") => cluster_volumes::release;
    GET "/wsw/routes" (View in Filtered) => gateway::list;
    GET "/wsw/routes/ca" (View) => gateway::authority;
    POST "/wsw/routes/{}/renew" (Operate in Host, "route renew") => gateway::renew;
    GET "/wsw/routes/{}/logs" (View in Host) => logs::access;
    GET "/wsw/releases" (View in Filtered) => releases::latest;
    GET "/wsw/stacks/{}/releases" (View in Stack) => releases::list;
    POST "/wsw/stacks/{}/releases" (Operate in Stack, "release") => releases::create;
    POST "/wsw/stacks/{}/releases/prepare" (Deploy in Stack, "release prepare") => releases::prepare;
    DELETE "/wsw/stacks/{}/releases" (Deploy in Stack, "release prune") => releases::prune;
    POST "/wsw/stacks/{}/cancel" (Operate in Stack, "release cancel") => releases::cancel;
    GET "/wsw/sources" (View in Filtered) => sources::list;
    GET "/wsw/stacks/{}/source" (View in Stack) => sources::inspect;
    POST "/wsw/stacks/{}/source" (Admin in Stack, "source add") => sources::add;
    DELETE "/wsw/stacks/{}/source" (Admin in Stack, "source remove") => sources::remove;
    POST "/wsw/stacks/{}/source/update" (Admin in Stack, "source update") => sources::update;
    POST "/wsw/stacks/{}/source/sync" (Operate in Stack, "source sync") => sources::sync;
    POST "/wsw/stacks/{}/source/env" (Deploy in Stack, "source env") => sources::set_variables;
    POST "/wsw/stacks/{}/source/pause" (Operate in Stack, "source pause") => sources::pause;
    POST "/wsw/stacks/{}/source/resume" (Operate in Stack, "source resume") => sources::resume;
    GET "/wsw/stacks/{}/source/logs" (Operate in Stack) => logs::source;
    GET "/wsw/kv" (View in Filtered) => keyvalue::list;
    GET "/wsw/kv/{}" (Operate in Store) => keyvalue::keys;
    DELETE "/wsw/kv/{}" (Deploy in Store, "store remove") => keyvalue::remove_store;
    GET "/wsw/kv/{}/value" (Operate in Store) => keyvalue::get;
    PUT "/wsw/kv/{}/value" (Deploy in AnyStore, "value set") => keyvalue::set;
    DELETE "/wsw/kv/{}/value" (Deploy in Store, "value remove") => keyvalue::remove;

    POST "/wsw/access" (Admin, "swarm update") => users::set_access;
    GET "/wsw/user" (View) => users::own;
    GET "/wsw/users" (Admin) => users::list;
    POST "/wsw/users/create" (Admin in Body, "user create") => users::create;
    POST "/wsw/users/{}/update" (Admin, "user update") => users::update;
    POST "/wsw/users/{}/renew" (Admin, "user renew") => users::renew;
    DELETE "/wsw/users/{}" (Admin, "user remove") => users::remove;
    GET "/wsw/login" (Anyone) => login::options;
    POST "/wsw/login" (Anyone in Body, "login") => login::exchange;
    GET "/wsw/grants" (View in Filtered) => grants::list;
    GET "/wsw/stacks/{}/grants" (Admin in Stack) => grants::inspect;
    POST "/wsw/stacks/{}/grants" (Admin in Body, "grants change") => grants::change;
    DELETE "/wsw/stacks/{}/grants" (Admin in Stack, "grants remove") => grants::remove;
    GET "/wsw/audit" (Admin) => audit::stream;

    GET "/swarm" (Admin) => swarm::inspect;
    POST "/swarm/init" (Admin, "swarm init") => swarm::init;
    POST "/swarm/update" (Admin, "swarm update") => swarm::update;
    GET "/swarm/unlockkey" (Admin, "swarm unlock-key") => swarm::unlock_key;
    POST "/swarm/unlock" (Admin, "swarm unlock") => swarm::unlock;

    GET "/nodes" (View) => nodes::list;
    GET "/nodes/{}" (View) => nodes::inspect;
    POST "/nodes/{}/update" (Admin, "node update") => nodes::update;
    DELETE "/nodes/{}" (Admin, "node remove") => nodes::remove;

    GET "/services" (View in Filtered) => services::list;
    POST "/services/create" (Deploy in Body, "service create") => services::create;
    GET "/services/{}" (View in Service) => services::inspect;
    POST "/services/{}/update" (Operate in Service, "service update") => services::update;
    DELETE "/services/{}" (Deploy in Service, "service remove") => services::remove;
    GET "/services/{}/logs" (View in Service) => logs::service;

    GET "/tasks" (View in Filtered) => tasks::list;
    GET "/tasks/{}" (View in Task) => tasks::inspect;
    GET "/tasks/{}/logs" (View in Task) => logs::task;

    GET "/secrets" (View in Filtered) => payloads::list, Secret;
    GET "/secrets/{}" (View in Secret) => payloads::inspect, Secret;
    POST "/secrets/create" (Deploy in Body, "secret create") => payloads::create, Secret;
    POST "/secrets/{}/update" (Deploy in Secret, "secret update") => payloads::update, Secret;
    DELETE "/secrets/{}" (Deploy in Secret, "secret remove") => payloads::remove, Secret;

    GET "/configs" (View in Filtered) => payloads::list, Config;
    GET "/configs/{}" (View in Config) => payloads::inspect, Config;
    POST "/configs/create" (Deploy in Body, "config create") => payloads::create, Config;
    POST "/configs/{}/update" (Deploy in Config, "config update") => payloads::update, Config;
    DELETE "/configs/{}" (Deploy in Config, "config remove") => payloads::remove, Config;
};

static BUILDER_ROUTES: &[Route] = table! { Builder:
    POST "/build" (Deploy, "build") => build::start;
    POST "/build/cancel" (Deploy) => build::cancel;
    GET "/wsw/contexts/{}" (Deploy in Filtered) => build::signature;
    POST "/session" (Deploy) => buildkit::session;
    POST "/grpc" (Deploy, "builder connect") => buildkit::grpc;
};

fn routes() -> impl Iterator<Item = &'static Route> {
    ROUTES.iter().chain(MANAGER_ROUTES).chain(BUILDER_ROUTES)
}

/// Returns the method, the path and the rule of each route that is served, for tests that try them all.
pub fn rules() -> impl Iterator<Item = (&'static Method, &'static str, Rule)> {
    let served = routes().filter(|route| matches!(route.action, Action::Serve(_)));
    served.map(|route| (&route.method, route.pattern, route.rule))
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
mod tests;
