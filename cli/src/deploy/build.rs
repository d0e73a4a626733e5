//! Builds of a project on the cluster, for the architectures of its nodes. A context is sent as its
//! difference to the one that the daemon has kept.

use std::{
    cell::RefCell,
    collections::{BTreeSet, VecDeque},
    io::{self, Write},
    sync::Arc,
    time::Instant,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use flate2::{Compression, write::GzEncoder};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{Method, Response};
use hyper::body::Incoming;
use serde_json::json;
use wsw_api::{
    architecture::Architecture,
    labels::{IMAGE_MOUNT, PROJECT_FILES},
    object::CONTAINERS_LABEL,
};
use wsw_archive::delta::Encoder;
use wsw_engine_types::{image::Distribution, node::Node};

use super::{
    files_image::{self, Counted},
    plan::plain,
    translate::{Build, Source, Stack},
};
use crate::{
    Session,
    args::Matches,
    client::escape,
    credentials,
    errors::Error,
    format::units,
    image::{
        build::context::{self, Context},
        progress::{self, Destination},
    },
    output, registry,
    service::progress::{Display, Line},
    stream::Reader,
    upload::{self, TAR},
};

/// Builds at a time.
const PARALLEL: usize = 4;
/// Lines of a failed build's output that are shown.
const LAST_LINES: usize = 40;

/// Builds all images, and names those of mounts by their digests. A dry run builds nothing.
pub(super) async fn all(
    session: &Session,
    matches: &Matches,
    (project, stack): (&str, &mut Stack),
    is_unattended: bool,
) -> Result<(), Error> {
    if stack.builds.is_empty() && stack.never_pulled.is_empty() {
        return Ok(());
    }
    let is_dry = matches.on("dry-run");
    let builder = Builder {
        session,
        matches,
        project,
        is_unattended,
        platforms: platforms(&session.client.get::<Vec<Node>>("/nodes", &[]).await?),
        display: RefCell::new(Display::new(false)),
    };
    let waves = waves(&stack.builds)?;
    if is_dry && !waves.is_empty() {
        let names: Vec<&str> = stack
            .builds
            .iter()
            .map(|build| build.name.as_str())
            .collect();
        output::line(&format!(
            "Not built in a dry run, so changes of their files are not shown: {}",
            names.join(", ")
        ))?;
    }
    for wave in waves.into_iter().filter(|_| !is_dry) {
        let builds = stream::iter(wave).map(|build| builder.build(build));
        builds
            .buffer_unordered(PARALLEL)
            .try_collect::<()>()
            .await?;
    }
    let built: BTreeSet<&String> = stack
        .builds
        .iter()
        .flat_map(|build| &build.images)
        .collect();
    for service in stack.request.services.iter_mut().flatten() {
        let task = service
            .spec
            .get_or_insert_default()
            .task
            .get_or_insert_default();
        let container = task.container.get_or_insert_default();
        let is_built = container
            .image
            .as_ref()
            .is_some_and(|it| built.contains(it));
        let mounts = container
            .labels
            .iter_mut()
            .flatten()
            .filter(|it| it.0.starts_with(IMAGE_MOUNT) || it.0.starts_with(PROJECT_FILES));
        for (_, value) in mounts {
            let (image, path) = mounted(value);
            if built.contains(&image) {
                *value = match digest(session, &image).await {
                    Ok(digest) => format!("{image}@{digest} {path}").trim_end().to_owned(),
                    Err(_) if is_dry => continue,
                    Err(error) => return Err(error),
                };
            }
        }
        let labels = container.labels.iter_mut();
        let followed =
            labels.flat_map(|all| all.extract_if(.., |name, _| name.starts_with(PROJECT_FILES)));
        service.project_files = Some(followed.collect());
        let image = container.image().to_owned();
        service.unbuilt = Some(is_built && is_dry);
        if (is_built && !is_dry) || (!is_built && stack.never_pulled.contains(&image)) {
            match digest(session, &image).await {
                Ok(_) if image.contains('@') => {}
                Ok(digest) => container.image = Some(format!("{image}@{digest}")),
                Err(error) if error.is_not_found() => {
                    let why = format!(
                        "pull_policy is never, and the daemon lacks {image}; add it with wsw load"
                    );
                    is_dry.then_some(()).ok_or_else(|| Error::plain(&why))?;
                    super::release::warn(&[why]);
                    service.unbuilt = Some(true);
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

/// Splits the value of a label that mounts an image: its name as a build has it, and the rest.
pub(super) fn mounted(value: &str) -> (String, &str) {
    let (image, rest) = value.split_once(' ').unwrap_or((value, ""));
    (crate::format::reference::normalize(image), rest)
}

/// Groups the builds so that each comes after those of its further contexts.
fn waves(builds: &[Build]) -> Result<Vec<Vec<&Build>>, Error> {
    let (mut waves, mut left) = (Vec::new(), Vec::from_iter(builds));
    while let Some(first) = left.first() {
        let is_ready = |build: &&Build| {
            let mut unbuilt = left.iter().flat_map(|other| &other.images);
            !unbuilt.any(|image| build.contexts.values().any(|it| it == image))
        };
        let (ready, waiting): (Vec<_>, _) = left.iter().copied().partition(is_ready);
        if ready.is_empty() {
            return Err(Error::Plain(format!(
                "services.{}.build.additional_contexts: the builds need each other",
                first.name
            )));
        }
        waves.push(ready);
        left = waiting;
    }
    Ok(waves)
}

/// Returns the digest of an image that the daemon has.
async fn digest(session: &Session, image: &str) -> Result<String, Error> {
    let name = registry::escape_path(image);
    // Without the image, the next request would go to a registry.
    session
        .client
        .get_text(&format!("/images/{name}/json"), &[])
        .await?;
    let found: Distribution = session
        .client
        .get(
            &format!("/distribution/{name}/json"),
            &[("wsw-own", "1".into())],
        )
        .await?;
    Ok(found.descriptor().digest().to_owned())
}

/// Returns the platforms of the nodes that can get containers.
fn platforms(nodes: &[Node]) -> Vec<String> {
    let is_used = |node: &&Node| {
        let runtime = node.description().engine().labels().get(CONTAINERS_LABEL);
        let has_runtime = runtime.is_none_or(|it| !it.starts_with("none"));
        has_runtime && node.status().state() == "ready" && node.spec().availability() != "drain"
    };
    let all = nodes.iter().filter(is_used).map(|node| {
        let Architecture {
            architecture,
            variant,
        } = Architecture::parse(node.description().platform().architecture());
        format!("linux/{architecture}/{variant}")
            .trim_end_matches('/')
            .to_owned()
    });
    all.collect::<BTreeSet<_>>().into_iter().collect()
}

struct Builder<'a> {
    session: &'a Session,
    matches: &'a Matches,
    /// The daemon refuses to build into a name that another stack has taken from it.
    project: &'a str,
    /// The whole output goes to a log.
    is_unattended: bool,
    platforms: Vec<String>,
    display: RefCell<Display>,
}

impl Builder<'_> {
    fn show(&self, build: &Build, action: &str) -> Result<(), Error> {
        self.display
            .borrow_mut()
            .show(Line::action(&build.name, plain(action)))
    }

    async fn build(&self, build: &Build) -> Result<(), Error> {
        let began = Instant::now();
        let (mut last, mut is_pulling) = (VecDeque::new(), false);
        let built = async {
            let (answer, sent) = self.start(build).await?;
            let shown = progress::show_at(answer, true, Destination::Output, |message| {
                for line in message
                    .stream()
                    .lines()
                    .filter(|line| !line.trim().is_empty())
                {
                    if line.starts_with("Step ") {
                        is_pulling = line.to_ascii_uppercase().contains(" : FROM ");
                        if output::stdout_is_terminal() {
                            let _ = self.show(build, line);
                        }
                    }
                    let line = plain(&line.replace("\x1b[91m", "").replace("\x1b[0m", ""));
                    if self.is_unattended {
                        let _ = output::line(&format!("{} | {line}", build.name));
                        continue;
                    }
                    last.push_back(format!("  | {line}\n"));
                    last.drain(..last.len().saturating_sub(LAST_LINES));
                }
            });
            shown.await.map(|()| sent)
        };
        match built.await {
            Ok(sent) => {
                let (seconds, size) = (
                    began.elapsed().as_secs_f64(),
                    units::human_size(sent as f64),
                );
                self.show(build, &format!("built in {seconds:.1} s, {size} sent"))
            }
            Err(error) => {
                let (name, output) = (&build.name, last.into_iter().collect::<String>());
                let text =
                    format!("{output}The build of {name} failed: {error}\nNothing was deployed.");
                let may_pass = is_pulling
                    || matches!(error, Error::Connect(_) | Error::Daemon { status: 503, .. });
                Err(match self.is_unattended && may_pass {
                    true => super::unattended::try_again(text),
                    false => Error::Plain(text),
                })
            }
        }
    }

    /// Sends the context. Returns the build's output, and the bytes sent.
    async fn start(&self, build: &Build) -> Result<(Response<Incoming>, u64), Error> {
        let mut query = build.query.clone();
        query.extend(build.images.iter().map(|image| ("t", image.clone())));
        query.push(("wswstack", self.project.to_owned()));
        if !build.contexts.is_empty() {
            query.push(("wswimages", json!(build.contexts).to_string()));
        }
        let platforms = Some(&build.platforms).filter(|it| !it.is_empty());
        query.push(("platform", platforms.unwrap_or(&self.platforms).join(",")));
        for (name, flag) in [("pull", "pull"), ("nocache", "no-cache")] {
            query.extend(self.matches.on(flag).then(|| (name, "1".to_owned())));
        }
        let secrets = STANDARD.encode(json!(build.secrets).to_string());
        let headers = [credentials::all(), ("x-wsw-build-secrets", secrets)];
        let client = &self.session.client;
        let pack: Arc<Pack> = match &build.source {
            Source::Repository {
                address,
                dockerfile,
            } => {
                query.extend([
                    ("remote", address.clone()),
                    ("dockerfile", dockerfile.clone()),
                ]);
                return Ok((
                    client
                        .stream_with(Method::POST, "/build", &query, &headers, None)
                        .await?,
                    0,
                ));
            }
            Source::Directory {
                path,
                dockerfile,
                is_inline,
            } => {
                let opened = Context::of_project(path, dockerfile, *is_inline);
                let context = opened.map_err(Error::Plain)?;
                query.push(("dockerfile", context.dockerfile.clone()));
                Arc::new(move |out| context.pack(out))
            }
            Source::Followed(_, files) => {
                let files = files.clone();
                Arc::new(move |out| files_image::pack_listed(&files, out))
            }
            Source::Files(path, hidden) => {
                let (path, hidden) = (path.clone(), hidden.clone());
                Arc::new(move |out| files_image::pack(&path, &hidden, out))
            }
        };
        let key = build
            .images
            .first()
            .cloned()
            .unwrap_or_default()
            .replace('/', "_");
        let kept = client
            .stream(
                Method::GET,
                &format!("/wsw/contexts/{}", escape(&key)),
                &[],
                None,
            )
            .await?;
        let (mut reader, mut signature) = (Reader::new(kept.into_body()), Vec::new());
        while let Some(chunk) = reader.chunk().await? {
            signature.extend(chunk);
        }
        query.push(("wswcontext", key));
        loop {
            let (base, pack) = (std::mem::take(&mut signature), pack.clone());
            let is_whole = base.is_empty();
            let (packing, body) = upload::written(move |out| {
                let mut encoder =
                    Encoder::new(&base, GzEncoder::new(Counted(out, 0), Compression::fast()));
                pack(&mut encoder)?;
                Ok(encoder.finish()?.finish()?.1)
            });
            let answer = client
                .upload_with(Method::POST, "/build", &query, &headers, TAR, body)
                .await;
            match (answer, packing.await) {
                (_, Ok(Err(error))) if error.kind() != io::ErrorKind::BrokenPipe => {
                    return Err(context::failed(&error));
                }
                // Another build has replaced the kept context.
                (Err(Error::Daemon { status: 409, .. }), _) if !is_whole => {}
                (answer, sent) => {
                    return Ok((answer?, sent.ok().and_then(Result::ok).unwrap_or(0)));
                }
            }
        }
    }
}

/// Writes a context.
type Pack = dyn Fn(&mut dyn Write) -> io::Result<()> + Send + Sync;
