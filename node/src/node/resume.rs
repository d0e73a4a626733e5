//! Start of a node that is part of a swarm.
//!
//! Owns: which parts are made from the membership record, and which are left out when something
//! prevents them.
//! Invariants: the worker starts before the manager is reachable: tasks are adopted and ports are
//! served although there is no leader yet. What prevents the node's part in the cluster prevents
//! nothing else.
//! Never: changes more of the record than the addresses that the daemon's flags name: a start
//! without those flags keeps them.

use super::names::named_images;
use super::{Node, autolock};
use crate::member::{Control, Member, Membership, Record};
use crate::network::Network;
use crate::{clock, trust};
use anyhow::{Context, Result};
use std::sync::Arc;
use tracing::{error, info, warn};
use wsw_api::feature::Feature;
use wsw_api::spec::NodeRole;
use wsw_api::unlock::UnlockKey;
use wsw_api::worker_only::Part;
use wsw_manager::Manager;
use wsw_manager::identity::Identity;

const NO_RAFT_DIRECTORY: &str = "the raft directory of this manager is gone: restore it, or leave the swarm by force and make a new one";

impl Node {
    pub(super) async fn resume(self: &Arc<Self>, mut record: Membership) -> Result<()> {
        let before = (record.listen, record.advertise, record.chosen);
        record.listen = self.flags.listen.unwrap_or(record.listen);
        record.advertise = self.flags.advertise.unwrap_or(record.advertise);
        record.chosen &= self.flags.advertise.is_none() && record.listen.ip().is_unspecified();
        if before != (record.listen, record.advertise, record.chosen) {
            record.write(&self.paths)?;
        }
        let identity = self.stored_identity(&record);
        let without_manager = match &identity {
            Ok(identity) => {
                self.seal.set(identity);
                self.expiry(identity, &record).await
            }
            Err(_) if autolock::is_locked(&identity) => {
                warn!(
                    "this manager is locked; its tasks keep running, and `swarm unlock` resumes it"
                );
                Some(Control::Locked)
            }
            Err(_) => None,
        };
        let kept = Arc::new(Record::new(self.paths.clone(), record.clone()));
        if record.guards_images {
            self.runtime.images().guard_early();
        }
        if let Some(control) = without_manager {
            // A manager with a wrong clock would write its time into the cluster's state.
            let worker = self.start_worker(&record, identity.as_ref().ok()).await?;
            let network = self.with_peers(&kept, Network::none());
            self.install(kept, worker, control, network);
            return Ok(());
        }
        if record.role == NodeRole::Worker {
            // The network first: tasks that are adopted may need a part of an image at once.
            let (network, control) = self.reach(&kept, &identity, Control::Worker).await;
            let worker = self.start_worker(&record, identity.as_ref().ok()).await?;
            self.install(kept, worker, control, network);
            return Ok(());
        }
        let (worker, control) = tokio::join!(
            self.start_worker(&record, identity.as_ref().ok()),
            self.resume_manager(&record)
        );
        let (network, control) = self.reach(&kept, &identity, control).await;
        self.install(kept, worker?, control, network);
        Ok(())
    }

    /// Returns the state of a node whose certificate has expired by its clock; none while the
    /// certificate is valid.
    async fn expiry(&self, identity: &Identity, record: &Membership) -> Option<Control> {
        if clock::is_valid(identity) {
            return None;
        }
        let message = trust::expired(self, identity, record).await;
        error!(%message, "this node's part in the cluster cannot start; tasks keep running");
        Some(Control::Expired(message))
    }

    /// Resumes a node whose certificate had expired by its clock, if the clock was corrected.
    pub(crate) async fn resume_when_valid(self: &Arc<Self>) {
        let _permit = self.transition.lock().await;
        let Some(member) = self
            .member()
            .filter(|member| matches!(member.control, Control::Expired(_)))
        else {
            return;
        };
        match self.stored_identity(&member.record.get()) {
            Ok(identity) if clock::is_valid(&identity) => {
                info!("the certificate is valid again; resuming this node's part in the cluster");
                // An error is logged and shown as the node's state.
                let _message = self.start_control(&member, identity).await;
            }
            _ => {}
        }
    }

    /// Starts the manager part and the network of a node whose worker runs already. Returns the
    /// error text of a part that cannot run.
    pub(crate) async fn start_control(
        self: &Arc<Self>,
        member: &Member,
        identity: Identity,
    ) -> Option<String> {
        self.seal.set(&identity);
        let record = member.record.get();
        let control = match record.role {
            NodeRole::Worker => Control::Worker,
            NodeRole::Manager => self.resume_manager(&record).await,
        };
        let (network, control) = self.reach(&member.record, &Ok(identity), control).await;
        let message = if let Control::Broken(message) = &control {
            Some(message.clone())
        } else {
            None
        };
        self.install(
            member.record.clone(),
            member.worker.clone(),
            control,
            network,
        );
        message
    }

    /// Reads the identity that belongs to this record.
    pub(crate) fn stored_identity(&self, record: &Membership) -> Result<Identity> {
        self.identity_with(record, self.seal.key().as_ref())
    }

    pub(crate) fn identity_with(
        &self,
        record: &Membership,
        unlock: Option<&UnlockKey>,
    ) -> Result<Identity> {
        let found = Identity::load(&self.paths.data_root, unlock)?
            .filter(|identity| identity.node == record.node);
        found.with_context(|| format!("the identity of node {} is gone: restore the directory identity of the data root, or leave the swarm", record.node))
    }

    /// Opens the network. An error prevents the node's part in the cluster, and nothing else.
    pub(crate) async fn reach(
        &self,
        record: &Arc<Record>,
        identity: &Result<Identity>,
        control: Control,
    ) -> (Arc<Network>, Control) {
        self.runtime.responder().free_port().await;
        let opened = match identity {
            Ok(identity) => self
                .listen(&record.get(), identity, &control)
                .and_then(|listen| Ok(Network::resume(listen)?)),
            Err(error) => Err(anyhow::anyhow!("{error:#}")),
        };
        let (network, control) = match (opened, control) {
            (Ok(network), control) => (network, control),
            // The manager's own error says more.
            (Err(_), Control::Broken(message)) => (Network::none(), Control::Broken(message)),
            (Err(error), _) => (Network::none(), Control::Broken(format!("{error:#}"))),
        };
        if let Control::Broken(message) = &control {
            error!(%message, "this node's part in the cluster cannot start; tasks keep running");
        }
        (self.with_peers(record, network), control)
    }

    /// Tells the image store what the services of an earlier version call their images. Once all managers have this
    /// version, the reference of a new service proves nothing. This node has not announced its version yet.
    async fn keep_earlier_images(&self, manager: &Manager) {
        let store = manager.store();
        if store.knows(Feature::Owners) {
            return;
        }
        let references = named_images(&store);
        if let Err(error) = self.runtime.images().keep_earlier(references).await {
            warn!(%error, "cannot record the repositories of the images that services name");
        }
    }

    pub(crate) async fn resume_manager(&self, record: &Membership) -> Control {
        let config = self.manager_config(record);
        let manager = match Part::Manager.run(|| Manager::restart(config)).await {
            Ok(Some(manager)) => manager,
            Ok(None) if record.other_managers().is_empty() => {
                return Control::Broken(NO_RAFT_DIRECTORY.to_owned());
            }
            // Its part of the state is lost: it joins the other managers as a new one, and receives
            // all of it from them.
            Ok(None) => {
                return match self.join_managers(record, Vec::new()).await {
                    Ok(manager) => Control::Manager(manager),
                    Err(error) => Control::Broken(error.message),
                };
            }
            Err(error) => return Control::Broken(error.message),
        };
        let earlier = manager
            .incarnation()
            .filter(|own| *own < record.incarnation);
        match earlier {
            None => {
                self.keep_earlier_images(&manager).await;
                Control::Manager(manager)
            }
            Some(own) => {
                manager.shutdown().await;
                Control::Broken(wsw_manager::refusal(record.incarnation, own))
            }
        }
    }
}
