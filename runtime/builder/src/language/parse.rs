//! Logical lines → instructions.
//!
//! Owns: the arguments of each instruction and BuildKit's error texts for wrong ones.
//! Never: replaces variables: their values depend on the stage.

use super::flags::Flags;
use super::heredoc::Heredoc;
use super::instruction::{
    Command, Copy, From, HealthCheck, Instruction, Kind, MountFlag, Run, Source,
};
use super::lines::{Line, Lines, error, is_blank};
use super::words;
use crate::Error;

/// Names of all instructions, for suggestions.
const NAMES: [&str; 18] = [
    "ADD",
    "ARG",
    "CMD",
    "COPY",
    "ENTRYPOINT",
    "ENV",
    "EXPOSE",
    "FROM",
    "HEALTHCHECK",
    "LABEL",
    "MAINTAINER",
    "ONBUILD",
    "RUN",
    "SHELL",
    "STOPSIGNAL",
    "USER",
    "VOLUME",
    "WORKDIR",
];

/// Error text without the number of its line.
type ParseResult<T> = Result<T, String>;

/// Parses all instructions.
pub(super) fn instructions(lines: &Lines) -> Result<Vec<Instruction>, Error> {
    let parse = |line: &Line| {
        let kind = kind(line, lines.directives.escape);
        Ok(Instruction {
            line: line.number,
            text: line.text.trim_end_matches(is_blank).to_owned(),
            kind: kind.map_err(|message| error(line.number, message))?,
        })
    };
    lines.lines.iter().map(parse).collect()
}

fn kind(line: &Line, escape: char) -> ParseResult<Kind> {
    let text = line.text.trim_matches(is_blank);
    let (word, rest) = text.split_once(is_blank).unwrap_or((text, ""));
    let name = word.to_ascii_uppercase();
    let (mut flags, rest) = Flags::take(rest, escape);
    let kind = match name.as_str() {
        "FROM" => Kind::From(from(&mut flags, rest)?),
        "ARG" => Kind::Arg(arguments(rest, escape)?),
        "ENV" => Kind::Env(pairs("ENV", rest, escape)?),
        "LABEL" => Kind::Label(pairs("LABEL", rest, escape)?),
        "COPY" | "ADD" => Kind::Copy(Box::new(copy(&name, &mut flags, rest, &line.heredocs)?)),
        "RUN" => Kind::Run(Box::new(run(&mut flags, rest, &line.heredocs)?)),
        "CMD" => Kind::Cmd(command(rest)?),
        "ENTRYPOINT" => Kind::Entrypoint(command(rest)?),
        "EXPOSE" => Kind::Expose(at_least_one(&name, words::split(rest, escape))?),
        "VOLUME" => Kind::Volume(volumes(rest)?),
        "USER" => Kind::User(one(&name, rest)?),
        "WORKDIR" => Kind::WorkDir(one(&name, rest)?),
        "STOPSIGNAL" => Kind::StopSignal(one(&name, rest)?),
        "MAINTAINER" => Kind::Maintainer(one(&name, rest)?),
        "HEALTHCHECK" => Kind::HealthCheck(health_check(&mut flags, rest)?),
        "SHELL" => match list(rest)? {
            Some(shell) if !shell.is_empty() => Kind::Shell(shell),
            Some(_) => return Err("SHELL requires at least one argument".into()),
            None => return Err("SHELL requires the arguments to be in JSON form".into()),
        },
        "ONBUILD" => Kind::OnBuild(trigger(rest, &line.heredocs, escape)?),
        _ => return Err(unknown(word)),
    };
    flags.finish()?;
    Ok(kind)
}

/// Names the instruction that the user may have meant: one with a letter more, less or changed.
fn unknown(word: &str) -> String {
    let given = word.to_ascii_uppercase();
    let is_near = |name: &&&str| {
        let (a, b) = (given.as_bytes(), name.as_bytes());
        let same_start = a.iter().zip(b).take_while(|(x, y)| x == y).count();
        let same_end = a
            .iter()
            .rev()
            .zip(b.iter().rev())
            .take_while(|(x, y)| x == y)
            .count();
        let longest = a.len().max(b.len());
        a.len().abs_diff(b.len()) <= 1 && same_start + same_end + 1 >= longest
    };
    match NAMES.iter().find(is_near) {
        Some(meant) => format!("unknown instruction: {word} (did you mean {meant}?)"),
        None => format!("unknown instruction: {word}"),
    }
}

fn one(name: &str, rest: &str) -> ParseResult<String> {
    if rest.is_empty() {
        return Err(format!("{name} requires exactly one argument"));
    }
    Ok(rest.to_owned())
}

fn at_least_one(name: &str, words: Vec<String>) -> ParseResult<Vec<String>> {
    if words.is_empty() {
        return Err(format!("{name} requires at least one argument"));
    }
    Ok(words)
}

fn from(flags: &mut Flags, rest: &str) -> ParseResult<From> {
    let words: Vec<&str> = rest
        .split(is_blank)
        .filter(|word| !word.is_empty())
        .collect();
    let platform = flags.text("platform")?;
    match words[..] {
        [image] => Ok(From {
            image: image.to_owned(),
            platform,
            name: String::new(),
        }),
        [image, word, name] if word.eq_ignore_ascii_case("as") => {
            let name = name.to_lowercase();
            let is_valid = name.starts_with(|first: char| first.is_ascii_lowercase())
                && name
                    .chars()
                    .all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter));
            if !is_valid {
                return Err(format!(
                    "invalid name for build stage: {name:?}, name can't start with a number or contain symbols"
                ));
            }
            Ok(From {
                image: image.to_owned(),
                platform,
                name,
            })
        }
        _ => Err("FROM requires either one or three arguments".into()),
    }
}

fn arguments(rest: &str, escape: char) -> ParseResult<Vec<(String, Option<String>)>> {
    let words = at_least_one("ARG", words::split(rest, escape))?;
    let pair = |word: String| match word.split_once('=') {
        Some(("", _)) => Err("ARG names can not be blank".to_owned()),
        Some((name, value)) => Ok((name.to_owned(), Some(value.to_owned()))),
        None => Ok((word, None)),
    };
    words.into_iter().map(pair).collect()
}

/// `a=b c="d e"`, or the old form `a b c` with one name.
fn pairs(name: &str, rest: &str, escape: char) -> ParseResult<Vec<(String, String)>> {
    let words = at_least_one(name, words::split(rest, escape))?;
    if words.first().is_some_and(|first| !first.contains('=')) {
        let (key, value) = rest
            .split_once(is_blank)
            .ok_or_else(|| format!("{name} must have two arguments"))?;
        return Ok(vec![(
            key.to_owned(),
            value.trim_start_matches(is_blank).to_owned(),
        )]);
    }
    let pair = |word: String| match word.split_once('=') {
        Some(("", _)) => Err(format!("{name} names can not be blank")),
        Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
        None => Err(format!(
            "Syntax error - can't find = in {word:?}. Must be of the form: name=value"
        )),
    };
    words.into_iter().map(pair).collect()
}

/// Parses a JSON list of texts. Returns `None` for anything that is not JSON: the shell form.
fn list(rest: &str) -> ParseResult<Option<Vec<String>>> {
    if !rest.starts_with('[') {
        return Ok(None);
    }
    let Ok(values) = serde_json::from_str::<Vec<serde_json::Value>>(rest) else {
        return Ok(None);
    };
    let text = |value: serde_json::Value| match value {
        serde_json::Value::String(text) => Ok(text),
        _ => {
            Err("when using JSON array syntax, arrays must be comprised of strings only".to_owned())
        }
    };
    values
        .into_iter()
        .map(text)
        .collect::<ParseResult<_>>()
        .map(Some)
}

fn command(rest: &str) -> ParseResult<Command> {
    Ok(match list(rest)? {
        Some(arguments) => Command::Exec(arguments),
        None => Command::Shell(rest.to_owned()),
    })
}

fn volumes(rest: &str) -> ParseResult<Vec<String>> {
    let given = match list(rest)? {
        Some(given) => given,
        None => plain_words(rest),
    };
    let given = at_least_one("VOLUME", given)?;
    if given.iter().any(|path| path.trim().is_empty()) {
        return Err("VOLUME specified can not be an empty string".into());
    }
    Ok(given.iter().map(|path| path.trim().to_owned()).collect())
}

fn plain_words(rest: &str) -> Vec<String> {
    let words = rest.split(is_blank).filter(|word| !word.is_empty());
    words.map(str::to_owned).collect()
}

fn copy(name: &str, flags: &mut Flags, rest: &str, heredocs: &[Heredoc]) -> ParseResult<Copy> {
    let is_add = name == "ADD";
    let mut copy = Copy {
        is_add,
        chown: flags.text("chown")?,
        chmod: flags.text("chmod")?,
        exclude: flags.all("exclude")?,
        ..Copy::default()
    };
    // Docker Engine makes the same image with and without it.
    flags.switch("link")?;
    if is_add {
        copy.checksum = flags.text("checksum")?;
        copy.keep_git_dir = flags.switch("keep-git-dir")?.unwrap_or_default();
        copy.unpack = flags.switch("unpack")?;
    } else {
        copy.from = flags.text("from")?;
        copy.parents = flags.switch("parents")?.unwrap_or_default();
        if copy.from.contains('$') {
            return Err("variable expansion is not supported for --from, define a new stage with FROM using ARG from global scope as a workaround".into());
        }
    }
    let listed = list(rest)?;
    let is_list = listed.is_some();
    let mut words = listed.unwrap_or_else(|| plain_words(rest));
    copy.target = match words.pop() {
        Some(target) if !words.is_empty() => target,
        _ => {
            return Err(format!(
                "{name} requires at least two arguments, but only one was provided. Destination could not be determined"
            ));
        }
    };
    if !is_list && Heredoc::parse(&copy.target).is_some() {
        return Err(format!("{name} cannot accept a heredoc as a destination"));
    }
    let mut contents = heredocs.iter();
    for word in words {
        let is_heredoc = !is_list && Heredoc::parse(&word).is_some();
        copy.sources
            .push(match is_heredoc.then(|| contents.next()) {
                Some(Some(heredoc)) => Source::Heredoc(heredoc.clone()),
                _ => Source::Path(word),
            });
    }
    Ok(copy)
}

fn run(flags: &mut Flags, rest: &str, heredocs: &[Heredoc]) -> ParseResult<Run> {
    let mounts = flags.all("mount")?;
    let network = flags.text("network")?;
    if !matches!(network.as_str(), "" | "default" | "none" | "host") {
        return Err(format!("invalid network mode {network:?}"));
    }
    match flags.text("security")?.as_str() {
        "" | "sandbox" => {}
        "insecure" => {
            return Err(
                "RUN --security=insecure is not supported: build without privileges".into(),
            );
        }
        other => return Err(format!("security {other:?} is not valid")),
    }
    if !flags.all("device")?.is_empty() {
        return Err("RUN --device is not supported".into());
    }
    Ok(Run {
        command: command(rest)?,
        heredocs: heredocs.to_vec(),
        mounts: mounts
            .iter()
            .map(|text| MountFlag::parse(text))
            .collect::<ParseResult<_>>()?,
        network,
    })
}

fn health_check(flags: &mut Flags, rest: &str) -> ParseResult<HealthCheck> {
    let (kind, rest) = rest.split_once(is_blank).unwrap_or((rest, ""));
    let rest = rest.trim_start_matches(is_blank);
    if kind.eq_ignore_ascii_case("NONE") {
        if !rest.is_empty() {
            return Err("HEALTHCHECK NONE takes no arguments".into());
        }
        return Ok(HealthCheck::None);
    }
    if kind.is_empty() {
        return Err("HEALTHCHECK requires at least one argument".into());
    }
    if !kind.eq_ignore_ascii_case("CMD") {
        return Err(format!("Unknown type {kind:?} in HEALTHCHECK (try CMD)"));
    }
    if rest.is_empty() || list(rest)?.is_some_and(|list| list.is_empty()) {
        return Err("Missing command after HEALTHCHECK CMD".into());
    }
    let mut duration = |name: &str| -> ParseResult<i64> {
        let text = flags.text(name)?;
        if text.is_empty() {
            return Ok(0);
        }
        let nanos = wsw_api::values::parse_duration(&text)
            .ok()
            .filter(|nanos| *nanos >= 0);
        let nanos = nanos.ok_or_else(|| format!("invalid duration {text:?}"))?;
        if nanos < 1_000_000 && nanos != 0 {
            return Err(format!("Interval {name:?} cannot be less than 1ms"));
        }
        Ok(nanos)
    };
    let (interval, timeout) = (duration("interval")?, duration("timeout")?);
    let (start_period, start_interval) = (duration("start-period")?, duration("start-interval")?);
    let retries = flags.text("retries")?;
    let retries = if retries.is_empty() {
        0
    } else {
        let number = retries.parse().ok().filter(|retries| *retries >= 0);
        number.ok_or_else(|| format!("--retries cannot be negative ({retries})"))?
    };
    Ok(HealthCheck::Check {
        command: command(rest)?,
        interval,
        timeout,
        start_period,
        start_interval,
        retries,
    })
}

fn trigger(rest: &str, heredocs: &[Heredoc], escape: char) -> ParseResult<String> {
    let name = rest
        .split(is_blank)
        .next()
        .unwrap_or_default()
        .to_ascii_uppercase();
    match name.as_str() {
        "" => return Err("ONBUILD requires at least one argument".into()),
        "ONBUILD" => {
            return Err("Chaining ONBUILD via `ONBUILD ONBUILD` isn't allowed".into());
        }
        "FROM" | "MAINTAINER" => {
            return Err(format!("{name} isn't allowed as an ONBUILD trigger"));
        }
        _ => {}
    }
    let line = Line {
        number: 0,
        text: rest.to_owned(),
        heredocs: heredocs.to_vec(),
    };
    kind(&line, escape)?;
    let contents = heredocs
        .iter()
        .map(|heredoc| format!("\n{}{}", heredoc.content, heredoc.name));
    Ok([rest.to_owned()].into_iter().chain(contents).collect())
}
