//! The secret that stands for `.env` in the checkout of a source.
//!
//! Owns: which files it stands for, and what they contain then. The project's own `.env`, and a missing one,
//! get all its variables. Any other file named `.env` gets its values for the variables that the file has.
//! Never: writes it into the checkout, from where a build would copy it into an image.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use super::{dotenv, variables::Variables};

const DOT_ENV: &str = ".env";

type Values = BTreeMap<String, String>;

#[derive(Clone)]
pub struct EnvSecret {
    pub(super) values: Values,
    /// The statement of each variable as it is written, in their order.
    statements: Vec<(String, String)>,
    /// Directories whose `.env` is the project's own.
    pub(super) directories: Vec<PathBuf>,
}

impl EnvSecret {
    /// Returns none for a secret without variables.
    pub(super) fn parse(content: &[u8], directory: &Path) -> Result<Option<Self>, String> {
        let mut values = Values::new();
        let statements = Self::statements(content, &mut values)?;
        Ok((!values.is_empty()).then(|| Self {
            values,
            statements,
            directories: vec![directory.to_owned()],
        }))
    }

    /// Returns the content of a secret in which single variables take the place of its own. They come first, since its
    /// others may use them.
    pub fn with_overrides(content: &[u8], overrides: &Values) -> Result<Vec<u8>, String> {
        let quoted = |(name, value): (&String, &String)| {
            let escapes = [
                ('\\', "\\\\"),
                ('"', "\\\""),
                ('$', "\\$"),
                ('\n', "\\n"),
                ('\r', "\\r"),
            ];
            let escaped = (escapes.iter()).fold(value.clone(), |text, it| text.replace(it.0, it.1));
            format!("{name}=\"{escaped}\"\n")
        };
        let statements = Self::statements(content, &mut overrides.clone())?.into_iter();
        let others = statements.filter(|it| !overrides.contains_key(&it.0));
        let lines = overrides
            .iter()
            .map(quoted)
            .chain(others.map(|it| it.1 + "\n"));
        Ok(lines.collect::<String>().into_bytes())
    }

    fn statements(content: &[u8], values: &mut Values) -> Result<Vec<(String, String)>, String> {
        let text = crate::text_file::decode(content.to_vec()).map_err(|why| why.to_string())?;
        dotenv::parse(&text.replace("\r\n", "\n"), &Variables::default(), values)
    }

    fn own_files(&self) -> impl Iterator<Item = PathBuf> {
        self.directories.iter().map(|it| it.join(DOT_ENV))
    }

    /// True if a file gets all variables.
    pub(super) fn is_own(&self, path: &Path) -> bool {
        match path.canonicalize() {
            Ok(real) => (self.own_files()).any(|own| own.canonicalize().is_ok_and(|it| it == real)),
            Err(_) => path.ends_with(DOT_ENV),
        }
    }

    fn concerns(&self, path: &Path) -> bool {
        self.is_own(path) || (path.ends_with(DOT_ENV) && path.is_file())
    }

    /// Returns the variables that the secret gives to a file, which has `written` ones of its own.
    pub(super) fn values_for(&self, path: &Path, written: &[String]) -> Values {
        let (is_own, concerns) = (self.is_own(path), self.concerns(path));
        let mut values = self.values.clone();
        values.retain(|name, _| is_own || (concerns && written.contains(name)));
        values
    }

    /// Returns the text that tasks get in place of a file; none if the secret does not change it.
    pub fn content(&self, path: &Path) -> Result<Option<String>, String> {
        if !self.concerns(path) {
            return Ok(None);
        }
        let written = match path.exists() {
            true => dotenv::read(path, &self.variables(), &mut Values::new())?,
            false => Vec::new(),
        };
        let given = self.values_for(path, &Vec::from_iter(written.iter().map(|it| it.0.clone())));

        // Those of the secret come first, since the others may use them.
        let first = self
            .statements
            .iter()
            .filter(|it| given.contains_key(&it.0));
        let rest = written.iter().filter(|it| !given.contains_key(&it.0));
        let lines = first
            .chain(rest)
            .flat_map(|(_, statement)| [statement.as_str(), "\n"]);
        Ok((!given.is_empty()).then(|| lines.collect()))
    }

    /// Finds a `.env` at any depth of a directory in which a variable has another value than in the secret.
    /// Returns the file and the variable. `is_sent` gets the file's path within the directory.
    pub fn placeholder_in(
        &self,
        directory: &Path,
        is_sent: &dyn Fn(&Path) -> bool,
    ) -> Option<(PathBuf, String)> {
        let mut next = vec![PathBuf::new()];
        while let Some(inside) = next.pop() {
            let file = directory.join(&inside).join(DOT_ENV);
            if let Some(name) = self
                .replaced_in(&file)
                .filter(|_| is_sent(&inside.join(DOT_ENV)))
            {
                return Some((file, name));
            }
            // Links are sent as links.
            let entries = std::fs::read_dir(directory.join(&inside))
                .into_iter()
                .flatten()
                .flatten();
            let below = entries.filter(|it| it.file_type().is_ok_and(|kind| kind.is_dir()));
            next.extend(below.map(|it| inside.join(it.file_name())));
        }
        None
    }

    /// Returns a variable of a file that has another value in the secret.
    fn replaced_in(&self, file: &Path) -> Option<String> {
        let mut written = Values::new();
        // What stands before a mistake counts.
        let _ = file
            .is_file()
            .then(|| dotenv::read(file, &self.variables(), &mut written))?;
        let differs =
            |(name, value): &(String, String)| self.values.get(name).is_some_and(|it| it != value);
        written.into_iter().find(differs).map(|it| it.0)
    }

    fn variables(&self) -> Variables {
        Variables::new(self.values.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_variable_keeps_each_character_and_counts_in_others() {
        let value = "a \"b\" 'c' $d ${e} \\n \\$ #f\r\n\\";
        let overrides = [("WORD".to_owned(), value.to_owned())].into();
        let content = EnvSecret::with_overrides(b"WORD=old\r\nURL=db:${WORD}\r\n", &overrides);
        let secret = EnvSecret::parse(&content.unwrap(), Path::new(""))
            .unwrap()
            .unwrap();
        assert_eq!(secret.values["WORD"], value);
        assert_eq!(secret.values["URL"], format!("db:{value}"));
    }
}
