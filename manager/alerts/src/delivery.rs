//! One attempt to deliver a message.

use crate::refusals::refusal;
use crate::{formats, mail, web};
use std::time::Duration;
use wsw_api::alert::Address;
use wsw_api::alert::settings::{Format, HEARTBEAT, Receiver, Settings};
use wsw_planner::Store;
use wsw_planner::alerts::{Message, Refusal};

/// Time limit of an attempt. The next one sends the message again.
const TIMEOUT: Duration = Duration::from_secs(30);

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
            message: message.seen_by(view, &receiver),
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
