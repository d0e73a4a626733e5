//! Shell completion: `completion SHELL` prints a script that calls this binary for each word.
//!
//! Owns: the candidates. Commands and flags come from the command tables; names of objects come
//! from the daemon, and are omitted when it does not respond quickly.

use std::{ffi::OsStr, time::Duration};

use clap::Command as Clap;
use clap_complete::{
    engine::{ArgValueCompleter, CompletionCandidate},
    env::{CompleteEnv, Shells},
};
use serde_json::Value;
use wsw_engine_types::{
    Decode, container::ContainerSummary, image::ImageSummary, network::Network, node::Node,
    payload::Secret, service::Service, volume::Volumes,
};

use super::{
    Session,
    args::{Command, Matches, parse},
    binary,
    compose::convert::NAMESPACE,
    connect,
    errors::Error,
    output,
};

/// Variable with the name of the calling shell; the script sets it.
const VARIABLE: &str = "WSW_COMPLETE";
/// Timeout for the daemon: a shell that waits longer seems to hang.
const DAEMON_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs `completion bash` and the like.
pub async fn run(_: Session, matches: Matches) -> Result<(), Error> {
    output::print(&script(&matches.called_as)?)
}

fn script(shell: &str) -> Result<String, Error> {
    let shell = Shells::builtins()
        .0
        .iter()
        .find(|known| known.is(shell))
        .ok_or_else(|| Error::Plain(format!("unknown shell: {shell}")))?;
    let mut script = Vec::new();
    let name = binary::WSW;
    shell.write_registration(VARIABLE, name, name, name, &mut script)?;
    Ok(String::from_utf8_lossy(&script).into_owned())
}

/// Completes a word when the shell's script has called; returns false otherwise.
pub fn answer(root: &'static Command) -> Result<bool, Error> {
    if std::env::var_os(VARIABLE).is_none() {
        return Ok(false);
    }
    // The arguments on the command line follow "--" and the binary's name.
    let typed: Vec<String> = std::env::args_os()
        .skip_while(|word| word != "--")
        .skip(2)
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    let asked = CompleteEnv::with_factory(|| tree(root, root, &typed))
        .var(VARIABLE)
        .bin(root.name);
    asked
        .try_complete(std::env::args_os(), None)
        .map_err(|error| Error::Plain(error.to_string()))
}

/// Describes the whole command tree to clap.
fn tree(root: &'static Command, command: &Command, typed: &[String]) -> Clap {
    let mut tree = parse::clap_flags(command)
        .about(command.about)
        .no_binary_name(false);
    // Hidden flags are offered only after a hyphen.
    let flags: Vec<_> = command.all_flags().map(|flag| flag.long).collect();
    for flag in flags {
        // The root's flags have the names of no objects.
        let kind = Kind::of_flag(flag).filter(|_| command.run.is_some());
        tree = tree.mut_arg(flag, |arg| match kind {
            Some(kind) => arg.hide(true).add(names(root, kind, typed)),
            None => arg.hide(true),
        });
    }
    let kinds = Kind::of_arguments(command);
    let last = kinds.len();
    for (position, kind) in (1..).zip(kinds) {
        let argument = clap::Arg::new(format!("argument {position}"));
        let argument = if position == last {
            argument.num_args(0..)
        } else {
            argument
        };
        tree = tree.arg(match kind {
            Some(kind) => argument.add(names(root, kind, typed)),
            None => argument,
        });
    }
    for sub in command.subs.iter().filter(|sub| !sub.hidden) {
        tree = tree.subcommand(self::tree(root, sub, typed).aliases(sub.aliases));
    }
    tree
}

fn names(root: &'static Command, kind: Kind, typed: &[String]) -> ArgValueCompleter {
    let typed = typed.to_vec();
    ArgValueCompleter::new(move |current: &OsStr| {
        let found = ask(root, kind, &typed).unwrap_or_default();
        found
            .into_iter()
            .filter(|name| name.starts_with(&*current.to_string_lossy()))
            .map(CompletionCandidate::new)
            .collect()
    })
}

/// Type of object whose names the daemon lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Config,
    Container,
    /// Written as `container:path`.
    ContainerPath,
    Image,
    Network,
    Node,
    Secret,
    Service,
    /// Written as `service=replicas`.
    ServiceScale,
    Stack,
    Volume,
}

impl Kind {
    /// Derives the type of each argument from the command's usage line.
    fn of_arguments(command: &Command) -> Vec<Option<Kind>> {
        let is_new = command.name == "create";
        let kind = |word: &str| match word.trim_matches(['[', ']', '.']) {
            "SERVICE" | "SERVICE|TASK" => Some(Kind::Service),
            "SERVICE=REPLICAS" => Some(Kind::ServiceScale),
            "NODE" | "self|NODE" => Some(Kind::Node),
            "CONTAINER" | "NAME|ID" => Some(Kind::Container),
            "CONTAINER:SRC_PATH" => Some(Kind::ContainerPath),
            "IMAGE" | "SOURCE_IMAGE[:TAG" | "NAME[:TAG" => Some(Kind::Image),
            "STACK" => Some(Kind::Stack),
            "VOLUME" if !is_new => Some(Kind::Volume),
            "NETWORK" if !is_new => Some(Kind::Network),
            "SECRET" if !is_new => Some(Kind::Secret),
            "CONFIG" if !is_new => Some(Kind::Config),
            _ => None,
        };
        command
            .usage
            .split(' ')
            .filter(|word| *word != "[OPTIONS]" && !word.is_empty())
            .map(kind)
            .collect()
    }

    fn of_flag(flag: &str) -> Option<Kind> {
        match flag {
            "network" | "network-add" | "network-rm" => Some(Kind::Network),
            "volumes-from" => Some(Kind::Container),
            "image" => Some(Kind::Image),
            "secret" | "secret-add" | "secret-rm" => Some(Kind::Secret),
            "config" | "config-add" | "config-rm" => Some(Kind::Config),
            _ => None,
        }
    }

    /// Path of the daemon's list.
    const fn path(self) -> &'static str {
        match self {
            Kind::Config => "/configs",
            Kind::Container | Kind::ContainerPath => "/containers/json",
            Kind::Image => "/images/json",
            Kind::Network => "/networks",
            Kind::Node => "/nodes",
            Kind::Secret => "/secrets",
            Kind::Service | Kind::ServiceScale | Kind::Stack => "/services",
            Kind::Volume => "/volumes",
        }
    }

    /// Extracts the names from such a list.
    fn names(self, list: Value) -> Vec<String> {
        fn each<T: Decode>(list: Value, name: impl Fn(T) -> String) -> Vec<String> {
            Vec::decode(list).into_iter().map(name).collect()
        }
        let container = |container: ContainerSummary| {
            let name = container.names().first().map_or("", String::as_str);
            name.trim_start_matches('/').to_owned()
        };
        let mut names = match self {
            Kind::Container => each(list, container),
            Kind::ContainerPath => each(list, |found| container(found) + ":"),
            Kind::Image => {
                let images = Vec::<ImageSummary>::decode(list);
                images
                    .iter()
                    .flat_map(ImageSummary::tags)
                    .cloned()
                    .collect()
            }
            Kind::Network => each(list, |network: Network| network.name().into()),
            Kind::Volume => {
                let volumes = Volumes::decode(list).volumes.into_iter();
                volumes.filter_map(|volume| volume.name).collect()
            }
            Kind::Node => each(list, |node: Node| node.description().hostname().into()),
            Kind::Secret | Kind::Config => each(list, |secret: Secret| secret.spec().name().into()),
            Kind::Service => each(list, |service: Service| service.spec().name().into()),
            Kind::ServiceScale => each(list, |found: Service| format!("{}=", found.spec().name())),
            Kind::Stack => each(list, |service: Service| {
                let labels = service.spec().labels();
                labels.get(NAMESPACE).cloned().unwrap_or_default()
            }),
        };
        names.retain(|name| !name.is_empty());
        names.sort();
        names.dedup();
        names
    }
}

/// Lists the names that the daemon of this command line has; `None` when it does not respond in
/// time.
fn ask(root: &'static Command, kind: Kind, typed: &[String]) -> Option<Vec<String>> {
    let session = connect::session(&parse::parse_root_flags(root, typed).ok()?).ok()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .ok()?;
    let all = [("all", "1".to_owned())];
    let query: &[_] = if kind.path() == "/containers/json" {
        &all
    } else {
        &[]
    };
    let asked = async {
        tokio::time::timeout(DAEMON_TIMEOUT, session.client.get(kind.path(), query)).await
    };
    Some(kind.names(runtime.block_on(asked).ok()?.ok()?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::ROOT;

    fn offered(line: &str) -> Vec<String> {
        let typed: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let mut words: Vec<_> = vec!["wsw".into()];
        words.extend(typed.iter().map(Into::into));
        let last = words.len() - 1;
        let found =
            clap_complete::engine::complete(&mut tree(&ROOT, &ROOT, &[]), words, last, None)
                .unwrap();
        found
            .iter()
            .map(|candidate| candidate.get_value().to_string_lossy().into_owned())
            .collect()
    }

    #[test]
    fn completes_commands_and_flags() {
        assert_eq!(offered("service ro"), ["rollback"]);
        assert_eq!(offered("swarm join-"), ["join-token"]);
        assert_eq!(
            offered("service create --replicas-"),
            ["--replicas-max-per-node"]
        );
        assert!(offered("").contains(&"service".to_owned()));
    }

    #[test]
    fn derives_argument_types_from_usage_lines() {
        let of = |line: &str| {
            let command = line
                .split(' ')
                .try_fold(&ROOT, |command, word| command.find(word))
                .unwrap();
            Kind::of_arguments(command)
        };
        use Kind::*;
        for (line, kinds) in [
            ("service ps", vec![Some(Service), Some(Service)]),
            ("service logs", vec![Some(Service)]),
            (
                "service scale",
                vec![Some(ServiceScale), Some(ServiceScale)],
            ),
            ("service create", vec![Some(Image), None, None]),
            ("node inspect", vec![Some(Node), Some(Node)]),
            ("stack rm", vec![Some(Stack), Some(Stack)]),
            ("volume rm", vec![Some(Volume), Some(Volume)]),
            ("volume create", vec![None]),
            ("secret rm", vec![Some(Secret), Some(Secret)]),
            ("config update", vec![Some(Config), None]),
            ("config create", vec![None, None]),
            ("network connect", vec![Some(Network), Some(Container)]),
            ("image rm", vec![Some(Image), Some(Image)]),
            ("push", vec![Some(Image)]),
            ("pull", vec![None]),
            ("tag", vec![Some(Image), None]),
            ("exec", vec![Some(Container), None, None]),
        ] {
            assert_eq!(of(line), kinds, "{line}");
        }
    }

    #[test]
    fn extracts_names_from_the_daemons_lists() {
        let services = json!([{"Spec": {"Name": "s_web", "Labels": {NAMESPACE: "s"}}}, {"Spec": {"Name": "alone"}}, {"Spec": {"Name": "s_db", "Labels": {NAMESPACE: "s"}}}]);
        assert_eq!(
            Kind::Service.names(services.clone()),
            ["alone", "s_db", "s_web"]
        );
        assert_eq!(
            Kind::ServiceScale.names(services.clone()),
            ["alone=", "s_db=", "s_web="]
        );
        assert_eq!(Kind::Stack.names(services), ["s"]);
        assert_eq!(
            Kind::Container.names(json!([{"Names": ["/web.1.x"]}])),
            ["web.1.x"]
        );
        assert_eq!(
            Kind::Image.names(json!([{"RepoTags": ["a:1", "a:2"]}, {"RepoTags": null}])),
            ["a:1", "a:2"]
        );
        assert_eq!(
            Kind::Volume.names(json!({"Volumes": [{"Name": "v"}]})),
            ["v"]
        );
        assert_eq!(
            Kind::Secret.names(json!([{"Spec": {"Name": "db"}}])),
            ["db"]
        );
        assert_eq!(Kind::Node.names(Value::Null), Vec::<String>::new());
    }

    #[test]
    fn prints_a_script_for_every_shell() {
        for shell in ["bash", "zsh", "fish", "powershell"] {
            let script = script(shell).unwrap();
            assert!(
                script.contains("wsw") && script.contains(VARIABLE),
                "{shell}: {script}"
            );
        }
    }
}
