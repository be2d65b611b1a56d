//! Requests to the kernel's `bpf` system call that aya does not make.
#![expect(
    unsafe_code,
    reason = "the kernel reads and writes what the arguments of a system call point to"
)]

use std::{
    ffi::CString,
    fmt, io,
    os::{
        fd::{AsFd as _, AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd},
        unix::ffi::OsStrExt as _,
    },
    path::Path,
};

use aya::{
    maps::{MapData, MapError, MapType},
    util::nr_cpus,
};
use nix::libc;
use overlay_files::if_exists;

/// `enum bpf_cmd` of `include/uapi/linux/bpf.h`.
const MAP_LOOKUP_ELEM: libc::c_long = 1;
const MAP_UPDATE_ELEM: libc::c_long = 2;
const MAP_GET_NEXT_KEY: libc::c_long = 4;
const PROG_LOAD: libc::c_long = 5;
const OBJ_PIN: libc::c_long = 6;
const OBJ_GET: libc::c_long = 7;
const PROG_TEST_RUN: libc::c_long = 10;
const MAP_LOOKUP_BATCH: libc::c_long = 24;
const LINK_CREATE: libc::c_long = 28;

/// What `BPF_LINK_CREATE` reads for programs of devices.
#[repr(C)]
struct LinkCreate {
    program: u32,
    ifindex: u32,
    attach_type: u32,
    flags: u32,
    relative: u32,
    _gap: u32,
    revision: u64,
}

/// What `BPF_PROG_LOAD` reads.
#[repr(C)]
struct ProgLoad {
    kind: u32,
    length: u32,
    instructions: u64,
    licence: u64,
    _log_and_version: [u32; 5],
    flags: u32,
}

/// What `BPF_PROG_TEST_RUN` reads and writes.
#[repr(C)]
#[derive(Default)]
struct TestRun {
    program: u32,
    result: u32,
    length: u32,
    _output_length: u32,
    packet: u64,
    _output: u64,
    _repeat: u32,
    _duration: u32,
}

/// What `BPF_OBJ_PIN` and `BPF_OBJ_GET` read.
#[repr(C)]
struct ObjPin {
    path: u64,
    object: u32,
    flags: u32,
}

/// What the requests for entries of a map read.
#[repr(C)]
struct MapElement {
    map: u32,
    _gap: u32,
    key: u64,
    /// The value, or the next key.
    value: u64,
    flags: u64,
}

/// What `BPF_MAP_LOOKUP_BATCH` reads. The kernel sets `count` to the entries that it has written.
#[repr(C)]
#[derive(Default)]
struct MapBatch {
    from: u64,
    next: u64,
    keys: u64,
    values: u64,
    count: u32,
    map: u32,
}

/// Bytes that one such request reads, roughly.
const BATCH: usize = 1 << 18;

/// Entries that it has room for at least: a bucket of a hash is only read whole.
const BUCKET: usize = 64;

/// Whether a written entry may replace another one.
#[derive(Clone, Copy, Debug)]
#[repr(u64)]
pub(super) enum Write {
    /// It may.
    Any = 0,
    /// It may not: the kernel returns `EEXIST`.
    OnlyNew = 1,
}

/// A map whose keys and values are bytes, whatever they mean. The value of a per-CPU map has the values of all CPUs, each
/// padded to a multiple of 8 bytes.
pub(super) struct ByteMap {
    data: MapData,
    key_size: usize,
    value_size: usize,
}

impl ByteMap {
    /// Asks the kernel for the sizes.
    pub(super) fn new(data: MapData) -> Result<Self, MapError> {
        let info = data.info()?;
        let value_size = info.value_size() as usize;
        let per_cpu = [
            MapType::PerCpuArray,
            MapType::PerCpuHash,
            MapType::LruPerCpuHash,
        ];
        let value_size = if per_cpu.contains(&info.map_type()?) {
            let cpus = nr_cpus().map_err(|(_, error)| MapError::IoError(error))?;
            value_size.next_multiple_of(8) * cpus
        } else {
            value_size
        };
        Ok(Self {
            key_size: info.key_size() as usize,
            value_size,
            data,
        })
    }

    /// The key after `key`, or the first one. If `key` was removed meanwhile, the first one again.
    pub(super) fn key_after(&self, key: Option<&[u8]>) -> io::Result<Option<Vec<u8>>> {
        let mut next = vec![0; self.key_size];
        let key = key.map_or(Ok(0), |key| address(key, self.key_size))?;
        // SAFETY: both have the size of a key, or the first is null.
        let found = unsafe { self.ask(MAP_GET_NEXT_KEY, key, next.as_mut_ptr() as u64, 0) };
        Ok(if_exists(found)?.map(|()| next))
    }

    /// The value of a key. A trie returns that of the longest prefix.
    pub(super) fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let mut value = vec![0; self.value_size];
        let key = address(key, self.key_size)?;
        // SAFETY: both have the map's sizes.
        let found = unsafe { self.ask(MAP_LOOKUP_ELEM, key, value.as_mut_ptr() as u64, 0) };
        Ok(if_exists(found)?.map(|()| value))
    }

    /// Visits the entries of a hash or an array, many with each system call. One that is there all the time is seen once.
    pub(super) fn visit(&self, mut look: impl FnMut(&[u8], &[u8])) -> io::Result<()> {
        let room = (BATCH / (self.key_size + self.value_size)).max(BUCKET);
        let (mut keys, mut values) = (
            vec![0_u8; room * self.key_size],
            vec![0_u8; room * self.value_size],
        );
        // The number of a bucket, or an index.
        let mut position = 0_u32;
        let mut request = MapBatch {
            next: (&raw mut position) as u64,
            map: self.data.fd().as_fd().as_raw_fd().cast_unsigned(),
            ..MapBatch::default()
        };
        loop {
            (request.keys, request.values) = (keys.as_mut_ptr() as u64, values.as_mut_ptr() as u64);
            request.count = room as u32;
            // SAFETY: the kernel reads the request, and writes its count, the position, and as many entries as fit.
            let result = unsafe {
                libc::syscall(
                    libc::SYS_bpf,
                    MAP_LOOKUP_BATCH,
                    &raw mut request,
                    size_of::<MapBatch>(),
                )
            };
            let failed = (result < 0).then(io::Error::last_os_error);
            let is_complete = if_exists(failed.map_or(Ok(()), Err))?.is_none();
            let entries = keys
                .chunks(self.key_size)
                .zip(values.chunks(self.value_size));
            for (key, value) in entries.take(request.count as usize) {
                look(key, value);
            }
            if is_complete {
                return Ok(());
            }
            request.from = request.next;
        }
    }

    pub(super) fn put(&self, key: &[u8], value: &[u8], write: Write) -> io::Result<()> {
        let key = address(key, self.key_size)?;
        let value = address(value, self.value_size)?;
        // SAFETY: both have the map's sizes.
        unsafe { self.ask(MAP_UPDATE_ELEM, key, value, write as u64) }
    }

    /// # Safety
    ///
    /// `key` and `value` must point to as many bytes as the command reads or writes.
    unsafe fn ask(
        &self,
        command: libc::c_long,
        key: u64,
        value: u64,
        flags: u64,
    ) -> io::Result<()> {
        let request = MapElement {
            map: self.data.fd().as_fd().as_raw_fd().cast_unsigned(),
            _gap: 0,
            key,
            value,
            flags,
        };
        // SAFETY: the caller vouches for the pointers.
        unsafe { bpf(command, &request) }.map(drop)
    }
}

impl fmt::Debug for ByteMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ByteMap").finish_non_exhaustive()
    }
}

/// The address of bytes that the kernel reads; it trusts their length.
fn address(bytes: &[u8], size: usize) -> io::Result<u64> {
    if bytes.len() == size {
        return Ok(bytes.as_ptr() as u64);
    }
    let problem = format!("invalid field length {}: expected {size}", bytes.len());
    Err(io::Error::new(io::ErrorKind::InvalidInput, problem))
}

/// Attaches a program to a device of the calling thread's namespace. It stays until the last descriptor and pin of
/// the link are gone.
pub(super) fn create_link(
    program: BorrowedFd<'_>,
    ifindex: u32,
    attach_type: u32,
    flags: u32,
) -> io::Result<OwnedFd> {
    let request = LinkCreate {
        program: program.as_raw_fd().cast_unsigned(),
        ifindex,
        attach_type,
        flags,
        relative: 0,
        _gap: 0,
        revision: 0,
    };
    // SAFETY: the request has no pointers.
    let link = unsafe { bpf(LINK_CREATE, &request) }?;
    // SAFETY: the kernel has just made this descriptor, and nobody else knows it.
    Ok(unsafe { OwnedFd::from_raw_fd(link) })
}

/// Pins a kernel object in a bpffs.
pub(super) fn pin(object: &OwnedFd, path: &Path) -> io::Result<()> {
    at_pin(OBJ_PIN, path, object.as_raw_fd().cast_unsigned()).map(drop)
}

/// Opens a kernel object that is pinned in a bpffs.
pub(super) fn pinned(path: &Path) -> io::Result<OwnedFd> {
    let object = at_pin(OBJ_GET, path, 0)?;
    // SAFETY: the kernel has just made this descriptor, and nobody else knows it.
    Ok(unsafe { OwnedFd::from_raw_fd(object) })
}

/// Loads a program without maps. `kind` is of `enum bpf_prog_type`.
pub(super) fn load_program(kind: u32, flags: u32, instructions: &[u64]) -> io::Result<OwnedFd> {
    let request = ProgLoad {
        kind,
        length: instructions.len().try_into().map_err(io::Error::other)?,
        instructions: instructions.as_ptr() as u64,
        licence: c"GPL".as_ptr() as u64,
        _log_and_version: [0; 5],
        flags,
    };
    // SAFETY: the kernel only reads the instructions and the licence.
    let program = unsafe { bpf(PROG_LOAD, &request) }?;
    // SAFETY: the kernel has just made this descriptor, and nobody else knows it.
    Ok(unsafe { OwnedFd::from_raw_fd(program) })
}

/// What a program returns for an Ethernet frame, which goes nowhere.
pub(super) fn run_program(program: &OwnedFd, frame: &[u8]) -> io::Result<u32> {
    let mut request = TestRun {
        program: program.as_raw_fd().cast_unsigned(),
        length: frame.len().try_into().map_err(io::Error::other)?,
        packet: frame.as_ptr() as u64,
        ..TestRun::default()
    };
    let size = size_of::<TestRun>();
    // SAFETY: the kernel reads the request and the frame, and writes only fields of the request.
    let result = unsafe { libc::syscall(libc::SYS_bpf, PROG_TEST_RUN, &raw mut request, size) };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(request.result)
}

fn at_pin(command: libc::c_long, path: &Path, object: u32) -> io::Result<libc::c_int> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let request = ObjPin {
        path: path.as_ptr() as u64,
        object,
        flags: 0,
    };
    // SAFETY: both commands for pins only read the path.
    unsafe { bpf(command, &request) }
}

/// # Safety
///
/// `T` must be what the kernel reads for `command`, without padding. Its pointers must be valid for what the command does.
unsafe fn bpf<T>(command: libc::c_long, request: &T) -> io::Result<libc::c_int> {
    let request = std::ptr::from_ref(request);
    // SAFETY: the kernel reads as many bytes as said, all initialised, and takes the rest for zeros.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command, request, size_of::<T>()) };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    libc::c_int::try_from(result).map_err(io::Error::other)
}
