//! Files of a finished build on their way to the client: `--output` with a `dest`.
//!
//! Owns: the list of files, and their content as the client asks for it.
//! Invariant: only files, directories and symbolic links are listed; none is followed.

use super::receive::{GO_DIRECTORY, GO_LINK, go_mode};
use crate::grpc::{Channel, Code, Status, encode};
use crate::messages::session::{Packet, Piece, Stat};
use crate::{Files, ImageArchive};
use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use http::HeaderMap;
use rustix::fs::{FileType, Mode, OFlags, openat};
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use wsw_archive::{ChunkWriter, Packer, Root, proc_path};

const FILE_SEND: &str = "/moby.filesync.v1.FileSend/DiffCopy";
/// Messages that the client has not received yet, with up to [`PIECE`] bytes each.
const QUEUE: usize = 16;
/// Content of a file in one message, as BuildKit sends it.
const PIECE: usize = 32 << 10;
/// Directories within each other, as many as an archive of them may have.
const MAX_DEPTH: usize = 512;

type Frames = mpsc::Sender<Bytes>;

/// Sends all files as one archive. Returns its size.
pub async fn send_archive(channel: &Channel, files: Files) -> Result<u64, Status> {
    let (frames, queue) = mpsc::channel(QUEUE);
    let packing = tokio::task::spawn_blocking(move || {
        let mut bytes = 0;
        let node = files.as_fd().try_clone_to_owned()?;
        let root = Root::untrusted(node.try_clone()?);
        let mut out = ChunkWriter::new(|chunk: Vec<u8>| {
            bytes += chunk.len() as u64;
            let data = chunk.into();
            send(&frames, encode(&Piece { data }))
        });
        let mut packer = Packer::new(&root, &mut out).with_user_attributes();
        let fd_path = PathBuf::from(proc_path(node.as_fd()));
        for name in names(&fd_path)? {
            let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let entry = openat(&node, &name, flags, Mode::empty())?;
            packer.pack(entry, name.as_bytes())?;
        }
        packer.finish()?;
        io::Write::flush(&mut out)?;
        drop(out);
        Ok(bytes)
    });
    join(send_all(channel, queue).await, packing).await
}

/// Sends the archive of an image. Returns its size.
pub async fn send_image(channel: &Channel, archive: ImageArchive) -> Result<u64, Status> {
    let (frames, queue) = mpsc::channel(QUEUE);
    let reading = tokio::spawn(async move {
        let (mut pieces, mut bytes) = (pin!(try_pieces(archive)), 0);
        while let Some(frame) = pieces.try_next().await? {
            bytes += frame.len() as u64;
            frames
                .send(frame)
                .await
                .map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
        Ok(bytes)
    });
    join(send_all(channel, queue).await, reading).await
}

async fn send_all(channel: &Channel, queue: mpsc::Receiver<Bytes>) -> Result<(), Status> {
    let frames = ReceiverStream::new(queue);
    let mut answers = channel.stream(FILE_SEND, HeaderMap::new(), frames).await?;
    while answers.next::<Piece>().await?.is_some() {}
    Ok(())
}

fn try_pieces(
    reader: impl AsyncRead + Unpin + Send,
) -> impl Stream<Item = io::Result<Bytes>> + Send {
    stream::try_unfold(reader, |mut reader| async move {
        let mut data = BytesMut::with_capacity(PIECE);
        let read = reader.read_buf(&mut data).await?;
        let data = data.freeze();
        Ok((read > 0).then(|| (encode(&Piece { data }), reader)))
    })
}

/// Encodes the bytes of a connection as messages. Its failure ends them, as its end does.
pub fn pieces(connection: impl AsyncRead + Unpin + Send) -> impl Stream<Item = Bytes> + Send {
    try_pieces(connection).filter_map(|piece| std::future::ready(piece.ok()))
}

/// Sends all files to a directory of the client. Returns the size of their content.
pub async fn send_directory(channel: &Channel, files: Files) -> Result<u64, Status> {
    let (frames, queue) = mpsc::channel(QUEUE);
    let (requests, asked) = mpsc::channel(QUEUE);
    let sending = tokio::task::spawn_blocking(move || {
        let root = PathBuf::from(proc_path(files.as_fd()));
        let tree = Root::untrusted(files.as_fd().try_clone_to_owned()?).without_symlinks();
        let mut listed = Vec::new();
        list(&root, Path::new(""), 0, &mut listed)?;
        std::thread::scope(|threads| {
            // The client asks for files before it has the whole list.
            let paths: Vec<&Path> = listed.iter().map(|(path, _)| path.as_path()).collect();
            let (own, entries) = (frames.clone(), &listed);
            let listing = move || {
                let stats = entries.iter().map(|(_, stat)| Some(stat.clone()));
                for stat in stats.chain([None]) {
                    let packet = Packet {
                        stat,
                        ..Packet::default()
                    };
                    send(&own, encode(&packet))?;
                }
                Ok::<_, io::Error>(())
            };
            let listing = threads.spawn(listing);
            let served = serve(&tree, &paths, asked, &frames);
            let listed = listing.join();
            listed.unwrap_or_else(|_| Err(io::Error::other("the list was cut off")))?;
            served
        })
    });
    let sent = async {
        let frames = ReceiverStream::new(queue);
        let mut answers = channel.stream(FILE_SEND, HeaderMap::new(), frames).await?;
        while let Some(packet) = answers.next::<Packet>().await? {
            if packet.kind == Packet::ERROR {
                return Err(Status::failed(String::from_utf8_lossy(&packet.data)));
            }
            if requests.send(packet).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    let sent = sent.await;
    drop(requests);
    join(sent, sending).await
}

/// Joins the results of both sides. An error of the files is the cause of a broken stream, except when
/// the client has refused them.
async fn join(
    sent: Result<(), Status>,
    work: tokio::task::JoinHandle<io::Result<u64>>,
) -> Result<u64, Status> {
    let worked = work
        .await
        .map_err(|error| Status::new(Code::INTERNAL, format!("a fault in the daemon: {error}")))?;
    match worked {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Status::failed(format!("cannot read the files: {error}")))
        }
        Err(_) => sent.and(Err(Status::failed(
            "the client ended the transfer too early",
        ))),
        Ok(bytes) => sent.map(|()| bytes),
    }
}

fn send(frames: &Frames, frame: Bytes) -> io::Result<()> {
    let gone = |_| io::Error::from(io::ErrorKind::BrokenPipe);
    frames.blocking_send(frame).map_err(gone)
}

/// Returns the sorted names in a directory.
fn names(directory: &Path) -> io::Result<Vec<OsString>> {
    let entries = fs::read_dir(directory)?;
    let mut names = entries
        .map(|entry| entry.map(|entry| entry.file_name()))
        .collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

/// Lists a directory's content in the protocol's order: each directory before its files, by name.
fn list(
    root: &Path,
    directory: &Path,
    depth: usize,
    listed: &mut Vec<(PathBuf, Stat)>,
) -> io::Result<()> {
    if depth == MAX_DEPTH {
        let text = format!("more than {MAX_DEPTH} directories within each other");
        return Err(io::Error::other(text));
    }
    for name in names(&root.join(directory))? {
        let path = directory.join(name);
        let status = fs::symlink_metadata(root.join(&path))?;
        let (kind, link) = if status.is_symlink() {
            (GO_LINK, fs::read_link(root.join(&path))?)
        } else if status.is_dir() {
            (GO_DIRECTORY, PathBuf::new())
        } else if status.is_file() {
            (0, PathBuf::new())
        } else {
            // Devices, pipes and sockets have no use outside of a container.
            continue;
        };
        let text = |path: &Path| path.to_string_lossy().into_owned();
        let modified = status.mtime().saturating_mul(1_000_000_000);
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let node = rustix::fs::open(root.join(&path), flags, Mode::empty())?;
        let attributes = wsw_archive::kept_attributes(&node)?.into_iter().collect();
        let stat = Stat {
            path: text(&path),
            mode: kind | go_mode(status.mode()),
            modified: modified.saturating_add(status.mtime_nsec()),
            link: text(&link),
            attributes,
        };
        listed.push((path.clone(), stat));
        if status.is_dir() {
            list(root, &path, depth + 1, listed)?;
        }
    }
    Ok(())
}

/// Sends the content of files until the client has all that it wants. Returns its size.
fn serve(
    tree: &Root,
    paths: &[&Path],
    mut asked: mpsc::Receiver<Packet>,
    frames: &Frames,
) -> io::Result<u64> {
    let mut bytes = 0;
    while let Some(Packet { kind, id, .. }) = asked.blocking_recv() {
        if kind == Packet::FINISH {
            let end = Packet {
                kind,
                ..Packet::default()
            };
            send(frames, encode(&end))?;
            return Ok(bytes);
        }
        let path = usize::try_from(id).ok().and_then(|id| paths.get(id));
        let node = path
            .map(|path| tree.find_link(path.as_os_str().as_bytes()))
            .transpose()?;
        // The client may ask for any entry of the list, also for a link to a file of the node.
        let node = node.filter(|node| node.kind() == FileType::RegularFile);
        let mut file = node
            .ok_or_else(|| io::Error::other(format!("there is no file {id}")))?
            .read()?;
        loop {
            let mut data = Vec::with_capacity(PIECE);
            let read = (&mut file).take(PIECE as u64).read_to_end(&mut data)?;
            bytes += read as u64;
            let packet = Packet {
                kind: Packet::DATA,
                id,
                data: data.into(),
                ..Packet::default()
            };
            send(frames, encode(&packet))?;
            // An empty piece ends the file.
            if read == 0 {
                break;
            }
        }
    }
    Err(io::ErrorKind::BrokenPipe.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_has_no_content() {
        let dir = tempfile::tempdir().unwrap();
        let (top, outside) = (dir.path().join("top"), dir.path().join("outside"));
        fs::create_dir(&top).unwrap();
        fs::write(&outside, "private").unwrap();
        fs::write(top.join("file"), "own").unwrap();
        std::os::unix::fs::symlink(outside, top.join("link")).unwrap();
        let tree = Root::open(&top).unwrap().without_symlinks();
        let ask_for = |name: &str| {
            let ((frames, _sent), (requests, asked)) = (mpsc::channel(QUEUE), mpsc::channel(QUEUE));
            for kind in [Packet::REQUEST, Packet::FINISH] {
                let packet = Packet {
                    kind,
                    ..Packet::default()
                };
                requests.blocking_send(packet).unwrap();
            }
            serve(&tree, &[Path::new(name)], asked, &frames).ok()
        };
        assert_eq!([ask_for("file"), ask_for("link")], [Some(3), None]);
    }
}
