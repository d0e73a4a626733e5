//! Tells the shipper of logs about the tasks whose log driver has a receiver.

use crate::host;
use async_trait::async_trait;
use std::path::PathBuf;
use std::sync::Arc;
use wsw_api::automation::STACK;
use wsw_api::image::Image;
use wsw_api::log::{self, Format};
use wsw_api::runtime::{Error, Result};
use wsw_dockerapi::{LogSubject, container_id};
use wsw_log_drivers::{Origin, Shipper};
use wsw_runtime::{LogShipper, TaskRequest};

pub(super) struct Origins(pub Arc<Shipper>);

#[async_trait]
impl LogShipper for Origins {
    async fn add(
        &self,
        task: &TaskRequest,
        image: &Image,
        url_file: Option<PathBuf>,
    ) -> Result<()> {
        let given = task.spec.log_driver.as_ref();
        let driver = log::driver(given).map_err(|error| Error::Invalid(error.message))?;
        let (Some(given), Some(receiver)) = (given, &driver.receiver) else {
            return Ok(());
        };
        let (container, service) = (&task.spec.container, &task.service_name);
        let subject = match (&task.standalone, task.slot) {
            (Some(own), _) => LogSubject::standalone(own),
            (None, slot) => {
                let place = if slot == 0 {
                    task.node.to_string()
                } else {
                    slot.to_string()
                };
                let name = format!("{service}.{place}.{}", task.task);
                let ids = (task.task, task.service, Some(task.node));
                LogSubject::task(ids, service, name, &image.digest, &task.spec)
            }
        };
        let mut labels = Vec::new();
        if let Format::Loki {
            labels: templates, ..
        } = &receiver.format
        {
            // Without the task's id, which would begin a new stream with each task.
            let name = subject.name.trim_end_matches(&format!(".{}", task.task));
            let stable = |text: &str| subject.expand(text).replace(&subject.name, name);
            labels.extend(
                templates
                    .iter()
                    .map(|(key, text)| (key.clone(), stable(text))),
            );
            let service = task.standalone.is_none().then_some(service);
            let owners = [
                ("swarm_service", service),
                ("swarm_stack", task.service_labels.get(STACK)),
                (
                    "compose_project",
                    container.labels.get("com.docker.compose.project"),
                ),
                (
                    "compose_service",
                    container.labels.get("com.docker.compose.service"),
                ),
            ];
            labels.extend(
                owners
                    .into_iter()
                    .filter_map(|(key, value)| Some((key.to_owned(), value?.clone()))),
            );
        }
        let (entrypoint, args) = container.process(&image.entrypoint, &image.cmd);
        let origin = Origin {
            id: container_id(task.task),
            tag: subject.expand(if driver.tag.is_empty() {
                "{{.ID}}"
            } else {
                &driver.tag
            }),
            attributes: subject.attributes(&driver),
            name: subject.name.clone(),
            image: container.image.clone(),
            image_id: image.digest.clone(),
            command: [entrypoint, args].concat().join(" "),
            created: task
                .standalone
                .as_ref()
                .map_or_else(host::now, |own| own.created),
            labels: labels.into_iter().collect(),
        };
        let added = self.0.add(task.task, given.clone(), origin, url_file).await;
        added.map_err(|error| Error::io("note the log for its receiver", &error))
    }
}
