//! `service update`.

use serde_json::{Value, json};
use wsw_api::payload::PayloadKind;
use wsw_engine_types::{Decode, service::Service, task::TaskSpec};

use super::{create, options, progress, scale, update_spec};
use crate::{
    Session,
    args::Matches,
    client::escape,
    errors::Error,
    format::reference::normalize,
    json::{Editable, text},
    output, pack,
    payload::reference::{self, Reference},
    registry,
    request::{body, part},
    spec::mounts,
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let name = &matches.args[0];
    let mut service: Editable<Service> = session
        .client
        .get(&format!("/services/{}", escape(name)), &[])
        .await?;
    let mut extra = vec![("registryAuthFrom", "spec".to_owned())];
    if matches.on("rollback") {
        if matches
            .changed_flags()
            .any(|flag| !["rollback", "detach", "quiet"].contains(&flag))
        {
            return Err(Error::plain(
                "other flags may not be combined with --rollback",
            ));
        }
        extra.push(("rollback", "previous".to_owned()));
    }
    let mut warning = None;
    // Resolving a new digest needs the credentials of the image's registry.
    let image = matches
        .text("image")
        .unwrap_or_else(|| service.current.spec().task().container().image())
        .to_owned();
    let headers = registry::registry_auth(&matches, &image);
    if !matches.on("rollback") {
        update_spec::change(&mut service.spec, &matches)?;
        networks(&session, &mut service.spec, &matches).await?;
        references(
            &session,
            &mut service.spec["TaskTemplate"]["ContainerSpec"],
            &matches,
        )
        .await?;
        if let Some(image) = matches.text("image") {
            let image = if pack::is_path(image) {
                pack::for_service(&session, image, service.current.spec().name()).await?
            } else {
                normalize(image)
            };
            service.spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!(image);
            if !matches.on("no-resolve-image") {
                let id = service.current.id().to_owned();
                warning =
                    pin_image(&session, &mut service.spec["TaskTemplate"], &id, &headers).await?;
            }
        }
    }
    if !headers.is_empty() {
        extra.retain(|(name, _)| *name != "registryAuthFrom");
    }
    scale::send_with(&session, &service, &extra, &headers).await?;
    registry::warn(warning);
    output::line(name)?;
    if matches.on("detach") {
        return Ok(());
    }
    progress::wait(
        &session.client,
        name,
        matches.on("quiet"),
        create::wait_until(&matches),
    )
    .await
}

/// Does [`registry::pin_image`] for a task's spec with unknown fields.
async fn pin_image(
    session: &Session,
    task: &mut Value,
    service: &str,
    headers: &[(&'static str, String)],
) -> Result<Option<String>, Error> {
    let mut pinned = TaskSpec {
        placement: None,
        ..TaskSpec::decode(task.clone())
    };
    let warning = registry::pin_image(session, &mut pinned, Some(service), headers).await?;
    task["ContainerSpec"]["Image"] = pinned.container().image().into();
    if let Some(platforms) = &pinned.placement().platforms {
        task["Placement"]["Platforms"] = part(platforms);
    }
    Ok(warning)
}

/// Applies `--network-add` and `--network-rm`.
async fn networks(session: &Session, spec: &mut Value, matches: &Matches) -> Result<(), Error> {
    if !matches.any_changed(&["network-add", "network-rm"]) {
        return Ok(());
    }
    let current = [&spec["TaskTemplate"]["Networks"], &spec["Networks"]]
        .into_iter()
        .find_map(|list| list.as_array().filter(|list| !list.is_empty()));
    let mut list = current.cloned().unwrap_or_default();
    if let Some(spec) = spec.as_object_mut() {
        // Deprecated location of a service's networks.
        spec.remove("Networks");
    }
    for name in matches.list("network-rm") {
        let id = registry::network_id(session, name).await?;
        list.retain(|network| text(&network["Target"]) != id);
    }
    for mut added in options::parsed(matches.list("network-add"), mounts::network)? {
        let name = added.target.take().unwrap_or_default();
        let id = registry::network_id(session, &name).await?;
        if list.iter().any(|network| text(&network["Target"]) == id) {
            return Err(Error::Plain(format!(
                "service is already attached to network {name}"
            )));
        }
        added.target = Some(id);
        list.push(part(&added));
    }
    list.sort_by(|a, b| text(&a["Target"]).cmp(text(&b["Target"])));
    match (list.is_empty(), spec["TaskTemplate"].as_object_mut()) {
        (true, Some(task)) => {
            task.remove("Networks");
        }
        _ => spec["TaskTemplate"]["Networks"] = json!(list),
    }
    Ok(())
}

/// Fields of a service's spec: the list of one kind, and the name and ID in its items.
const fn keys(kind: PayloadKind) -> [&'static str; 3] {
    match kind {
        PayloadKind::Secret => ["Secrets", "SecretName", "SecretID"],
        PayloadKind::Config => ["Configs", "ConfigName", "ConfigID"],
    }
}

/// Selects the references that stay: those that are not removed by name, and that of a credential
/// spec (by name or ID).
fn kept(
    kind: PayloadKind,
    references: &Value,
    removed: &[String],
    credential: [&str; 2],
) -> Vec<Value> {
    let [_, name, id] = keys(kind);
    let stays = |reference: &&Value| {
        let (name, id) = (text(&reference[name]), text(&reference[id]));
        if reference["Runtime"].is_object() {
            return name == credential[0] || id == credential[1];
        }
        !removed.iter().any(|removed| removed == name)
    };
    let references = references.as_array().into_iter().flatten();
    references.filter(stays).cloned().collect()
}

/// Updates secrets, configs and the credential spec, which refers to a config.
async fn references(
    session: &Session,
    container: &mut Value,
    matches: &Matches,
) -> Result<(), Error> {
    let credential = options::credentials(matches).map(|spec| body(&spec));
    let wanted = credential
        .as_ref()
        .map(|spec| text(&spec["CredentialSpec"]["Config"]).to_owned())
        .unwrap_or_default();
    let in_use = match matches.changed("credential-spec") {
        true => String::new(),
        false => text(&container["Privileges"]["CredentialSpec"]["Config"]).to_owned(),
    };
    for kind in [PayloadKind::Secret, PayloadKind::Config] {
        let [list, ..] = keys(kind);
        let removed = matches.list(&format!("{}-rm", kind.as_str()));
        let mut kept = kept(kind, &container[list], removed, [&wanted, &in_use]);
        let added = matches.list(&format!("{}-add", kind.as_str()));
        let mut added = reference::parsed(kind, added)?;
        let has_wanted = kept
            .iter()
            .any(|reference| reference["Runtime"].is_object());
        if kind == PayloadKind::Config && !wanted.is_empty() && !has_wanted {
            added.push(Reference::for_runtime(wanted.clone()));
        }
        let added = reference::resolve(session, kind, added).await?;
        kept.extend(added.into_iter().map(|added| added.into_json(kind)));
        match (kept.is_empty(), container.as_object_mut()) {
            (true, Some(container)) => {
                container.remove(list);
            }
            _ => container[list] = json!(kept),
        }
    }
    set_credential(
        container,
        credential,
        &wanted,
        matches.changed("credential-spec"),
    );
    Ok(())
}

fn set_credential(container: &mut Value, credential: Option<Value>, config: &str, changed: bool) {
    if !changed {
        return;
    }
    let Some(mut credential) = credential else {
        if container["Privileges"].is_object() {
            container["Privileges"]["CredentialSpec"] = Value::Null;
        }
        return;
    };
    let id = container["Configs"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|reference| !config.is_empty() && text(&reference["ConfigName"]) == config);
    if let Some(id) = id.map(|reference| reference["ConfigID"].clone()) {
        credential["CredentialSpec"]["Config"] = id;
    }
    if container["Privileges"].is_object() {
        container["Privileges"]["CredentialSpec"] = credential["CredentialSpec"].take();
    } else {
        container["Privileges"] = credential;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_references_by_name() {
        let secrets = json!([
            {"SecretName": "a", "SecretID": "1", "File": {"Name": "x"}, "Unknown": 5},
            {"SecretName": "b", "SecretID": "2", "File": {"Name": "y"}},
            {"SecretName": "b", "SecretID": "2", "File": {"Name": "z"}}
        ]);
        let kept = |removed: &str| {
            let removed = [removed.to_owned()];
            kept(PayloadKind::Secret, &secrets, &removed, ["", ""])
        };
        assert_eq!(json!(kept("b")), json!([secrets[0]]));
        assert_eq!(json!(kept("1")), secrets);
    }

    #[test]
    fn keeps_the_config_of_the_credential_spec() {
        let configs = json!([{"ConfigName": "spec", "ConfigID": "1", "Runtime": {}}]);
        let kept = |credential| kept(PayloadKind::Config, &configs, &[], credential).len();
        assert_eq!(kept(["", "1"]), 1, "in use");
        assert_eq!(kept(["spec", ""]), 1, "wanted again");
        assert_eq!(kept(["other", ""]), 0, "replaced");
    }
}
