//! Compiler process and cache, with a shell script in place of the compiler.

use super::*;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use wsw_api::code::CodeTarget;

fn engine(key: &str) -> Engine {
    Engine {
        key: key.into(),
        target: CodeTarget {
            triple: "x86_64".into(),
            features: vec!["has_avx".into()],
        },
        compiles: true,
    }
}

fn request(triple: &str, key: &str) -> CodeRequest {
    CodeRequest {
        module: "sha256:ab".into(),
        target: CodeTarget {
            triple: triple.into(),
            features: Vec::new(),
        },
        engine: key.into(),
    }
}

/// Compiler that is a shell script; `$3` is the memory limit.
fn fixture(script: &str) -> (tempfile::TempDir, Compiler, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("fake");
    fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    let module = dir.path().join("m.wasm");
    fs::write(&module, b"\0asm").unwrap();
    let compiler = Compiler::open(
        Arc::new(Binary::script(&path)),
        None,
        dir.path().join("compiled"),
        engine("engine-1"),
        &BTreeSet::new(),
    )
    .unwrap();
    (dir, compiler, module)
}

#[tokio::test]
async fn caches_code_per_engine() {
    let (dir, compiler, module) = fixture(
        r#"test "$1 $2 $3" = "wasm-compile --memory 2147483648" || exit 9; test -z "$HOME" || exit 8; cat; echo '{"ok":{"kind":"command"}}' >&2"#,
    );
    assert_eq!(
        compiler
            .compile("sha256:ab", &module, Tier::Optimized)
            .await,
        Ok(Kind::Command.into())
    );
    let artifact = compiler.artifact("sha256:ab");
    assert_eq!(fs::read(&artifact).unwrap(), b"\0asm");
    assert_eq!(
        fs::metadata(&artifact).unwrap().permissions().mode() & 0o777,
        0o444
    );
    let other = Compiler::open(
        compiler.binary.clone(),
        None,
        dir.path().join("compiled"),
        engine("engine-2"),
        &BTreeSet::new(),
    )
    .unwrap();
    assert!(!artifact.exists());
    assert_ne!(other.artifact("sha256:ab"), artifact);
}

#[tokio::test]
async fn removes_checksums_without_code() {
    let (dir, old, module) = fixture(r#"cat; echo '{"ok":{"kind":"http"}}' >&2"#);
    old.compile("sha256:ab", &module, Tier::Optimized)
        .await
        .unwrap();
    std::fs::remove_file(old.artifact("sha256:ab")).unwrap();
    let cache = dir.path().join("compiled");
    let count = || std::fs::read_dir(&cache).unwrap().count();
    assert_eq!(count(), 1);
    let (same, running) = (engine("engine-1"), BTreeSet::new());
    Compiler::open(old.binary, None, cache.clone(), same, &running).unwrap();
    assert_eq!(count(), 0);
}

#[tokio::test]
async fn keeps_code_of_running_shims_after_an_update() {
    let (dir, old, module) = fixture(r#"cat; echo '{"ok":{"kind":"http"}}' >&2"#);
    old.compile("sha256:ab", &module, Tier::Optimized)
        .await
        .unwrap();
    let loaded = old.artifact("sha256:ab");
    let update = |running: &[&str]| {
        let directory = dir.path().join("compiled");
        let running = running.iter().map(|&key| key.to_owned()).collect();
        Compiler::open(
            old.binary.clone(),
            None,
            directory,
            engine("engine-2"),
            &running,
        )
        .unwrap()
    };
    let new = update(&["engine-1"]);
    assert!(loaded.exists());
    assert_ne!(new.artifact("sha256:ab"), loaded, "new tasks use new code");
    assert_eq!(new.kept().len(), 1, "it counts towards the cache's limit");
    update(&["engine-3"]);
    assert!(!loaded.exists());
}

#[tokio::test]
async fn failed_compilation_reports_the_compilers_text() {
    let (dir, compiler, module) = fixture(
        r#"echo noise >&2; echo '{"err":{"message":"import wasi:nn is not served"}}' >&2; exit 1"#,
    );
    assert_eq!(
        compiler
            .compile("sha256:ab", &module, Tier::Optimized)
            .await,
        Err(Error::Invalid("import wasi:nn is not served".into()))
    );
    assert_eq!(
        fs::read_dir(dir.path().join("compiled")).unwrap().count(),
        0
    );
}

#[test]
fn shortens_long_reasons() {
    let message = "é".repeat(MAX_REASON);
    let line = serde_json::to_vec(&CompileReport::Err { message }).unwrap();
    let Err(Error::Invalid(why)) = report(ExitStatus::default(), &line) else {
        panic!("another result");
    };
    assert_eq!(why, "é".repeat(MAX_REASON / 2));
}

#[tokio::test]
async fn reports_the_status_of_a_killed_compiler() {
    let (_dir, compiler, module) = fixture("kill -9 $$");
    let error = compiler
        .compile("sha256:ab", &module, Tier::Optimized)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("signal: 9"), "{error}");
}

#[tokio::test]
async fn compiles_for_other_engines() {
    let (dir, compiler, module) = fixture(
        r#"test "$4 $5 $6 $7" = "--target pulley32 --engine k" || exit 9; echo code; echo '{"ok":{"kind":"http"}}' >&2"#,
    );
    let asked = request("pulley32", "k");
    assert_eq!(compiler.compile_for(&asked, &module).await, Ok(Kind::Http));
    let path = compiler.artifact_for(&asked);
    assert_eq!(fs::read(&path).unwrap(), b"code\n");
    assert!(!compiler.artifact("sha256:ab").exists());
    for other in [request("pulley32", "l"), request("s390x", "k")] {
        assert_ne!(compiler.artifact_for(&other), path, "{other:?}");
    }
    let own = CodeRequest {
        module: "sha256:ab".into(),
        target: compiler.engine.target.clone(),
        engine: compiler.engine.key.clone(),
    };
    assert_eq!(
        compiler.artifact_for(&own),
        compiler.artifact("sha256:ab"),
        "a node of the same kind gets this node's own code"
    );

    let open = |key: &str| {
        let directory = dir.path().join("compiled");
        let binary = compiler.binary.clone();
        Compiler::open(binary, None, directory, engine(key), &BTreeSet::new()).unwrap()
    };
    let again = open("engine-1");
    assert!(path.exists(), "the same version uses it after a restart");
    fs::write(again.artifact("sha256:ab"), "own").unwrap();
    let kept = again.kept();
    assert_eq!(
        (kept.len(), kept[0].module.as_str(), kept[0].size),
        (1, "sha256:ab", 8)
    );
    again.forget("sha256:ab");
    assert_eq!(again.kept(), []);
    fs::write(&path, "old").unwrap();
    open("engine-2");
    assert!(!path.exists(), "another version makes it again");
}

#[tokio::test]
async fn distinguishes_refused_modules_from_unknown_engines() {
    // The probe is larger than the module of these tests, which is the refused one.
    let (_dir, compiler, module) = fixture(
        r#"size=$(wc -c); if test "$5" = pulley32 && test "$size" -gt 4; then echo '{"ok":{"kind":"command"}}' >&2; exit; fi
        echo '{"err":{"message":"refused"}}' >&2; exit 1"#,
    );
    assert_eq!(
        compiler
            .compile_for(&request("pulley32", "k"), &module)
            .await,
        Err(Error::Invalid("refused".into()))
    );
    assert_eq!(
        compiler.compile_for(&request("mips", "k"), &module).await,
        Err(Error::Unsupported("refused".into()))
    );
    for wrong in [
        request("--memory", "k"),
        request("", "k"),
        request("a\nb", "k"),
    ] {
        let refused = compiler.compile_for(&wrong, &module).await;
        assert!(
            matches!(&refused, Err(Error::Unsupported(why)) if why.contains("no valid engine")),
            "{wrong:?}: {refused:?}"
        );
    }
    let _slots = compiler.slots.acquire_many(AT_ONCE as u32).await.unwrap();
    let busy = compiler
        .compile_for(&request("pulley32", "k"), &module)
        .await;
    assert!(matches!(busy, Err(Error::Waiting(_))), "{busy:?}");
}

#[tokio::test]
async fn describes_a_module_without_code() {
    let (dir, compiler, module) = fixture(
        r#"test "$4 $5" = "--describe true" || exit 9; echo '{"ok":{"kind":"module"}}' >&2"#,
    );
    assert_eq!(compiler.describe(&module).await, Ok(Kind::Module.into()));
    assert_eq!(
        fs::read_dir(dir.path().join("compiled")).unwrap().count(),
        0
    );
}
