//! `system df`.

use wsw_engine_types::{
    container::ContainerSummary, image::CacheRecord, system::DiskUsage, volume::Volume,
};

use crate::{
    Session,
    args::Matches,
    container,
    errors::Error,
    format::{table, time, units},
    image, output,
    template::Val,
};

const COLUMNS: table::Columns = table::Columns {
    default: "{{.Type}}\t{{.TotalCount}}\t{{.Active}}\t{{.Size}}\t{{.Reclaimable}}",
    titles: &[
        ("Type", "TYPE"),
        ("TotalCount", "TOTAL"),
        ("Active", "ACTIVE"),
        ("Size", "SIZE"),
        ("Reclaimable", "RECLAIMABLE"),
    ],
    raw: "type: {{.Type}}\ntotal: {{.TotalCount}}\nactive: {{.Active}}\nsize: {{.Size}}\nreclaimable: {{.Reclaimable}}\n",
};
const VOLUMES: table::Columns = table::Columns {
    default: "{{.Name}}\t{{.Links}}\t{{.Size}}",
    titles: &[
        ("Name", "VOLUME NAME"),
        ("Links", "LINKS"),
        ("Size", "SIZE"),
    ],
    raw: "",
};
const CACHE: table::Columns = table::Columns {
    default: "{{.ID}}\t{{.CacheType}}\t{{.Size}}\t{{.CreatedSince}}\t{{.LastUsedSince}}\t{{.UsageCount}}\t{{.Shared}}",
    titles: &[
        ("ID", "CACHE ID"),
        ("CacheType", "CACHE TYPE"),
        ("Size", "SIZE"),
        ("CreatedSince", "CREATED"),
        ("LastUsedSince", "LAST USED"),
        ("UsageCount", "USAGE"),
        ("Shared", "SHARED"),
    ],
    raw: "",
};
const IMAGE_TABLE: &str = "table {{.Repository}}\t{{.Tag}}\t{{.ID}}\t{{.CreatedSince}}\t{{.Size}}\t{{.SharedSize}}\t{{.UniqueSize}}\t{{.Containers}}";
const CONTAINER_TABLE: &str = "table {{.ID}}\t{{.Image}}\t{{.Command}}\t{{.LocalVolumes}}\t{{.Size}}\t{{.RunningFor}}\t{{.Status}}\t{{.Names}}";

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let usage = session.client.get("/system/df", &[]).await?;
    let format = matches
        .text("format")
        .filter(|format| !format.is_empty())
        .unwrap_or("table");
    if matches.on("verbose") {
        if format != "table" {
            return Err(Error::plain(
                "--format is not supported together with --verbose",
            ));
        }
        return verbose(&usage);
    }
    let rows = [
        images(&usage),
        containers(&usage),
        volumes(&usage),
        cache(&usage),
    ];
    output::print(&table::render(
        &table::choose(Some(format), false, &COLUMNS),
        &COLUMNS,
        &rows,
    )?)
}

fn row(
    type_name: &'static str,
    title: &str,
    counts: (usize, usize),
    size: i64,
    reclaimable: String,
) -> Val {
    Val::row(
        type_name,
        [
            ("Type", Val::from(title)),
            ("TotalCount", Val::from(counts.0.to_string())),
            ("Active", Val::from(counts.1.to_string())),
            ("Size", Val::from(units::human_size(size as f64))),
            ("Reclaimable", Val::from(reclaimable)),
        ],
    )
}

/// Formats a share like "1.2MB (40%)"; without the percentage if the total is zero.
fn share(part: i64, total: i64) -> String {
    let size = units::human_size(part as f64);
    if total > 0 {
        format!("{size} ({}%)", part * 100 / total)
    } else {
        size
    }
}

fn images(usage: &DiskUsage) -> Val {
    let images = usage.images();
    let active = images.iter().filter(|image| image.containers() > 0).count();
    let used: i64 = images
        .iter()
        .filter(|image| image.containers() != 0 && image.size() != -1 && image.shared_size() != -1)
        .map(|image| image.size() - image.shared_size())
        .sum();
    let total = usage.layers_size().cast_signed();
    row(
        "*formatter.diskUsageImagesContext",
        "Images",
        (images.len(), active),
        total,
        share(total - used, total),
    )
}

fn containers(usage: &DiskUsage) -> Val {
    let containers = usage.containers();
    let is_active = |container: &&ContainerSummary| {
        ["running", "paused", "restarting"].contains(&container.state())
    };
    let total: i64 = containers.iter().map(|container| container.size_rw()).sum();
    let active: i64 = containers
        .iter()
        .filter(is_active)
        .map(|container| container.size_rw())
        .sum();
    let counts = (
        containers.len(),
        containers.iter().filter(is_active).count(),
    );
    row(
        "*formatter.diskUsageContainersContext",
        "Containers",
        counts,
        total,
        share(total - active, total),
    )
}

fn volumes(usage: &DiskUsage) -> Val {
    let volumes = usage.volumes();
    let size = |volume: &Volume| volume.usage().size().max(0);
    let in_use = |volume: &&Volume| volume.usage().users() > 0;
    let total: i64 = volumes.iter().map(size).sum();
    let free: i64 = volumes
        .iter()
        .filter(|volume| volume.usage().users() == 0)
        .map(size)
        .sum();
    row(
        "*formatter.diskUsageVolumesContext",
        "Local Volumes",
        (volumes.len(), volumes.iter().filter(in_use).count()),
        total,
        share(free, total),
    )
}

fn cache(usage: &DiskUsage) -> Val {
    let records = usage.build_cache();

    let total: i64 = records
        .iter()
        .filter(|record| !record.shared())
        .map(|record| record.size().cast_signed())
        .sum();
    let used: i64 = records
        .iter()
        .filter(|record| record.in_use() && !record.shared())
        .map(|record| record.size().cast_signed())
        .sum();
    let active = records.iter().filter(|record| record.in_use()).count();
    row(
        "*formatter.diskUsageBuilderContext",
        "Build Cache",
        (records.len(), active),
        total,
        units::human_size((total - used) as f64),
    )
}

/// Formats a record of compiled code (in docker: of the build cache); one in use is marked.
fn cache_record(record: &CacheRecord) -> Val {
    let since = |at: &str| match at {
        "" => String::new(),
        at => format!("{} ago", units::human_duration(time::since(at))),
    };
    let id: String = record.id().chars().take(12).collect();
    Val::row(
        "*formatter.buildCacheContext",
        [
            (
                "ID",
                Val::from(if record.in_use() {
                    format!("{id}*")
                } else {
                    id
                }),
            ),
            ("CacheType", Val::from(record.kind())),
            ("Size", Val::from(units::human_size(record.size() as f64))),
            ("CreatedSince", Val::from(since(record.created()))),
            ("LastUsedSince", Val::from(since(record.last_used()))),
            ("UsageCount", Val::from(record.usage_count().to_string())),
            ("Shared", Val::from(record.shared().to_string())),
        ],
    )
}

fn verbose(usage: &DiskUsage) -> Result<(), Error> {
    let images: Vec<Val> = usage
        .images()
        .iter()
        .filter_map(|image| image::rows(image, true, false, false).into_iter().next())
        .collect();
    let containers: Vec<Val> = usage
        .containers()
        .iter()
        .map(|container| container::row(container, true))
        .collect();
    let volumes: Vec<Val> = usage
        .volumes()
        .iter()
        .map(|volume| {
            let (size, links) = match &volume.usage {
                Some(data) => (
                    units::human_size(data.size() as f64),
                    data.users().to_string(),
                ),
                None => ("N/A".into(), "N/A".into()),
            };
            Val::row(
                "*formatter.volumeContext",
                [
                    ("Name", Val::from(volume.name())),
                    ("Links", Val::from(links)),
                    ("Size", Val::from(size)),
                ],
            )
        })
        .collect();
    let mut shown = format!(
        "Images space usage:\n\n{}",
        table::render(IMAGE_TABLE, &image::COLUMNS, &images)?
    );
    shown += &format!(
        "\nContainers space usage:\n\n{}",
        table::render(CONTAINER_TABLE, &container::COLUMNS, &containers)?
    );
    shown += &format!(
        "\nLocal Volumes space usage:\n\n{}",
        table::render(&table::choose(None, false, &VOLUMES), &VOLUMES, &volumes)?
    );
    let cached: i64 = usage
        .build_cache()
        .iter()
        .map(|record| record.size().cast_signed())
        .sum();
    let mut records: Vec<&CacheRecord> = usage.build_cache().iter().collect();
    // docker's order: most recently used last.
    records.sort_by(|a, b| a.last_used().cmp(b.last_used()));
    let records: Vec<Val> = records.into_iter().map(cache_record).collect();
    shown += &format!(
        "\nBuild cache usage: {}\n\n{}",
        units::human_size(cached as f64),
        table::render(&table::choose(None, false, &CACHE), &CACHE, &records)?
    );
    output::print(&shown)
}
