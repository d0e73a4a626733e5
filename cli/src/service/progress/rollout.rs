//! Status of an update or rollback, as the daemon reports it while the client waits.

use wsw_engine_types::service::UpdateStatus;

use super::display::{Display, Line};
use crate::errors::Error;

/// State of the update, from the status that was read last.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Rollout {
    /// True until the daemon has monitored the last new task.
    pub in_progress: bool,
    pub is_completed: bool,
    pub is_rollback: bool,
    /// Result of a rollback, printed at the end.
    message: Option<String>,
}

impl Rollout {
    /// Reads the current status; a paused update or rollback is an error.
    pub fn follow(
        &mut self,
        status: &UpdateStatus,
        converged: bool,
        display: &mut Display,
    ) -> Result<(), Error> {
        let (state, message) = (status.state(), status.message());
        match state {
            "updating" => {
                self.is_rollback = false;
                if let Some((_, stage)) = message.split_once("; stage ") {
                    display.show(Line::action("stage", stage.to_owned()))?;
                }
            }
            "paused" => return Err(Error::Plain(format!("service update paused: {message}"))),
            "rollback_paused" => {
                return Err(Error::Plain(format!("service rollback paused: {message}")));
            }
            "rollback_started" => {
                if !self.is_rollback && !message.is_empty() {
                    display.show(Line::action("rollback", message.to_owned()))?;
                }
                self.is_rollback = true;
            }
            "rollback_completed" => {
                if !converged {
                    self.message = Some(message.to_owned());
                }
                self.is_rollback = true;
            }
            _ => {}
        }
        self.in_progress = ["updating", "rollback_started"].contains(&state);
        self.is_completed = state == "completed";
        Ok(())
    }

    /// Prints the result of a rollback below the progress lines.
    pub fn print_result(&self, display: &mut Display) -> Result<(), Error> {
        match &self.message {
            Some(message) => display.message_for("rollback", message),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wsw_engine_types::Decode;

    use super::*;

    fn after(states: &[&str]) -> Result<Rollout, String> {
        let mut rollout = Rollout::default();
        let mut display = Display::new(true);
        for state in states {
            let status = UpdateStatus::decode(json!({"State": state, "Message": "why"}));
            let followed = rollout.follow(&status, false, &mut display);
            followed.map_err(|error| error.to_string())?;
        }
        Ok(rollout)
    }

    #[test]
    fn waits_for_the_end_of_an_update() {
        assert!(after(&["updating"]).unwrap().in_progress);
        let completed = after(&["updating", "completed"]).unwrap();
        assert!(completed.is_completed && !completed.in_progress);
        assert_eq!(after(&[""]), Ok(Rollout::default()));
    }

    #[test]
    fn paused_updates_and_rollbacks_are_errors() {
        assert_eq!(
            after(&["updating", "paused"]).unwrap_err(),
            "service update paused: why"
        );
        assert_eq!(
            after(&["rollback_started", "rollback_paused"]).unwrap_err(),
            "service rollback paused: why"
        );
    }

    #[test]
    fn follows_an_automatic_rollback() {
        let started = after(&["updating", "rollback_started"]).unwrap();
        assert!(started.is_rollback && started.in_progress && started.message.is_none());
        let over = after(&["rollback_started", "rollback_completed"]).unwrap();
        assert!(over.is_rollback && !over.in_progress);
        assert_eq!(over.message.as_deref(), Some("why"));
        // A newer update supersedes a rollback.
        assert!(
            !after(&["rollback_started", "updating"])
                .unwrap()
                .is_rollback
        );
    }
}
