//! Dockerfiles give the same images as with dockerd's BuildKit.
//!
//! The cases are in `dockerfiles/*.txt`, and run in their order with one cache. Each is a heading and
//! a Dockerfile, which begins with `FROM busybox` unless it has a `FROM`:
//!
//! | heading | built by |
//! |---|---|
//! | `== NAME`, `== NAME ? QUERY` | `POST /build?QUERY&version=2` |
//! | `== NAME \| FLAGS` | `docker build FLAGS`, with a server of the context's files at `$URL` |
//! | `== NAME \| --output` | `docker build --output type=tar` |
//!
//! A line `!= PART: REASON` marks a deliberate difference. A result has the configuration and the
//! files in which the image differs from `busybox`.

use crate::harness::archive::file;
use crate::harness::containers::architecture;
use crate::harness::differential::{Difference, Engine, Results, compare};
use crate::harness::{Prerequisite, Root, buildx, require, run};
use rustix::fs::{XattrFlags, setxattr};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use tar::EntryType;

const TABLES: &str = "tests/it/dockerfiles";
const CAPABILITY: &str = "security.capability";

/// Descriptions of files by their paths, or the fields of a configuration.
type Fields = BTreeMap<String, Value>;

/// Makes the context in a directory, and returns it as an archive too.
fn context(directory: &Path) -> Vec<u8> {
    let (server, inner) = (
        directory.join("attributes/server"),
        directory.join("attributes/d"),
    );
    std::fs::create_dir_all(&inner).expect("the directory is writable");
    std::fs::write(&server, "server").expect("the directory is writable");
    let bind_service = [0x200_0001_u32, 1 << 10, 0, 0, 0]
        .map(u32::to_le_bytes)
        .concat();
    for (path, name, value) in [
        (&server, CAPABILITY, &bind_service[..]),
        (&server, "user.note", b"file"),
        (&inner, "user.note", b"directory"),
    ] {
        setxattr(path, name, value, XattrFlags::empty()).expect("the file system has attributes");
    }
    let script = std::fs::canonicalize(format!("{TABLES}/context.sh")).expect("it exists");
    run(Command::new("sh").arg(script).current_dir(directory)).ok();
    let mut tar = Command::new("tar");
    tar.args(["--xattrs", "--xattrs-include=*", "-c", "."])
        .current_dir(directory);
    tar.output().expect("tar is installed").stdout
}

/// Serves the files of a directory to the engine. Returns the address.
fn serve(engine: &Engine, directory: PathBuf) -> String {
    let listener = engine.listen();
    let address = listener.local_addr().expect("it is bound");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let name = head.split([' ', '/', '?']).nth(2).unwrap_or_default();
            let body = std::fs::read(directory.join(name.replace("%20", " "))).unwrap_or_default();
            let _ = stream.write_all(&[b"HTTP/1.0 200 OK\r\n\r\n", &body[..]].concat());
        }
    });
    format!("http://{address}")
}

/// Describes kind, mode, owner, content and the attributes whose names begin with `attributes`.
fn describe(entry: &mut tar::Entry<'_, impl Read>, attributes: &str) -> std::io::Result<String> {
    let header = entry.header().clone();
    let mut text = format!(
        "{:o} {}:{} ",
        header.mode()? & 0o7777,
        header.uid()?,
        header.gid()?
    );
    let mut content = Vec::new();
    entry.take(1_000).read_to_end(&mut content)?;
    text += &match (header.entry_type(), entry.link_name()?) {
        (kind, Some(target)) => format!("{kind:?} {}", target.display()),
        (EntryType::Regular, _) if content.contains(&0) => "binary".to_owned(),
        (EntryType::Regular, _) => format!("<{}>", String::from_utf8_lossy(&content)),
        (EntryType::Char, _) => format!("Char {}", header.device_minor()?.unwrap_or_default()),
        (kind, _) => format!("{kind:?}"),
    };
    for record in entry.pax_extensions()?.into_iter().flatten().flatten() {
        let name = record
            .key()
            .unwrap_or_default()
            .strip_prefix("SCHILY.xattr.");
        if let Some(name) = name.filter(|name| name.starts_with(attributes)) {
            text += &format!(" {name}={}", record.value_bytes().escape_ascii());
        }
    }
    Ok(text)
}

/// Applies a layer to the files below it.
fn apply(files: &mut Fields, layer: impl Read, attributes: &str) -> std::io::Result<()> {
    for entry in tar::Archive::new(layer).entries()? {
        let mut entry = entry?;
        let path = format!("/{}", entry.path()?.display());
        let path = path.trim_end_matches('/');
        if let Some(directory) = path.strip_suffix(".wh..wh..opq") {
            files.retain(|name, _| !name.starts_with(directory));
        } else if path.contains("/.wh.") {
            files.retain(|name, _| !Path::new(name).starts_with(path.replace("/.wh.", "/")));
        } else if !["/dev", "/proc", "/sys"].contains(&path) {
            // BuildKit leaves these three mount points in an image.
            files.insert(path.to_owned(), describe(&mut entry, attributes)?.into());
        }
    }
    Ok(())
}

/// Reads the configuration and the files of an image from its archive.
fn read_image(engine: &Engine, name: &str) -> std::io::Result<(Fields, Fields)> {
    let mut stream = UnixStream::connect(engine.directory().join("s"))?;
    write!(
        stream,
        "GET /v1.50/images/{name}/get HTTP/1.0\r\nHost: engine\r\n\r\n"
    )?;
    let mut answer = BufReader::new(stream);
    while answer.read_line(&mut String::new())? > 2 {}
    let mut saved = BTreeMap::new();
    for entry in tar::Archive::new(answer).entries()? {
        let mut entry = entry?;
        let mut content = vec![0; entry.size() as usize];
        entry.read_exact(&mut content)?;
        saved.insert(
            entry.path()?.display().to_string(),
            (content, entry.header().mtime()?),
        );
    }
    let manifest: Value = serde_json::from_slice(&saved["manifest.json"].0)?;
    let blob = |name: &Value| &saved[name.as_str().expect("it is a path")];
    let mut files = Fields::new();
    for layer in manifest[0]["Layers"].as_array().expect("it has layers") {
        // dockerd saves no other attributes.
        match &blob(layer).0[..] {
            packed @ [0x1f, 0x8b, ..] => {
                apply(&mut files, flate2::read::GzDecoder::new(packed), CAPABILITY)?
            }
            plain => apply(&mut files, plain, CAPABILITY)?,
        }
    }
    let (image, date) = blob(&manifest[0]["Config"]);
    let image: Value = serde_json::from_slice(image)?;
    let mut config: Fields = serde_json::from_value(image["config"].clone())?;
    config.extend(
        ["author", "os", "architecture", "variant"].map(|key| (key.to_owned(), image[key].clone())),
    );
    assert!(name == "busybox" || *date > 0, "saved files have no date");
    // Only a date that a case has set is the same in each run.
    if image["created"]
        .as_str()
        .is_some_and(|date| date.starts_with("2001"))
    {
        config.insert("created".into(), image["created"].clone());
    }
    let unset = [
        json!(null),
        json!(""),
        json!(false),
        json!([]),
        json!(architecture()),
    ];
    config.retain(|key, value| key != "Image" && !unset.contains(value));
    Ok((config, files))
}

/// Returns what differs from the base, with null for what is gone.
fn changes(base: &Fields, new: &Fields) -> Fields {
    let changed = base
        .keys()
        .chain(new.keys())
        .filter(|key| base.get(*key) != new.get(*key));
    changed
        .map(|key| (key.clone(), json!(new.get(key))))
        .collect()
}

struct Builds<'a> {
    engine: &'a Engine,
    directory: &'a Path,
    archive: Vec<u8>,
    url: String,
    base: (Fields, Fields),
}

impl Builds<'_> {
    fn by_client(&self, dockerfile: &str, flags: &str) -> Result<(), String> {
        std::fs::write(self.directory.join("Dockerfile"), dockerfile).expect("it is writable");
        let line = format!("build -q --build-arg URL={} {flags} .", self.url);
        let words: Vec<&str> = line.split_whitespace().collect();
        let built = run(self.engine.client(&words).current_dir(self.directory));
        if built.code == 0 {
            Ok(())
        } else {
            Err(built.err)
        }
    }

    fn by_request(&self, dockerfile: &str, query: &str) -> Result<(), String> {
        let body = [
            &file("Dockerfile", dockerfile.as_bytes())[..],
            &self.archive,
        ]
        .concat();
        let path = format!("/build?t=case&{}&version=2", query.replace('"', "%22"));
        let answer = self.engine.api("POST", &path, &[], &body).body;
        let last = answer.lines().last().unwrap_or_default();
        let is_built = last.contains("moby.image.id") || last.contains("Successfully tagged");
        if is_built {
            Ok(())
        } else {
            Err(last.to_owned())
        }
    }

    fn result(&self, options: &str, dockerfile: &str) -> Result<Value, String> {
        if options == "| --output" {
            let path = self.engine.directory().join("output.tar");
            self.by_client(dockerfile, &format!("-o type=tar,dest={}", path.display()))?;
            let (mut files, archive) = (Fields::new(), std::fs::File::open(path));
            archive
                .and_then(|archive| apply(&mut files, archive, ""))
                .expect("it is an archive");
            return Ok(json!({"files": files}));
        }
        match options.strip_prefix('|') {
            Some(flags) => self.by_client(dockerfile, &format!("-t case {flags}"))?,
            None => self.by_request(dockerfile, options.trim_start_matches("? "))?,
        }
        let (config, mut files) = read_image(self.engine, "case").expect("the image can be saved");
        if files.contains_key("/bin") {
            files = changes(&self.base.1, &files);
        }
        Ok(json!({"config": changes(&self.base.0, &config), "files": files}))
    }
}

/// Builds the cases of a table, and compares the results with the recording.
fn check(table: &str) {
    let text = std::fs::read_to_string(format!("{TABLES}/{table}.txt")).expect("it exists");
    let (mut cases, mut differences) = (Vec::new(), Vec::new());
    for text in text.split("\n== ").skip(1) {
        let (heading, body) = text.split_once('\n').expect("a case has a Dockerfile");
        let (case, options) = heading.split_at(heading.find(['?', '|']).unwrap_or(heading.len()));
        let (body, difference) = body.split_once("\n!= ").unwrap_or((body, ""));
        let case = case.trim();
        if let Some((wsw, reason)) = difference.split_once(": ") {
            differences.push(Difference { case, wsw, reason });
        }
        let has_from = body
            .to_uppercase()
            .lines()
            .any(|line| line.trim().starts_with("FROM "));
        let from = if has_from { "" } else { "FROM busybox\n" };
        cases.push((case, options, format!("{from}{body}\n")));
    }
    compare(&format!("build_{table}"), &differences, |engine| {
        let directory = engine.directory().join("context");
        engine
            .docker(&["network", "create", "--subnet", "10.213.7.0/24", "named"])
            .ok();
        let builds = Builds {
            engine,
            directory: &directory,
            archive: context(&directory),
            url: serve(engine, directory.clone()),
            base: read_image(engine, "busybox").expect("the image can be saved"),
        };
        let mut results = Results::new();
        for (case, options, dockerfile) in cases {
            let result = builds.result(options, &dockerfile);
            let result =
                result.unwrap_or_else(|message| json!({"failed": true, "message": message}));
            assert_eq!(results.insert(case.to_owned(), result), None, "{case}");
        }
        results
    });
}

fn plugin() -> Prerequisite<'static> {
    Prerequisite::Path(buildx(), "run scripts/setup")
}

#[test]
fn files_are_copied_as_by_buildkit() {
    require!(Root, plugin());
    check("files");
}

mod long {
    use super::*;

    #[test]
    fn stages_and_settings_are_those_of_buildkit() {
        require!(Root, plugin());
        check("settings");
    }

    #[test]
    fn commands_run_as_in_buildkit() {
        require!(Root, plugin());
        check("run");
    }
}
