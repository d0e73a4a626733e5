//! Whole builds on a node that keeps its layers as plain directories.

mod fake_host;

use super::*;
use async_trait::async_trait;
use bytes::Bytes;
use fake_host::FakeHost;
use serde_json::{Value, json};
use std::fs;
use tokio::sync::mpsc;
use wsw_api::registry::RegistryAuth;
use wsw_test_support::prerequisites::Prerequisite;

struct Person;

#[async_trait]
impl Client for Person {
    async fn secret(&self, id: &str) -> Option<Bytes> {
        (id == "token").then(|| Bytes::from_static(b"hidden"))
    }
    async fn credentials(&self, _registry: &str) -> Option<RegistryAuth> {
        None
    }
}

struct Machine {
    dir: tempfile::TempDir,
    host: Arc<FakeHost>,
    builder: Builder,
}

impl Machine {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let host = Arc::new(FakeHost::new(dir.path().join("store")));
        fs::create_dir(dir.path().join("context")).unwrap();
        let builder = Builder::open(dir.path().join("build"), host.clone())
            .await
            .unwrap();
        Self { dir, host, builder }
    }

    fn write(&self, name: &str, content: &str) {
        let path = self.dir.path().join("context").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    async fn build_with(
        &self,
        file: &str,
        options: Options,
    ) -> (Result<BuiltImage, Error>, Vec<Progress>) {
        let build = Build {
            context: self.dir.path().join("context"),
            dockerfile: file.into(),
            options,
        };
        let (sender, mut events) = mpsc::channel(1_000);
        let built = self.builder.build(build, Arc::new(Person), sender).await;
        let mut seen = Vec::new();
        while let Some(event) = events.recv().await {
            seen.push(event);
        }
        (built, seen)
    }

    async fn build(&self, file: &str) -> Value {
        let (built, _) = self.build_with(file, Options::default()).await;
        self.host.image(&built.unwrap().image)
    }

    async fn failure(&self, file: &str) -> String {
        let (built, _) = self.build_with(file, Options::default()).await;
        built.unwrap_err().to_string()
    }

    /// Steps that were found in the cache.
    async fn cached(&self, file: &str) -> Vec<bool> {
        let (built, events) = self.build_with(file, Options::default()).await;
        built.unwrap();
        let cached = events.into_iter().filter_map(|event| match event {
            Progress::Ended { cached, .. } => Some(cached),
            _ => None,
        });
        cached.collect()
    }
}

#[tokio::test]
async fn entrypoint_in_shell_form_on_alpine() {
    let machine = Machine::start().await;
    let options = Options {
        names: vec!["docker.io/eon01/infinite:latest".into()],
        labels: [("a".to_owned(), "b".to_owned())].into(),
        ..Options::default()
    };
    let file = "FROM alpine\nENTRYPOINT tail -f /dev/null\n";
    let (built, events) = machine.build_with(file, options).await;
    let built = built.unwrap();
    assert_eq!(built.names, ["docker.io/eon01/infinite:latest"]);
    let config = machine.host.image(&built.image);
    assert_eq!(
        config["config"],
        json!({
            "Entrypoint": ["/bin/sh", "-c", "tail -f /dev/null"],
            "Env": ["PATH=/bin"],
            "Labels": {"a": "b"},
        })
    );
    assert_eq!(
        events[0],
        Progress::Started {
            step: 1,
            total: 2,
            stage: String::new(),
            text: "FROM alpine".into()
        }
    );
}

#[tokio::test]
async fn concurrent_builds_make_a_common_step_once() {
    wsw_test_support::require!(Prerequisite::Root);
    let machine = Machine::start().await;
    machine.write("app", "text");
    let file = "FROM scratch\nCOPY app /\nENV A=1\n";
    let (one, other) = tokio::join!(machine.cached(file), machine.cached(file));
    for step in 1..=2 {
        assert_ne!(one[step], other[step], "{one:?} {other:?}");
    }
}

#[tokio::test]
async fn wasm_program_on_scratch() {
    wsw_test_support::require!(Prerequisite::Root);
    let machine = Machine::start().await;
    machine.write("app.wasm", "\0asm");
    let options = Options {
        platform: "wasi/wasm".into(),
        ..Options::default()
    };
    let file = "FROM scratch\nWORKDIR /x\nCOPY app.wasm /\nENTRYPOINT [\"/app.wasm\"]\n";
    let (built, _) = machine.build_with(file, options).await;
    let built = built.unwrap();
    let config = machine.host.image(&built.image);
    assert_eq!(
        (&config["os"], &config["architecture"]),
        (&json!("wasi"), &json!("wasm"))
    );
    assert_eq!(machine.host.files(&built.image), ["app.wasm"]);
}

const STAGES: &str = "FROM alpine AS build\nWORKDIR /src\nCOPY . .\nARG V=1\nRUN write out $V\n\
    FROM alpine\nCOPY --from=build /src/out /bin/\nCMD [\"out\"]\n";

#[tokio::test]
async fn second_build_gives_same_image_from_cache() {
    wsw_test_support::require!(Prerequisite::Root);
    let machine = Machine::start().await;
    machine.write("a", "1");
    let first = machine.build(STAGES).await;
    assert_eq!(first["history"].as_array().unwrap().len(), 2);
    let cached = [false, true, true, true, true, false, true, true];
    assert_eq!(machine.cached(STAGES).await, cached);
    assert_eq!(machine.build(STAGES).await, first);
    machine.write("a", "2");
    // The changed file leads to the same output, so the last stage stays in the cache.
    let cached = [false, true, false, false, false, false, true, true];
    assert_eq!(machine.cached(STAGES).await, cached);
    let changed = STAGES.replace("V=1", "V=2");
    let cached = [false, true, true, false, false, false, false, false];
    assert_eq!(machine.cached(&changed).await, cached);
}

#[tokio::test]
async fn cache_survives_restarts_until_it_is_pruned() {
    wsw_test_support::require!(Prerequisite::Root);
    let mut machine = Machine::start().await;
    machine.build(STAGES).await;
    let directory = machine.dir.path().join("build");
    machine.builder = Builder::open(directory, machine.host.clone())
        .await
        .unwrap();
    assert!(machine.cached(STAGES).await[4]);
    let all = Prune {
        all: true,
        ..Prune::default()
    };
    let gone = machine.builder.prune(all).await.unwrap();
    assert!(
        gone.iter()
            .any(|record| record.description.contains("write out"))
    );
    assert!(machine.host.kept_keys().is_empty());
    assert!(machine.builder.records().await.unwrap().is_empty());
    assert!(!machine.cached(STAGES).await[4]);
}

#[tokio::test]
async fn equal_steps_wait_for_each_other() {
    let machine = Machine::start().await;
    let (first, second) = (machine.builder.cache.begin(), machine.builder.cache.begin());
    let permit = first.lock_step("step").await;
    drop(second.lock_step("other").await);
    tokio::select! {
        biased;
        _ = second.lock_step("step") => panic!("both carry it out"),
        () = std::future::ready(()) => {}
    }
    drop(permit);
    drop(second.lock_step("step").await);
}

#[tokio::test]
async fn equal_steps_never_replace_layers_in_use() {
    let machine = Machine::start().await;
    let (first, second) = (machine.builder.cache.begin(), machine.builder.cache.begin());
    assert!(first.find("step").await.is_none());
    assert!(second.find("step").await.is_none());
    assert_eq!(first.reserve_key("step"), "step");
    assert_eq!(second.reserve_key("step"), "step-1");
    assert_eq!(first.reserve_key("step"), "step-2");
    drop(first);
    assert_eq!(second.reserve_key("step"), "step");
    drop(second);
    assert_eq!(machine.builder.cache.begin().reserve_key("step"), "step");
}

#[tokio::test]
async fn process_gets_arguments_mounts_and_secrets() {
    wsw_test_support::require!(Prerequisite::Root);
    let machine = Machine::start().await;
    machine.write("conf/x", "1");
    let file = "FROM alpine\nENV A=env B=b\nARG A=arg\nARG C=c\nWORKDIR /w\nUSER web\n\
        RUN --mount=type=secret,id=token --mount=type=secret,id=token,env=TOKEN --mount=type=cache,target=/c --mount=target=conf,source=conf show\n";
    machine.build(file).await;
    let process = machine.host.last_process();
    assert_eq!(process.env, ["A=arg", "B=b", "C=c", "PATH=/bin"]);
    let secrets: Vec<&[u8]> = process.secrets.iter().map(|line| line.reveal()).collect();
    assert_eq!(secrets, [b"TOKEN=hidden"]);
    assert_eq!(
        (process.directory.as_str(), process.user.as_str()),
        ("/w", "web")
    );
    let mounts = format!("{:?}", process.mounts);
    assert!(mounts.contains("secret at /run/secrets/token"), "{mounts}");
    assert!(mounts.contains("context/conf at /w/conf"), "{mounts}");
    for record in machine.builder.records().await.unwrap() {
        assert!(!format!("{record:?}").contains("hidden"));
    }
}

#[tokio::test]
async fn a_bound_name_that_is_not_utf8_is_copied() {
    use std::os::unix::{ffi::OsStrExt, fs::symlink};
    wsw_test_support::require!(Prerequisite::Root);
    let machine = Machine::start().await;
    let context = machine.dir.path().join("context");
    let garbled = std::ffi::OsStr::from_bytes(b"\xff");
    fs::create_dir(context.join(garbled)).unwrap();
    symlink(garbled, context.join("link")).unwrap();
    machine
        .build("FROM alpine\nRUN --mount=source=link,target=/x show\n")
        .await;

    let mounts = machine.host.last_process().mounts;
    let host::HostMount::Path { source, .. } = &mounts[0] else {
        panic!("{mounts:?}");
    };
    assert!(source.to_str().is_some() && !source.starts_with(context));
}

#[tokio::test]
async fn triggers_of_the_base_image_run_first() {
    let machine = Machine::start().await;
    let file = "FROM onbuild\nENV B=2\n";
    let config = machine.build(file).await;
    assert_eq!(config["config"]["Env"], json!(["PATH=/bin", "A=1", "B=2"]));
    assert_eq!(config["config"].get("OnBuild"), None);
}

#[tokio::test]
async fn cache_in_use_is_not_removed() {
    use std::os::unix::fs::PermissionsExt;
    let machine = Machine::start().await;
    let mode = fs::metadata(machine.dir.path().join("build")).unwrap();
    assert_eq!(mode.permissions().mode() & 0o777, 0o700, "for root alone");
    let cache = &machine.builder.cache;
    let uses = cache.begin();
    uses.add("step", "RUN x", None).await;
    drop(cache.mount("/c", language::Sharing::Shared).await.unwrap());
    drop(uses);
    let listed = cache.records().await.unwrap();
    assert_eq!(listed.len(), 2);
    // A build begins between the list and the removal.
    let uses = cache.begin();
    assert!(uses.find("step").await.is_some());
    let mount = cache.mount("/c", language::Sharing::Shared).await.unwrap();
    assert_eq!(cache.remove(listed.clone()).await.unwrap(), []);
    assert!(mount.path.exists());
    drop((uses, mount));
    assert_eq!(cache.remove(listed).await.unwrap().len(), 2);
    assert!(cache.records().await.unwrap().is_empty());
}

#[tokio::test]
async fn large_cache_mounts_are_removed() {
    let machine = Machine::start().await;
    let cache = &machine.builder.cache;
    let mount = cache.mount("/c", language::Sharing::Shared).await.unwrap();
    let (path, file) = (mount.path.clone(), fs::File::create(mount.path.join("f")));
    // It takes no space on the disk.
    file.unwrap().set_len(1 << 35).unwrap();
    cache.trim().await.unwrap();
    assert!(path.exists(), "it is in use");
    drop(mount);
    cache.trim().await.unwrap();
    assert!(!path.exists());
}

#[tokio::test]
async fn failures_say_what_docker_says() {
    wsw_test_support::require!(Prerequisite::Root);
    let machine = Machine::start().await;
    machine.write("a", "");
    for (file, expected) in [
        (
            "FROM alpine\nRUN exit 3",
            "The command '/bin/sh -c exit 3' returned a non-zero code: 3",
        ),
        (
            "FROM alpine\nCOPY x /",
            "COPY failed: file not found in build context or excluded by .dockerignore: stat x: file does not exist",
        ),
        ("FROM alpine\nCOPY --chown=nobody a /", "can't find user"),
        (
            "FROM alpine\nADD git@example.org:x.git /",
            "SSH is not supported",
        ),
        (
            "FROM alpine\nEXPOSE x",
            "dockerfile parse error on line 2: invalid containerPort: x",
        ),
        ("FROM nothing", "No such image: nothing"),
        (
            "FROM alpine\nRUN --mount=type=secret,id=x,required true",
            "secret x: not found",
        ),
    ] {
        let error = machine.failure(file).await;
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn build_ends_when_its_client_has_gone() {
    wsw_test_support::require!(Prerequisite::Root);
    let machine = Machine::start().await;
    let build = Build {
        context: machine.dir.path().join("context"),
        dockerfile: b"FROM alpine\nRUN sleep\n".to_vec(),
        options: Options::default(),
    };
    let (sender, mut events) = mpsc::channel(10);
    let client = async {
        while let Some(event) = events.recv().await {
            if matches!(event, Progress::Container { .. }) {
                break;
            }
        }
        drop(events);
    };
    let (built, ()) = tokio::join!(
        machine.builder.build(build, Arc::new(Person), sender),
        client
    );
    assert_eq!(built, Err(Error::Cancelled));
    assert_eq!(machine.host.running(), 0);
    let left = machine.dir.path().join("build/running");
    while fs::read_dir(&left).unwrap().count() > 0 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn add_unpacks_archives_and_checks_downloads() {
    wsw_test_support::require!(Prerequisite::Root);
    let machine = Machine::start().await;
    let mut archive = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(1);
    header.set_mode(0o644);
    archive
        .append_data(&mut header, "inner/f", &b"x"[..])
        .unwrap();
    let archive = archive.into_inner().unwrap();
    fs::write(machine.dir.path().join("context/a.tar"), archive).unwrap();
    machine.write("b", "b");
    let file = "FROM scratch\nADD a.tar b /d/\nADD --unpack=false a.tar /\n\
        ADD --checksum=sha256:2c26b46b68ffc68ff99b453c1d30413413422d706483bfa0f98a5e886266e7ae http://x/foo /\n\
        COPY <<A <<'B' /h/\n$PATH\nA\n$PATH\nB\n";
    let (built, _) = machine.build_with(file, Options::default()).await;
    let files = machine.host.files(&built.unwrap().image);
    assert_eq!(files, ["a.tar", "d/b", "d/inner/f", "foo", "h/A", "h/B"]);
    let wrong = "FROM scratch\nADD --checksum=sha256:00 http://x/foo /\n";
    assert!(
        machine
            .failure(wrong)
            .await
            .contains("digest mismatch for http://x/foo")
    );
}

#[tokio::test]
async fn cached_commits_are_not_loaded_again() {
    wsw_test_support::require!(Prerequisite::Root);
    let machine = Machine::start().await;
    let file =
        "FROM scratch\nADD git://x/site#v1:docs /docs/\nADD --keep-git-dir git://x/site /all/\n";
    let (built, _) = machine.build_with(file, Options::default()).await;
    let first = built.unwrap().image;
    let files = machine.host.files(&first);
    let expected = ["all/.git/HEAD", "all/docs/page", "all/url", "docs/page"];
    assert_eq!(files, expected);
    assert_eq!(machine.host.checkouts(), 2);
    let (built, _) = machine.build_with(file, Options::default()).await;
    assert_eq!(built.unwrap().image, first);
    assert_eq!(machine.host.checkouts(), 2);
    let moved = file.replace("#v1", "#v2");
    machine.build(&moved).await;
    assert_eq!(machine.host.checkouts(), 4);
}

#[tokio::test]
async fn steps_after_a_repeated_one_see_its_new_files() {
    let machine = Machine::start().await;
    let file = "FROM alpine AS a\nRUN write $no_proxy 1\nFROM a\nRUN write z 1\n";
    for name in ["first", "second"] {
        let options = Options {
            // A proxy is in no key, like anything that a command downloads.
            arguments: [("NO_PROXY".to_owned(), Some(name.to_owned()))].into(),
            no_cache_stages: vec!["a".into()],
            ..Options::default()
        };
        let (built, _) = machine.build_with(file, options).await;
        assert_eq!(machine.host.files(&built.unwrap().image), [name, "z"]);
    }
}

#[tokio::test]
async fn run_for_a_platform_without_a_node_says_what_it_needs() {
    let machine = Machine::start().await;
    for (step, warns) in [("RUN true", true), ("ENV a=b", false)] {
        let options = Options {
            platform: "linux/riscv64".into(),
            ..Options::default()
        };
        let file = format!("FROM alpine\n{step}\n");
        let said = format!("{:?}", machine.build_with(&file, options).await.1);
        let warning = "No node can build for linux/riscv64";
        assert_eq!(said.contains(warning), warns, "{said}");
    }
}

#[tokio::test]
async fn recipe_is_the_same_on_each_node_and_follows_the_inputs() {
    let recipe = async |used: &str, unused: &str, word: &str| {
        let machine = Machine::start().await;
        machine.write("used", used);
        machine.write("unused", unused);
        let options = Options {
            rules: Some(wsw_api::access::BuildRules {
                is_unattended: true,
                ..Default::default()
            }),
            labels: [("word".into(), word.into())].into(),
            ..Options::default()
        };
        let file = "FROM scratch AS first\nCOPY used /\nFROM scratch\nCOPY --from=first / /";
        let image = machine.build_with(file, options).await.0.unwrap().image;
        let recipe = &machine.host.image(&image)[wsw_api::image::RECIPE];
        recipe.as_str().unwrap().to_owned()
    };
    let first = recipe("1", "1", "1").await;
    assert_eq!(recipe("1", "2", "1").await, first);
    assert_ne!(recipe("2", "1", "1").await, first);
    assert_ne!(recipe("1", "1", "2").await, first);
}
