//! The way of one request: its route, the route's steps, its task, and back.
//!
//! Invariants: a request that a task could read as one for another route is refused. Where services
//! share a route, a request passes the guards of all of them.

use crate::balance::Service;
use crate::body::{self, Payload, Refusal};
use crate::error_pages;
use crate::forward::{self, NO_RESPONSE, NO_TASK};
use crate::headers::{self, Fields};
use crate::middleware::{self, Answer};
use crate::peer::Peer;
use crate::request::{BAD_PATH, Checked};
use crate::table::{Entry, Found, Table};
use crate::visit::{Reply, Visit};
use http::header::{self, HeaderValue};
use http::{Method, Request, Response, StatusCode, Version};
use hyper::body::{Body, Incoming};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::borrow::Cow;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::io::AsyncWriteExt;
use wsw_api::gateway::certificate::Challenge;
use wsw_api::gateway::path::{self, Lenient};
use wsw_api::gateway::route::{Facts, Middleware, Schemes};
use wsw_api::gateway::settings::AccessLog;
use wsw_api::gateway::shim::Webhook;
use wsw_api::source::WEBHOOK;

const NO_ROUTE: Refusal = Refusal(StatusCode::NOT_FOUND, "no route has this host and path");
const DISABLED: Refusal = Refusal(StatusCode::SERVICE_UNAVAILABLE, "this route is disabled");
const NO_SOURCE: Refusal = Refusal(StatusCode::NOT_FOUND, "no source has this webhook");
const ONLY_POST: Refusal = Refusal(
    StatusCode::METHOD_NOT_ALLOWED,
    "a webhook is called with POST",
);
const CHALLENGES: &str = "/.well-known/acme-challenge/";

/// What the table says about a request.
struct Plan {
    entry: Arc<Entry>,
    service: Arc<Service>,
    /// Those of other services with the same route.
    guards: Vec<Arc<Middleware>>,
    cookie: Option<u64>,
}

pub async fn handle(
    peer: Arc<Peer>,
    request: Request<Incoming>,
) -> Result<Response<Reply>, Infallible> {
    let is_http2 = request.version() == Version::HTTP_2;
    peer.is_http2.store(is_http2, Relaxed);
    let is_head = request.method() == Method::HEAD;
    let has_body = !is_http2 && !request.body().is_end_stream();
    peer.has_body.store(has_body, Relaxed);
    let mut visit = Visit::begin(peer.clone(), &request);
    let (mut head, body) = request.into_parts();
    let upgrade: Option<OnUpgrade> = head.extensions.remove();
    let mut response = match plan(&peer, head, &mut visit) {
        Ok((request, plan)) => serve(&peer, (request, body), plan, &mut visit).await,
        Err(Answer(response)) => {
            if let Some(source) = visit.webhook.take() {
                Box::pin(peer.shared.channels.notify(&Webhook { source })).await;
            }
            *response
        }
    };
    if let Some(page) = visit.error_page() {
        error_pages::show(&peer.shared, page, &mut response);
    }
    if is_http2 && is_head {
        // hyper leaves the body out for HTTP/1 only.
        *response.body_mut() = Payload::default();
    }
    *response.version_mut() = Version::HTTP_11;
    visit.status = Some(response.status());
    if let Some(client) = upgrade.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS) {
        tokio::spawn(tunnel(client, hyper::upgrade::on(&mut response), visit));
        return Ok(response.map(|body| Reply::new(body, None)));
    }
    if !is_http2 && peer.is_closing.load(Relaxed) {
        (response.headers_mut()).insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    Ok(response.map(|body| Reply::new(body, Some(visit))))
}

fn plan(
    peer: &Peer,
    head: http::request::Parts,
    visit: &mut Visit,
) -> Result<(Checked, Plan), Answer> {
    let table = peer.shared.table.read();
    visit.log = table.settings.access_log;
    let request = Checked::new(head, peer, &table.settings)?;
    visit.describe(&request);
    if let Some(token) = request.head.uri.path().strip_prefix(CHALLENGES)
        && let Some(Challenge::Http { token: own, answer }) = table.challenge(&request.host)
        && own == token
    {
        return Err(Answer(Box::new(body::text(StatusCode::OK, answer.clone()))));
    }
    if let Some(token) = request.head.uri.path().strip_prefix(WEBHOOK) {
        let source = token
            .parse()
            .ok()
            .filter(|it| table.settings.webhooks.contains(it));
        let source = source.ok_or(NO_SOURCE)?;
        // The log would have the token.
        visit.log = AccessLog::Off;
        visit.webhook = Some(source).filter(|_| request.head.method == Method::POST);
        let status = visit
            .webhook
            .map(|_| StatusCode::ACCEPTED)
            .ok_or(ONLY_POST)?;
        return Err(Answer(Box::new(body::text(
            status,
            "the swarm asks the repository\n".into(),
        ))));
    }
    let Found { host, entries } = find(&table, &request)?;
    let (entry, cookie) = share(&table, entries, &request).ok_or(NO_ROUTE)?;
    visit.route(host, entry);
    if !request.is_secure && entries.iter().any(|it| it.route.schemes == Schemes::Https) {
        return Err(middleware::to_scheme(
            &peer.shared,
            &request,
            ("https", None),
            true,
        ));
    }
    let mut guards: Vec<Arc<Middleware>> = Vec::new();
    for other in entries.iter().filter(|it| it.owner != entry.owner) {
        other.route.target.as_ref().map_err(|_| DISABLED)?;
        for step in other
            .route
            .middlewares
            .iter()
            .filter(|it| middleware::is_guard(it))
        {
            if !entry.route.middlewares.contains(step) && !guards.contains(step) {
                guards.push(step.clone());
            }
        }
    }
    let target = entry.route.target.as_ref().map_err(|_| DISABLED)?;
    let plan = Plan {
        service: table.service(target.service).ok_or(NO_TASK)?.clone(),
        entry: entry.clone(),
        guards,
        cookie,
    };
    Ok((request, plan))
}

fn find<'a>(table: &'a Table, request: &Checked) -> Result<Found<'a>, Refusal> {
    let find = |path: &str| {
        let facts = Facts {
            host: &request.host,
            path,
            method: request.head.method.as_str(),
            client: request.client,
            headers: &Fields(&request.head.headers),
        };
        table.find(&facts, request.is_secure)
    };
    let path = request.head.uri.path();
    let found = find(path).ok_or(NO_ROUTE)?;
    let is_same = |other: Found<'_>| std::ptr::eq(other.entries, found.entries);
    match path::lenient(path) {
        Lenient::Same => Ok(found),
        Lenient::Other(other) if find(&other).is_some_and(is_same) => Ok(found),
        Lenient::Other(_) | Lenient::Escapes => Err(BAD_PATH),
    }
}

/// Chooses among the services of a route: by the request's cookie, else by weight. Returns the cookie, too.
fn share<'a>(
    table: &Table,
    entries: &'a [Arc<Entry>],
    request: &Checked,
) -> Option<(&'a Arc<Entry>, Option<u64>)> {
    let cookie = |entry: &Entry| {
        let name = &entry.route.target.as_ref().ok()?.sticky.as_ref()?.name;
        u64::from_str_radix(headers::cookie(&request.head.headers, name)?, 16).ok()
    };
    let (mut chosen, mut total) = (entries.first()?, 0);
    for entry in entries
        .iter()
        .filter(|it| entries.len() > 1 && it.route.weight > 0)
    {
        let Some(backends) = table.service(entry.owner).map(|it| it.backends.borrow()) else {
            continue;
        };
        if let Some(own) =
            cookie(entry).filter(|own| backends.all.iter().any(|it| it.cookie == *own))
        {
            return Some((entry, Some(own)));
        }
        if backends.is_available() {
            let weight = u64::from(entry.route.weight);
            total += weight;
            if rand::random_range(0..total) < weight {
                chosen = entry;
            }
        }
    }
    Some((chosen, cookie(chosen)))
}

async fn serve(
    peer: &Peer,
    (mut request, body): (Checked, Incoming),
    plan: Plan,
    visit: &mut Visit,
) -> Response<Payload> {
    let (mut later, route) = (Vec::new(), plan.entry.route.name.as_str());
    let served = async {
        for guard in &plan.guards {
            // A guard may remove the password, which the next one needs.
            let password = request.head.headers.get(header::AUTHORIZATION).cloned();
            Box::pin(middleware::pass(&peer.shared, (route, guard), &mut request)).await?;
            let mut own = plan.entry.route.middlewares.iter();
            let is_needed = own.any(|it| matches!(**it, Middleware::BasicAuth(_)));
            if let Some(password) = password.filter(|_| is_needed) {
                request.head.headers.insert(header::AUTHORIZATION, password);
            }
        }
        for step in &plan.entry.route.middlewares {
            later.extend(
                Box::pin(middleware::pass(&peer.shared, (route, step), &mut request)).await?,
            );
        }
        Ok(exchange(peer, (request, body), &plan, visit).await?)
    };
    let mut response = served.await.unwrap_or_else(|Answer(response)| *response);
    while let Some(step) = later.pop() {
        response = step.finish(&peer.shared, response).await;
    }
    response
}

async fn exchange(
    peer: &Peer,
    (mut request, body): (Checked, Incoming),
    plan: &Plan,
    visit: &mut Visit,
) -> Result<Response<Payload>, Refusal> {
    let target = plan.entry.route.target.as_ref().map_err(|_| DISABLED)?;
    request.restore_slashes()?;
    let (upgrade, mut target) = (request.upgrade, Cow::Borrowed(target));
    if upgrade.is_some() && target.is_h2c {
        // HTTP/2 has no upgrades, and a server with gRPC and WebSocket on one port speaks both versions.
        target.to_mut().is_h2c = false;
    }
    let head = request.head;
    let waits = head.version == Version::HTTP_11
        && head.headers.contains_key(header::EXPECT)
        && !body.is_end_stream();
    let mut request = match target.is_h2c {
        true => Request::from_parts(head, Payload::Stream(body)),
        false if waits => body::hold_until_asked(Request::from_parts(head, body)),
        false => Request::from_parts(head, Payload::gather(body).await),
    };
    let wants_upgrade = upgrade.is_some();
    switch_to(request.headers_mut(), upgrade);
    visit.load(&plan.service);
    let host = plan.entry.route.name.split('/').next().unwrap_or_default();
    let sent = forward::send(
        &peer.shared,
        (&plan.service, &target),
        (host, plan.cookie),
        request,
    );
    let (mut response, assignment) = sent.await?;
    let switches = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    if switches && !wants_upgrade {
        return Err(NO_RESPONSE);
    }
    let is_empty = response.status() == StatusCode::NO_CONTENT;
    let fields = response.headers_mut();
    let protocol = switches.then(|| fields.remove(header::UPGRADE)).flatten();
    if is_empty || fields.contains_key(header::TRANSFER_ENCODING) {
        // The length does not count then (RFC 9112, 6.3).
        fields.remove(header::CONTENT_LENGTH);
    } else if let Some(same) = fields
        .get_all(header::CONTENT_LENGTH)
        .iter()
        .nth(1)
        .cloned()
    {
        // Clients of HTTP/2 refuse a repeated one.
        fields.insert(header::CONTENT_LENGTH, same);
    }
    headers::remove_hop_by_hop(fields);
    switch_to(fields, protocol);
    let own = assignment.task.cookie;
    if let Some(cookie) = target.sticky.as_ref().filter(|_| plan.cookie != Some(own)) {
        let text = format!("{}={own:016x}{}", cookie.name, cookie.attributes);
        fields.append(header::SET_COOKIE, headers::value(text));
    }
    visit.assignment = Some(assignment);
    Ok(response.map(Payload::Stream))
}

fn switch_to(fields: &mut http::HeaderMap, protocol: Option<HeaderValue>) {
    if let Some(protocol) = protocol {
        fields.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        fields.insert(header::UPGRADE, protocol);
    }
}

/// Copies the bytes of an upgraded connection, which counts as one request.
async fn tunnel(client: OnUpgrade, task: OnUpgrade, mut visit: Visit) {
    if let (Ok(client), Ok(task)) = tokio::join!(client, task) {
        let (client, task) = (TokioIo::new(client), TokioIo::new(task));
        let (mut from_client, mut to_client) = tokio::io::split(client);
        let (mut from_task, mut to_task) = tokio::io::split(task);
        let upstream = async {
            tokio::io::copy(&mut from_client, &mut to_task).await?;
            to_task.shutdown().await?;
            // The task may still send.
            std::future::pending().await
        };
        let sent = tokio::select! {
            sent = tokio::io::copy(&mut from_task, &mut to_client) => sent,
            failed = upstream => failed,
        };
        visit.bytes = sent.unwrap_or_default();
        // Fails for a client that is gone.
        let _ = to_client.shutdown().await;
    }
}
