//! One attempt to deliver a message.

use crate::{formats, mail, web};
use std::time::Duration;
use wsw_api::alert::Address;
use wsw_api::alert::settings::{Format, HEARTBEAT, Receiver, Settings};
use wsw_planner::Store;
use wsw_planner::alerts::{Message, Refusal};

/// Time limit of an attempt. The next one sends the message again.
const TIMEOUT: Duration = Duration::from_secs(30);

pub fn refusal(reason: impl Into<String>) -> Refusal {
    Refusal {
        reason: reason.into(),
        retry_after: None,
    }
}

/// Describes a failed connection by its kind alone: the texts of libraries quote the address.
pub fn no_connection(error: &(dyn std::error::Error + 'static)) -> Refusal {
    let causes = std::iter::successors(Some(error), |it| it.source());
    let texts: String = causes
        .skip(1)
        .map(|it| it.to_string().to_lowercase())
        .collect();
    let known = [
        ("certificate", "its certificate is not trusted for its name"),
        ("lookup address", "its name does not resolve"),
        ("refused", "it refuses the connection"),
        ("unreachable", "it is unreachable"),
    ];
    let found = known.into_iter().find(|(word, _)| texts.contains(word));
    refusal(found.map_or("the connection has failed", |(_, reason)| reason))
}

pub struct Delivery {
    message: Message,
    receiver: Receiver,
    address: Address,
    ca: String,
}

impl Delivery {
    pub fn new(view: &Store, settings: &Settings, message: Message) -> Result<Self, Refusal> {
        let found = settings.all().find(|(name, _)| *name == message.receiver);
        let (_, receiver) = found.ok_or_else(|| refusal("it was removed"))?;
        Ok(Self {
            address: view.address_of(&receiver).map_err(refusal)?,
            ca: settings.ca.clone(),
            message,
            receiver,
        })
    }

    /// Returns the receiver's status.
    pub async fn send(self) -> Result<String, Refusal> {
        let Self {
            message,
            receiver,
            address,
            ca,
        } = &self;
        let sent = async {
            let request = match receiver.format {
                Format::Smtp => return Box::pin(mail::send(address, ca, receiver, message)).await,
                _ if message.receiver == HEARTBEAT => None,
                _ => Some(formats::request(receiver, message).map_err(refusal)?),
            };
            web::send(address, ca, request).await
        };
        let late = |_| {
            refusal(format!(
                "it has not answered in {} seconds",
                TIMEOUT.as_secs()
            ))
        };
        tokio::time::timeout(TIMEOUT, sent).await.map_err(late)?
    }
}
