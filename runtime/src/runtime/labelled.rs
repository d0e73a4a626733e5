//! Options of a task from the labels of [`wsw_api::host_labels`].

use super::Runtime;
use crate::executor::TaskRequest;
use crate::task_image;
use std::sync::Arc;
use wsw_api::host_labels;
use wsw_api::image::Image;
use wsw_api::labels::SECRET_ENV;
use wsw_api::payload::PayloadData;
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::{Namespace, NetworkMode};

impl Runtime {
    /// Adds the options to a request, and gets the images that it mounts.
    pub(super) async fn add_labelled(
        &self,
        request: &mut TaskRequest,
        image: &Image,
    ) -> Result<()> {
        let invalid = |error: wsw_api::Error| Error::Invalid(error.message);
        let labels = request.spec.container.labels.clone();
        let Some(first) = labels.keys().find(|name| host_labels::is_known(name)) else {
            return Ok(());
        };
        if request.standalone.is_some() {
            return Err(Error::Invalid(format!(
                "label {first}: it is for services; a standalone container has flags for this"
            )));
        }
        for (variable, secret) in
            host_labels::secret_env(&request.spec.container).map_err(invalid)?
        {
            let content = crate::payloads::content(request, secret)?;
            let value = host_labels::secret_value(&content)
                .map_err(|why| Error::Invalid(format!("label {SECRET_ENV}{variable}: {why}")))?;
            let line = PayloadData::new(format!("{variable}={value}").into_bytes());
            request.secret_env.push(line);
        }
        let Some(option) = labels.keys().find(|name| host_labels::is_option(name)) else {
            return Ok(());
        };
        if !image.is_linux() {
            return Err(Error::Unsupported(format!(
                "label {option}: a WebAssembly program cannot have it; leave it out"
            )));
        }
        let mut host = self.defaults.service_options();
        let container = &mut Arc::make_mut(&mut request.spec).container;
        host_labels::apply(&labels, &mut host, &mut container.confinement).map_err(invalid)?;
        let namespaces = [&mut host.pid, &mut host.ipc, &mut host.uts].into_iter();
        let mut services: Vec<_> = namespaces
            .filter_map(|it| match it {
                Namespace::Container(service) => Some(service),
                _ => None,
            })
            .collect();
        if let Some(NetworkMode::Container(service)) = &mut host.network {
            services.push(service);
        }
        for service in services {
            let missing = || Error::Invalid(format!("no task of service {service} runs here"));
            *service = request.joined.get(service).ok_or_else(missing)?.to_string();
        }
        for mount in &mut host.image_mounts {
            let found = task_image::by_name(&self.images, &mount.image, request.auth.clone());
            mount.digest = found.await?.digest;
        }
        request.labelled = Some(Arc::new(host));
        Ok(())
    }
}
