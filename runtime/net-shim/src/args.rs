//! Arguments of the hidden subcommand `wsw net-shim`.
//!
//! Owns: their names. Only the daemon starts the subcommand, so there is no help text.

use std::path::PathBuf;
use wsw_shim_common::users::User;

/// See each field.
#[derive(Debug, PartialEq, Eq)]
pub struct Args {
    /// Directory of the sockets.
    pub directory: PathBuf,
    /// File of the router namespace; none on a node whose containers have no interfaces.
    pub router: Option<PathBuf>,
    /// User that the process changes to; none to keep the current one.
    pub user: Option<User>,
}

/// Reason why the arguments were rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{0}: unknown argument")]
    Unknown(String),
    #[error("{0}: needs a value")]
    NoValue(String),
    #[error("{0}: {1:?} is not {2}")]
    Value(String, String, &'static str),
    #[error("--folder is required")]
    NoDirectory,
}

/// Reads the arguments after the subcommand's name.
pub fn parse(arguments: &[String]) -> Result<Args, Error> {
    let (mut directory, mut router, mut user) = (None, None, None);
    let mut rest = arguments.iter();
    while let Some(name) = rest.next() {
        let value = rest.next().ok_or_else(|| Error::NoValue(name.clone()))?;
        let wrong = |expected| Error::Value(name.clone(), value.clone(), expected);
        match name.as_str() {
            "--folder" => directory = Some(absolute(value).ok_or(wrong("an absolute path"))?),
            "--router" => router = Some(absolute(value).ok_or(wrong("an absolute path"))?),
            "--user" => user = Some(User::parse(value).ok_or(wrong("UID:GID"))?),
            _ => return Err(Error::Unknown(name.clone())),
        }
    }
    let directory = directory.ok_or(Error::NoDirectory)?;
    Ok(Args {
        directory,
        router,
        user,
    })
}

fn absolute(value: &str) -> Option<PathBuf> {
    Some(PathBuf::from(value)).filter(|path| path.is_absolute())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<Args, Error> {
        let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
        parse(&words)
    }

    #[test]
    fn parses_arguments() {
        let args = parsed("--folder /run/net --router /run/net/router --user 65534:7").unwrap();
        let user = User { uid: 65534, gid: 7 };
        assert_eq!(args.user, Some(user));
        assert_eq!(args.router, Some("/run/net/router".into()));
        let args = parsed("--folder /run/net").unwrap();
        assert_eq!((args.router, args.user), (None, None));
    }

    #[test]
    fn names_the_invalid_argument() {
        for (text, name) in [
            ("", "--folder"),
            ("--folder net", "--folder"),
            ("--folder", "--folder"),
            ("--folder /n --router r", "--router"),
            ("--folder /n --user root", "--user"),
            ("--folder /n --user 1", "--user"),
            ("--folder /n --user 4294967295:1", "--user"),
            ("--folder /n --nope 1", "--nope"),
        ] {
            let error = parsed(text).unwrap_err().to_string();
            assert!(error.contains(name), "{text}: {error}");
        }
    }
}
