//! `stack deploy` and `stack config`.

use std::collections::BTreeMap;

use serde_json::Value;
use wsw_api::payload::PayloadKind;

use super::{automation, check_name, list::owned_services, objects, remove};
use crate::{
    Session,
    args::Matches,
    client::escape,
    compose::{
        self,
        convert::{self, Namespace},
    },
    credentials,
    errors::Error,
    format::reference::normalize,
    json::text,
    output,
    payload::reference,
    registry,
    service::progress::{self, WaitUntil},
};

const BACKGROUND: &str = "Since --detach=false was not specified, tasks will be created in the background.\n\
                          In a future release, --detach=false will become the default.";

/// Reads the files of `-c`, whose values may list several.
fn files(matches: &Matches) -> Result<compose::Files, Error> {
    let names: Vec<String> = matches
        .list("compose-file")
        .iter()
        .flat_map(|list| list.split(','))
        .map(str::to_owned)
        .collect();
    compose::read(&names)
}

pub async fn config(_: Session, matches: Matches) -> Result<(), Error> {
    let merged = files(&matches)?.merged(!matches.on("skip-interpolation"))?;
    output::print(&compose::emit(&merged))
}

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let stack = &matches.args[0];
    check_name(stack)?;
    let config = files(&matches)?.deployable()?;
    let resolve = matches.text_or("resolve-image", "always");
    if !["always", "changed", "never"].contains(&resolve) {
        return Err(Error::Plain(format!(
            "invalid option {resolve} for flag --resolve-image"
        )));
    }
    let detach = !matches.changed("detach") || matches.on("detach");
    if !matches.changed("detach") {
        output::warn(BACKGROUND);
    }
    let info = session.client.get("/info", &[]).await?;
    if info["Swarm"]["ControlAvailable"] != Value::Bool(true) {
        let advice = "Use \"wsw swarm init\" or \"wsw swarm join\" to connect this node to swarm and try again";
        return Err(Error::Plain(format!(
            "this node is not a swarm manager. {advice}"
        )));
    }
    let namespace = Namespace(stack);
    // Everything is converted before the first request, so that an error changes nothing.
    let drafts = drafts(namespace, &config)?;
    automation::check(drafts.iter().map(|draft| &draft.spec)).map_err(Error::Plain)?;
    let secrets = convert::payloads(namespace, &config, PayloadKind::Secret)?;
    let configs = convert::payloads(namespace, &config, PayloadKind::Config)?;
    if matches.on("prune") {
        let mut stale = owned_services(&session, stack).await?;
        stale.retain(|service| {
            config["services"]
                .get(namespace.descope(text(&service["Spec"]["Name"])))
                .is_none()
        });
        remove::remove_services(&session, stale).await?;
    }
    objects::networks(&session, namespace, &config).await?;
    objects::payloads(&session, PayloadKind::Secret, secrets).await?;
    objects::payloads(&session, PayloadKind::Config, configs).await?;
    let specs = resolve_references(&session, drafts).await?;
    let deployment = Deployment {
        session: &session,
        resolve,
        sends_credentials: matches.on("with-registry-auth"),
    };
    let ids = deployment.services(stack, specs).await?;
    if detach {
        return Ok(());
    }
    let mut errors = Vec::new();
    for id in ids {
        if let Err(error) = progress::wait(
            &session.client,
            &id,
            matches.on("quiet"),
            WaitUntil::Running,
        )
        .await
        {
            errors.push(Error::Plain(format!("{id}: {error}")));
        }
    }
    Error::join(errors)
}

/// Service whose references have no IDs yet.
struct Draft<'a> {
    /// Name in the stack file.
    key: &'a str,
    spec: Value,
    references: convert::References,
}

fn drafts<'a>(namespace: Namespace<'_>, config: &'a Value) -> Result<Vec<Draft<'a>>, Error> {
    let services = config["services"].as_object().into_iter().flatten();
    let drafts = services.map(|(key, service)| {
        let (spec, references) =
            convert::spec(namespace, key, service, config).map_err(|why| in_service(key, &why))?;
        Ok(Draft {
            key,
            spec,
            references,
        })
    });
    drafts.collect()
}

fn in_service(key: &str, why: &str) -> Error {
    Error::Plain(format!("service {key}: {why}"))
}

/// Completes the specs of all services before the first is sent. Secrets and configs have been
/// updated before: new content has a new ID.
async fn resolve_references(
    session: &Session,
    drafts: Vec<Draft<'_>>,
) -> Result<Vec<Value>, Error> {
    let mut specs = Vec::new();
    for draft in drafts {
        let mut spec = draft.spec;
        let container = &mut spec["TaskTemplate"]["ContainerSpec"];
        for (kind, list, name, given) in [
            (
                PayloadKind::Secret,
                "Secrets",
                "SecretName",
                draft.references.secrets,
            ),
            (
                PayloadKind::Config,
                "Configs",
                "ConfigName",
                draft.references.configs,
            ),
        ] {
            let found = reference::resolve(session, kind, given).await;
            let mut found = found.map_err(|error| in_service(draft.key, &error.to_string()))?;
            found.sort_by(|a, b| text(&a[name]).cmp(text(&b[name])));
            // A credential spec refers to its config by ID.
            if let Some(config) = found
                .iter()
                .find(|reference| reference["Runtime"].is_object())
            {
                container["Privileges"]["CredentialSpec"]["Config"] = config["ConfigID"].clone();
            }
            if !found.is_empty() {
                container[list] = found.into();
            }
        }
        specs.push(spec);
    }
    Ok(specs)
}

struct Deployment<'a> {
    session: &'a Session,
    resolve: &'a str,
    sends_credentials: bool,
}

impl Deployment<'_> {
    async fn services(&self, stack: &str, specs: Vec<Value>) -> Result<Vec<String>, Error> {
        let known = owned_services(self.session, stack).await?;
        let known: BTreeMap<&str, &Value> = known
            .iter()
            .map(|service| (text(&service["Spec"]["Name"]), service))
            .collect();
        let mut ids = Vec::new();
        for spec in specs {
            let image = text(&spec["TaskTemplate"]["ContainerSpec"]["Image"]).to_owned();
            let headers = if self.sends_credentials {
                vec![credentials::header(&image)]
            } else {
                Vec::new()
            };
            let name = text(&spec["Name"]).to_owned();
            let id = match known.get(name.as_str()) {
                Some(service) => self.update(service, spec, &headers).await,
                None => self.create(spec, &headers).await,
            };
            ids.push(id?);
        }
        Ok(ids)
    }

    async fn create(
        &self,
        mut spec: Value,
        headers: &[(&'static str, String)],
    ) -> Result<String, Error> {
        let name = text(&spec["Name"]).to_owned();
        output::line(&format!("Creating service {name}"))?;
        if self.resolve != "never" {
            self.pin(&mut spec, headers).await?;
        }
        let made = self
            .session
            .client
            .post_with("/services/create", &[], &spec, headers)
            .await;
        let made = made
            .map_err(|error| Error::Plain(format!("failed to create service {name}: {error}")))?;
        output::warnings(&made);
        Ok(text(&made["ID"]).to_owned())
    }

    async fn update(
        &self,
        service: &Value,
        mut spec: Value,
        headers: &[(&'static str, String)],
    ) -> Result<String, Error> {
        let (name, id) = (
            text(&spec["Name"]).to_owned(),
            text(&service["ID"]).to_owned(),
        );
        output::line(&format!("Updating service {name} (id: {id})"))?;
        let before = &service["Spec"];
        let is_same_image =
            spec["TaskTemplate"]["ContainerSpec"]["Image"] == before["Labels"][convert::IMAGE];
        let asks = match self.resolve {
            "always" => true,
            "changed" => !is_same_image,
            _ => false,
        };
        if !asks && is_same_image {
            // Keep the digest of the last deployment: removing it would restart the tasks.
            spec["TaskTemplate"]["ContainerSpec"]["Image"] =
                before["TaskTemplate"]["ContainerSpec"]["Image"].clone();
        }
        spec["TaskTemplate"]["ForceUpdate"] = before["TaskTemplate"]["ForceUpdate"].clone();
        let warning = if asks {
            self.pin(&mut spec, headers).await?
        } else {
            None
        };
        let path = format!("/services/{}/update", escape(&id));
        let query = [("version", service["Version"]["Index"].to_string())];
        let answer = self
            .session
            .client
            .post_with(&path, &query, &spec, headers)
            .await;
        let answer = answer
            .map_err(|error| Error::Plain(format!("failed to update service {name}: {error}")))?;
        output::warnings(&answer);
        registry::warn(warning);
        Ok(id)
    }

    async fn pin(
        &self,
        spec: &mut Value,
        headers: &[(&'static str, String)],
    ) -> Result<Option<String>, Error> {
        let image = normalize(text(&spec["TaskTemplate"]["ContainerSpec"]["Image"]));
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = image.into();
        registry::pin_image(self.session, &mut spec["TaskTemplate"], headers).await
    }
}
