//! One build from its request to the stored image.
//!
//! Owns: the order of work, and BuildKit's texts for errors.

use crate::builds::{Output, Running};
use crate::client::SessionClient;
use crate::display::{Display, of_warning};
use crate::grpc::{Code, Status};
use crate::messages::Timestamp;
use crate::options::convert;
use crate::sessions::Sessions;
use crate::sources::{Loader, Sources};
use crate::steps::Steps;
use crate::transfer::{send_archive, send_directory, send_image};
use crate::{Files, ImageBuilder};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use tokio::sync::mpsc;
use wsw_builder::{Build, BuiltImage, Error, Progress};

/// Events of the builder that are not shown yet.
const QUEUE: usize = 64;

/// Parts of the server that builds need.
pub struct Tools<'a> {
    pub builder: &'a Arc<dyn ImageBuilder>,
    pub sessions: &'a Sessions,
}

/// Builds with the options of a Dockerfile frontend. Returns the image; none if the client got the
/// files instead.
pub async fn run(
    tools: Tools<'_>,
    running: &Running,
    options: &BTreeMap<String, String>,
) -> Result<Option<BuiltImage>, Status> {
    let mut request = convert(options)?;
    let (output, names) = (running.order.output, &running.order.names);
    if output != Output::ImageArchive {
        request.options.names.clone_from(names);
    }
    let channel = tools.sessions.find(&running.session).await?;
    let directory = tools.builder.new_directory().map_err(status)?;
    let loader = Loader {
        request: &request,
        builder: tools.builder,
        channel: &channel,
        directory: &directory,
        display: &running.display,
        created: AtomicU32::new(0),
    };
    let sources = loader.load().await?;
    let Sources {
        dockerfile,
        context,
        contexts,
        line,
    } = sources;
    for warning in &running.order.warnings {
        running.display.show(of_warning(&line, warning)).await;
    }
    request.options.contexts.extend(contexts);
    let build = Build {
        context,
        dockerfile,
        options: request.options,
    };
    let (sender, progress) = mpsc::channel(QUEUE);
    let client = Arc::new(SessionClient(channel.clone()));
    let building = async {
        match output {
            Output::Image | Output::ImageArchive => {
                let built = tools.builder.build(build, client, sender).await;
                built.map(BuilderOutput::Image)
            }
            Output::Directory | Output::Archive => {
                let files = tools.builder.build_files(build, client, sender).await;
                files.map(BuilderOutput::Files)
            }
        }
    };
    let mut steps = Steps::new(&running.display, line);
    // The queue ends with the build, so all events are shown before the result.
    let showing = show(&running.display, &mut steps, progress);
    let (built, ()) = tokio::join!(building, showing);
    match built {
        Ok(BuilderOutput::Image(built)) if output == Output::ImageArchive => {
            let sending = async {
                let archive = tools.builder.save(&built.image, names).await;
                send_image(
                    &channel,
                    archive.map_err(|error| Status::failed(error.message))?,
                )
                .await
            };
            export(&running.display, sending).await?;
            let names = names.clone();
            Ok(Some(BuiltImage { names, ..built }))
        }
        Ok(BuilderOutput::Image(built)) => {
            show_image(&running.display, &built).await;
            for name in built.names.iter().filter(|_| running.order.is_pushed) {
                let line = running.display.start(&format!("pushing {name}")).await;
                let pushed = tools
                    .builder
                    .push(name, &SessionClient(channel.clone()))
                    .await;
                let pushed =
                    pushed.map_err(|why| Status::failed(format!("failed to push {name}: {why}")));
                line.end(pushed.as_ref().err().map(|it| it.message.as_str()))
                    .await;
                pushed?;
            }
            Ok(Some(built))
        }
        Ok(BuilderOutput::Files(files)) => {
            match output {
                Output::Archive => export(&running.display, send_archive(&channel, files)).await?,
                _ => export(&running.display, send_directory(&channel, files)).await?,
            }
            Ok(None)
        }
        Err(error) => {
            let status = status(error);
            let failed = steps.fail(&status.message, Timestamp::now());
            running.display.show(failed).await;
            Err(status)
        }
    }
}

/// Shows a transfer to the client.
async fn export(
    display: &Display,
    sending: impl Future<Output = Result<u64, Status>>,
) -> Result<(), Status> {
    let line = display.start("exporting to client").await;
    let sent = sending.await;
    if let Ok(bytes) = sent {
        line.add("copying files", bytes).await;
    }
    line.end(sent.as_ref().err().map(|error| error.message.as_str()))
        .await;
    sent.map(drop)
}

/// Result of the builder.
enum BuilderOutput {
    Image(BuiltImage),
    Files(Files),
}

async fn show(display: &Display, steps: &mut Steps<'_>, mut progress: mpsc::Receiver<Progress>) {
    while let Some(event) = progress.recv().await {
        if let Some(event) = steps.convert(event, Timestamp::now()) {
            display.show(event).await;
        }
    }
}

async fn show_image(display: &Display, built: &BuiltImage) {
    let line = display.start("exporting to image").await;
    line.add(&format!("writing image {}", built.image), 0).await;
    for name in &built.names {
        line.add(&format!("naming to {name}"), 0).await;
    }
    line.end(None).await;
}

/// Converts the error of a build to BuildKit's error text.
fn status(error: Error) -> Status {
    match error {
        Error::Command { command, code } => Status::failed(format!(
            "process {command:?} did not complete successfully: exit code: {code}"
        )),
        Error::Cancelled => Status::new(Code::CANCELLED, "context canceled"),
        error @ (Error::Syntax { .. } | Error::Failed(_)) => Status::failed(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_commands_in_the_words_of_buildkit() {
        let error = Error::Command {
            command: "/bin/sh -c false".into(),
            code: 1,
        };
        let expected = "process \"/bin/sh -c false\" did not complete successfully: exit code: 1";
        assert_eq!(status(error), Status::failed(expected));
        assert_eq!(status(Error::Cancelled).code, Code::CANCELLED);
    }
}
