//! The paths of the node in which one task keeps data, from its preparation to its start.

use crate::executor::TaskRequest;
use crate::volumes::kept_paths::{self, Identity, KeptPaths, Writer};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use wsw_api::runtime::{Error, Result};

pub(super) struct TaskPaths {
    kept: Arc<KeptPaths>,
    writer: Writer,
    paths: Vec<PathBuf>,
    /// A guest opens its paths when it is prepared, and keeps them wherever they are moved.
    is_guest: bool,
    opened: Mutex<Vec<Option<Identity>>>,
}

impl TaskPaths {
    /// Returns none for a task without such paths. The placeholders of the request are replaced.
    pub fn of(kept: &Arc<KeptPaths>, request: &TaskRequest, is_guest: bool) -> Option<Box<Self>> {
        let paths = kept_paths::written(&request.spec.container, &request.service_labels);
        let has_any = request.standalone.is_none() && !paths.is_empty();
        has_any.then(|| {
            Box::new(Self {
                kept: kept.clone(),
                writer: Writer::new(request.service, &request.service_labels),
                paths,
                is_guest,
                opened: Mutex::default(),
            })
        })
    }

    /// Notes what a guest is about to open.
    pub async fn begin_preparation(&self) -> Result<()> {
        if self.is_guest {
            let opened = kept_paths::identities(self.paths.clone()).await?;
            *self.opened.lock() = opened;
        }
        Ok(())
    }

    /// Holds the task back if its project has been replaced since it was prepared. A guest fails instead, so that
    /// its successor opens the new paths.
    pub async fn confirm(&self) -> Result<()> {
        let now = kept_paths::identities(self.paths.clone()).await?;
        if (self.opened.lock().iter().zip(now))
            .any(|(opened, now)| opened.is_some() && *opened != now)
        {
            let why = "a mounted path was replaced while the task waited for its start";
            return Err(Error::Refused(why.into()));
        }
        let (writer, paths) = (self.writer.clone(), self.paths.clone());
        self.kept.clone().confirm(writer, paths).await
    }
}
