//! Replacement of the module `oci` in binaries that are built without containers.
//!
//! Owns: the reason that such a node reports. [`Containers`] has no values, so the other methods are
//! never called.

use crate::config::Config;
use crate::container_files::ContainerFiles;
use crate::executor::{AdoptedTask, Controller, TaskRequest};
use crate::stores::Stores;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::Arc;
use wsw_api::image::Image;
use wsw_api::network::{Bridge, NetworkSpec};
use wsw_api::overlay::Attachment;
use wsw_api::overlay::shim::Counters;
use wsw_api::runtime::Result;
use wsw_api::shim::HandoverOutcome;
use wsw_api::standalone::{Endpoint, LocalNetwork};
use wsw_api::usage::ServedCount;
use wsw_api::{NetworkId, ServiceId, TaskId, Time};
use wsw_container_net::{ConnectedContainer, JoinWatch, Overlay};
use wsw_images::WrittenDirectory;

const REASON: &str = "this program was built without containers";

/// Shared state of all containers of a node.
pub(crate) enum Containers {}

impl Containers {
    pub(crate) async fn open(
        _: &Config,
        _: &Stores,
        _wasm_cgroups: Vec<PathBuf>,
    ) -> Result<Arc<Self>, String> {
        Err(REASON.to_owned())
    }

    pub(crate) fn runtimes(&self) -> Vec<String> {
        match *self {}
    }

    pub(crate) fn description(&self) -> String {
        match *self {}
    }

    pub(crate) fn problem(&self) -> Option<String> {
        match *self {}
    }

    pub(crate) fn overlay(&self) -> Option<Arc<dyn Overlay>> {
        match *self {}
    }

    pub(crate) fn routes(&self) -> String {
        match *self {}
    }

    pub(crate) fn bridge(&self) -> Option<Bridge> {
        match *self {}
    }

    pub(crate) fn controller(&self, _: TaskRequest, _: Image) -> Arc<dyn Controller> {
        match *self {}
    }

    pub(crate) async fn create_files(&self, _: &TaskRequest, _: &Image) -> Result<()> {
        match *self {}
    }

    pub(crate) async fn adopt(&self, _exited: &BTreeSet<TaskId>) -> Vec<AdoptedTask> {
        match *self {}
    }

    pub(crate) fn serves(&self, _: ServiceId) -> bool {
        match *self {}
    }

    pub(crate) async fn handover(
        &self,
        _receiver: (ServiceId, Option<TaskId>),
        _port: u16,
        _client: SocketAddr,
        _: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        match *self {}
    }

    pub(crate) fn images_in_use(&self) -> Vec<(String, TaskId)> {
        match *self {}
    }

    pub(crate) fn shims(&self) -> u64 {
        match *self {}
    }

    pub(crate) fn open_channel(&self) -> Option<wsw_shim_common::seqpacket::Seqpacket> {
        match *self {}
    }

    pub(crate) async fn traffic(&self) -> Option<Counters> {
        match *self {}
    }

    pub(crate) async fn served(&self, _: &[ServiceId]) -> Vec<(ServiceId, ServedCount)> {
        match *self {}
    }

    pub(crate) fn flow(
        &self,
        _: ServiceId,
        _port: u16,
        _client: SocketAddr,
        _: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        match *self {}
    }

    pub(crate) fn ports(&self) -> &wsw_container_net::Ports {
        match *self {}
    }

    pub(crate) fn accepts(&self, _: ServiceId, _: IpAddr) -> bool {
        match *self {}
    }

    pub(crate) async fn ended_files(&self, _: TaskId) -> Result<Arc<ContainerFiles>> {
        match *self {}
    }

    pub(crate) fn mounts_of(&self, _: TaskId) -> Option<Vec<wsw_api::spec::Mount>> {
        match *self {}
    }

    pub(crate) fn missing_limits(&self) -> wsw_api::cgroup::MissingLimits {
        match *self {}
    }

    pub(crate) fn volumes_of(&self, _: TaskId) -> Vec<String> {
        match *self {}
    }

    pub(crate) async fn written(&self, _: TaskId) -> Result<(Image, WrittenDirectory)> {
        match *self {}
    }

    pub(crate) async fn discard(&self, _: TaskId) -> Result<()> {
        match *self {}
    }

    pub(crate) fn networks(&self) -> Vec<Arc<LocalNetwork>> {
        match *self {}
    }

    pub(crate) fn network(&self, _: &str) -> Option<Arc<LocalNetwork>> {
        match *self {}
    }

    pub(crate) async fn create_network(
        &self,
        _: NetworkId,
        _: Time,
        _: NetworkSpec,
    ) -> Result<Arc<LocalNetwork>> {
        match *self {}
    }

    pub(crate) async fn remove_network(&self, _: NetworkId) -> Result<()> {
        match *self {}
    }

    pub(crate) async fn connect_network(&self, _: ConnectedContainer, _: Endpoint) -> Result<()> {
        match *self {}
    }

    pub(crate) async fn disconnect_network(&self, _: TaskId, _network: String) -> Result<()> {
        match *self {}
    }

    pub(crate) async fn join_overlay(&self, _: ConnectedContainer, _: Attachment) -> Result<()> {
        match *self {}
    }

    pub(crate) async fn leave_overlay(&self, _: ConnectedContainer, _: NetworkId) -> Result<()> {
        match *self {}
    }

    pub(crate) fn watch_networks(&self, _: JoinWatch) {
        match *self {}
    }

    pub(crate) async fn unlink(&self, _: TaskId, _alias: String) -> Result<()> {
        match *self {}
    }

    pub(crate) async fn rename_in_networks(&self, _: TaskId, _name: String) -> Result<()> {
        match *self {}
    }

    pub(crate) async fn leave(&self) {
        match *self {}
    }

    pub(crate) async fn close(&self) {
        match *self {}
    }
}
