//! Full disk: writes are refused with the reason, reads continue, and everything recovers without a
//! restart.

use super::*;
use std::process::Command;
use wsw_api::Class;
use wsw_test_support::prerequisites::Prerequisite::Root;
use wsw_test_support::require;

/// Small file system, unmounted on drop.
struct Disk(tempfile::TempDir);

impl Disk {
    /// Mounts the file system, which requires root.
    fn mount(mebibytes: u32) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let size = format!("size={mebibytes}m");
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "tmpfs"])
            .arg(directory.path())
            .output()
            .unwrap();
        assert!(mount.status.success(), "{mount:?}");
        Self(directory)
    }
    fn root(&self) -> std::path::PathBuf {
        self.0.path().join("data")
    }
    /// Fills the file system.
    fn fill(&self) {
        let mut file = std::fs::File::create(self.0.path().join("ballast")).unwrap();
        let block = vec![1_u8; 4096];
        while std::io::Write::write_all(&mut file, &block).is_ok() {}
    }
    fn free(&self) {
        std::fs::remove_file(self.0.path().join("ballast")).unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0.path()).output();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_refuses_writes_until_there_is_room() {
    require!(Root);
    let disk = Disk::mount(24);
    let manager = init(&disk.root()).await;
    let id = create(&manager, "before", 3).await;
    disk.fill();
    let mut acknowledged = Vec::new();
    let refused = loop {
        let name = format!("s{}", acknowledged.len());
        match manager
            .write(Write::CreateService {
                spec: spec(&name, 200),
            })
            .await
        {
            Ok(_) => acknowledged.push(name),
            Err(err) => break err,
        }
    };
    assert_eq!(refused.class, Class::Unavailable);
    assert!(
        refused.message.contains("no space left on device"),
        "{refused}"
    );
    // Reads continue, and no acknowledged write is missing.
    let store = manager.read().await.unwrap();
    assert!(
        store.service(&id).is_some()
            && acknowledged
                .iter()
                .all(|name| store.service_by_name(name).is_some())
    );
    // It may free space.
    manager.write(Write::RemoveService { id }).await.unwrap();
    disk.free();
    let after = loop {
        match manager
            .write(Write::CreateService {
                spec: spec("after", 1),
            })
            .await
        {
            Ok(_) => break "after".to_owned(),
            Err(err) => assert!(
                err.message.contains("space") || err.class == Class::Unavailable,
                "{err}"
            ),
        }
    };
    acknowledged.push(after);
    manager.shutdown().await;
    let manager = restart(&disk.root()).await;
    let store = manager.store();
    assert!(
        acknowledged
            .iter()
            .all(|name| store.service_by_name(name).is_some())
    );
    manager.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn init_on_a_full_disk_leaves_nothing() {
    require!(Root);
    let disk = Disk::mount(4);
    std::fs::create_dir(disk.root()).unwrap();
    disk.fill();
    let init = InitSpec {
        spec: ClusterSpec::default(),
        availability: Availability::Active,
    };
    let refused = Manager::bootstrap(config(&disk.root()), init)
        .await
        .err()
        .unwrap();
    assert_eq!(refused.class, Class::Unavailable);
    assert!(
        refused.message.to_lowercase().contains("no space left"),
        "{refused}"
    );
    assert_eq!(std::fs::read_dir(disk.root()).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn manager_recovers_from_write_errors_without_restart() {
    require!(Root);
    let disk = Disk::mount(16);
    let manager = init(&disk.root()).await;
    let id = create(&manager, "before", 3).await;
    // The reserve is used up too: writing the log fails, and Raft stops.
    std::fs::remove_file(disk.root().join("raft/reserve")).unwrap();
    disk.fill();
    let mut acknowledged = 0;
    let failed = loop {
        match manager
            .write(Write::CreateService {
                spec: spec(&format!("s{acknowledged}"), 500),
            })
            .await
        {
            Ok(_) => acknowledged += 1,
            Err(err) => break err,
        }
    };
    assert_eq!(failed.class, Class::Unavailable);
    assert!(
        failed.message.to_lowercase().contains("no space left"),
        "{failed}"
    );
    assert!(
        manager.read().await.unwrap().service(&id).is_some(),
        "reads go on"
    );
    disk.free();
    while manager
        .write(Write::CreateService {
            spec: spec("after", 1),
        })
        .await
        .is_err()
    {}
    let store = manager.read().await.unwrap();
    assert!((0..acknowledged).all(|n| store.service_by_name(&format!("s{n}")).is_some()));
    manager.shutdown().await;
    let manager = restart(&disk.root()).await;
    assert!(
        manager.store().service_by_name("after").is_some()
            && manager.store().service(&id).is_some()
    );
    manager.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn manager_starting_on_a_full_disk_waits() {
    require!(Root);
    let disk = Disk::mount(16);
    let manager = init(&disk.root()).await;
    let id = create(&manager, "before", 3).await;
    manager.shutdown().await;
    std::fs::remove_file(disk.root().join("raft/reserve")).unwrap();
    disk.fill();
    let manager = restart(&disk.root()).await;
    let refused = manager
        .write(Write::CreateService {
            spec: spec("refused", 1),
        })
        .await
        .unwrap_err();
    assert_eq!(refused.class, Class::Unavailable);
    disk.free();
    while manager
        .write(Write::CreateService {
            spec: spec("after", 1),
        })
        .await
        .is_err()
    {}
    let store = manager.read().await.unwrap();
    assert!(store.service(&id).is_some() && store.service_by_name("after").is_some());
    manager.shutdown().await;
}
