//! `wasi:filesystem` 0.2 for components: wasmtime-wasi's implementation, with limits on open files
//! and concurrent calls.
//!
//! Owns: the permits of an instance's open files.
//! Invariant: each function that may block first waits for a call permit of its task.

use super::streams::{FileInput, FileOutput};
use crate::{files::TaskFiles, guest::ComponentGuest, quota::Permit};
use std::{collections::BTreeMap, sync::Arc};
use wasmtime::{
    StoreContextMut,
    component::{Linker, Resource, ResourceType},
};
use wasmtime_wasi::{
    WasiView,
    filesystem::WasiFilesystemView,
    p2::{
        DynInputStream, DynOutputStream, FsError, FsResult,
        bindings::filesystem::types::{
            Descriptor, DescriptorFlags, DescriptorType, ErrorCode, HostDescriptor, OpenFlags,
            PathFlags,
        },
    },
};

/// Version under which wasmtime-wasi registers its interfaces; guests of any 0.2 link to it.
const TYPES: &str = "wasi:filesystem/types@0.2.12";

/// Open files of one instance, by their index in its resource table.
#[derive(Default)]
pub struct OpenFiles(BTreeMap<u32, Arc<Permit>>);

impl OpenFiles {
    pub(super) fn add(&mut self, number: u32, permit: Arc<Permit>) {
        self.0.insert(number, permit);
    }

    pub(super) fn remove(&mut self, number: u32) {
        self.0.remove(&number);
    }
}

type Store<'a> = StoreContextMut<'a, ComponentGuest>;

fn settle<T>(result: FsResult<T>) -> wasmtime::Result<(Result<T, ErrorCode>,)> {
    match result {
        Ok(value) => Ok((Ok(value),)),
        Err(error) => error.downcast().map(|code| (Err(code),)),
    }
}

impl ComponentGuest {
    async fn open_at(
        &mut self,
        directory: Resource<Descriptor>,
        path_flags: PathFlags,
        path: String,
        open_flags: OpenFlags,
        flags: DescriptorFlags,
    ) -> FsResult<Resource<Descriptor>> {
        let files = self.task_files.clone();
        let permit = files
            .open()
            .map_err(|_| FsError::from(ErrorCode::InsufficientMemory))?;
        let _call = files.call_permit().await;
        let borrowed = Resource::new_borrow(directory.rep());
        // wasmtime-wasi reports a FIFO or a socket as an unknown type. The file could change before
        // it is opened; that would only occupy one call permit of the task.
        let found =
            HostDescriptor::stat_at(&mut self.filesystem(), borrowed, path_flags, path.clone())
                .await;
        if found.is_ok_and(|found| {
            matches!(
                found.type_,
                DescriptorType::Unknown | DescriptorType::Fifo | DescriptorType::Socket
            )
        }) {
            return Err(ErrorCode::Unsupported.into());
        }
        let opened = HostDescriptor::open_at(
            &mut self.filesystem(),
            directory,
            path_flags,
            path,
            open_flags,
            flags,
        )
        .await?;
        self.open_files.add(opened.rep(), permit);
        Ok(opened)
    }

    /// Returns the permit of an open file. The task's mounted directories have none.
    pub(super) fn permit(
        &self,
        file: &Resource<Descriptor>,
    ) -> (Arc<TaskFiles>, Option<Arc<Permit>>) {
        (
            self.task_files.clone(),
            self.open_files.0.get(&file.rep()).cloned(),
        )
    }

    fn read_via(
        &mut self,
        file: Resource<Descriptor>,
        offset: u64,
    ) -> FsResult<Resource<DynInputStream>> {
        let (files, permit) = self.permit(&file);
        let made = HostDescriptor::read_via_stream(&mut self.filesystem(), file, offset)?;
        let table = self.ctx().table;
        let stream: DynInputStream = Box::new(FileInput::new(table.delete(made)?, files, permit));
        Ok(table.push(stream)?)
    }

    fn write_via(
        &mut self,
        file: Resource<Descriptor>,
        offset: Option<u64>,
    ) -> FsResult<Resource<DynOutputStream>> {
        let (files, permit) = self.permit(&file);
        let made = match offset {
            Some(offset) => HostDescriptor::write_via_stream(&mut self.filesystem(), file, offset)?,
            None => HostDescriptor::append_via_stream(&mut self.filesystem(), file)?,
        };
        let table = self.ctx().table;
        let stream: DynOutputStream = Box::new(FileOutput::new(table.delete(made)?, files, permit));
        Ok(table.push(stream)?)
    }
}

/// Wraps the functions of a descriptor that only need a call permit.
macro_rules! with_call_permit {
    ($types:ident: $($name:literal $method:ident($($argument:ident),*);)*) => { $(
        $types.func_wrap_async(concat!("[method]descriptor.", $name), |mut store: Store<'_>, ($($argument,)*)| {
            Box::new(async move {
                let files = store.data().task_files.clone();
                let _call = files.call_permit().await;
                settle(HostDescriptor::$method(&mut store.data_mut().filesystem(), $($argument),*).await)
            })
        })?;
    )* };
}

/// Replaces the functions of descriptors in a linker that contains wasmtime-wasi's.
pub fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    linker.allow_shadowing(true);
    let mut types = linker.instance(TYPES)?;
    with_call_permit! { types:
        "advise" advise(file, offset, length, advice);
        "sync-data" sync_data(file);
        "get-flags" get_flags(file);
        "get-type" get_type(file);
        "set-size" set_size(file, size);
        "set-times" set_times(file, accessed, modified);
        "read" read(file, length, offset);
        "write" write(file, bytes, offset);
        "read-directory" read_directory(directory);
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
    types.func_wrap_async(
        "[method]descriptor.open-at",
        |mut store: Store<'_>, (directory, path_flags, path, open_flags, flags)| {
            Box::new(async move {
                settle(
                    store
                        .data_mut()
                        .open_at(directory, path_flags, path, open_flags, flags)
                        .await,
                )
            })
        },
    )?;
    types.func_wrap(
        "[method]descriptor.read-via-stream",
        |mut store: Store<'_>, (file, offset)| settle(store.data_mut().read_via(file, offset)),
    )?;
    types.func_wrap(
        "[method]descriptor.write-via-stream",
        |mut store: Store<'_>, (file, offset): (_, u64)| {
            settle(store.data_mut().write_via(file, Some(offset)))
        },
    )?;
    types.func_wrap(
        "[method]descriptor.append-via-stream",
        |mut store: Store<'_>, (file,)| settle(store.data_mut().write_via(file, None)),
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
    )?;
    super::wasi3::add_to_linker(linker)?;
    linker.allow_shadowing(false);
    Ok(())
}
