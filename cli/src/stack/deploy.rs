//! `stack deploy` and `stack config`.

use std::collections::BTreeMap;

use serde_json::Value;
use wsw_api::payload::PayloadKind;
use wsw_engine_types::{
    Created, Updated,
    service::{Service, ServiceSpec},
    task::ContainerSpec,
};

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
    output,
    payload::reference,
    registry,
    request::body,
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
    let config = files(&matches)?.deployable(Namespace(stack))?;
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
    session.manager().await?;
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
                .get(namespace.descope(service.spec().name()))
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
    spec: ServiceSpec,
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
) -> Result<Vec<ServiceSpec>, Error> {
    let mut specs = Vec::new();
    for draft in drafts {
        let mut spec = draft.spec;
        let resolve = async |kind, given| {
            let found = reference::resolve(session, kind, given).await;
            let mut found = found.map_err(|error| in_service(draft.key, &error.to_string()))?;
            found.sort_by(|a, b| a.name.cmp(&b.name));
            Ok::<_, Error>(found)
        };
        let secrets = resolve(PayloadKind::Secret, draft.references.secrets).await?;
        let configs = resolve(PayloadKind::Config, draft.references.configs).await?;
        reference::attach(container(&mut spec), secrets, configs);
        specs.push(spec);
    }
    Ok(specs)
}

fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    let task = spec.task.get_or_insert_default();
    task.container.get_or_insert_default()
}

struct Deployment<'a> {
    session: &'a Session,
    resolve: &'a str,
    sends_credentials: bool,
}

impl Deployment<'_> {
    async fn services(&self, stack: &str, specs: Vec<ServiceSpec>) -> Result<Vec<String>, Error> {
        let known = owned_services(self.session, stack).await?;
        let known: BTreeMap<&str, &Service> = known
            .iter()
            .map(|service| (service.spec().name(), service))
            .collect();
        let mut ids = Vec::new();
        for spec in specs {
            let image = spec.task().container().image().to_owned();
            let headers = if self.sends_credentials {
                vec![credentials::header(&image)]
            } else {
                Vec::new()
            };
            let name = spec.name().to_owned();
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
        mut spec: ServiceSpec,
        headers: &[(&'static str, String)],
    ) -> Result<String, Error> {
        let name = spec.name().to_owned();
        output::line(&format!("Creating service {name}"))?;
        if self.resolve != "never" {
            self.pin(&mut spec, None, headers).await?;
        }
        let made = self
            .session
            .client
            .post_with("/services/create", &[], &body(&spec), headers)
            .await;
        let made: Created = made
            .map_err(|error| Error::Plain(format!("failed to create service {name}: {error}")))?;
        output::warnings(made.warnings());
        Ok(made.id().to_owned())
    }

    async fn update(
        &self,
        service: &Service,
        mut spec: ServiceSpec,
        headers: &[(&'static str, String)],
    ) -> Result<String, Error> {
        let (name, id) = (spec.name().to_owned(), service.id().to_owned());
        output::line(&format!("Updating service {name} (id: {id})"))?;
        let before = service.spec();
        let is_same_image =
            spec.task().container().image.as_ref() == before.labels().get(convert::IMAGE);
        let asks = match self.resolve {
            "always" => true,
            "changed" => !is_same_image,
            _ => false,
        };
        if !asks && is_same_image {
            // Keep the digest of the last deployment: removing it would restart the tasks.
            container(&mut spec).image = before.task().container().image.clone();
        }
        spec.task.get_or_insert_default().force_update = before.task().force_update;
        let warning = if asks {
            self.pin(&mut spec, Some(&id), headers).await?
        } else {
            None
        };
        let path = format!("/services/{}/update", escape(&id));
        let query = [("version", service.version().index().to_string())];
        let answer = self
            .session
            .client
            .post_with(&path, &query, &body(&spec), headers)
            .await;
        let answer: Updated = answer
            .map_err(|error| Error::Plain(format!("failed to update service {name}: {error}")))?;
        output::warnings(answer.warnings());
        registry::warn(warning);
        Ok(id)
    }

    async fn pin(
        &self,
        spec: &mut ServiceSpec,
        service: Option<&str>,
        headers: &[(&'static str, String)],
    ) -> Result<Option<String>, Error> {
        let image = normalize(spec.task().container().image());
        container(spec).image = Some(image);
        registry::pin_image(
            self.session,
            spec.task.get_or_insert_default(),
            service,
            headers,
        )
        .await
    }
}
