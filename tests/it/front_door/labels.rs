//! Logins, rate limits, error pages and TLS to tasks, by wsw's labels and by Traefik's.

use crate::harness::gateway::{Kind, Site, Visitor, create, listed, store};
use crate::harness::{Root, cache, for_each_kind, of_conda, require, until_value};
use std::path::Path;

const URL: &str = "http://shop.example.com/";

for_each_kind!(
    login_admits_only_its_users,
    rate_is_limited_for_each_client,
    errors_have_pages
);

/// Labels of a router for plain HTTP, with a middleware of the same name.
fn router(name: &str, middleware: &[&str]) -> String {
    let own = [
        "enable=true".to_owned(),
        format!("http.routers.{name}.rule=Host(`{name}.example.com`)"),
        format!("http.routers.{name}.entrypoints=web"),
        format!("http.services.{name}.loadbalancer.server.port=80"),
    ];
    let uses = (!middleware.is_empty()).then(|| format!("http.routers.{name}.middlewares={name}"));
    let options = middleware
        .iter()
        .map(|it| format!("http.middlewares.{name}.{it}"));
    let all = own.into_iter().chain(uses).chain(options);
    all.map(|label| format!(" --label=traefik.{label}"))
        .collect()
}

fn login_admits_only_its_users(kind: Kind) {
    let program = cache().unwrap().join("oauth2-proxy/bin/oauth2-proxy");
    require!(of_conda(program.clone()));
    let site = Site::of(1, kind);
    let labels = "route=shop.example.com tls=off weight=1 login=http://auth:4180/oauth2/auth login-headers=X-Forwarded-User,X-Auth-Request-User";
    let created = site.create("web", labels, "hello_http");
    assert!(
        created.code == 0 && created.err.contains("service auth does not exist"),
        "{created}"
    );
    // It shares the route, and has no login of its own.
    site.serve("canary", "route=shop.example.com tls=off weight=99");
    let visitor = Visitor::at(&site);
    visitor.wait(URL, 503);

    store(
        &site,
        "secret",
        "users",
        "me:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=\n",
    );
    let libraries = ["/lib", "/lib64"]
        .into_iter()
        .filter(|it| Path::new(it).exists());
    let libraries =
        String::from_iter(libraries.map(|it| format!(" --mount=type=bind,src={it},dst={it},ro")));
    let flags = format!(
        "route=shop.example.com/oauth2 tls=off port=4180 --secret=users --mount=type=bind,src={},dst=/proxy,ro{libraries}",
        program.display()
    );
    let command = "--no-resolve-image eon01/infinite /proxy --http-address=0.0.0.0:4180 --client-id=a --client-secret=b --email-domain=* \
        --cookie-secret=0123456789abcdef --cookie-secure=false --htpasswd-file=/run/secrets/users --set-xauthrequest --reverse-proxy --upstream=static://202";
    create(&site, "auth", &flags, command).ok();
    visitor.wait(URL, 401);
    let forged = visitor.with(&["-H", "X-Forwarded-User: root"]);
    (0..20).for_each(|_| assert_eq!(forged.get(URL).status, 401));

    let jar = site.directory().join("cookies").display().to_string();
    let form = visitor.with(&["-c", &jar, "-d", "username=me&password=test&rd=/"]);
    assert_eq!(form.get(&format!("{URL}oauth2/sign_in")).status, 302);
    let user = forged.with(&["-b", &jar, "-H", "X-Auth-Request-User: root"]);
    let seen = user.wait(&format!("{URL}headers"), 200).body;
    assert!(
        seen.contains("x-auth-request-user: me\n") && !seen.contains("root"),
        "{seen}"
    );

    site.line("service stop auth").ok();
    assert!(user.wait(URL, 503).body.contains("the login"));
}

fn rate_is_limited_for_each_client(kind: Kind) {
    let site = Site::of(1, kind);
    store(&site, "config", "wsw-gateway", "traefik-labels: true");
    let limit = [
        "ratelimit.average=1",
        "ratelimit.period=20m",
        "ratelimit.burst=3",
    ];
    site.serve(
        "web",
        &format!(
            "route=shop.example.com tls=off rate=3/h b.route=free.example.com b.tls=off{}",
            router("old", &limit)
        ),
    );
    let visitor = Visitor::at(&site);
    visitor.wait("http://free.example.com/", 200);
    for url in [URL, "http://old.example.com/"] {
        assert_eq!(
            [(); 4].map(|()| visitor.get(url).status),
            [200, 200, 200, 429]
        );
        let wait: u32 = visitor
            .get(url)
            .header("retry-after")
            .unwrap()
            .parse()
            .unwrap();
        assert!((1_000..=1_200).contains(&wait), "{wait}");
        assert_eq!(
            visitor.with(&["--interface", "127.0.0.7"]).get(url).status,
            200
        );
    }
    assert_eq!(visitor.get("http://free.example.com/").status, 200);
}

fn errors_have_pages(kind: Kind) {
    let site = Site::of(1, kind);
    store(&site, "config", "wsw-gateway", "traefik-labels: true");
    let errors = [
        "errors.status=502-503",
        "errors.service=pages",
        "errors.query=/",
    ];
    let labels = format!(
        "route=shop.example.com tls=off error-page=sorry{}",
        router("old", &errors)
    );
    let refusal = site.create("web", &labels, "hello_http").failed();
    assert!(
        refusal.contains("label wsw.http.error-page: config sorry not found"),
        "{refusal}"
    );
    store(&site, "config", "sorry", "<p>Back at noon</p>");
    site.serve("pages", &router("pages", &[]));
    site.serve("web", &labels);
    let visitor = Visitor::at(&site);
    assert!(
        visitor
            .wait("http://old.example.com/", 200)
            .body
            .starts_with("Hello from web")
    );
    assert!(
        site.line("config rm sorry")
            .failed()
            .contains("in use by the following service: web")
    );
    site.line("service stop web").ok();
    let page = visitor.wait(URL, 503);
    assert_eq!(
        (page.header("content-type"), &*page.body),
        (Some("text/html; charset=utf-8"), "<p>Back at noon</p>")
    );
    let head = visitor
        .with(&["--head", "--http2-prior-knowledge"])
        .get(URL);
    assert_eq!(head.status, 503);
    store(&site, "config", "sorry", "<p>Back at one</p>");
    until_value(
        "the new page",
        || visitor.get(URL).body,
        |it| it.contains("one"),
    );
    assert!(
        visitor
            .wait("http://old.example.com/", 503)
            .body
            .starts_with("Hello from pages")
    );
}

#[test]
fn project_brings_its_error_page_and_its_login() {
    require!(Root);
    let site = Site::of(1, Kind::Wasm);
    site.cluster
        .load_everywhere("hello", &crate::harness::guest("hello_http"));
    let text = "services:\n  a-web:\n    image: hello\n    deploy:\n      labels: {wsw.http.route: shop.example.com, wsw.http.tls: 'off', \
        wsw.http.error-page: sorry, wsw.http.login: 'http://z-auth'}\n  z-auth: {image: hello}\nconfigs:\n  sorry: {content: later}\n";
    let directory = site.directory().join("shop");
    std::fs::create_dir(&directory).unwrap();
    std::fs::write(
        directory.join("compose.yaml"),
        format!("{}{text}", crate::harness::project::FAST),
    )
    .unwrap();
    let deployed = crate::harness::run(
        site.client(crate::harness::WSW.as_ref(), &["deploy", "--yes"])
            .current_dir(directory),
    );
    assert!(
        deployed.code == 0 && !deployed.err.contains("login"),
        "{deployed}"
    );
    Visitor::at(&site).wait(URL, 200);
    site.line("service stop shop_z-auth").ok();
    assert_eq!(Visitor::at(&site).wait(URL, 503).body, "later");
    site.line("stack rm --detach=false shop").ok();
}

#[test]
fn tasks_may_speak_tls_and_share_the_network_of_their_node() {
    require!(Root, crate::harness::programs::programs());
    let site = Site::of(2, Kind::Container);
    let own = rcgen::generate_simple_self_signed(["elsewhere".to_owned()]).unwrap();
    store(
        &site,
        "secret",
        "pem",
        &(own.cert.pem() + &own.signing_key.serialize_pem()),
    );
    let nginx = "user web; pid /tmp/nginx.pid; error_log stderr; events {} http { access_log off; server { listen 8443 ssl; listen 8000; \
        ssl_certificate /run/secrets/pem; ssl_certificate_key /run/secrets/pem; return 200 \"$scheme $host\"; } }";
    store(&site, "config", "nginx", nginx);
    store(&site, "config", "wsw-gateway", "traefik-labels: true");
    let flags = "--secret=pem --constraint=node.role==worker route=shop.example.com tls=off";
    let refusal = site
        .create("web", &format!("{flags} --network=host"), "")
        .failed();
    assert!(
        refusal.contains("port 80 on the network host is the gateway's own"),
        "{refusal}"
    );
    let old = router("old", &[]).replace(
        "port=80",
        "port=8443 --label=traefik.http.services.old.loadbalancer.server.scheme=https",
    );
    let labels = format!(
        "{flags} port=8443 protocol=https b.route=plain.example.com b.tls=off b.port=8000{old}"
    );
    for network in ["", "--network=host"] {
        site.serve("web", &format!("{labels} {network}"));
        for node in site.cluster.nodes() {
            for (host, scheme) in [("shop", "https"), ("old", "https"), ("plain", "http")] {
                let answer = Visitor::at(node).wait(&format!("http://{host}.example.com/"), 200);
                assert_eq!(answer.body, format!("{scheme} {host}.example.com"));
            }
        }
        assert_eq!(listed(&site, "shop.example.com")["Error"], "");
        site.line("service rm web").ok();
        site.cluster.wait_idle(0);
    }
}
