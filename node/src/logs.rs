//! Server that sends the log lines of this node's tasks to managers.
//!
//! Owns: the frames of a `logs` stream.
//! Never: reads a file.

use async_trait::async_trait;
use futures_util::StreamExt;
use std::time::Duration;
use tokio::sync::watch;
use wsw_api::Result;
use wsw_api::log::Line;
use wsw_api::log_stream::{
    LogFrame, LogRequest, MAX_LOG_FRAME, MAX_LOG_LINES, MAX_LOG_REQUEST, MAX_LOG_TEXT,
};
use wsw_net::{Connection, FrameReceiver, FrameSender, Handler, RecvStream, SendStream};
use wsw_worker::Worker;

/// Longest wait for the request on a new stream.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends the lines of this node's tasks to managers.
pub struct LogServer(pub watch::Receiver<Option<Worker>>);

#[async_trait]
impl Handler for LogServer {
    async fn serve(&self, connection: Connection) {
        // The stream ends with the connection, which a client that follows closes when it goes
        // away.
        let Ok(Ok((send, receive))) =
            tokio::time::timeout(FIRST_FRAME_TIMEOUT, connection.accept()).await
        else {
            return;
        };
        let worker = self.0.borrow().clone();
        match give(worker, send, receive).await {
            Ok(()) => connection.linger().await,
            Err(error) => tracing::debug!(%error, "log transfer failed"),
        }
    }
}

async fn give(
    worker: Option<Worker>,
    send: SendStream,
    receive: RecvStream,
) -> std::result::Result<(), wsw_net::Error> {
    let asked = tokio::time::timeout(
        FIRST_FRAME_TIMEOUT,
        FrameReceiver::<LogRequest>::new(receive, MAX_LOG_REQUEST).only(),
    )
    .await;
    let request = asked.map_err(|_| wsw_net::Error::Frame("no request came in time".into()))??;
    let mut send = FrameSender::<LogFrame>::new(send, MAX_LOG_FRAME);
    let Some(worker) = worker else {
        send.send(&LogFrame::Trouble("its worker is not there yet".into()))
            .await?;
        return send.finish().await;
    };
    let mut lines = worker
        .logs(request.of, request.query)
        .ready_chunks(MAX_LOG_LINES);
    while let Some(ready) = lines.next().await {
        for frame in frames(ready) {
            send.send(&frame).await?;
        }
    }
    send.finish().await
}

/// Packs lines into as few frames as possible.
fn frames(lines: Vec<Result<Line>>) -> Vec<LogFrame> {
    let (mut frames, mut open, mut text) = (Vec::new(), Vec::new(), 0);
    for line in lines {
        match line {
            Ok(line) => {
                if text + line.text.len() > MAX_LOG_TEXT && !open.is_empty() {
                    frames.push(LogFrame::Lines(std::mem::take(&mut open)));
                    text = 0;
                }
                text += line.text.len();
                open.push(line);
            }
            Err(error) => frames.push(LogFrame::Trouble(error.message)),
        }
    }
    if !open.is_empty() {
        frames.push(LogFrame::Lines(open));
    }
    frames
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::{NodeId, ServiceId, TaskId, Time};

    fn line(length: usize) -> Line {
        let ids = (NodeId::default(), ServiceId::default(), TaskId::default());
        Line {
            time: Time(1),
            stream: wsw_api::log::Stream::Stdout,
            node: ids.0,
            service: ids.1,
            task: ids.2,
            text: vec![0xff; length],
        }
    }

    #[test]
    fn frames_are_within_their_limit_and_lose_nothing() {
        let lengths = [10, MAX_LOG_TEXT, 1 << 20, 0, 5, MAX_LOG_TEXT - 5, 1];
        let frames = frames(lengths.iter().map(|length| Ok(line(*length))).collect());
        let count = |frame: &LogFrame| {
            if let LogFrame::Lines(lines) = frame {
                lines.len()
            } else {
                0
            }
        };
        assert_eq!(
            frames.iter().map(count).collect::<Vec<_>>(),
            [1, 1, 1, 3, 1]
        );
        let full = LogFrame::Lines(vec![line(MAX_LOG_TEXT / MAX_LOG_LINES); MAX_LOG_LINES]);
        for frame in frames.iter().chain([&full]) {
            assert!(rmp_serde::to_vec_named(frame).unwrap().len() <= MAX_LOG_FRAME);
        }
    }
}
