//! The further repositories that get a source's login, of the thirteenth feature level.

use super::{Form, How, form};
use wsw_api::source::Settings;
use wsw_planner::Encoding;

pub fn all() -> Vec<Form> {
    let settings = Settings {
        login_for: vec!["https://git.example/libs".into()],
        ..Settings::default()
    };
    let stored = How::Stored(Encoding::Numbered);
    vec![form(stored, "source.login-for", &settings)]
}
