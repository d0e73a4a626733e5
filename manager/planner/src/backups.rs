//! Settings for the backups of claimed volumes, and their repositories.
//!
//! Owns: which service's labels count for a volume, and the names of its repository and secret.
//! Never: changes a claim (`plan/backups.rs`).

use crate::Store;
use crate::volumes::Mounted;
use std::collections::BTreeMap;
use wsw_api::automation::STACK;
use wsw_api::object::Service;
use wsw_api::payload::{PayloadData, PayloadKind};
use wsw_api::spec::ServiceSpec;
use wsw_api::volume::settings::{self, BACKUP_SECRET, BACKUP_TO, BackupSettings};
use wsw_api::volume::{Repository, VolumeClaim, credentials};

/// A claimed volume whose labels name a schedule or a repository.
pub struct Configured<'a> {
    pub(crate) claim: &'a VolumeClaim,
    pub(crate) settings: BackupSettings<'a>,
    pub(crate) service: &'a Service,
    pub(crate) slot: u32,
}

/// True if any label of the service or its mounts concerns backups.
pub(crate) fn has_labels(service: &Service) -> bool {
    let mounts = service.spec.task.container.mounts.iter();
    let places = mounts.filter_map(|mount| mount.labels());
    let mut names = places.chain([&service.spec.annotations.labels]).flatten();
    names.any(|(name, _)| name.starts_with(settings::BACKUP))
}

/// Finds all configured volumes. Of several services that have settings for one, the oldest counts.
pub fn configured(view: &Store) -> BTreeMap<&str, Configured<'_>> {
    let mut services: Vec<_> = view.services().filter(|own| has_labels(own)).collect();
    services.sort_by_key(|service| (service.meta.created_at, service.id));
    let mut found = BTreeMap::new();
    for service in services {
        let Some(mounted) = Mounted::of_service(view, service) else {
            continue;
        };
        for slot in mounted.slots() {
            for (claim, settings) in mounted.backups(slot) {
                if settings.schedule.is_some() || settings.to.is_some() {
                    found.entry(claim.name.as_str()).or_insert(Configured {
                        claim,
                        settings,
                        service,
                        slot,
                    });
                }
            }
        }
    }
    found
}

impl Configured<'_> {
    /// Repository that the labels name.
    pub(crate) fn repository(&self, view: &Store) -> Result<Repository, String> {
        let missing = |label| format!("it has no label {label}");
        let to = self.settings.to.ok_or_else(|| missing(BACKUP_TO))?;
        let secret = self.settings.secret.ok_or_else(|| missing(BACKUP_SECRET))?;
        Ok(Repository {
            url: url(to, &self.claim.name),
            secret: secret_name(view, &self.service.spec, secret),
        })
    }
}

/// Returns the name of the secret that a label means. One of the service's stack comes first.
pub(crate) fn secret_name(view: &Store, spec: &ServiceSpec, given: &str) -> String {
    let stack = spec.annotations.labels.get(STACK);
    let in_stack = stack.map(|stack| format!("{stack}_{given}"));
    let exists = |name: &String| view.payload_by_name(PayloadKind::Secret, name).is_some();
    in_stack.filter(exists).unwrap_or_else(|| given.to_owned())
}

/// A repository for each volume: no two nodes create or lock the same one.
fn url(to: &str, volume: &str) -> String {
    match to.ends_with(':') {
        true => format!("{to}{volume}"),
        false => format!("{}/{volume}", to.trim_end_matches('/')),
    }
}

/// Finds the repository of a volume: by what a user has given, by its labels, or that of its last
/// backup.
pub fn repository(
    view: &Store,
    volume: &str,
    to: Option<&str>,
    secret: Option<&str>,
) -> Result<Repository, String> {
    let last = view.volume_claim(volume);
    let last = last.and_then(|claim| Some(claim.backups.last.as_ref()?.0.clone()));
    let labelled = configured(view).get(volume).map(|own| own.repository(view));
    let known = labelled.and_then(Result::ok).or(last);
    to.map_or(Ok(()), settings::check_destination)
        .map_err(|why| format!("to: {why}"))?;
    let (known_url, known_secret) = known.map(|known| (known.url, known.secret)).unzip();
    let url = to.map(|to| url(to, volume)).or(known_url);
    let secret = secret.map(str::to_owned).or(known_secret);
    let (url, secret) = url.zip(secret).ok_or_else(|| {
        format!(
            "volume {volume} has no repository; name one with --to and --secret, or with the labels {BACKUP_TO} and {BACKUP_SECRET}"
        )
    })?;
    Ok(Repository { url, secret })
}

/// Returns the content of a repository's secret, if it has valid credentials.
pub fn secret<'a>(view: &'a Store, repository: &Repository) -> Result<&'a PayloadData, String> {
    credentials_of(view, &repository.secret)
}

/// The same for a secret by its name.
pub(crate) fn credentials_of<'a>(view: &'a Store, name: &str) -> Result<&'a PayloadData, String> {
    let secret = view.payload_by_name(PayloadKind::Secret, name);
    let data = &secret
        .ok_or_else(|| format!("secret {name} not found"))?
        .spec
        .data;
    credentials(data.reveal()).map_err(|why| format!("secret {name}: {why}"))?;
    Ok(data)
}
