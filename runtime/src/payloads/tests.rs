//! Tests of tasks' files in a real tmpfs, and payloads for tests of other modules.

use super::*;
use crate::process_spec;
use std::os::unix::fs::MetadataExt;
use wsw_api::PayloadId;
use wsw_api::payload::{AssignedPayload, DEFAULT_MODE, PayloadData, PayloadFile, PayloadKind};
use wsw_api::spec::ContainerSpec;

/// Reference to a secret with this target, which is also its name.
pub(crate) fn secret(target: &str) -> PayloadRef {
    reference(PayloadKind::Secret, target)
}

/// Reference to a config with this target, which is also its name.
pub(crate) fn config(target: &str) -> PayloadRef {
    reference(PayloadKind::Config, target)
}

fn reference(kind: PayloadKind, target: &str) -> PayloadRef {
    let mut id = [kind as u8; 16];
    id.iter_mut()
        .zip(target.bytes())
        .for_each(|(id, byte)| *id ^= byte);
    let file = PayloadFile {
        target: target.into(),
        uid: "0".into(),
        gid: "0".into(),
        mode: DEFAULT_MODE,
    };
    PayloadRef {
        kind,
        id: PayloadId::from_bytes(id),
        name: target.into(),
        file,
    }
}

/// Request of a task with these payloads. Those that contain `{{` are templates.
pub(crate) fn request(container: ContainerSpec, payloads: &[(PayloadRef, &[u8])]) -> TaskRequest {
    let assigned = |(reference, data): &(PayloadRef, &[u8])| AssignedPayload {
        id: reference.id,
        kind: reference.kind,
        name: reference.name.clone(),
        data: PayloadData::new(data.to_vec()),
        templated: data.windows(2).any(|two| two == b"{{"),
    };
    let references = payloads.iter().map(|(reference, _)| reference.clone());
    let container = ContainerSpec {
        payloads: references.collect(),
        ..container
    };
    TaskRequest {
        payloads: payloads.iter().map(assigned).map(Arc::new).collect(),
        ..process_spec::tests::request(container)
    }
}

/// Exec root in memory.
pub(crate) fn exec_root() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").unwrap()
}

/// Makes the test's own user the owner, because only root can give files away.
fn owned(mut reference: PayloadRef, mode: u32) -> PayloadRef {
    reference.file.uid = rustix::process::geteuid().to_string();
    reference.file.gid = rustix::process::getegid().to_string();
    reference.file.mode = mode;
    reference
}

#[test]
fn files_have_content_owner_and_mode() {
    let dir = exec_root();
    let payloads = Payloads::new(dir.path());
    let mut given = owned(secret("key"), 0o400);
    if rustix::process::geteuid().is_root() {
        (given.file.uid, given.file.gid) = ("1234".into(), "1235".into());
    }
    let configs = [
        owned(config("/etc/app/a"), 0o644),
        owned(config("/etc/app/b"), 0o755),
    ];
    let request = request(
        ContainerSpec::default(),
        &[
            (given.clone(), b"\xff\0{"),
            (configs[0].clone(), b"{{.Service.Name}} {{secret \"key\"}}"),
            (configs[1].clone(), b""),
        ],
    );
    let directories = payloads.write(&request, Readers::OfSpec).unwrap();
    let targets = directories
        .iter()
        .map(|directory| directory.target.to_str().unwrap());
    assert_eq!(targets.collect::<Vec<_>>(), ["/etc/app", "/run/secrets"]);
    let files = directories
        .iter()
        .flat_map(|directory| &directory.files)
        .map(|(target, source)| {
            assert_eq!(target.file_name(), source.file_name());
            let status = fs::metadata(source).unwrap();
            let owner = (status.uid().to_string(), status.gid().to_string());
            (fs::read(source).unwrap(), owner, status.mode() & 0o7777)
        });
    let owner = |reference: &PayloadRef| (reference.file.uid.clone(), reference.file.gid.clone());
    assert_eq!(
        files.collect::<Vec<_>>(),
        [
            (b"web \xff\0{".to_vec(), owner(&configs[0]), 0o644),
            (Vec::new(), owner(&configs[1]), 0o755),
            (b"\xff\0{".to_vec(), owner(&given), 0o400),
        ]
    );
}

#[test]
fn rejected_payloads_leave_no_files() {
    let dir = exec_root();
    let payloads = Payloads::new(dir.path());
    let first = owned(secret("/a"), 0o400);
    for (content, error) in [
        (
            &b"hidden {{.Nope}}"[..],
            "config /b: line 1: {{.Nope}} is no field of a task",
        ),
        (
            b"hidden\n{{secret \"none\"}}",
            "config /b: line 2: the task has no secret \"none\"",
        ),
    ] {
        let request = request(
            ContainerSpec::default(),
            &[
                (first.clone(), b"hidden"),
                (owned(config("/b"), 0o400), content),
            ],
        );
        let refused = payloads.write(&request, Readers::OfSpec).unwrap_err();
        assert_eq!(refused, Error::Invalid(error.into()));
        assert!(!payloads.has(request.task));
    }
    let mut missing = request(ContainerSpec::default(), &[(first, b"hidden")]);
    missing.payloads.clear();
    let error = payloads.write(&missing, Readers::OfSpec).unwrap_err();
    assert!(error.is_temporary(), "{error}");
    assert_eq!(error.to_string(), "secret /a is not on this node yet");
}

#[tokio::test]
async fn files_stay_until_their_task_is_removed() {
    let dir = exec_root();
    let payloads = Payloads::new(dir.path());
    let of = |number: u8, content: &[u8]| TaskRequest {
        task: TaskId::from_bytes([number; 16]),
        ..request(ContainerSpec::default(), &[(secret("key"), content)])
    };
    let (one, two) = (of(1, b"one"), of(2, b"two"));
    for request in [&one, &two, &of(1, b"new")] {
        payloads.write(request, Readers::Shim(None)).unwrap();
    }
    // The next daemon process.
    let payloads = Payloads::new(dir.path());
    payloads.sweep(BTreeSet::from([one.task])).await;
    assert!(payloads.has(one.task) && !payloads.has(two.task));
    let file = payloads.directory(one.task).join("0/key");
    assert_eq!(fs::read(&file).unwrap(), b"new");
    assert_eq!(fs::metadata(&file).unwrap().mode() & 0o7777, 0o400);
    payloads.close();
    assert!(payloads.has(one.task));
    payloads.remove(one.task).unwrap();
    payloads.remove(one.task).unwrap();
    payloads.close();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn sweep_ignores_directories_of_other_users() {
    let dir = exec_root();
    let payloads = Payloads::new(dir.path());
    let target = dir.path().join("target");
    fs::create_dir_all(target.join("kept")).unwrap();
    std::os::unix::fs::symlink(&target, &payloads.memory).unwrap();
    payloads.sweep(BTreeSet::new()).await;
    assert!(target.join("kept").is_dir());
}
