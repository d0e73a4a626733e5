//! Changes to the settings of an existing container (`docker update`, `docker network connect`).
//!
//! Owns: which fields a change sets, in the settings that the runtime reads and in the `HostConfig`
//! that `inspect` returns.
//! Invariant: a change that is refused leaves everything as it was.

use super::Standalones;
use serde_json::{Map, Value, json};
use std::sync::Arc;
use wsw_api::event::What;
use wsw_api::standalone::state::Activity;
use wsw_api::standalone::{ResourceUpdate, RestartPolicy, Settings, Standalone};
use wsw_api::{Error, Result, TaskId};
use wsw_runtime::Controller;

impl Standalones {
    /// Changes limits and restart policy. Limits of a running container change at once.
    pub async fn update(&self, id: TaskId, update: ResourceUpdate) -> Result<()> {
        let shared = &self.0;
        let container = shared.container(id)?;
        let state = container.state.borrow().clone();
        if matches!(state.activity, Activity::Removing | Activity::Removed) {
            return Err(Error::conflict(
                "container is marked for removal and cannot be \"update\"",
            ));
        }
        let changed = changed(&state.record, &update)?;
        if state.activity == Activity::Running && has_limits(&update) {
            let controller = shared.board.controllers.of(id)?;
            apply(&*controller, &changed).await?;
        }
        let set = |_: &str, settings: &mut Settings| merge(settings, &update);
        self.change_settings(id, set).await?;
        shared.board.emit(id, What::Updated);
        Ok(())
    }

    /// Removes a container's links with this alias (`docker rm --link`) for its next start.
    pub async fn unlink(&self, id: TaskId, alias: &str) -> Result<()> {
        let edit = |name: &str, settings: &mut Settings| -> Result<()> {
            settings.unlink(name, alias)?;
            let mut shown = shown(settings)?;
            if let Some(Value::Array(links)) = shown.get_mut("Links") {
                links.retain(|link| alias_of(link) != Some(alias));
            }
            settings.host_config = Value::Object(shown).to_string();
            Ok(())
        };
        self.change_settings(id, edit).await
    }

    /// Changes settings that the next start reads, for example networks. `change` gets the container's
    /// name and settings; after an error they are as before.
    pub async fn change_settings(
        &self,
        id: TaskId,
        change: impl FnOnce(&str, &mut Settings) -> Result<()> + Send,
    ) -> Result<()> {
        let shared = &self.0;
        let container = shared.container(id)?;
        let refusal = container.change(&shared.board, |state| {
            let mut settings = Settings::clone(&state.record.settings);
            let changed = change(&state.record.name, &mut settings);
            if changed.is_ok() {
                Arc::make_mut(&mut state.record).settings = Arc::new(settings);
            }
            changed.err()
        });
        if let Some(error) = refusal {
            return Err(error);
        }
        container.save(&shared.directory).await;
        Ok(())
    }
}

async fn apply(controller: &dyn Controller, changed: &Standalone) -> Result<()> {
    match controller.interactive()? {
        Some(container) => Ok(container.update(changed).await?),
        None => Err(Error::unimplemented(
            "limits of a WebAssembly container cannot change while it runs: stop it first",
        )),
    }
}

fn has_limits(update: &ResourceUpdate) -> bool {
    let only_policy = ResourceUpdate {
        restart: update.restart,
        ..ResourceUpdate::default()
    };
    *update != only_policy
}

/// Returns the container's record with the changes.
fn changed(record: &Standalone, update: &ResourceUpdate) -> Result<Standalone> {
    let mut record = record.clone();
    merge(Arc::make_mut(&mut record.settings), update)?;
    Ok(record)
}

/// Returns the `HostConfig` that `inspect` returns.
fn shown(settings: &Settings) -> Result<Map<String, Value>> {
    match settings.host_config.as_str() {
        "" => Ok(Map::new()),
        text => serde_json::from_str(text).map_err(|error| {
            Error::internal(format!("the stored HostConfig cannot be read: {error}"))
        }),
    }
}

/// Returns the alias of a link as clients send it: `db`, `db:sql` or `/db:/web/sql`.
fn alias_of(link: &Value) -> Option<&str> {
    link.as_str()?.rsplit([':', '/']).next()
}

/// Changes the settings that the runtime reads, and those that `inspect` returns.
fn merge(settings: &mut Settings, update: &ResourceUpdate) -> Result<()> {
    if settings.auto_remove && update.restart.is_some_and(|new| new != RestartPolicy::No) {
        return Err(Error::invalid(
            "Restart policy cannot be updated because AutoRemove is enabled for the container",
        ));
    }
    check_conflicts(settings, update)?;
    set(settings, update);
    let memory = i64::try_from(settings.spec.resources.limits.memory_bytes).unwrap_or(i64::MAX);
    let swap = update.memory_swap.unwrap_or_default();
    if swap > 0 && swap < memory {
        // Error text of moby.
        return Err(Error::invalid(
            "Minimum memoryswap limit should be larger than memory limit, see usage",
        ));
    }
    let mut shown = shown(settings)?;
    shown.extend(
        fields(update)
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value)),
    );
    settings.host_config = Value::Object(shown).to_string();
    Ok(())
}

/// Refuses a limit that an earlier one would override or contradict.
fn check_conflicts(settings: &Settings, update: &ResourceUpdate) -> Result<()> {
    let host = &settings.host;
    let has_nano_cpus = settings.spec.resources.limits.nano_cpus > 0;
    let sets_quota = update.cpu_quota.is_some_and(|quota| quota > 0) || update.cpu_period.is_some();
    let swap = u64::try_from(host.memory_swap)
        .ok()
        .filter(|swap| *swap > 0);
    let conflict = if has_nano_cpus && sets_quota {
        "CpuQuota and CpuPeriod cannot be updated, because NanoCpus is set"
    } else if update.nano_cpus.is_some() && (host.cpu_quota > 0 || host.cpu_period > 0) {
        "NanoCpus cannot be updated, because CpuQuota or CpuPeriod is set"
    } else if update.memory_swap.is_none() && swap.is_some() && update.memory_bytes > swap {
        "Memory is larger than the container's MemorySwap; update both"
    } else {
        return Ok(());
    };
    Err(Error::conflict(format!("Conflicting options: {conflict}")))
}

/// Changes the settings that the runtime reads.
fn set(settings: &mut Settings, update: &ResourceUpdate) {
    fn put<T: Clone>(field: &mut T, new: &Option<T>) {
        if let Some(new) = new {
            field.clone_from(new);
        }
    }
    let Settings {
        spec,
        host,
        restart,
        ..
    } = settings;
    let limits = &mut spec.resources.limits;
    put(restart, &update.restart);
    put(&mut limits.memory_bytes, &update.memory_bytes);
    put(&mut limits.nano_cpus, &update.nano_cpus);
    // A negative quota also lifts the one that `--cpus` has set.
    if update.cpu_quota.is_some_and(i64::is_negative) {
        limits.nano_cpus = 0;
    }
    // Docker's 0 and -1 both mean no limit.
    let pids = update
        .pids
        .map(|pids| u64::try_from(pids).unwrap_or_default());
    put(&mut limits.pids, &pids);
    put(&mut host.memory_swap, &update.memory_swap);
    put(&mut host.memory_reservation, &update.memory_reservation);
    put(&mut host.cpu_shares, &update.cpu_shares);
    put(&mut host.cpu_quota, &update.cpu_quota);
    put(&mut host.cpu_period, &update.cpu_period);
    put(&mut host.cpuset_cpus, &update.cpuset_cpus);
    put(&mut host.cpuset_mems, &update.cpuset_mems);
    put(&mut host.block_weight, &update.block_weight);
}

/// Returns the changed fields of `HostConfig`.
fn fields(update: &ResourceUpdate) -> Vec<(&'static str, Value)> {
    let restart = update.restart.map(|policy| {
        let most = if let RestartPolicy::OnFailure(most) = policy {
            most
        } else {
            0
        };
        json!({"Name": policy.as_str(), "MaximumRetryCount": most})
    });
    let all = [
        ("RestartPolicy", restart),
        ("Memory", update.memory_bytes.map(Value::from)),
        ("MemorySwap", update.memory_swap.map(Value::from)),
        (
            "MemoryReservation",
            update.memory_reservation.map(Value::from),
        ),
        ("NanoCpus", update.nano_cpus.map(Value::from)),
        ("CpuShares", update.cpu_shares.map(Value::from)),
        ("CpuQuota", update.cpu_quota.map(Value::from)),
        ("CpuPeriod", update.cpu_period.map(Value::from)),
        ("CpusetCpus", update.cpuset_cpus.clone().map(Value::from)),
        ("CpusetMems", update.cpuset_mems.clone().map(Value::from)),
        ("PidsLimit", update.pids.map(Value::from)),
        ("BlkioWeight", update.block_weight.map(Value::from)),
    ];
    all.into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_end_with_their_alias() {
        let links = ["db", "x:db", "/x:/web/db"].map(Value::from);
        assert!(links.iter().all(|link| alias_of(link) == Some("db")));
    }

    #[test]
    fn changes_only_what_is_named() {
        let mut settings = Settings::default();
        settings.spec.resources.limits.memory_bytes = 7;
        let update = ResourceUpdate {
            nano_cpus: Some(500),
            pids: Some(-1),
            restart: Some(RestartPolicy::OnFailure(3)),
            ..ResourceUpdate::default()
        };
        set(&mut settings, &update);
        let limits = &settings.spec.resources.limits;
        assert_eq!(
            (limits.memory_bytes, limits.nano_cpus, limits.pids),
            (7, 500, 0)
        );
        assert_eq!(settings.restart, RestartPolicy::OnFailure(3));
        let names: Vec<_> = fields(&update).into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["RestartPolicy", "NanoCpus", "PidsLimit"]);
        assert!(has_limits(&update));
        let swap = ResourceUpdate {
            memory_swap: Some(6),
            ..ResourceUpdate::default()
        };
        let refused = merge(&mut settings, &swap).unwrap_err();
        assert!(refused.message.starts_with("Minimum memoryswap limit"));
        let policy = ResourceUpdate {
            restart: Some(RestartPolicy::Always),
            ..ResourceUpdate::default()
        };
        assert!(!has_limits(&policy));
    }
}
