//! Mounts (`mount.Mount`).

use super::{Driver, Map, Unserved, model};

model! {
    /// One mount of a task.
    Mount as "mount.Mount" {
        kind: String = "Type",
        source: String = "Source",
        target: String = "Target",
        read_only: bool = "ReadOnly",
        consistency: String = "Consistency",
        bind: BindOptions = "BindOptions",
        volume: VolumeOptions = "VolumeOptions",
        image: Unserved = "ImageOptions" as ImageOptions,
        tmpfs: TmpfsOptions = "TmpfsOptions",
        cluster: Unserved = "ClusterOptions" as ClusterOptions,
    }
    /// Options of a bind mount.
    BindOptions as "mount.BindOptions" {
        propagation: String = "Propagation",
        non_recursive: bool = "NonRecursive",
        create_mountpoint: bool = "CreateMountpoint",
        read_only_non_recursive: bool = "ReadOnlyNonRecursive",
        read_only_force_recursive: bool = "ReadOnlyForceRecursive",
    }
    /// Options of a volume mount.
    VolumeOptions as "mount.VolumeOptions" {
        no_copy: bool = "NoCopy",
        labels: Map = "Labels",
        subpath: String = "Subpath",
        driver: Driver = "DriverConfig",
    }
    /// Options of an image mount.
    ImageOptions as "mount.ImageOptions" { subpath: String = "Subpath" }
    /// Options of a memory-backed mount.
    TmpfsOptions as "mount.TmpfsOptions" { size: i64 = "SizeBytes", mode: u32 = "Mode", options: Unserved = "Options" }
    /// Options of a cluster volume: none.
    ClusterOptions as "mount.ClusterOptions" {}
}
