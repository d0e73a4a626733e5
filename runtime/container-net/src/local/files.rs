//! Contents of a container's `hosts` and `resolv.conf`, as far as its networks and links decide them.
//!
//! Invariant: a container's record has the lines that were written last, so that lines of other
//! writers stay.

use super::container::{self, ContainerRecord, Member};
use super::{ContainerEntry, LocalNetworks, State};
use crate::etc_files;
use wsw_api::TaskId;
use wsw_api::runtime::Result;

impl LocalNetworks {
    /// Brings the container's `hosts` up to date, and the neighbour caches of its peers. Called once its
    /// files exist; later changes do it themselves. Blocking.
    pub fn refresh(&self, task: TaskId) -> Result<()> {
        // Another container that joins or leaves now changes the same file.
        let _changing = self.change();
        self.write_hosts(task)?;
        // Not with the new interface: its bridge needs a moment before it forwards.
        if let Ok(entry) = self.container_entry(task) {
            for member in entry.joined.members.iter().filter(|own| own.ipv6.is_some()) {
                if let Err(error) =
                    super::interfaces::advertise(&entry.namespace, &member.interface)
                {
                    tracing::debug!(%task, %error, "cannot advertise an IPv6 address");
                }
            }
        }
        Ok(())
    }

    /// Changes the files of a running container after its endpoints have changed.
    pub fn refresh_running(&self, task: TaskId) -> Result<()> {
        self.refresh(task)?;
        let entry = self.container_entry(task)?;
        let has_interfaces = self.router.has_interfaces(task);
        // Containers that were started in overlay networks ask the DNS server anyway.
        if entry.joined.has_overlay && has_interfaces {
            return Ok(());
        }
        let has_names = has_interfaces || !entry.joined.members.is_empty();
        let settings = etc_files::resolver_settings(&entry.joined.dns, has_names);
        container::replace_resolver(&entry.bundle, &settings)
    }

    pub(super) fn write_hosts(&self, task: TaskId) -> Result<()> {
        let overlay = self.router.attachments(task);
        let (bundle, old, new) = {
            let state = self.lock();
            let Some(entry) = state.containers.get(&task) else {
                return Ok(());
            };
            let mut lines = entry.joined.own_lines();
            // A container that was started in overlay networks has their lines already.
            let joined_later = overlay.iter().filter(|_| entry.joined.is_standalone);
            lines.extend(joined_later.map(|own| entry.joined.own_line(own.address)));
            lines.extend(link_lines(&state, &entry.joined));
            (entry.bundle.clone(), entry.joined.lines.clone(), lines)
        };
        container::replace_lines(&bundle, &old, &new)?;
        let joined = {
            let mut state = self.lock();
            let Some(entry) = state.containers.get_mut(&task) else {
                return Ok(());
            };
            entry.joined.lines = new;
            entry.joined.clone()
        };
        joined.write(&bundle)
    }

    /// Updates the `hosts` of all containers with links: addresses may have changed.
    pub(super) fn relink(&self) {
        let linked: Vec<TaskId> = {
            let state = self.lock();
            let all = state.containers.iter();
            // Without lines its files do not exist yet.
            let has_files = |entry: &ContainerEntry| !entry.joined.lines.is_empty();
            all.filter(|(_, entry)| !entry.joined.links.is_empty() && has_files(entry))
                .map(|(task, _)| *task)
                .collect()
        };
        for task in linked {
            if let Err(error) = self.write_hosts(task) {
                tracing::warn!(%task, %error, "cannot update the links of a container");
            }
        }
    }
}

/// Lines of `hosts` for the running containers that this one has links to, by the addresses that it
/// reaches.
fn link_lines(state: &State, joined: &ContainerRecord) -> Vec<String> {
    let line = |(target, alias): &(String, String)| {
        let mut others = state.containers.iter();
        let (_, other) = others.find(|(task, other)| other.joined.is(**task, target))?;
        let other = &other.joined;
        let is_common = |member: &&Member| {
            let mut own = joined.members.iter();
            own.any(|own| own.network == member.network)
        };
        let bridge = other.bridge.as_ref().filter(|_| joined.bridge.is_some());
        let address = other
            .members
            .iter()
            .find(is_common)
            .map(|member| member.address)
            .filter(|address| !address.is_unspecified());
        let address = address.or(bridge.map(|member| member.address))?;
        Some(container::link_line(address, alias, other))
    };
    let mut lines = Vec::new();
    for text in joined.links.iter().filter_map(line) {
        // Compose repeats the links of a container in each of its networks.
        if !lines.contains(&text) {
            lines.push(text);
        }
    }
    lines
}
