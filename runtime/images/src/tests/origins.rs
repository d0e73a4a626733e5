//! Recipients of credentials: only the registry and its token server, and over TLS if they support
//! it.

use super::fake_registry::{FakeRegistry, Response, status_with};
use crate::fixture::*;
use crate::{PullRequest, Sink};
use wsw_api::registry::RegistryAuth;

/// Credentials `{"username":"u","password":"p"}` in base64.
const LOGIN: &str = "eyJ1c2VybmFtZSI6InUiLCJwYXNzd29yZCI6InAifQ==";

fn challenge(realm: &str) -> Response {
    status_with(
        401,
        &format!(
            "WWW-Authenticate: Bearer realm=\"{realm}\",service=\"reg\",scope=\"repository:user/image:pull\""
        ),
    )
}

#[tokio::test]
async fn prefers_tls_for_insecure_registries() {
    let (store, registry) = (Store::new(), FakeRegistry::start_tls().await);
    registry.offer(&module("m"), Response::Send);
    registry.respond(
        "/v2/",
        status_with(401, "WWW-Authenticate: Basic realm=\"x\""),
    );
    registry.pull(&store, Some(LOGIN)).await.unwrap();
    assert!(registry.requests("/v2/app/manifests/1")[0].contains("Basic dTpw"));
    assert_eq!(registry.plain_requests(), Vec::<String>::new());
}

#[tokio::test]
async fn a_login_does_not_reach_another_registry() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    registry.offer(&module("m"), Response::Send);
    registry.respond(
        "/v2/",
        status_with(401, "WWW-Authenticate: Basic realm=\"x\""),
    );
    let request = PullRequest {
        reference: format!("127.0.0.1:{}/app:1", registry.port),
        platform: None,
        auth: Some(RegistryAuth::new(LOGIN).or_for_registry("127.0.0.1:1")),
    };
    store.images.pull(&request, &Sink::default()).await.unwrap();
    assert!(!registry.requests("/v2/app/manifests/1")[0].contains("Basic"));
}

#[tokio::test]
async fn the_target_of_a_redirect_names_no_token_server() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    let other = FakeRegistry::start().await;
    let there = format!("http://127.0.0.1:{}", other.port);
    registry.offer(&module("m"), Response::Send);
    registry.respond("/v2/", status_with(302, &format!("Location: {there}/v2/")));
    other.respond("/v2/", challenge(&format!("{there}/token")));
    registry.pull(&store, Some(LOGIN)).await.unwrap();
    assert!(!other.requests("/v2/").is_empty() && other.requests("/token").is_empty());
}

#[tokio::test]
async fn prefers_tls_for_token_servers() {
    let (store, registry, tokens) = (
        Store::new(),
        FakeRegistry::start().await,
        FakeRegistry::start_tls().await,
    );
    registry.offer(&module("m"), Response::Send);
    registry.respond(
        "/v2/",
        challenge(&format!("http://127.0.0.1:{}/token", tokens.port)),
    );
    tokens.respond("/token", Response::Send(br#"{"token":"t0ken"}"#.to_vec()));
    registry.pull(&store, Some(LOGIN)).await.unwrap();
    assert_eq!(tokens.plain_requests(), Vec::<String>::new());
    assert!(
        tokens
            .requests("/token")
            .iter()
            .any(|line| line.contains("Basic dTpw"))
    );
    let asked = tokens.targets("/token");
    assert!(
        asked
            .last()
            .unwrap()
            .contains("scope=repository%3Aapp%3Apull"),
        "its own repository, not the placeholder: {asked:?}"
    );
}

#[tokio::test]
async fn keeps_using_tls_after_a_redirect() {
    let (store, plain, encrypted) = (
        Store::new(),
        FakeRegistry::start().await,
        FakeRegistry::start_tls().await,
    );
    plain.respond(
        "/v2/",
        Response::Redirect(format!("https://127.0.0.1:{}/v2/", encrypted.port)),
    );
    encrypted.offer(&module("m"), Response::Send);
    encrypted.respond(
        "/v2/",
        status_with(401, "WWW-Authenticate: Basic realm=\"x\""),
    );
    plain.pull(&store, Some(LOGIN)).await.unwrap();
    assert_eq!(
        plain.requests(""),
        ["/v2/ None None"],
        "nothing but the first question, without credentials"
    );
    assert_eq!(encrypted.plain_requests(), Vec::<String>::new());
}

#[tokio::test]
async fn sends_no_credentials_to_a_redirect_target() {
    let (store, registry, storage) = (
        Store::new(),
        FakeRegistry::start().await,
        FakeRegistry::start().await,
    );
    let elsewhere = format!("http://127.0.0.1:{}/stored", storage.port);
    registry.offer(&module("m"), |_| Response::Redirect(elsewhere));
    storage.respond(
        "/stored",
        challenge(&format!("http://127.0.0.1:{}/token", storage.port)),
    );
    registry.pull(&store, Some(LOGIN)).await.unwrap_err();
    assert_eq!(storage.requests("/token"), Vec::<String>::new());
    assert!(
        storage
            .requests("")
            .iter()
            .all(|line| line.ends_with("None")),
        "{:?}",
        storage.requests("")
    );
}

#[tokio::test]
async fn follows_links_to_all_tags() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    let manifest = registry
        .blobs_of(&module("m"), Response::Send)
        .to_string()
        .into_bytes();
    for tag in ["a", "b", "c"] {
        registry.respond(
            &format!("/v2/app/manifests/{tag}"),
            Response::Send(manifest.clone()),
        );
    }
    let page = |tags: &str, next: &str| {
        Response::With(
            next.to_owned(),
            format!(r#"{{"name":"app","tags":{tags}}}"#).into_bytes(),
        )
    };
    let pages = vec![
        page(
            r#"["a","b"]"#,
            "Link: </v2/app/tags/list?last=b&n=2>; rel=\"next\"\r\n",
        ),
        page(r#"["c"]"#, ""),
    ];
    registry.respond("/v2/app/tags/list", Response::Sequence(pages));
    let request = PullRequest {
        reference: format!("127.0.0.1:{}/app", registry.port),
        ..PullRequest::default()
    };
    let pulled = store
        .images
        .pull_all(&request, &Sink::default())
        .await
        .unwrap();
    assert_eq!(pulled.len(), 3);
    assert_eq!(
        registry.targets("/v2/app/tags/list"),
        ["/v2/app/tags/list", "/v2/app/tags/list?last=b&n=2"]
    );
    // Above the limit: an error, and nothing is pulled.
    let many = (0..=10_000)
        .map(|at| format!("\"t{at}\""))
        .collect::<Vec<_>>()
        .join(",");
    registry.respond("/v2/app/tags/list", page(&format!("[{many}]"), ""));
    let error = store
        .images
        .pull_all(&request, &Sink::default())
        .await
        .unwrap_err();
    assert!(
        error.message.contains("app has more than 10000 tags"),
        "{}",
        error.message
    );
}
