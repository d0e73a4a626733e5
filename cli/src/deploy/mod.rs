//! `wsw deploy`: from a Compose project to a release of a stack.
//!
//! Steps: `compose::project` reads the files, `translate` turns them into services, `build` makes their
//! images on the cluster, and `release` shows the plan, asks, lets `fill` send the files for new volumes,
//! and follows the managers' work.
//! Invariant: every key of the project is checked before the first build.

mod build;
mod files_image;
mod fill;
mod followed;
pub mod history;
mod lfs;
mod merge;
mod own_images;
mod plan;
mod prepare;
mod release;
mod translate;
pub mod unattended;

use std::{
    collections::BTreeMap,
    path::{Component, Path, PathBuf},
    process::Stdio,
};

use release::Review;
use wsw_api::{host_labels::mounted_image, registry::RegistryAuth, source::Deployment};
use wsw_engine_types::release::ReleasedService;

use crate::{
    Session,
    args::{Arity, Command, Flag, Matches, common::go},
    client::Host,
    compose::{self, project},
    credentials,
    errors::Error,
    output,
};

/// Digits of a commit's id in the history, as many as `git describe` has.
const SHORT_COMMIT: usize = 7;

const DRY_RUN: Flag = Flag::boolean("dry-run", "Show the plan, and change nothing");
const TIMEOUT: Flag = Flag::duration(
    "timeout",
    "Roll back when a service makes no progress for this long (default 10m)",
);
const FLAGS: &[Flag] = &[
    DRY_RUN,
    Flag::list("env-file", "Read variables from this file instead of .env"),
    Flag::list(
        "file",
        "Compose file (default: compose.yaml, here or in a directory above)",
    )
    .short('f'),
    Flag::boolean(
        "force",
        "With --yes, also deploy a plan that leaves data behind or has conflicts",
    ),
    Flag::boolean("no-cache", "Build without the cache"),
    Flag::boolean(
        "prepare",
        "Only build the images, and let the nodes fetch them",
    ),
    Flag::boolean(
        "print",
        "Print the resolved project as JSON, with the values of its variables, and exit",
    ),
    Flag::list("profile", "Also deploy the services of this profile"),
    Flag::string(
        "project-name",
        "Name of the stack (default: that of the project's directory)",
    )
    .short('p'),
    Flag::boolean("pull", "Look for newer images under the same names"),
    TIMEOUT,
    Flag::boolean(
        "with-registry-auth",
        "Send registry authentication details to Swarm agents",
    ),
    Flag::boolean("yes", "Do not ask for confirmation").short('y'),
];

pub const DEPLOY: Command = Command::leaf(
    "deploy",
    "[OPTIONS] [SERVICE...]",
    "Build a Compose project on the swarm, and release it",
    Arity::AtLeast(0),
    go!(run),
)
.flags(&[FLAGS])
.needs(wsw_api::worker_only::Part::Manager);

async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    deploy(session, matches, None).await
}

/// `source` is set when the swarm itself deploys a commit.
async fn deploy(
    session: Session,
    matches: Matches,
    source: Option<&Deployment>,
) -> Result<(), Error> {
    let here = std::env::current_dir()?;
    if matches.on("prepare") && matches.on("dry-run") {
        return Err(Error::plain("use either --prepare or --dry-run"));
    }
    let variables =
        source.map(|it| project::EnvSecret::with_overrides(&it.variables, &it.overrides));
    let variables = variables
        .transpose()
        .map_err(|why| Error::Plain(format!("--env-secret: {why}")))?;
    let project = project::load(project::Options {
        directory: here.clone(),
        // A source has no variables of the node.
        environment: source.map_or_else(compose::environment, |_| BTreeMap::new()),
        env_secret: variables.as_deref(),
        files: matches.list("file"),
        env_files: matches.list("env-file"),
        name: matches.text_or("project-name", ""),
        profiles: matches.list("profile"),
        services: &matches.args,
    });
    let project = project.map_err(Error::Plain)?;
    release::warn(&project.warnings);
    if matches.on("print") {
        return output::line(&format!("{:#}", project.model).replace('$', "$$"));
    }
    if source.is_some() {
        unattended::check_project(&project, &here, &matches)?;
    }
    let info = session.manager().await?;
    check_role(&session, &project.name).await?;
    let is_local = cfg!(target_os = "linux") && matches!(session.client.host(), Host::Unix(_));
    // A checkout is removed, so no task can mount its files.
    let node = (is_local && source.is_none()).then(|| info.swarm().node_id());
    let mut earlier = fill::earlier(&session, &project.name).await?;
    earlier.is_checkout = source.is_some();
    let stack = translate::stack(&project, &matches.args, node, &earlier);
    let mut stack = stack.map_err(Error::Plain)?;
    if source.is_some() {
        lfs::refuse_pointers(&project, &stack).map_err(Error::Plain)?;
    }
    let files: Vec<String> = project
        .files
        .iter()
        .map(|it| shown(it, &project.directory))
        .collect();
    output::line(&format!("Project {} ({})", project.name, files.join(", ")))?;
    release::warn(&stack.warnings);
    own_images::rename(&session, &project.name, &mut stack).await?;
    build::all(
        &session,
        &matches,
        (&project.name, &mut stack),
        source.is_some(),
    )
    .await?;
    for service in stack.request.services.iter_mut().flatten() {
        service.pull = Some(service.pull() || matches.on("pull"));
        service.auth = (matches.on("with-registry-auth")).then(|| login(service));
    }
    if matches.on("prepare") {
        return prepare::run(&session, &project.name, &stack.request).await;
    }
    stack.request.commit = match source {
        Some(source) => source.commit.get(..SHORT_COMMIT).map(str::to_owned),
        None => commit(&project.directory),
    };
    let review = match source {
        Some(source) if !source.is_forced => Review::Source,
        Some(_) => Review::None,
        _ if matches.on("yes") && matches.on("force") => Review::None,
        _ if matches.on("yes") => Review::Data,
        _ => Review::Person,
    };
    release::run(&session, &project.name, stack, &matches, review).await
}

/// Refuses a user at once, and not in the words of the first build.
async fn check_role(session: &Session, stack: &str) -> Result<(), Error> {
    match session.restricted_user().await? {
        Some(user) if user.role != "deploy" || !user.stacks.iter().any(|it| it == stack) => {
            Err(Error::Plain(format!(
                "stack {stack} needs the role deploy, and user {} has the role {} in {}",
                user.name,
                user.role,
                user.stacks.join(", ")
            )))
        }
        _ => Ok(()),
    }
}

/// Names a path from the project's directory, unless they share only the root. Configs and images are named after
/// this, so it is the same in each checkout.
fn shown(path: &Path, directory: &Path) -> String {
    let bases = directory.ancestors().enumerate();
    let mut bases = bases.filter(|(up, base)| *up == 0 || base.parent().is_some());
    let relative = bases.find_map(|(up, base)| {
        let steps = std::iter::repeat_n(Component::ParentDir, up);
        Some(PathBuf::from_iter(
            steps.chain(path.strip_prefix(base).ok()?.components()),
        ))
    });
    match relative.as_deref().unwrap_or(path) {
        same if same.as_os_str().is_empty() => ".".into(),
        other => other.display().to_string(),
    }
}

/// Returns the one login that a service gets: that for its own image, or else for the first that it mounts.
fn login(service: &ReleasedService) -> String {
    let container = service.spec().task().container();
    let own = credentials::header(container.image()).1;
    let is_for = |login: &str, image: &str| RegistryAuth::new(login).is_for(image);
    if is_for(&own, container.image()) {
        return own;
    }
    let labels = container.labels().iter();
    let mounted = labels.filter_map(|(name, value)| mounted_image(name, value));
    // The images of the project's files have no registry or namespace in their names.
    let mut logins = (mounted.filter(|image| image.contains('/')))
        .map(|image| (credentials::header(&image).1, image));
    logins
        .find(|(login, image)| is_for(login, image))
        .map_or(own, |it| it.0)
}

/// Returns the commit of the project's Git repository, with `-dirty` if files were changed since.
fn commit(directory: &Path) -> Option<String> {
    let mut git = std::process::Command::new("git");
    git.args([
        "--no-optional-locks",
        "describe",
        "--always",
        "--dirty",
        "--exclude=*",
    ]);
    let done = git
        .current_dir(directory)
        .stdin(Stdio::null())
        .output()
        .ok()?;
    let text = String::from_utf8(done.stdout).ok()?;
    done.status.success().then(|| text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_has_the_same_name_in_each_checkout() {
        for checkout in ["/var/lib/wsw/shop", "/mnt/shop"].map(Path::new) {
            let name = |path: &str| shown(&checkout.join(path), &checkout.join("deploy"));
            assert_eq!(
                ["deploy", "deploy/conf/a", "page", "", "/etc/hosts"].map(name),
                [".", "conf/a", "../page", "..", "/etc/hosts"]
            );
        }
    }
}
