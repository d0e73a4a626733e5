//! Versions of a project, and what they do to a volume.

use super::*;
use std::os::unix::fs::symlink;
use wsw_api::volume::NewVolume;

struct Shop(tempfile::TempDir, Volumes);

impl Shop {
    fn new() -> Self {
        let top = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(top.path().join("volumes"), 0o700).unwrap();
        let new = NewVolume {
            name: "conf".into(),
            ..NewVolume::default()
        };
        volumes.make(new, None).unwrap();
        Self(top, volumes)
    }

    /// Starts a service with a version whose files have its name as their content.
    fn start(&self, service: &str, image: &str, names: &[&str]) -> io::Result<()> {
        let layer = self.0.path().join(image);
        for path in names.iter().map(|it| layer.join(IN_IMAGE).join(it)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, image).unwrap();
        }
        self.1.follow_project(&ProjectFiles {
            volume: "conf".into(),
            service: service.into(),
            service_id: Default::default(),
            restarts: 0,
            image: image.into(),
            layer,
            is_tracked: !image.starts_with("local"),
            layer_of_copy: images_of(&self.path(""))
                .pop()
                .map(|it| self.0.path().join(it)),
        })
    }

    /// Compares the volume with a version that [`Self::start`] has seen.
    fn compare(&self, image: &str, accepts: bool) -> Merge {
        let (_, new) = read_layer(&self.0.path().join(image), true).unwrap();
        self.1.compare_with_project("conf", new, accepts).unwrap()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.1.data("conf").join(name)
    }

    fn show(&self) -> String {
        let all = listed::list(&self.path(""), 9, &|_| false)
            .unwrap()
            .unwrap();
        let show = |it: &Listed| format!("{}={}", it.name, fs::read_to_string(&it.path).unwrap());
        Vec::from_iter(all.iter().map(show)).join(" ")
    }
}

#[test]
fn files_follow_a_release_and_its_rollback_beside_those_of_tasks() {
    let shop = Shop::new();
    for service in ["web", "cron"] {
        shop.start(service, "1", &["a", "old/b"]).unwrap();
    }
    fs::write(shop.path("rows"), "own").unwrap();
    let mounted = File::open(shop.path("a")).unwrap();

    shop.start("web", "2", &["a", "new/c"]).unwrap();
    shop.start("cron", "1", &[]).unwrap();
    assert_eq!(shop.show(), "a=2 new/c=2 rows=own");
    assert_eq!(io::read_to_string(mounted).unwrap(), "2");
    assert!(!shop.path("old").exists());

    fs::write(shop.path("a"), "own").unwrap();
    let refusal = shop.start("web", "3", &["a", "d"]).unwrap_err();
    assert!(refusal.to_string().ends_with("changed a"), "{refusal}");
    shop.start("web", "1", &[]).unwrap();
    assert_eq!(shop.show(), "a=own old/b=1 rows=own");
    let next = shop.compare("1", false);
    assert_eq!([next.left, next.conflicts], [["a"], ["a"]]);
}

/// Returns a volume whose task has changed `a`, and whose second version was forced.
fn forced() -> Shop {
    let shop = Shop::new();
    shop.start("web", "1", &["a", "b"]).unwrap();
    fs::write(shop.path("a"), "own").unwrap();
    assert!(shop.start("web", "2", &["a", "b"]).is_err());
    shop.compare("2", true);
    shop.start("web", "2", &[]).unwrap();
    assert_eq!(shop.show(), "a=own b=1");
    shop
}

#[test]
fn skipped_changes_arrive_when_their_conflict_is_gone() {
    let shop = forced();
    assert_eq!(shop.compare("2", false).skipped, ["b"]);
    fs::write(shop.path("a"), "2").unwrap();
    shop.start("web", "2", &[]).unwrap();
    assert_eq!(shop.show(), "a=2 b=2");
}

#[test]
fn skipped_changes_stay_skipped_through_rollbacks_and_copies() {
    let shop = forced();
    shop.start("web", "1", &[]).unwrap();
    assert_eq!(shop.compare("1", false), Merge::default());
    assert_eq!(shop.compare("2", false).conflicts, ["a"]);

    let shop = forced();
    assert!(shop.start("web", "3", &["a", "b"]).is_err());
    shop.compare("3", true);
    shop.start("web", "3", &[]).unwrap();
    shop.start("web", "2", &[]).unwrap();
    assert_eq!(shop.show(), "a=own b=1");

    let shop = forced();
    fs::remove_file(shop.path("..").join(RECORD)).unwrap();
    for service in ["web", "cron"] {
        shop.start(service, "2", &[]).unwrap();
    }
    let next = shop.compare("2", false);
    assert_eq!([next.conflicts, next.written], [["a"], ["b"]]);
}

#[test]
fn a_copy_of_the_volume_follows_from_its_own_version() {
    let shop = Shop::new();
    let copy = || fs::remove_file(shop.path("..").join(RECORD)).unwrap();
    shop.start("web", "1", &["a", "b", "gone"]).unwrap();
    fs::remove_file(shop.path("gone")).unwrap();
    copy();
    shop.start("web", "1", &[]).unwrap();
    assert!(shop.compare("1", false).conflicts.is_empty());

    copy();
    shop.start("web", "2", &["a", "c"]).unwrap();
    assert_eq!(shop.show(), "a=2 c=2");

    fs::write(shop.path("a"), "own").unwrap();
    copy();
    shop.start("web", "2", &[]).unwrap();
    shop.start("web", "1", &[]).unwrap();
    assert_eq!(shop.show(), "a=own b=1 gone=1");
}

#[test]
fn files_change_their_kind_and_mode() {
    let shop = Shop::new();
    shop.start("web", "1", &["a", "b/c", "run"]).unwrap();
    let script = shop.0.path().join("2").join(IN_IMAGE).join("run");
    fs::create_dir_all(script.parent().unwrap()).unwrap();
    fs::write(&script, "").unwrap();
    fs::set_permissions(script, fs::Permissions::from_mode(0o755)).unwrap();
    let bits = || shop.path("run").metadata().unwrap().mode() & EXECUTE;

    shop.start("web", "2", &["a/d", "b", "run"]).unwrap();
    assert_eq!((&*shop.show(), bits()), ("a/d=2 b=2 run=2", EXECUTE));
    shop.start("web", "1", &[]).unwrap();
    assert_eq!((&*shop.show(), bits()), ("a=1 b/c=1 run=1", 0));
}

#[test]
fn another_checkout_removes_no_files_that_were_not_in_git() {
    let shop = Shop::new();
    shop.start("web", "local", &["photo"]).unwrap();
    let refusal = shop.start("web", "2", &[".keep"]).unwrap_err();
    assert!(refusal.to_string().contains("such as photo"), "{refusal}");
    assert_eq!(shop.show(), "photo=local");
}

#[test]
fn an_interrupted_change_is_completed() {
    let shop = Shop::new();
    shop.start("web", "1", &["a"]).unwrap();
    let mut follower = Follower::open(&shop.1, "conf").unwrap();
    follower.record.unfinished.insert("a".into());
    follower.save().unwrap();
    drop(follower);
    fs::write(shop.path("a"), "half").unwrap();
    shop.start("web", "1", &[]).unwrap();
    assert_eq!(shop.show(), "a=1");
}

#[test]
fn no_link_of_a_task_is_followed() {
    let shop = Shop::new();
    shop.start("web", "1", &["a"]).unwrap();
    let outside = tempfile::tempdir().unwrap();
    symlink(outside.path(), shop.path("new")).unwrap();
    assert!(shop.start("web", "2", &["a", "new/c"]).is_err());
    assert!(!disk::has_files(outside.path()));
}
