//! The result that a client orders: its outputs, and what it asks for besides a Dockerfile. Pure.
//!
//! Invariant: each attribute has its effect, is refused, or is named in a warning.

use crate::builds::{Order, Output};
use crate::grpc::Status;
use crate::messages::control::{CacheOptions, Exporter, SolveRequest};
use crate::messages::{Definition, gateway};
use crate::options::{DOCKERFILE, unsupported};
use std::collections::BTreeSet;
use wsw_api::reference::with_tag;

/// Cache metadata in the image itself (`--cache-to type=inline`).
const INLINE: &str = "inline";
/// The values that Go reads as false.
const FALSE: [&str; 6] = ["0", "f", "F", "false", "FALSE", "False"];

/// Checks the flags of a remote build cache. A build does not fail for them: with BuildKit, too, a
/// cache that is not there makes it slower only.
fn check_cache(cache: &CacheOptions) -> Result<Vec<String>, Status> {
    let mut warnings = Vec::new();
    if !cache.old_imports.is_empty() || !cache.imports.is_empty() {
        let text = "--cache-from is ignored: wsw uses the build cache of this node";
        warnings.push(text.to_owned());
    }
    let old = (!cache.old_export.is_empty()).then_some(("registry", false));
    let kinds = cache.exports.iter().map(|export| {
        let may_fail = export.attributes.get("ignore-error");
        (export.kind.as_str(), may_fail.is_some_and(|it| is_true(it)))
    });
    for (kind, may_fail) in old.into_iter().chain(kinds) {
        if kind != INLINE && !may_fail {
            let why = "the build cache stays on the node; leave out --cache-to";
            return Err(unsupported(&format!("cache export {kind:?}"), why));
        }
        warnings.push(format!(
            "--cache-to type={kind} is ignored: the build cache stays on the node"
        ));
    }
    Ok(warnings)
}

/// Reads a switch of an exporter, which needs no value.
fn is_true(value: &str) -> bool {
    wsw_api::values::switch(value) == Some(true)
}

/// Reads an attribute of an exporter. One without an effect is named in a warning.
fn read_attribute(order: &mut Order, key: &str, value: &str) -> Result<(), Status> {
    match key {
        "name" => {
            let names = value.split(',').filter(|name| !name.is_empty());
            order.names.extend(names.map(with_tag));
        }
        "push" if !is_true(value) && !FALSE.contains(&value) => {
            return Err(Status::failed(format!("push={value}: use true or false")));
        }
        "push" => order.is_pushed |= is_true(value),
        "push-by-digest" if is_true(value) => {
            return Err(unsupported("push-by-digest", "push the image with a tag"));
        }
        "tar" if !is_true(value) && order.output == Output::ImageArchive => {
            return Err(unsupported("tar=false", "unpack the archive"));
        }
        // Layers are unpacked with their first container, and the image has no attestations or metadata of
        // its build. Clients send these by themselves.
        "push-by-digest"
        | "tar"
        | "unpack"
        | "attestation-inline"
        | "buildinfo-attrs"
        | "prefer-image-digest" => {}
        _ => order
            .warnings
            .push(format!("option {key:?} of the output is ignored")),
    }
    Ok(())
}

/// Checks the first request of a build. Returns the result that it wants.
pub fn check(request: &SolveRequest) -> Result<Order, Status> {
    check_definition(request.definition.as_ref())?;
    if request.source_policy.is_some() {
        return Err(unsupported("a source policy", "sources are not checked"));
    }
    if !request.policy_session.is_empty() {
        let refusal = wsw_api::image::policy_refusal("of --policy or Dockerfile.rego");
        return Err(Status::failed(refusal));
    }
    let host_network = "network.host";
    if let Some(other) = request.entitlements.iter().find(|&one| one != host_network) {
        let why = "the only one is network.host";
        return Err(unsupported(&format!("entitlement {other:?}"), why));
    }
    let mut order = Order::default();
    if let Some(cache) = &request.cache {
        order.warnings = check_cache(cache)?;
    }
    let old = Exporter {
        kind: request.old_exporter.clone(),
        attributes: request.old_exporter_attributes.clone(),
    };
    let exporters: &[Exporter] = match request.exporters.as_slice() {
        [] if old.kind.is_empty() => &[],
        [] => std::slice::from_ref(&old),
        exporters => exporters,
    };
    for exporter in exporters {
        order.output = match exporter.kind.as_str() {
            "moby" | "image" => Output::Image,
            "docker" | "oci" => Output::ImageArchive,
            "local" => Output::Directory,
            "tar" => Output::Archive,
            other => {
                let why = "use type=image, docker, oci, local or tar";
                return Err(unsupported(&format!("output {other:?}"), why));
            }
        };
        if order.output != Output::Image && exporters.len() > 1 {
            let why = "build once for each output; the build cache has all steps";
            return Err(unsupported("output of files beside another one", why));
        }
        for (key, value) in &exporter.attributes {
            read_attribute(&mut order, key, value)?;
        }
    }
    // `--load` and `--push` are two outputs with the same names.
    let mut seen = BTreeSet::new();
    order.names.retain(|name| seen.insert(name.clone()));
    if order.is_pushed && (order.names.is_empty() || order.output != Output::Image) {
        return Err(Status::failed("a push needs an image with a tag"));
    }
    Ok(order)
}

/// Refuses builds that consist of BuildKit's own steps.
fn check_definition(definition: Option<&Definition>) -> Result<(), Status> {
    if definition.is_some_and(|definition| !definition.steps.is_empty()) {
        return Err(unsupported("a build in LLB", "use a Dockerfile"));
    }
    Ok(())
}

/// Checks a request of the client's build function.
pub fn check_frontend(request: &gateway::SolveRequest) -> Result<(), Status> {
    check_definition(request.definition.as_ref())?;
    if request.frontend == DOCKERFILE {
        return Ok(());
    }
    let frontend = match request.frontend_options.get("source") {
        Some(image) => image,
        None => &request.frontend,
    };
    let why = "Dockerfiles are read by wsw itself; leave out BUILDKIT_SYNTAX";
    Err(unsupported(&format!("frontend {frontend:?}"), why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn request(kind: &str, name: &str) -> SolveRequest {
        SolveRequest {
            exporters: vec![Exporter {
                kind: kind.into(),
                attributes: BTreeMap::from([("name".into(), name.into())]),
            }],
            ..SolveRequest::default()
        }
    }

    #[test]
    fn names_images_by_their_tags() {
        let names = check(&request("moby", "app,reg.example:5000/lib/app,app:v1"));
        let names = names.unwrap().names;
        let expected = ["app:latest", "reg.example:5000/lib/app:latest", "app:v1"];
        assert_eq!(names, expected);
        assert!(check(&request("moby", "")).unwrap().names.is_empty());
        let old = SolveRequest {
            old_exporter: "moby".into(),
            old_exporter_attributes: BTreeMap::from([("name".into(), "old".into())]),
            ..SolveRequest::default()
        };
        assert_eq!(check(&old).unwrap().names, ["old:latest"]);
    }

    #[test]
    fn no_attribute_of_an_output_is_dropped_unread() {
        let with = |name, key: &str| {
            let mut request = request("moby", name);
            (request.exporters[0].attributes).insert(key.into(), "true".into());
            check(&request)
        };
        assert!(with("app", "push").unwrap().is_pushed);
        assert!(read_attribute(&mut Order::default(), "push", "ture").is_err());
        assert!(with("", "push").is_err() && with("app", "push-by-digest").is_err());
        assert!(
            with("app", "rewrite-timestamp").unwrap().warnings[0].contains("rewrite-timestamp")
        );
    }

    #[test]
    fn only_an_image_archive_refuses_tar_false() {
        let kinds = ["image", "local", "tar", "docker", "oci"];
        let refused = kinds.into_iter().filter(|kind| {
            let mut request = request(kind, "app");
            (request.exporters[0].attributes).insert("tar".into(), "false".into());
            check(&request).is_err()
        });
        assert_eq!(Vec::from_iter(refused), ["docker", "oci"]);
    }

    #[test]
    fn remote_caches_lead_to_warnings() {
        let with_cache = |exports: &str, imports: &str| {
            let kinds = |kinds: &str| {
                let exporter = |kind: &str| Exporter {
                    kind: kind.into(),
                    ..Exporter::default()
                };
                kinds.split_whitespace().map(exporter).collect()
            };
            check(&SolveRequest {
                cache: Some(CacheOptions {
                    exports: kinds(exports),
                    imports: kinds(imports),
                    ..CacheOptions::default()
                }),
                ..SolveRequest::default()
            })
        };
        assert!(with_cache("", "").unwrap().warnings.is_empty());
        let warnings = with_cache("inline", "registry").unwrap().warnings;
        assert!(
            warnings[0].starts_with("--cache-from is ignored"),
            "{warnings:?}"
        );
        assert!(
            warnings[1].starts_with("--cache-to type=inline is ignored"),
            "{warnings:?}"
        );
        let refused = with_cache("gha", "").unwrap_err().message;
        assert!(refused.contains("cache export \"gha\""), "{refused}");
    }

    #[test]
    fn refuses_what_only_buildkit_has() {
        let definition = Definition {
            steps: vec![bytes::Bytes::from_static(b"x")],
            ..Definition::default()
        };
        let cases = [
            (request("cache", ""), "output \"cache\""),
            (
                SolveRequest {
                    definition: Some(definition),
                    ..SolveRequest::default()
                },
                "LLB",
            ),
            (
                SolveRequest {
                    entitlements: vec!["network.host".into(), "security.insecure".into()],
                    ..SolveRequest::default()
                },
                "security.insecure",
            ),
        ];
        for (request, name) in cases {
            let message = check(&request).unwrap_err().message;
            assert!(message.contains(name), "{message}");
        }
        let frontend = gateway::SolveRequest {
            frontend: "gateway.v0".into(),
            frontend_options: BTreeMap::from([("source".into(), "docker/dockerfile:1".into())]),
            ..gateway::SolveRequest::default()
        };
        let message = check_frontend(&frontend).unwrap_err().message;
        assert!(message.contains("docker/dockerfile:1"), "{message}");
    }
}
