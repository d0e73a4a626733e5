//! The name under which each kind of change is recorded. The match has no wildcard, so a new kind needs one.

use wsw_api::entry::Change;

pub fn name(change: &Change) -> &'static str {
    match change {
        Change::PutCluster(_) => "put-cluster",
        Change::PutNode(_) => "put-node",
        Change::NodeStatus { .. } => "node-status",
        Change::NodeDescription { .. } => "node-description",
        Change::RemoveNode(_) => "remove-node",
        Change::NodeSession { .. } => "node-session",
        Change::PutTemplate(_) => "put-template",
        Change::PutService(_) => "put-service",
        Change::ServiceUpdateStatus { .. } => "update-status",
        Change::RemoveService(_) => "remove-service",
        Change::RegistryAuth { .. } => "registry-auth",
        Change::CreateTasks(_) => "create-tasks",
        Change::AssignTasks { .. } => "assign-tasks",
        Change::SetDesired { .. } => "set-desired",
        Change::Explain { .. } => "explain",
        Change::RemoveTasks(_) => "remove-tasks",
        Change::Statuses { .. } => "statuses",
        Change::Judge { .. } => "judge",
        Change::PutNetwork(_) => "put-network",
        Change::RemoveNetwork(_) => "remove-network",
        Change::CreateWaiting(_) => "create-waiting",
        Change::Claim { .. } => "claim",
        Change::FinishRotation { .. } => "finish-rotation",
        Change::PutPayload(_) => "put-payload",
        Change::DescribePayload { .. } => "describe-payload",
        Change::RemovePayload(_) => "remove-payload",
        Change::AllocateNetwork { .. } => "allocate-network",
        Change::SetVips { .. } => "set-vips",
        Change::Attach { .. } => "attach",
        Change::AttachContainer(_) => "attach-container",
        Change::DetachContainers(_) => "detach-containers",
        Change::SetScale { .. } => "set-scale",
        Change::SetStrays { .. } => "strays",
        Change::SetAlerts(_) | Change::SetMutes(_) | Change::SetSwarmBackups(_) => "alerts",
        Change::SetUsers(_)
        | Change::SetGrants(..)
        | Change::SetOwners(_)
        | Change::SetAccess(_) => "access",
        Change::SetSource(..) | Change::SetFollowed(_) => "delivery",
        Change::SetHolders(_) => "front-door",
        Change::SetValues(_) | Change::RemoveKeyValueStore(_) => "values",
        Change::SetCertificate(..) | Change::SetIssuer(..) => "certificates",
        Change::PutRelease(..) | Change::ReleaseStep { .. } | Change::RemoveRelease { .. } => {
            "releases"
        }
        Change::PutVolumeClaim(_) | Change::RemoveVolumeClaim(_) | Change::VolumeReports { .. } => {
            "volumes"
        }
    }
}
