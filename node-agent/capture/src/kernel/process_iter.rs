//! Lists running processes with a BPF iterator.

use std::io::Read as _;

use aya::programs::links::LinkError;
use aya::programs::{Iter, ProgramError};
use aya::{Btf, Ebpf, EbpfError, EbpfLoader};
use tiercel_agent_host::host_files::nested_pid_namespace;
use tiercel_ebpf::abi::RunningProcess;

use super::loader::{Loader, ReadMode, find_program};

/// Name of the program in the object file.
const PROGRAM: &str = "process_iter";

/// The BPF iterator failed.
#[derive(Debug, thiserror::Error)]
pub enum ProcessIterError {
    /// The kernel or aya rejected the object file.
    #[error("failed to load the BPF process iterator")]
    Load(#[from] EbpfError),
    /// The kernel rejected the program.
    #[error("failed to attach the BPF process iterator")]
    Attach(#[from] ProgramError),
    /// The iterator could not be opened.
    #[error("failed to open the BPF process iterator")]
    Open(#[from] LinkError),
    /// The iterator returned an error.
    #[error("failed to read the BPF process iterator")]
    Read(#[from] std::io::Error),
}

/// A BPF iterator over all processes, which is 20 times faster than scanning /proc. As with /proc,
/// any process that is alive for the entire read is included.
#[derive(Debug)]
pub struct ProcessIter {
    object: Ebpf,
}

impl ProcessIter {
    /// Loads the iterator's BPF program.
    ///
    /// # Errors
    /// Fails if the kernel rejects the program. Callers should fall back to /proc.
    pub(super) fn load(loader: &mut Loader<'_>) -> Result<Self, ProcessIterError> {
        let mut object = loader.load(tiercel_ebpf::PROCESS_ITER)?;
        find_program::<Iter>(&mut object, PROGRAM)?.load("task", loader.btf)?;
        Ok(Self { object })
    }

    /// Loads the iterator without the capture programs. Used by the responder, which lists
    /// processes but doesn't capture events.
    pub fn load_standalone() -> Result<Self, ProcessIterError> {
        let btf = Btf::from_sys_fs().map_err(EbpfError::from)?;
        let namespace = nested_pid_namespace().unwrap_or(0);

        let mut aya = EbpfLoader::new();
        aya.override_global("config_node_pid_namespace", &namespace, true);
        Self::load(&mut Loader::new(aya, &btf, ReadMode::Portable))
    }

    /// Returns the running processes, excluding kernel threads and zombies.
    ///
    /// # Errors
    /// Fails if the iterator returns an error.
    pub fn processes(&mut self) -> Result<Vec<RunningProcess>, ProcessIterError> {
        let program = find_program::<Iter>(&mut self.object, PROGRAM)?;
        let link = program.attach()?;
        let mut records = Vec::new();
        program
            .take_link(link)?
            .into_file()?
            .read_to_end(&mut records)?;

        let (records, _) = records.as_chunks::<{ size_of::<RunningProcess>() }>();
        Ok(records
            .iter()
            .filter_map(|record| RunningProcess::read(record))
            .collect())
    }
}
