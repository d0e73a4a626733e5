//! Requests through the gateway while tasks, the daemon and the gateway itself are replaced.

use crate::harness::gateway::{Kind, Site, Visitor, gateways};
use crate::harness::{
    Cluster, Net, Release, Setup, Version, for_each_kind, for_each_release, kill_and_wait, sized,
    until_value,
};
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

for_each_kind!(updates_kills_and_upgrades_lose_no_request);
for_each_release!(has_binary: long: routes_reach_containers_of_a_released_worker);

/// Clients with persistent TLS connections, which never repeat a request that may have arrived.
#[derive(Default)]
struct Traffic {
    is_over: AtomicBool,
    answered: AtomicUsize,
    writes: AtomicUsize,
}

impl Traffic {
    /// Sends requests until the test is over; returns the failures.
    async fn send(self: Arc<Self>, address: IpAddr, is_http2: bool) -> Vec<String> {
        let mut failures = Vec::new();
        while !self.is_over.load(Relaxed) && failures.len() < 10 {
            let used = self.use_connection(address, is_http2).await;
            failures.extend(
                used.err()
                    .map(|error| format!("HTTP/2 {is_http2}: {error:#}")),
            );
        }
        failures
    }

    async fn use_connection(&self, address: IpAddr, is_http2: bool) -> anyhow::Result<()> {
        let tls = wsw_x509::client(wsw_x509::Verifier::any_server(), None)?;
        let stream = tokio::net::TcpStream::connect((address, 443)).await?;
        stream.set_nodelay(true)?;
        let stream = tokio_rustls::TlsConnector::from(Arc::new(tls))
            .connect("a.internal".try_into()?, stream);
        let stream = TokioIo::new(stream.await?);
        let mut sender = if is_http2 {
            let (sender, driver) = http2::handshake(TokioExecutor::new(), stream).await?;
            tokio::spawn(driver);
            Ok(sender)
        } else {
            let (sender, driver) = http1::handshake(stream).await?;
            tokio::spawn(driver);
            Err(sender)
        };
        while !self.is_over.load(Relaxed) {
            let is_write = self.answered.load(Relaxed).is_multiple_of(10);
            let request = match is_write {
                true => {
                    Request::post("https://a.internal/bytes/1").body(Full::new(Bytes::from("x")))?
                }
                false => Request::get("https://a.internal/ignore").body(Full::default())?,
            };
            let sent = match &mut sender {
                Ok(sender) => sender.send_request(request).await,
                Err(sender) => {
                    sender
                        .ready()
                        .await
                        .map(|()| sender.send_request(request))?
                        .await
                }
            };
            let response = match sent {
                Err(error) if is_http2 && is_unsent(&error) => break,
                sent => sent?,
            };
            let (head, body) = response.into_parts();
            let body = body.collect().await?.to_bytes();
            anyhow::ensure!(head.status == 200, "{}: {body:?}", head.status);
            self.writes.fetch_add(is_write.into(), Relaxed);
            self.answered.fetch_add(1, Relaxed);
            if head.headers.contains_key("connection") {
                break;
            }
            tokio::time::sleep(sized(Duration::from_millis(10), Duration::ZERO)).await;
        }
        Ok(())
    }

    fn wait_for_more(&self) {
        // In steps, so that the time limit demands no rate.
        for _ in 0..sized(1, 100) {
            let answered = || self.answered.load(Relaxed);
            let wanted = answered() + 200;
            until_value("more answers", answered, |it| *it >= wanted);
        }
    }
}

/// True for a request after the server's GOAWAY.
fn is_unsent(error: &hyper::Error) -> bool {
    let cause = std::error::Error::source(error).and_then(|it| it.downcast_ref::<h2::Error>());
    error.is_canceled() || error.is_closed() || cause.is_some_and(h2::Error::is_go_away)
}

fn updates_kills_and_upgrades_lose_no_request(kind: Kind) {
    let mut site = Site::of(2, kind);
    site.cluster.set_heartbeat("60s");
    let flags = "route=a.internal --replicas=4 --update-monitor=1ms --stop-grace-period=60s";
    site.create("web", flags, "lab_http").ok();
    let visitor = Visitor::at(&site.cluster.workers[0]).trusting(&site);
    visitor.wait("https://a.internal/ignore", 200);
    let (traffic, runtime) = (
        Arc::<Traffic>::default(),
        tokio::runtime::Runtime::new().unwrap(),
    );
    let address = site.cluster.workers[0].addr();
    let clients =
        [false, false, true, true].map(|it| runtime.spawn(traffic.clone().send(address, it)));
    traffic.wait_for_more();
    site.line("service update -q --force web").ok();
    traffic.wait_for_more();

    let worker = &mut site.cluster.workers[0];
    let first = gateways(worker);
    worker.kill();
    traffic.wait_for_more();
    assert_eq!(visitor.get("https://a.internal/ignore").status, 200);
    worker.restart();
    traffic.wait_for_more();
    assert_eq!(gateways(worker), first);
    worker.replace_binary();
    worker.terminate();
    worker.restart();
    let second = until_value(
        "a new gateway",
        || gateways(worker),
        |it| it.len() == 1 && *it != first,
    );
    traffic.wait_for_more();

    traffic.is_over.store(true, Relaxed);
    let failures = clients
        .map(|client| runtime.block_on(client).unwrap())
        .concat();
    assert!(failures.is_empty(), "{failures:#?}");
    let written = || {
        site.line("service logs --raw web")
            .out
            .matches("written 1")
            .count()
    };
    let sent = traffic.writes.load(Relaxed);
    assert_eq!(
        until_value("all writes in the log", written, |it| *it >= sent),
        sent
    );

    kill_and_wait(second[0]);
    assert_eq!(
        visitor.get("https://a.internal/ignore").status,
        200,
        "it waits in the backlog"
    );
}

fn routes_reach_containers_of_a_released_worker(version: Version) {
    let (net, release) = (Net::of(2), Release::empty(version));
    net.hosts[0].enter_thread();
    let setup = Setup {
        binary: Some(release.binary()),
        ..Setup::default()
    };
    let cluster = Cluster {
        manager: net.node(0, &[]),
        workers: vec![net.node_with(1, setup)],
    };
    cluster.manager.line("swarm init").ok();
    cluster.join(&cluster.workers[0]);
    cluster.load_infinite();
    let (flags, image) = (
        "route=a.org tls=off --constraint=node.role==worker",
        "--no-resolve-image eon01/infinite httpd -f -h /www",
    );
    crate::harness::gateway::create(&cluster.manager, "web", flags, image).ok();
    let page = Visitor::at(&cluster.manager).wait("http://a.org/", 200);
    assert_eq!(page.body, "hello from a container\n");
}
