//! Requirements of containers on the node: binaries, cgroups, AppArmor. Checked once, when the
//! daemon starts; only the runtime is checked again.

pub(crate) mod apparmor;
pub(crate) mod hybrid_cgroups;
pub(crate) mod runtime_check;
pub mod runtime_probe;
pub(crate) mod runtime_select;
pub(crate) mod tools;

use crate::config::Config;
use std::path::Path;
use tools::Tools;
use wsw_archive::files;
use wsw_shim_common::search_path;

/// Finds the binaries and kernel features that containers need; the error says what is missing.
pub(super) async fn find_tools(
    config: &Config,
    directory: &Path,
    id: &str,
) -> Result<Tools, String> {
    let writable = config.data_root.join("containers");
    let path = search_path::current();
    let search = path.clone();
    let shim = files::blocking(move || tools::probe(&writable, &search))
        .await
        .map_err(|error| error.to_string())??;
    files::directory(directory, 0o700).map_err(|error| error.to_string())?;
    let cgroups = format!("/wsw/{id}/oci");
    let request = |program: &Path, with_rro: bool| runtime_probe::ProbeRequest {
        directory: directory.join("probe"),
        program: program.to_owned(),
        path: path.clone(),
        cgroup: format!("{cgroups}/probe"),
        with_rro: with_rro && crate::kernel::has_recursive_read_only(),
    };
    let data_root = config.data_root.clone();
    let wrapper = files::blocking(move || hybrid_cgroups::crun_wrapper(&data_root))
        .await
        .map_err(|error| error.to_string())?;
    let oci_runtime = runtime_select::choose(
        directory,
        &path,
        wrapper.as_deref(),
        async |program, with_rro| {
            runtime_probe::run_probe(&config.exe, &request(program, with_rro)).await
        },
    )
    .await?;
    let search = path.clone();
    let apparmor = files::blocking(move || apparmor::load(Path::new("/sys"), &search))
        .await
        .map_err(|error| error.to_string())?;
    Ok(Tools {
        shim,
        exe: config.exe.clone(),
        events: directory.join("events.sock"),
        namespace: format!("wsw-{id}"),
        path,
        oci_runtime,
        added: config.runtimes.clone(),
        cgroups,
        cgroup2: tools::is_cgroup2(),
        apparmor,
        capabilities: tools::own_capabilities(),
        masked: tools::thermal_counters(),
    })
}
