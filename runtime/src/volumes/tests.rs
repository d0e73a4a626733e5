//! Tests of the volume store: creation, use by tasks, removal.

use super::*;
use wsw_api::TaskId;
use wsw_api::volume::ANONYMOUS;

fn new(name: &str) -> NewVolume {
    NewVolume {
        name: name.into(),
        ..NewVolume::default()
    }
}

fn opened(dir: &Path) -> Volumes {
    Volumes::open(dir.join("volumes"), 0o711).unwrap()
}

#[tokio::test]
async fn creates_reopens_and_removes_volumes() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = opened(dir.path());
    let labels = BTreeMap::from([("a".to_owned(), "1".to_owned())]);
    let made = volumes
        .create(NewVolume {
            labels: labels.clone(),
            ..new("one")
        })
        .await
        .unwrap();
    assert!(made.mountpoint.ends_with("volumes/one/_data") && made.mountpoint.is_dir());
    std::fs::write(made.mountpoint.join("f"), vec![1; 10_000]).unwrap();
    assert!(volumes.size("one").await.unwrap() >= 10_000);
    assert_eq!(
        volumes.create(new("one")).await.unwrap(),
        made,
        "it is there already"
    );
    let unnamed = volumes.create(new("")).await.unwrap();
    assert!(unnamed.name.len() == 64 && unnamed.labels.contains_key(ANONYMOUS));
    // An interrupted creation and an interrupted removal.
    std::fs::create_dir_all(dir.path().join("volumes/.new-x/_data")).unwrap();
    std::fs::create_dir_all(dir.path().join("volumes/.gone-y/_data/sub")).unwrap();
    let again = opened(dir.path());
    let names: Vec<String> = again.list().into_iter().map(|volume| volume.name).collect();
    assert!(
        names.len() == 2 && names.contains(&"one".to_owned()),
        "{names:?}"
    );
    assert_eq!(
        std::fs::read_dir(dir.path().join("volumes"))
            .unwrap()
            .count(),
        2,
        "nothing is left over"
    );
    assert_eq!(
        again
            .list()
            .into_iter()
            .find(|volume| volume.name == "one")
            .unwrap()
            .labels,
        labels
    );
    again.remove("one", false).await.unwrap();
    assert!(!made.mountpoint.exists());
    assert_eq!(
        again.remove("one", false).await.unwrap_err().to_string(),
        "get one: no such volume"
    );
    again.remove("one", true).await.unwrap();
}

#[tokio::test]
async fn reports_every_change_once_and_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = opened(dir.path());
    let (sender, reported) = std::sync::mpsc::channel();
    volumes.watch(Arc::new(move |name, _, change| {
        sender.send(format!("{name} {change:?}")).unwrap()
    }));
    let (task, adopted) = (TaskId::from_bytes([1; 16]), TaskId::from_bytes([2; 16]));
    for target in ["/x", "/y", "/x"] {
        volumes.take(task, (target, true), new("vol")).unwrap();
    }
    volumes.begin(task);
    volumes.adopt(adopted, &["vol".into()]);
    // The unmount is reported once, and not again when the task is removed.
    volumes.end(task);
    assert_eq!(volumes.list()[0].users, [task, adopted]);
    volumes.release(task).unwrap();
    volumes.release(adopted).unwrap();
    for task in [task, adopted] {
        volumes.forget(task, false).unwrap();
    }
    volumes.remove("vol", false).await.unwrap();
    volumes.remove("vol", true).await.unwrap();
    let words: Vec<String> = reported
        .try_iter()
        .map(|line: String| line.split(' ').nth(1).unwrap_or_default().to_owned())
        .collect();
    assert_eq!(
        words,
        [
            "Created",
            "Mounted",
            "Mounted",
            "Unmounted",
            "Unmounted",
            "Unmounted",
            "Removed"
        ]
    );
}

#[tokio::test]
async fn refuses_to_remove_volumes_in_use() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = opened(dir.path());
    let (a, b) = (TaskId::from_bytes([1; 16]), TaskId::from_bytes([2; 16]));
    volumes.take(a, ("/x", false), new("vol")).unwrap();
    volumes.adopt(b, &["vol".into(), "unknown".into()]);
    assert_eq!(volumes.list()[0].users, [a, b]);
    let error = volumes.remove("vol", true).await.unwrap_err();
    assert_eq!(
        error,
        Error::VolumeInUse {
            name: "vol".into(),
            users: vec![a, b]
        }
    );
    assert_eq!(
        (
            volumes.used_by(b),
            volumes.used_by(TaskId::from_bytes([3; 16]))
        ),
        (vec!["vol".to_owned()], Vec::new())
    );
    volumes.release(a).unwrap();
    assert_eq!(
        (volumes.used_by(a), &volumes.list()[0].users),
        (Vec::new(), &vec![a, b]),
        "an ended container has it still"
    );
    volumes.forget(a, false).unwrap();
    assert_eq!(volumes.list()[0].users, [b]);
    // Removed before it has exited.
    volumes.forget(b, false).unwrap();
    assert_eq!(volumes.list()[0].users, [b]);
    volumes.release(b).unwrap();
    assert_eq!(volumes.list()[0].users, []);
    volumes.remove("vol", false).await.unwrap();
}

#[tokio::test]
async fn exited_containers_keep_volumes_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (a, b) = (TaskId::from_bytes([1; 16]), TaskId::from_bytes([2; 16]));
    let volumes = opened(dir.path());
    for task in [a, b] {
        volumes.take(task, ("/x", false), new("vol")).unwrap();
        volumes.take(task, ("/y", false), new("")).unwrap();
    }
    drop(volumes);
    let volumes = opened(dir.path());
    volumes.keep(&BTreeMap::from([(
        a,
        ["vol".to_owned(), "unknown".to_owned()].into(),
    )]));
    let users = |name: &str| {
        volumes
            .list()
            .into_iter()
            .find(|volume| volume.name == name)
            .unwrap()
            .users
    };
    assert_eq!(
        (
            users("vol"),
            users(&own_name(a, "/y")),
            users(&own_name(b, "/y"))
        ),
        (vec![a], vec![a], Vec::new())
    );
    assert!(volumes.remove("vol", true).await.is_err());
    volumes.forget(a, true).unwrap();
    let left = volumes
        .list()
        .into_iter()
        .map(|volume| volume.name)
        .collect::<BTreeSet<_>>();
    assert_eq!(left, BTreeSet::from(["vol".to_owned(), own_name(b, "/y")]));
}

#[test]
fn a_link_in_place_of_the_files_is_not_mounted() {
    let directory = tempfile::tempdir().unwrap();
    let volumes = opened(directory.path());
    let take = || volumes.take(TaskId::from_bytes([1; 16]), ("/data", false), new("data"));
    let data = take().unwrap().0.mountpoint;
    std::fs::remove_dir(&data).unwrap();
    std::os::unix::fs::symlink(directory.path(), data).unwrap();
    assert!(take().unwrap_err().to_string().contains("symbolic link"));
}

#[test]
fn removes_unnamed_volumes_with_their_task() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = opened(dir.path());
    let task = TaskId::from_bytes([1; 16]);
    let (first, _) = volumes.take(task, ("/x", false), new("")).unwrap();
    let (second, _) = volumes.take(task, ("/y", false), new("")).unwrap();
    assert_eq!(
        volumes.take(task, ("/x", false), new("")).unwrap().0.name,
        first.name,
        "a step that is done again"
    );
    assert!(first.name != second.name && first.name.len() == 64);
    std::fs::write(first.mountpoint.join("f"), "x").unwrap();
    volumes.release(task).unwrap();
    assert!(
        first.mountpoint.join("f").exists(),
        "the ended container has it"
    );
    volumes.forget(task, true).unwrap();
    assert_eq!(volumes.list(), []);
    assert!(!first.mountpoint.exists());
}

#[tokio::test]
async fn refuses_invalid_volumes_by_name() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = opened(dir.path());
    let option = |key: &str, value: &str| NewVolume {
        options: BTreeMap::from([(key.to_owned(), value.to_owned())]),
        ..new("vol")
    };
    for (wanted, expected) in [
        (
            new("a/b"),
            "create a/b: \"a/b\" includes invalid characters for a local volume name",
        ),
        (new("x"), "create x: volume name is too short"),
        (new(".."), "includes invalid characters"),
        (
            NewVolume {
                driver: "nfs".into(),
                ..new("vol")
            },
            "create vol: error looking up volume plugin nfs: plugin \"nfs\" not found",
        ),
        (
            option("colour", "red"),
            "create vol: invalid option: \"colour\"",
        ),
        (
            option("type", "nfs"),
            "create vol: missing required option: \"device\"",
        ),
    ] {
        let error = volumes.create(wanted).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(volumes.list(), []);
    assert_eq!(
        std::fs::read_dir(dir.path().join("volumes"))
            .unwrap()
            .count(),
        0
    );
}

#[tokio::test]
async fn shared_volume_outlives_its_first_container() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = opened(dir.path());
    let (first, second) = (TaskId::from_bytes([1; 16]), TaskId::from_bytes([2; 16]));
    let (shared, _) = volumes.take(first, ("/a", false), new("")).unwrap();
    let (own, _) = volumes.take(first, ("/b", false), new("")).unwrap();
    volumes
        .take(second, ("/a", false), new(&shared.name))
        .unwrap();
    volumes.release(first).unwrap();
    volumes.forget(first, true).unwrap();
    assert!(volumes.get(&shared.name).is_some());
    assert!(volumes.get(&own.name).is_none());
}

#[test]
fn readers_do_not_wait_for_all_new_volumes() {
    const COUNT: usize = 40;
    let dir = tempfile::tempdir().unwrap();
    let volumes = &opened(dir.path());
    let (sender, created) = std::sync::mpsc::channel();
    // Stands in for a slow disk, since it is called with the state locked.
    volumes.watch(Arc::new(move |_, _, _| {
        std::thread::sleep(Duration::from_millis(100));
        sender.send(()).unwrap();
    }));
    std::thread::scope(|scope| {
        for number in 0..COUNT {
            scope.spawn(move || volumes.make(new(&format!("v{number}")), None).unwrap());
        }
        let before = created.iter().take(3).count() + created.try_iter().count();
        let awaited = volumes.list().len() - before;
        assert!(awaited < COUNT / 2, "waited for {awaited} volumes");
    });
    assert_eq!(volumes.list().len(), COUNT);
}

#[test]
fn a_password_from_a_secret_reaches_the_mount_and_not_the_disk() {
    let directory = tempfile::tempdir().unwrap();
    let volumes = opened(directory.path());
    let options = [
        ("type", "cifs"),
        ("device", "//nas/a"),
        ("o", "password=secret:nas"),
    ];
    let share = NewVolume {
        options: options
            .map(|(name, value)| (name.into(), value.into()))
            .into(),
        ..new("share")
    };
    let secrets = |name: &str| Ok(format!("word-of-{name}"));
    let taken = volumes.take_with(Default::default(), ("/x", false), share, &secrets);
    let (volume, Kind::External(mounted)) = taken.unwrap() else {
        panic!("it is on a server");
    };
    assert_eq!(mounted.data, ["password=word-of-nas"]);
    let stored = std::fs::read_to_string(volume.mountpoint.with_file_name("volume.json")).unwrap();
    assert!(
        stored.contains("secret:nas") && !stored.contains("word-of"),
        "{stored}"
    );
}
