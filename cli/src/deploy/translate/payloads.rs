//! A service's references to secrets and configs.
//!
//! Invariant: a file that not all users can read here is not readable by all users of a task, unless the service
//! gives it a `mode`.

use std::fs::Metadata;

use serde_json::Value;
use wsw_api::labels::SECRET_ENV;

use super::{Moved, Translation};
use crate::{
    compose::project::{items, take},
    platform,
};

/// Permission of other users to read a file.
const OTHERS_READ: u32 = 0o4;

impl Translation<'_> {
    pub(super) fn payloads(&self, service: &mut Moved) -> Result<(), String> {
        for section in ["secrets", "configs"] {
            let mut all = Vec::new();
            for reference in items(&take(&mut service.from, section)) {
                let mut moved = Moved::new(format!("{}.{section}", service.field), reference);
                moved.keep(&["source", "target", "uid", "gid"]);
                let source = reference["source"].as_str().unwrap_or_default();
                if let Some(mode) = moved.take_text("mode") {
                    let mode = u32::from_str_radix(&mode, 8);
                    let wrong = |_| moved.refused("mode", "use an octal number such as 0440");
                    moved.to["mode"] = mode.map_err(wrong)?.into();
                } else if let Some(status) = self.status_of(&self.config[section][source]) {
                    keep_access(&mut moved, &status, service.to["user"].as_str());
                }
                if let Some(variable) = moved.take_text("x-env").filter(|_| section == "secrets") {
                    service.to["labels"][format!("{SECRET_ENV}{variable}")] =
                        moved.to["target"].clone();
                }
                all.push(moved.finish()?);
            }
            service.to[section] = all.into();
        }
        Ok(())
    }

    /// Returns owner and mode of a secret's or config's file. Those in a checkout are nobody's choice.
    fn status_of(&self, payload: &Value) -> Option<Metadata> {
        let file = payload["file"]
            .as_str()
            .filter(|_| !self.project.is_checkout)?;
        std::fs::metadata(file).ok()
    }
}

/// Gives a task's file the owner and the mode that it has here, as Compose does. `user` is that of the service.
fn keep_access(reference: &mut Moved, status: &Metadata, user: Option<&str>) {
    let (mode, owner) = (platform::permissions(status), platform::owner(status));
    let is_private = mode & OTHERS_READ == 0;
    // The usual file is the same in each checkout, whoever deploys it.
    if !is_private && owner.is_none_or(|(uid, _)| uid == platform::user()) {
        return;
    }

    // The service's own user has to read it, whatever number its owner has on this machine.
    let user = user.and_then(|it| it.split(':').next()?.parse::<u32>().ok());
    let (uid, gid) = owner.unwrap_or_default();
    let uid = user.filter(|user| is_private && *user != 0).unwrap_or(uid);
    reference.default("uid", uid.to_string());
    reference.default("gid", gid.to_string());
    reference.default("mode", mode);
}
