//! `wsw`'s command line client: docker's commands, docker's output, over the Engine API.
//!
//! It knows the API and nothing of the cluster behind it: no state of its own, no decision. `args`
//! takes the command line apart, `format` and `template` lay out what is shown, the other modules
//! are the commands, named after docker's groups.

mod alert;
pub mod args;
mod audit;
mod binary;
mod client;
mod commands;
mod completion;
mod compose;
mod confirm;
mod connect;
mod container;
mod context;
mod credentials;
mod dashboard;
mod deploy;
mod download;
mod errors;
mod example;
mod format;
#[cfg(test)]
mod generated_pages;
mod image;
mod json;
mod kv;
mod label_help;
mod log_stream;
mod login;
pub mod manual;
mod network;
mod node;
mod output;
mod pack;
mod payload;
mod platform;
mod plugin;
mod port_forward;
mod prune;
mod registry;
mod request;
mod route;
mod service;
mod session;
mod settings;
mod source;
mod spec;
mod stack;
mod stream;
mod swarm;
mod system;
mod task;
mod template;
mod terminal;
mod text_file;
mod top;
mod topics;
mod up;
mod upload;
mod user;
mod volume;
mod wrap;

use std::process::ExitCode;
use wsw_api::source::Deployment;

pub use session::Session;

/// Version of docker's client whose commands and flags this one has.
const DOCKER_VERSION: &str = "28.2.2";

/// Runs the command line (without the binary's name).
pub fn run(words: &[String]) -> ExitCode {
    format::time::local_now();
    match completion::answer(&commands::ROOT) {
        Ok(false) => {}
        Ok(true) => return ExitCode::SUCCESS,
        Err(error) => return failed(&error),
    }
    let root = if binary::name() == commands::DOCKER.name {
        &commands::DOCKER
    } else {
        &commands::ROOT
    };
    let outcome = match args::parse(root, words) {
        Ok(outcome) => outcome,
        Err(error) => return failed(&error),
    };
    let done = match outcome {
        args::Outcome::Help(text) => output::print(&text),
        args::Outcome::Usage(text) => {
            output::warn(text.trim_end());
            Ok(())
        }
        args::Outcome::Run {
            command,
            root,
            leaf,
        } => execute(command, &root, leaf),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failed(&error),
    }
}

/// Runs `wsw deploy` for a source, as the daemon describes it on the standard input.
pub fn deploy_commit() -> ExitCode {
    let deployed = || {
        let deployment: Deployment =
            serde_json::from_reader(std::io::stdin().lock()).map_err(std::io::Error::from)?;
        let args::Outcome::Run { root, leaf, .. } =
            args::parse(&commands::ROOT, &deployment.arguments)?
        else {
            return Err(errors::Error::plain("the daemon has named no command"));
        };
        block_on(deploy::unattended::run(
            connect::session(&root)?,
            leaf,
            &deployment,
        ))
    };
    deployed().map_or_else(|error| failed(&error), |()| ExitCode::SUCCESS)
}

fn execute(
    command: &'static args::Command,
    root: &args::Matches,
    leaf: args::Matches,
) -> Result<(), errors::Error> {
    let Some(run) = command.run else {
        let version = env!("CARGO_PKG_VERSION");
        return output::line(&match binary::name() {
            // Tools read the version from this line.
            "docker" => format!("Docker version {DOCKER_VERSION}, build wsw-{version}"),
            _ => format!("wsw version {version}"),
        });
    };
    if let Some(directory) = root
        .text("config")
        .filter(|directory| !directory.is_empty())
    {
        settings::use_directory(directory);
    }
    let session = match command.is_offline {
        true => connect::unused()?,
        false => connect::session(root)?,
    };
    block_on(run(session, leaf))
}

fn block_on(command: impl Future<Output = Result<(), errors::Error>>) -> Result<(), errors::Error> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(Box::pin(command))
}

fn failed(error: &errors::Error) -> ExitCode {
    let text = error.to_string();
    if !text.is_empty() {
        output::warn(&text);
    }
    ExitCode::from(error.exit_code())
}
