//! `RUN`: a process in the files of the state, with its mounts.
//!
//! Owns: its command line, environment and cache key.
//! Invariants: a secret is in no key, no history and no file of the build; caches and mounts are no
//! part of the layer.

use super::settings::Expand;
use super::sources::Origin;
use super::{Session, State, blocking};
use crate::files::{self, Hasher};
use crate::host::{HostMount, Process};
use crate::ignore::IgnoreFile;
use crate::language::{Command, Heredoc, Instruction, Mount, MountKind, Run};
use crate::plan::is_proxy;
use crate::{Error, Progress};
use tokio::sync::mpsc;
use wsw_archive::Root;

/// Pieces of output that wait for a slow client.
const OUTPUT_QUEUE: usize = 16;
/// Directory of scripts that a heredoc contains, as in BuildKit.
const SCRIPTS: &str = "/dev/pipes";
/// Host name of the process, as in BuildKit.
const HOSTNAME: &str = "buildkitsandbox";

/// Command line with the script that it runs, if a heredoc has one.
struct CommandLine {
    arguments: Vec<String>,
    /// Name and content.
    script: Option<(String, String)>,
}

impl CommandLine {
    fn new(run: &Run, shell: &[String]) -> Self {
        let plain = |command: &Command| Self {
            arguments: command.arguments(shell),
            script: None,
        };
        let (Command::Shell(text), Some(first)) = (&run.command, run.heredocs.first()) else {
            return plain(&run.command);
        };
        let is_alone = run.heredocs.len() == 1 && Heredoc::parse(text.trim()).is_some();
        if !is_alone {
            let mut whole = text.clone();
            for heredoc in &run.heredocs {
                whole += &format!("\n{}{}", heredoc.content, heredoc.name);
            }
            return plain(&Command::Shell(whole));
        }
        let content = first.text();
        if content.starts_with("#!") {
            return Self {
                arguments: vec![format!("{SCRIPTS}/{}", first.name)],
                script: Some((first.name.clone(), content)),
            };
        }
        plain(&Command::Shell(content))
    }
}

fn assignment((name, value): (&String, &String)) -> String {
    format!("{name}={value}")
}

impl Session {
    pub(super) async fn run_command(
        &mut self,
        state: &mut State,
        instruction: &Instruction,
        run: &Run,
    ) -> Result<bool, Error> {
        self.check_network(self.network(run))?;
        let line = CommandLine::new(run, &state.config.shell());
        let arguments: Vec<String> = state.arguments.iter().map(assignment).collect();
        let mut text = "RUN ".to_owned();
        if !arguments.is_empty() {
            text += &format!("|{} {} ", arguments.len(), arguments.join(" "));
        }
        text += &line.arguments.join(" ");
        let expand = Expand {
            state,
            escape: self.plan.escape,
            line: instruction.line,
        };
        let mounts: Vec<Mount> = run
            .mounts
            .iter()
            .map(|flag| expand.mount(flag))
            .collect::<Result<_, _>>()?;
        let key = self.run_key(state, run, &line, &mounts).await?;
        let _permit = self.lock_step(&key).await;
        if let Some((created, layers)) = self.cached_layers(&key).await {
            state.set_files(key, &text, created, layers);
            return Ok(true);
        }
        let mounts = self.resolve_targets(state, mounts).await?;
        let mut prepared = self.prepare(&mounts).await?;
        if let Some((name, script)) = &line.script {
            prepared
                .mounts
                .push(self.script(name, script.clone()).await?);
        }
        let config = &state.config.config;
        let options = &self.build.options;
        let process = Process {
            arguments: line.arguments.clone(),
            env: self.environment(state),
            hostname: self.hostname().to_owned(),
            secrets: std::mem::take(&mut prepared.secrets),
            directory: wsw_archive::path::clean(&format!("/{}", config.working_dir)),
            user: config.user.clone(),
            network: self.network(run).to_owned(),
            mounts: std::mem::take(&mut prepared.mounts),
            hosts: options.hosts.clone(),
            shm_bytes: options.shm_bytes,
            ulimits: options.ulimits.clone(),
            limits: self.limits(),
            blocks_metadata: self.blocks_metadata(),
            is_of_stack: self.build.options.rules.is_some(),
            has_low_priority: options.rules.as_ref().is_some_and(|it| it.is_unattended),
        };
        let layer_key = self.uses.reserve_key(&key);
        let layers = self.execute(state, process, &layer_key).await?;
        drop(prepared);
        self.settle_files(state, key, &layer_key, &text, layers)
            .await?;
        Ok(false)
    }

    /// Variables of the stage, and the proxies of the build in both spellings. Proxies are in no key.
    fn environment(&self, state: &State) -> Vec<String> {
        let mut variables = state.variables();
        for (name, value) in &self.build.options.arguments {
            if let Some(value) = value
                && is_proxy(name)
                && !value.is_empty()
            {
                variables.insert(name.to_ascii_lowercase(), value.clone());
                variables.insert(name.to_ascii_uppercase(), value.clone());
            }
        }
        variables.iter().map(assignment).collect()
    }

    fn hostname(&self) -> &str {
        let given = self.build.options.argument("BUILDKIT_SANDBOX_HOSTNAME");
        given.filter(|name| !name.is_empty()).unwrap_or(HOSTNAME)
    }

    fn network<'a>(&'a self, run: &'a Run) -> &'a str {
        match (run.network.as_str(), self.build.options.network.as_str()) {
            ("" | "default", "") => "default",
            ("" | "default", network) | (network, _) => network,
        }
    }

    async fn run_key(
        &mut self,
        state: &mut State,
        run: &Run,
        line: &CommandLine,
        mounts: &[Mount],
    ) -> Result<String, Error> {
        let mut hasher = Hasher::new(&state.key);
        // The quotes of this form tell two arguments from one with a blank.
        hasher.add(format!("{:?}", (&line.arguments, state.variables())).as_bytes());
        hasher.add(self.network(run).as_bytes());
        hasher.add(self.hostname().as_bytes());
        if let Some((_, script)) = &line.script {
            hasher.add(script.as_bytes());
        }
        let (arguments, variables) = (&line.arguments, state.variables());
        let inputs = (
            arguments,
            variables,
            &line.script,
            self.network(run),
            mounts,
        );
        state.add_to_recipe(&format!("{inputs:?}"));
        state.has_output = true;

        for mount in mounts {
            hasher.add(format!("{mount:?}").as_bytes());
            if mount.kind != MountKind::Bind {
                continue;
            }
            match self.origin(&mount.from).await? {
                Origin::State(from) => {
                    hasher.add(from.files_key().as_bytes());
                    state.add_to_recipe(&from.recipe);
                }
                Origin::Directory(directory) => {
                    let source = mount.source.clone();
                    let content = blocking(move || {
                        let tree = Root::open(&directory)
                            .map_err(|error| files::at("open", "build context", error))?;
                        let (file, mut content) = (files::single(&tree, &source)?, Hasher::new(""));
                        content.add_files(&file, &IgnoreFile::default(), false)?;
                        Ok(content.finish())
                    })
                    .await?;
                    hasher.add(content.as_bytes());
                    state.add_to_recipe(&content);
                }
            }
        }
        Ok(hasher.finish())
    }

    async fn script(&self, name: &str, content: String) -> Result<HostMount, Error> {
        let input = self.heredoc(name, content).await?;
        let directory = input.own_directory.unwrap_or_default();
        let source = directory.join(name);
        let file = source.clone();
        blocking(move || {
            use std::os::unix::fs::PermissionsExt;
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755))
                .map_err(|error| files::at("chmod", "heredoc", error))
        })
        .await?;
        Ok(HostMount::Path {
            source,
            target: format!("{SCRIPTS}/{name}"),
            read_only: true,
        })
    }

    /// Runs the process, passes its output on, and keeps what it has written.
    async fn execute(
        &self,
        state: &State,
        process: Process,
        key: &str,
    ) -> Result<Vec<crate::host::Layer>, Error> {
        let _permit = self.lock_memory().await;
        let command = process.arguments.join(" ");
        let container = self.host.new_container();
        self.report(Progress::Container {
            step: self.step,
            id: container.clone(),
        })
        .await?;
        let (sender, mut output) = mpsc::channel(OUTPUT_QUEUE);
        let running = self.host.run(&state.layers, process, &container, sender);
        let forwarding = async {
            while let Some((stream, bytes)) = output.recv().await {
                self.report(Progress::Output {
                    step: self.step,
                    stream,
                    bytes,
                })
                .await?;
            }
            Ok(())
        };
        let ((code, written), ()) = tokio::try_join!(running, forwarding)?;
        if code != 0 {
            return Err(Error::Command { command, code });
        }
        written.keep(key).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::language::{Dockerfile, Kind};

    fn line(text: &str) -> CommandLine {
        let file = Dockerfile::parse(format!("FROM a\n{text}").as_bytes()).unwrap();
        let Kind::Run(run) = &file.instructions[1].kind else {
            panic!("not a RUN");
        };
        CommandLine::new(run, &["sh".to_owned(), "-c".into()])
    }

    #[test]
    fn heredocs_become_scripts_or_input() {
        let whole = line("RUN <<EOF\na\nb\nEOF\n");
        assert_eq!(whole.arguments, ["sh", "-c", "a\nb\n"]);
        let script = line("RUN <<-EOF\n\t#!/bin/cat\n\tx\n\tEOF\n");
        assert_eq!(script.arguments, ["/dev/pipes/EOF"]);
        assert_eq!(script.script.unwrap().1, "#!/bin/cat\nx\n");
        let input = line("RUN cat <<A - <<B\n1\nA\n2\nB\n");
        assert_eq!(input.arguments[2], "cat <<A - <<B\n1\nA\n2\nB");
    }
}
