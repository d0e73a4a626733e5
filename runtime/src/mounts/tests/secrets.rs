//! Tests of secrets and configs in mounted directories.

use super::*;

/// Request of a task with a secret and a config.
fn with_payloads(mounts: Vec<Mount>) -> TaskRequest {
    let container = ContainerSpec {
        mounts,
        ..ContainerSpec::default()
    };
    let given = [
        (payloads::secret("key"), &b"hidden"[..]),
        (payloads::config("/etc/app/conf"), b"x"),
    ];
    payloads::request(container, &given)
}

/// Number of tasks with files in memory.
fn stored(fixture: &Fixture) -> usize {
    fs::read_dir(fixture.exec_root.path().join("payloads"))
        .unwrap()
        .count()
}

#[tokio::test]
async fn only_shims_can_read_secrets() {
    require!(Root);
    let fixture = Fixture::new(Some(SHIM));
    let ready = fixture.provided(with_payloads(Vec::new())).await.unwrap();
    let directories = ready
        .iter()
        .map(|ready| (ready.target.as_str(), ready.read_only));
    assert_eq!(
        directories.collect::<Vec<_>>(),
        [("/etc/app", true), ("/run/secrets", true)]
    );
    let at = ready[1].source.display();
    assert!(as_shim(&format!("test $(cat {at}/key) = hidden")));
    assert!(!as_shim(&format!("echo x > {at}/key")) && !as_shim(&format!("echo x > {at}/new")));
    let other_user = User {
        uid: SHIM.uid + 1,
        gid: SHIM.gid + 1,
    };
    assert!(!as_user(other_user, &format!("cat {at}/key")));
    assert_eq!(
        fs::write(ready[1].source.join("key"), "x")
            .unwrap_err()
            .kind(),
        std::io::ErrorKind::ReadOnlyFilesystem
    );
    fixture
        .mounts
        .release(task(), fixture.bundle())
        .await
        .unwrap();
    assert_eq!(
        kernel::mounted_below(fixture.dir.path()),
        Vec::<PathBuf>::new()
    );
    assert_eq!(stored(&fixture), 0);
}

#[tokio::test]
async fn opens_secrets_in_place_without_root() {
    let fixture = Fixture::new(None);
    let ready = fixture.provided(with_payloads(Vec::new())).await.unwrap();
    assert!(ready.iter().all(|ready| ready.read_only));
    let secrets = &ready[1];
    assert!(secrets.source.starts_with(fixture.exec_root.path()));
    assert_eq!(fs::read(secrets.source.join("key")).unwrap(), b"hidden");
    fixture
        .mounts
        .release(task(), fixture.bundle())
        .await
        .unwrap();
    assert_eq!(stored(&fixture), 0);
}

#[tokio::test]
async fn secrets_and_mounts_need_separate_directories() {
    let fixture = Fixture::new(None);
    let source = fixture.directory("src", 0o755);
    let error = fixture
        .provided(with_payloads(vec![bind(&source, "/run/secrets/")]))
        .await
        .unwrap_err();
    assert!(
        error
            .to_string()
            .contains("in /run/secrets/, which is a mount"),
        "{error}"
    );
    assert_eq!(stored(&fixture), 0);
}
