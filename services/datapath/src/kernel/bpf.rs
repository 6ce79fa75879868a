//! Loads eBPF objects, and gives access to their pinned maps.

mod layout;

pub(crate) use layout::c_structs;
pub use layout::{Field, Layout, mapped, name, read_name};

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::path::Path;
use std::{fmt, fs, io, thread};

use aya::maps::{HashMap, Map as AnyMap, MapData, MapError, PerCpuArray};
use aya::programs::{Program, ProgramError, SchedClassifier};
use aya::{Ebpf, EbpfLoader};
use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, chroot, setrlimit};
use rustix::thread::UnshareFlags;
use tracing::{debug, info};

use crate::model::error::{During, Error};

/// The file system type of a BPF file system (`BPF_FS_MAGIC` in the kernel).
const BPF_FILE_SYSTEM: u32 = 0xcafe_4a11;

static REFUSED: Mutex<BTreeMap<&'static str, u64>> = Mutex::new(BTreeMap::new());

/// A parsed eBPF object file whose maps have been created and pinned.
#[derive(Debug)]
pub struct Object(Ebpf);

/// A tc program that has been loaded into the kernel. Its file descriptor is valid as long as the
/// [`Object`] that loaded it exists.
#[derive(Clone, Copy, Debug)]
pub struct Classifier {
    pub name: &'static str,
    pub id: u32,
    pub descriptor: RawFd,
}

/// Declares a pinned eBPF map: its name, and the types of its keys and values.
pub struct Pinned<K, V> {
    pub name: &'static str,
    types: PhantomData<(K, V)>,
}

/// An open eBPF hash map, array or LPM trie. One type covers all three, because the kernel uses the
/// same system calls for them.
pub struct Map<K: Layout, V: Layout> {
    name: &'static str,
    entries: HashMap<MapData, K::Bytes, V::Bytes>,
}

/// Returns, for each eBPF map, how many entries did not fit into it since the last call.
pub fn take_refused_entries() -> BTreeMap<&'static str, u64> {
    std::mem::take(&mut REFUSED.lock())
}

pub fn count_refused_entry(map: &'static str) {
    let mut refused = REFUSED.lock();
    *refused.entry(map).or_default() += 1;
}

/// Removes the limit on locked memory. Before Linux 5.11, eBPF maps and programs count against that
/// limit.
///
/// A failure is only logged. If the limit turns out to be too low, loading the programs fails with
/// its own error.
pub fn allow_locked_memory() {
    let unlimited = Rlimit {
        current: None,
        maximum: None,
    };
    if let Err(reason) = setrlimit(Resource::Memlock, unlimited) {
        debug!(%reason, "cannot lift the limit of locked memory");
    }
}

/// Converts an error from the `aya` library to an `io::Error`, keeping the OS error code if there
/// is one. If the verifier rejected a program, the last lines of its output are logged.
pub fn to_io_error(error: impl std::error::Error + 'static) -> io::Error {
    let first: &dyn std::error::Error = &error;
    let mut chain = std::iter::successors(Some(first), |error| error.source());
    if let Some(ProgramError::LoadError {
        io_error,
        verifier_log,
    }) = first.downcast_ref()
    {
        let log = verifier_log.to_string();
        let end = Vec::from_iter(log.lines().rev().take(4));
        let end = Vec::from_iter(end.into_iter().rev()).join("; ");
        if !end.is_empty() {
            info!(%io_error, verifier = end, "the kernel has refused an eBPF program");
            return io::Error::other(
                "the kernel's verifier refuses it; use a newer kernel, or report the details in the agent's log",
            );
        }
    }
    let number = chain.find_map(|error| error.downcast_ref::<io::Error>()?.raw_os_error());
    number.map_or_else(
        || io::Error::other(error.to_string()),
        io::Error::from_raw_os_error,
    )
}

/// Returns true if `folder` is on a BPF file system. If `folder` does not exist, its nearest
/// existing ancestor is checked.
pub fn is_on_bpf_file_system(folder: &Path) -> bool {
    let mut above = folder.ancestors();
    let found = above.find_map(|path| rustix::fs::statfs(path).ok());
    found.is_some_and(|system| system.f_type as u32 == BPF_FILE_SYSTEM)
}

/// Creates an eBPF loader that has not read the kernel's type information (BTF), which Berth's
/// programs do not need.
///
/// A new loader always tries to parse `/sys/kernel/btf/vmlinux`. That allocates 20 MB, which malloc
/// never returns to the system. To prevent this, the loader is created on a thread that is chrooted
/// to `folder`, where that file does not exist.
fn loader_without_kernel_types(folder: &Path) -> EbpfLoader<'static> {
    let make = || {
        #[expect(deprecated, reason = "only unsharing the file descriptors is unsound")]
        let unshared = rustix::thread::unshare(UnshareFlags::FS);
        if let Err(reason) = unshared.and_then(|()| chroot(folder)) {
            debug!(%reason, "cannot keep the eBPF loader from reading the kernel's types");
        }
        EbpfLoader::new()
    };
    let mut loader = thread::scope(|scope| scope.spawn(make).join()).unwrap_or_default();
    loader.btf(None);
    loader
}

impl Object {
    /// Parses an eBPF object and creates its maps, reusing those that are already pinned in
    /// `folder`. `bytes` must come from `aya::include_bytes_aligned!`. `sizes` overrides the
    /// capacities of maps, but a map that is already pinned keeps its capacity.
    pub fn load(
        bytes: &[u8],
        folder: &Path,
        constants: &[(&str, u32)],
        sizes: &[(&str, u32)],
    ) -> Result<Self, Error> {
        if !is_on_bpf_file_system(folder) {
            return Err(Error::Config(format!(
                "{} is not on a bpf file system; run `mount -t bpf bpf /sys/fs/bpf` on the node, or choose another directory with the \
                 agent's --bpf-dir",
                folder.display()
            )));
        }
        fs::create_dir_all(folder).during(format_args!("create {}", folder.display()))?;
        allow_locked_memory();
        let mut loader = loader_without_kernel_types(folder);
        for (name, value) in constants {
            loader.override_global(name, value, true);
        }
        for (name, entries) in sizes {
            loader.map_max_entries(name, *entries);
        }
        let loaded = loader.default_map_pin_directory(folder).load(bytes);
        loaded
            .map(Self)
            .map_err(to_io_error)
            .during("create eBPF maps")
    }

    pub fn program(&mut self, name: &str) -> Result<&mut Program, Error> {
        let found = self.0.program_mut(name).ok_or(io::ErrorKind::NotFound);
        found.during(format_args!("find the eBPF program {name}"))
    }

    /// Loads the tc program `name` into the kernel, which runs the verifier on it.
    pub fn classifier(&mut self, name: &'static str) -> Result<Classifier, Error> {
        let load = |program: &mut Program| {
            let program: &mut SchedClassifier = program.try_into()?;
            program.load()?;
            Ok::<_, ProgramError>(Classifier {
                name,
                id: program.info()?.id(),
                descriptor: program.fd()?.as_fd().as_raw_fd(),
            })
        };
        let loaded = load(self.program(name)?).map_err(to_io_error);
        loaded.during(format_args!("load the eBPF program {name}"))
    }
}

/// Builds an error that names the failed operation and the eBPF map.
fn map_error(step: &str, map: &str, error: MapError) -> Error {
    Error::System {
        step: format!("{step} the eBPF map {map}"),
        source: to_io_error(error),
    }
}

impl<K: Layout, V: Layout> Pinned<K, V> {
    pub const fn new(name: &'static str) -> Self {
        let types = PhantomData;
        Self { name, types }
    }

    fn untyped(&self, folder: &Path) -> Result<AnyMap, MapError> {
        MapData::from_pin(folder.join(self.name)).and_then(AnyMap::from_map_data)
    }

    /// Opens the map that is pinned in `folder`. Fails if the sizes of its keys or values differ
    /// from those of `K` and `V`.
    pub fn open(&self, folder: &Path) -> Result<Map<K, V>, Error> {
        let name = self.name;
        let entries = self
            .untyped(folder)
            .and_then(|map| match map {
                AnyMap::Array(data) | AnyMap::LpmTrie(data) => AnyMap::HashMap(data).try_into(),
                other => other.try_into(),
            })
            .map_err(|error| map_error("open", name, error))?;
        Ok(Map { name, entries })
    }
}

/// Methods for an eBPF array that holds a single value.
impl<V: Layout> Pinned<u32, V> {
    pub fn read(&self, folder: &Path) -> Result<V, Error> {
        let bytes = self
            .open(folder)?
            .entries
            .get(&[0; 4], 0)
            .map_err(|error| map_error("read", self.name, error))?;
        Ok(V::read(bytes.as_ref()))
    }

    pub fn write(&self, folder: &Path, value: V) -> Result<(), Error> {
        let mut array = self.open(folder)?.entries;
        let written = array.insert([0; 4], value.to_bytes(), 0);
        written.map_err(|error| map_error("write", self.name, error))
    }
}

impl Pinned<u32, u64> {
    /// Reads a per-CPU array, and returns each element summed over all CPUs.
    pub fn sums(&self, folder: &Path) -> Result<Vec<u64>, Error> {
        let map = self.untyped(folder);
        let array = map
            .and_then(PerCpuArray::<MapData, u64>::try_from)
            .map_err(|error| map_error("open", self.name, error))?;
        let sums = array.iter().map(|values| Ok(values?.iter().sum()));
        Result::from_iter(sums).map_err(|error| map_error("read", self.name, error))
    }
}

impl<K: Layout, V: Layout> Map<K, V> {
    pub fn get(&self, key: &K) -> Option<V> {
        Some(V::read(self.entries.get(&key.to_bytes(), 0).ok()?.as_ref()))
    }

    /// Iterates over the map's keys. A key may appear more than once, because the kernel can
    /// restart the iteration if an entry is deleted meanwhile.
    pub fn keys(&self) -> impl Iterator<Item = K> {
        let keys = self.entries.keys().map_while(Result::ok);
        keys.map(|bytes| K::read(bytes.as_ref()))
    }

    pub fn entries(&self) -> impl Iterator<Item = (K, V)> {
        self.keys().filter_map(|key| Some((key, self.get(&key)?)))
    }

    /// Adds an entry, or replaces an existing one. Failures are counted for the agent's metrics.
    pub fn insert(&mut self, key: &K, value: &V) -> Result<(), Error> {
        let inserted = self
            .entries
            .insert(key.to_bytes(), value.to_bytes(), 0)
            .inspect_err(|_| count_refused_entry(self.name));
        inserted.map_err(|error| map_error("add an entry to", self.name, error))
    }

    /// Removes an entry. It is not an error if the key does not exist.
    pub fn remove(&mut self, key: &K) -> Result<(), Error> {
        let removed = self.entries.remove(&key.to_bytes());
        match removed.map_err(|error| map_error("remove an entry from", self.name, error)) {
            Err(error) if error.is(rustix::io::Errno::NOENT) => Ok(()),
            removed => removed,
        }
    }
}

impl<K: Layout, V: Layout> fmt::Debug for Map<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
