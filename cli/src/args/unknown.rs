//! Errors for unknown commands: explains docker's commands that wsw does not have, and suggests
//! similar names.

use clap::error::{ContextKind, ContextValue};

use super::{flag::Command, help};
use crate::errors::Error;

/// Commands of docker by group (empty at the top level), with the reason why wsw lacks them.
const NOT_YET: &[(&str, &[&str], &str)] = &[
    (
        "",
        &["compose"],
        "Docker Compose works with this daemon: DOCKER_HOST=unix:///run/wsw/wsw.sock docker-compose up\n\
         On all nodes of a swarm, a Compose file is a stack: wsw stack deploy -c FILE NAME",
    ),
    (
        "",
        &["buildx", "bake"],
        "Images are built with wsw build; Docker's plugin buildx works with this daemon, too",
    ),
    (
        "context",
        &["create", "export", "inspect", "show", "update", "use"],
        "This is a command of docker; wsw --context NAME and DOCKER_CONTEXT use its contexts",
    ),
    (
        "plugin",
        &["push", "upgrade"],
        "Plugins are only installed; remove one to install another version",
    ),
    (
        "",
        &["search"],
        "Registries cannot be searched yet: use wsw pull with the image's name",
    ),
    (
        "",
        &["manifest", "trust"],
        "This is not available yet for images",
    ),
];

pub fn command(group: &Command, path: &str, word: &str) -> Error {
    let binary = path.split(' ').next().unwrap_or_default();
    let name = if path == binary { "" } else { group.name };
    let known = NOT_YET
        .iter()
        .find(|(of, words, _)| *of == name && words.contains(&word));
    if let Some((.., why)) = known {
        return Error::Plain(format!("{binary}: unknown command: {path} {word}\n\n{why}"));
    }
    // docker's text, which suggests nothing.
    let usage = if path == binary {
        String::new()
    } else {
        format!("Usage:  {}\n\n", help::usage_line(group, path))
    };
    let meant = match similar(group, word).as_slice() {
        [] => String::new(),
        names => format!("Did you mean this?\n\t{}\n\n", names.join("\n\t")),
    };
    Error::Plain(format!(
        "{binary}: unknown command: {path} {word}\n\n{meant}{usage}Run '{path} --help' for more information"
    ))
}

/// Finds commands of the group with similar names.
fn similar(group: &Command, word: &str) -> Vec<String> {
    let names = group
        .subs
        .iter()
        .filter(|sub| !sub.hidden)
        .map(|sub| clap::Command::new(sub.name));
    let group = clap::Command::new("group")
        .no_binary_name(true)
        .disable_help_subcommand(true)
        .subcommands(names);
    match group
        .try_get_matches_from([word])
        .as_ref()
        .map_err(|error| error.get(ContextKind::SuggestedSubcommand))
    {
        Err(Some(ContextValue::Strings(names))) => names.clone(),
        Err(Some(ContextValue::String(name))) => vec![name.clone()],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::ROOT;

    #[test]
    fn suggests_similar_commands() {
        let message = command(&ROOT, "wsw", "netwrok").to_string();
        assert!(message.starts_with("wsw: unknown command: wsw netwrok\n\nDid you mean this?\n\tnetwork\n\nRun 'wsw --help'"), "{message}");
        let group = ROOT.find("service").unwrap();
        let message = command(group, "wsw service", "updat").to_string();
        assert!(
            message.contains("Did you mean this?\n\tupdate\n\nUsage:  wsw service\n"),
            "{message}"
        );
        for word in ["nosuch", "foo", "", "--"] {
            assert_eq!(similar(&ROOT, word), Vec::<String>::new(), "{word}");
        }
    }

    #[test]
    fn explains_missing_docker_commands() {
        let message = command(&ROOT, "wsw", "compose").to_string();
        assert!(
            message.starts_with("wsw: unknown command: wsw compose\n\nDocker Compose works"),
            "{message}"
        );
        for (group, words, _) in NOT_YET {
            let group = if group.is_empty() {
                &ROOT
            } else {
                ROOT.find(group).unwrap()
            };
            for word in *words {
                assert!(group.find(word).is_none(), "{} {word} exists", group.name);
            }
        }
    }
}
