//! `wasi:filesystem` 0.3 for components, with the limits of 0.2 (`component`).
//!
//! Owns: the streams of file contents. They are the limited streams of 0.2 (`streams`), because
//! wasmtime-wasi's own ones for 0.3 would occupy any number of the shim's blocking threads. Directories
//! are listed as in 0.2, too, for the same reason.
//! Invariant: each function that may block first waits for a call permit of its task.

use super::streams::{FileInput, FileOutput};
use crate::guest::ComponentGuest;
use bytes::Bytes;
use std::{
    io, iter,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::sync::oneshot;
use wasmtime::{
    StoreContextMut,
    component::{
        Accessor, Destination, FutureReader, Linker, Resource, ResourceType, Source,
        StreamConsumer, StreamProducer, StreamReader, StreamResult,
    },
};
use wasmtime_wasi::{
    WasiView,
    filesystem::{Descriptor, WasiFilesystem, WasiFilesystemView},
    p2::{
        FsError, FsResult, InputStream, OutputStream, StreamError,
        bindings::filesystem::types as older,
    },
    p3::{
        bindings::filesystem::types::{
            DescriptorFlags, DescriptorType, DirectoryEntry, ErrorCode, HostDescriptor,
            HostDescriptorWithStore, OpenFlags, PathFlags,
        },
        filesystem::FilesystemResult,
    },
};

/// Name under which wasmtime-wasi registers the interface; guests of any 0.3 link to it.
const TYPES: &str = "wasi:filesystem/types@0.3.0";
/// Bytes that one call reads or writes.
const PIECE: usize = 64 << 10;

type Store<'a> = StoreContextMut<'a, ComponentGuest>;
type TransferResult = Result<(), ErrorCode>;
type Running<T, R> = Pin<Box<dyn Future<Output = (T, Result<R, StreamError>)> + Send>>;

fn settle<T>(result: FilesystemResult<T>) -> wasmtime::Result<(Result<T, ErrorCode>,)> {
    match result {
        Ok(value) => Ok((Ok(value),)),
        Err(error) => error.downcast().map(|code| (Err(code),)),
    }
}

/// Converts an error of a function that exists in 0.2 only.
fn code(error: FsError) -> wasmtime::Result<ErrorCode> {
    Ok(match error.downcast()? {
        older::ErrorCode::Access => ErrorCode::Access,
        older::ErrorCode::BadDescriptor => ErrorCode::BadDescriptor,
        older::ErrorCode::IsDirectory => ErrorCode::IsDirectory,
        older::ErrorCode::NoEntry => ErrorCode::NoEntry,
        older::ErrorCode::NotDirectory => ErrorCode::NotDirectory,
        older::ErrorCode::NotPermitted => ErrorCode::NotPermitted,
        _ => ErrorCode::Io,
    })
}

/// Result of a stream that has failed; an outer error is a trap.
fn stream_code(error: StreamError) -> wasmtime::Result<TransferResult> {
    match error {
        StreamError::Closed => Ok(Ok(())),
        StreamError::LastOperationFailed(error) => Ok(Err(error
            .downcast::<io::Error>()
            .map_or(ErrorCode::Io, ErrorCode::from))),
        StreamError::Trap(error) => Err(error),
    }
}

/// Sender of a stream's result, which is success unless an error was reported.
struct Outcome(Option<oneshot::Sender<TransferResult>>);

impl Outcome {
    fn report(&mut self, result: TransferResult) {
        if let Some(send) = self.0.take() {
            // The guest may not wait for it.
            let _ = send.send(result);
        }
    }
}

impl Drop for Outcome {
    fn drop(&mut self) {
        self.report(Ok(()));
    }
}

/// Contents of a file on their way to the guest.
struct ReadStream {
    /// `None` while a call runs.
    file: Option<FileInput>,
    running: Option<Running<FileInput, Bytes>>,
    outcome: Outcome,
}

impl<D> StreamProducer<D> for ReadStream {
    type Item = u8;
    type Buffer = Bytes;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut store: StoreContextMut<'a, D>,
        mut destination: Destination<'a, u8, Bytes>,
        finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let room = destination
            .remaining(&mut store)
            .unwrap_or(PIECE)
            .min(PIECE);
        // A read of no bytes asks whether the file is ready, which a file always is.
        if room == 0 {
            return Poll::Ready(Ok(StreamResult::Completed));
        }
        if let Some(mut file) = self.file.take() {
            self.running = Some(Box::pin(async move {
                let read = file.blocking_read(room).await;
                (file, read)
            }));
        }
        let Some(running) = &mut self.running else {
            return Poll::Ready(Ok(StreamResult::Dropped));
        };
        let (file, read) = match running.as_mut().poll(cx) {
            // What the call reads meanwhile is delivered by the next one.
            Poll::Pending if finish => return Poll::Ready(Ok(StreamResult::Cancelled)),
            polled => ready!(polled),
        };
        self.running = None;
        Poll::Ready(match read {
            Ok(bytes) => {
                self.file = Some(file);
                destination.set_buffer(bytes);
                Ok(StreamResult::Completed)
            }
            Err(error) => stream_code(error).map(|result| {
                self.outcome.report(result);
                StreamResult::Dropped
            }),
        })
    }
}

/// Data of the guest on its way to a file.
struct WriteStream {
    /// `None` while a call runs.
    file: Option<FileOutput>,
    running: Option<(Running<FileOutput, ()>, usize)>,
    outcome: Outcome,
}

impl<D> StreamConsumer<D> for WriteStream {
    type Item = u8;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        store: StoreContextMut<'_, D>,
        source: Source<'_, u8>,
        _: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let mut source = source.as_direct(store);
        if let Some(mut file) = self.file.take() {
            let rest = source.remaining();
            let piece = rest.get(..PIECE).unwrap_or(rest);
            // A write of no bytes asks whether the file is ready, which a file always is.
            if piece.is_empty() {
                self.file = Some(file);
                return Poll::Ready(Ok(StreamResult::Completed));
            }
            let (size, bytes) = (piece.len(), Bytes::copy_from_slice(piece));
            let write = async move {
                let written = file.blocking_write_and_flush(bytes).await;
                (file, written)
            };
            self.running = Some((Box::pin(write), size));
        }
        let Some((running, size)) = &mut self.running else {
            return Poll::Ready(Ok(StreamResult::Dropped));
        };
        // A call that has begun cannot be cancelled: its data will be in the file.
        let (file, written) = ready!(running.as_mut().poll(cx));
        let size = *size;
        self.running = None;
        Poll::Ready(match written {
            Ok(()) => {
                source.mark_read(size);
                self.file = Some(file);
                Ok(StreamResult::Completed)
            }
            Err(error) => stream_code(error).map(|result| {
                self.outcome.report(result);
                StreamResult::Dropped
            }),
        })
    }
}

/// Creates the future with the result of a stream.
fn outcome(store: &mut Store<'_>) -> wasmtime::Result<(Outcome, FutureReader<TransferResult>)> {
    let (send, result) = oneshot::channel();
    Ok((Outcome(Some(send)), FutureReader::new(&mut *store, result)?))
}

fn read(
    store: &mut Store<'_>,
    file: Resource<Descriptor>,
    offset: u64,
) -> wasmtime::Result<(StreamReader<u8>, FutureReader<TransferResult>)> {
    let (mut outcome, result) = outcome(store)?;
    let guest = store.data_mut();
    let (files, permit) = guest.permit(&file);
    let made = older::HostDescriptor::read_via_stream(&mut guest.filesystem(), file, offset);
    let opened: FsResult<FileInput> = made
        .and_then(|made| Ok(guest.ctx().table.delete(made)?))
        .map(|stream| FileInput::new(stream, files, permit));
    let stream = match opened {
        Ok(file) => StreamReader::new(
            &mut *store,
            ReadStream {
                file: Some(file),
                running: None,
                outcome,
            },
        )?,
        Err(error) => {
            outcome.report(Err(code(error)?));
            StreamReader::new(&mut *store, iter::empty::<u8>())?
        }
    };
    Ok((stream, result))
}

/// Writes from `offset` on, or appends.
fn write(
    store: &mut Store<'_>,
    file: Resource<Descriptor>,
    mut data: StreamReader<u8>,
    offset: Option<u64>,
) -> wasmtime::Result<FutureReader<TransferResult>> {
    let (mut outcome, result) = outcome(store)?;
    let guest = store.data_mut();
    let (files, permit) = guest.permit(&file);
    let made = match offset {
        Some(offset) => {
            older::HostDescriptor::write_via_stream(&mut guest.filesystem(), file, offset)
        }
        None => older::HostDescriptor::append_via_stream(&mut guest.filesystem(), file),
    };
    let opened: FsResult<FileOutput> = made
        .and_then(|made| Ok(guest.ctx().table.delete(made)?))
        .map(|stream| FileOutput::new(stream, files, permit));
    match opened {
        Ok(file) => data.pipe(
            &mut *store,
            WriteStream {
                file: Some(file),
                running: None,
                outcome,
            },
        )?,
        Err(error) => {
            outcome.report(Err(code(error)?));
            data.close(&mut *store)?;
        }
    }
    Ok(result)
}

fn kind(kind: older::DescriptorType) -> DescriptorType {
    match kind {
        older::DescriptorType::BlockDevice => DescriptorType::BlockDevice,
        older::DescriptorType::CharacterDevice => DescriptorType::CharacterDevice,
        older::DescriptorType::Directory => DescriptorType::Directory,
        older::DescriptorType::Fifo => DescriptorType::Fifo,
        older::DescriptorType::SymbolicLink => DescriptorType::SymbolicLink,
        older::DescriptorType::RegularFile => DescriptorType::RegularFile,
        older::DescriptorType::Socket => DescriptorType::Socket,
        older::DescriptorType::Unknown => DescriptorType::Other(None),
    }
}

async fn list(
    store: &mut Store<'_>,
    directory: Resource<Descriptor>,
) -> wasmtime::Result<(StreamReader<DirectoryEntry>, FutureReader<TransferResult>)> {
    let (mut outcome, result) = outcome(store)?;
    let guest = store.data_mut();
    let files = guest.task_files.clone();
    let call = files.call_permit().await;
    let listing = older::HostDescriptor::read_directory(&mut guest.filesystem(), directory).await;
    drop(call);
    let mut found = Vec::new();
    match listing {
        Ok(listing) => {
            for entry in guest.ctx().table.delete(listing)? {
                match entry {
                    Ok(entry) => found.push(DirectoryEntry {
                        type_: kind(entry.type_),
                        name: entry.name,
                    }),
                    Err(error) => {
                        outcome.report(Err(code(error)?));
                        break;
                    }
                }
            }
        }
        Err(error) => outcome.report(Err(code(error)?)),
    }
    Ok((StreamReader::new(&mut *store, found)?, result))
}

async fn open(
    store: &Accessor<ComponentGuest>,
    directory: Resource<Descriptor>,
    path_flags: PathFlags,
    path: String,
    open_flags: OpenFlags,
    flags: DescriptorFlags,
) -> FilesystemResult<Resource<Descriptor>> {
    let files = store.with(|mut access| access.data_mut().task_files.clone());
    let permit = files.open().map_err(|_| ErrorCode::InsufficientMemory)?;
    let _call = files.call_permit().await;
    let system = store.with_getter::<WasiFilesystem>(ComponentGuest::filesystem);
    let same = Resource::new_borrow(directory.rep());
    // As in 0.2, opening a FIFO or a socket would wait for the other end.
    let found = <WasiFilesystem as HostDescriptorWithStore<ComponentGuest>>::stat_at(
        &system,
        same,
        path_flags,
        path.clone(),
    )
    .await;
    if found.is_ok_and(|found| {
        matches!(
            found.type_,
            DescriptorType::Other(_) | DescriptorType::Fifo | DescriptorType::Socket
        )
    }) {
        return Err(ErrorCode::Unsupported.into());
    }
    let opened = <WasiFilesystem as HostDescriptorWithStore<ComponentGuest>>::open_at(
        &system, directory, path_flags, path, open_flags, flags,
    )
    .await?;
    store.with(|mut access| access.data_mut().open_files.add(opened.rep(), permit));
    Ok(opened)
}

/// Wraps the functions of a descriptor that only need a call permit.
macro_rules! with_call_permit {
    ($types:ident: $($name:literal $method:ident($($argument:ident),*);)*) => { $(
        $types.func_wrap_concurrent(concat!("[method]descriptor.", $name), |store: &Accessor<ComponentGuest>, ($($argument,)*)| {
            Box::pin(async move {
                let files = store.with(|mut access| access.data_mut().task_files.clone());
                let _call = files.call_permit().await;
                let system = store.with_getter::<WasiFilesystem>(ComponentGuest::filesystem);
                settle(<WasiFilesystem as HostDescriptorWithStore<ComponentGuest>>::$method(&system, $($argument),*).await)
            })
        })?;
    )* };
}

/// Replaces the functions of descriptors in a linker that contains wasmtime-wasi's.
pub(super) fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    let mut types = linker.instance(TYPES)?;
    with_call_permit! { types:
        "advise" advise(file, offset, length, advice);
        "sync-data" sync_data(file);
        "get-flags" get_flags(file);
        "get-type" get_type(file);
        "set-size" set_size(file, size);
        "set-times" set_times(file, accessed, modified);
        "sync" sync(file);
        "create-directory-at" create_directory_at(directory, path);
        "stat" stat(file);
        "stat-at" stat_at(directory, flags, path);
        "set-times-at" set_times_at(directory, flags, path, accessed, modified);
        "link-at" link_at(directory, flags, path, other, name);
        "readlink-at" readlink_at(directory, path);
        "remove-directory-at" remove_directory_at(directory, path);
        "rename-at" rename_at(directory, path, other, name);
        "symlink-at" symlink_at(directory, target, path);
        "unlink-file-at" unlink_file_at(directory, path);
        "metadata-hash" metadata_hash(file);
        "metadata-hash-at" metadata_hash_at(directory, flags, path);
    }
    types.func_wrap_concurrent(
        "[method]descriptor.open-at",
        |store: &Accessor<ComponentGuest>, (directory, path_flags, path, open_flags, flags)| {
            Box::pin(async move {
                settle(open(store, directory, path_flags, path, open_flags, flags).await)
            })
        },
    )?;
    types.func_wrap(
        "[method]descriptor.read-via-stream",
        |mut store: Store<'_>, (file, offset): (Resource<Descriptor>, u64)| {
            Ok((read(&mut store, file, offset)?,))
        },
    )?;
    types.func_wrap(
        "[method]descriptor.write-via-stream",
        |mut store: Store<'_>,
         (file, data, offset): (Resource<Descriptor>, StreamReader<u8>, u64)| {
            Ok((write(&mut store, file, data, Some(offset))?,))
        },
    )?;
    types.func_wrap(
        "[method]descriptor.append-via-stream",
        |mut store: Store<'_>, (file, data): (Resource<Descriptor>, StreamReader<u8>)| {
            Ok((write(&mut store, file, data, None)?,))
        },
    )?;
    types.func_wrap_async(
        "[method]descriptor.read-directory",
        |mut store: Store<'_>, (directory,): (Resource<Descriptor>,)| {
            Box::new(async move { wasmtime::Result::Ok((list(&mut store, directory).await?,)) })
        },
    )?;
    types.resource(
        "descriptor",
        ResourceType::host::<Descriptor>(),
        |mut store, number| {
            let guest = store.data_mut();
            HostDescriptor::drop(&mut guest.filesystem(), Resource::new_own(number))?;
            guest.open_files.remove(number);
            Ok(())
        },
    )
}
