//! Volumes of the in-memory backend; the one named `held` is always in use.

use super::Fixture;
use async_trait::async_trait;
use wsw_api::event::Action;
use wsw_api::{Result, TaskId};
use wsw_dockerapi::volume_store::{ANONYMOUS, NewVolume, Volume, VolumeStore};

#[async_trait]
impl VolumeStore for Fixture {
    fn volumes(&self) -> Vec<Volume> {
        self.state.lock().volumes.values().cloned().collect()
    }

    fn volume(&self, name: &str) -> Option<Volume> {
        self.state.lock().volumes.get(name).cloned()
    }

    fn own_volume(&self, _: TaskId, target: &str) -> String {
        format!("own{}", target.replace('/', "-"))
    }

    async fn volume_size(&self, _: &str) -> Result<u64> {
        Ok(1_000)
    }

    async fn volume_create(&self, new: NewVolume) -> Result<Volume> {
        let NewVolume {
            mut name,
            mut labels,
            options,
            ..
        } = new;
        if name.is_empty() {
            name = format!(
                "{:064x}",
                self.counter
                    .fetch_add(1, std::sync::atomic::Ordering::Relaxed)
            );
            labels.insert(ANONYMOUS.into(), String::new());
        }
        let event = wsw_dockerapi::volume_event((self.clock)(), Action::Create, &name, &[]);
        self.state.lock().past.push(event);
        let users = if name == "held" {
            vec![TaskId::from_bytes([1; 16])]
        } else {
            Vec::new()
        };
        let volume = Volume {
            is_claimed: false,
            driver: "local".into(),
            created: (self.clock)(),
            labels,
            options,
            mountpoint: format!("/volumes/{name}/_data").into(),
            users,
            name: name.clone(),
        };
        Ok(self
            .state
            .lock()
            .volumes
            .entry(name)
            .or_insert(volume)
            .clone())
    }

    async fn volume_remove(&self, name: &str, _: bool) -> Result<()> {
        self.state.lock().volumes.remove(name);
        Ok(())
    }
}
