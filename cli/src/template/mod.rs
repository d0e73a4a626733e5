//! Templates of `--format`: Go's language ([`wsw_api::template`]) with docker's functions and JSON.

mod funcs;
mod json;

use funcs::Docker;
pub use json::{INDENT, compact, indent_raw, indented};
use wsw_api::template::{self, Budget, MissingKey};
pub use wsw_api::template::{Kind, PLATFORM, Val};

/// A parsed template.
pub struct Template(template::Template);

impl Template {
    /// Parses `text`; errors start with `template: name:1:`.
    pub fn parse(name: &'static str, text: &str) -> Result<Template, String> {
        template::Template::parse(name, text, &Docker::Row)
            .map(Self)
            .map_err(|error| error.text)
    }

    pub fn render(&self, value: &Val) -> Result<String, String> {
        self.run(value, &Docker::Row, MissingKey::NoValue)
    }

    /// Like [`Template::render`], but a missing key of a map is an error.
    pub fn render_strict(&self, value: &Val) -> Result<String, String> {
        self.run(value, &Docker::Row, MissingKey::Error)
    }

    /// Renders a table's header: functions leave the column's title unchanged.
    pub fn render_header(&self, header: &Val) -> String {
        self.run(header, &Docker::Header, MissingKey::NoValue)
            .unwrap_or_default()
    }

    /// Reports whether the template contains `field`.
    pub fn mentions(&self, field: &str) -> bool {
        self.0.text().contains(&format!(".{field}"))
    }

    fn run(&self, value: &Val, dialect: &Docker, missing: MissingKey) -> Result<String, String> {
        let mut budget = Budget {
            output: usize::MAX,
            steps: usize::MAX,
        };
        self.0
            .render(value, dialect, missing, &mut budget)
            .map_err(|error| error.text)
    }
}

#[cfg(test)]
mod tests;
