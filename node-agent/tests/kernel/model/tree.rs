//! The files that the workload uses, and the many ways to spell their paths.
//!
//! Every file has a twin, whose name ends in 1 instead of 0. Whichever name the kernel reads in a
//! race, the call stays inside the tree.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{chroot, symlink};
use std::path::Path;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use rand::RngExt as _;
use rustix::fs::{AtFlags, FileType, Mode, Stat, mknodat, readlinkat, statat};

use super::caller::Caller;

/// `bound` is a bind mount of `secret`.
const DIRECTORIES: [&str; 5] = ["plain", "secret", "bound", "jail/plain", "jail/secret"];
const JAIL: &str = "jail/";

pub(super) struct Tree {
    /// The tree's absolute path.
    top: String,
    /// The process's root directory relative to the tree: either [`JAIL`] or empty, for the real root.
    root: &'static str,
    real_root: File,
    own_descriptors: File,
    /// One for each of the [`DIRECTORIES`].
    descriptors: Vec<File>,
}

fn mount_at(target: &str, source: &str, flags: MsFlags) {
    mount(Some(source), target, Some("tmpfs"), flags, None::<&str>).unwrap();
}

impl Tree {
    /// The process must have its own mount namespace.
    pub(super) fn new(directory: &Path) -> Self {
        let top = directory.join("tree").display().to_string();
        fs::create_dir(&top).unwrap();
        mount_at("/", "none", MsFlags::MS_REC | MsFlags::MS_PRIVATE);
        mount_at(&top, "none", MsFlags::empty());
        Self {
            top,
            root: "",
            real_root: File::open("/").unwrap(),
            own_descriptors: File::open("/proc/self/fd").unwrap(),
            descriptors: Vec::new(),
        }
    }

    /// Replaces the tree with a new one, and changes into it.
    pub(super) fn reset(&mut self) {
        self.unmount();
        mount_at(&self.top, "none", MsFlags::empty());

        for directory in DIRECTORIES {
            fs::create_dir_all(self.absolute(directory, "sub/sub")).unwrap();
            std::env::set_current_dir(self.absolute(directory, "")).unwrap();
            for (target, link) in [
                (".", "here"),
                ("sub/sub", "deep"),
                ("file0", "link0"),
                ("file1", "link1"),
            ] {
                symlink(target, link).unwrap();
            }
            for (program, twin) in [("/usr/bin/true", 0), ("/usr/bin/false", 1)] {
                fs::copy(program, format!("program{twin}")).unwrap();
                fs::write(format!("file{twin}"), "contents").unwrap();
            }
        }

        let [secret, bound] = ["secret", "bound"].map(|directory| self.absolute(directory, ""));
        mount_at(&bound, &secret, MsFlags::MS_BIND);
        let open = |directory| File::open(self.absolute(directory, "")).unwrap();
        self.descriptors = DIRECTORIES.map(open).into();
    }

    pub(super) fn unmount(&self) {
        umount2(&*self.top, MntFlags::MNT_DETACH).unwrap();
    }

    pub(super) fn is_chrooted(&self) -> bool {
        !self.root.is_empty()
    }

    pub(super) fn enter_chroot(&mut self) {
        self.leave_chroot();
        chroot(self.absolute(JAIL, "")).unwrap();
        std::env::set_current_dir("/plain").unwrap();
        self.root = JAIL;
    }

    pub(super) fn leave_chroot(&mut self) {
        nix::unistd::fchdir(&self.real_root).unwrap();
        chroot(".").unwrap();
        std::env::set_current_dir(self.absolute("plain", "")).unwrap();
        self.root = "";
    }

    /// Returns the path from the real root.
    pub(super) fn absolute(&self, directory: &str, name: &str) -> String {
        format!("{}/{directory}/{name}", self.top)
    }

    /// Converts a path that the kernel returned to one from the real root.
    fn outside_chroot(&self, path: &str) -> String {
        if self.is_chrooted() {
            format!("{}/jail{path}", self.top)
        } else {
            path.to_owned()
        }
    }

    pub(super) fn working_directory(&self) -> String {
        self.outside_chroot(std::env::current_dir().unwrap().to_str().unwrap())
    }

    pub(super) fn path_of(&self, fd: i64) -> String {
        let path = readlinkat(&self.own_descriptors, fd.to_string(), Vec::new()).unwrap();
        self.outside_chroot(path.to_str().unwrap())
    }

    fn descriptor(&self, directory: &str) -> &File {
        let index = DIRECTORIES.iter().position(|other| *other == directory);
        &self.descriptors[index.unwrap()]
    }

    pub(super) fn status(&self, directory: &str, name: &str) -> Option<Stat> {
        statat(self.descriptor(directory), name, AtFlags::SYMLINK_NOFOLLOW).ok()
    }

    pub(super) fn create(&self, directory: &str, name: &str) {
        let directory = self.descriptor(directory);
        mknodat(directory, name, FileType::RegularFile, Mode::RUSR, 0).unwrap();
    }

    /// Picks a directory that is inside the process's root.
    pub(super) fn pick_directory(&self, caller: &mut Caller) -> &'static str {
        let reachable = DIRECTORIES
            .into_iter()
            .filter(|directory| directory.starts_with(self.root));
        caller.pick(&Vec::from_iter(reachable))
    }

    /// Returns a random directory descriptor and a path from there to `name` in `directory`. Without
    /// `has_dirfd`, the descriptor is always `AT_FDCWD`.
    pub(super) fn spell(
        &self,
        caller: &mut Caller,
        directory: &str,
        name: &str,
        has_dirfd: bool,
    ) -> (i64, String) {
        let up_from = |start: &str| "../".repeat(start.split('/').count());
        let cwd = self.working_directory();
        let from_cwd = up_from(cwd.strip_prefix(&format!("{}/", self.top)).unwrap());

        // Start at the top of the tree or, in a chroot, climb as far as that would be.
        let mut fd = libc::AT_FDCWD;
        let mut path = match caller.random.random_range(0..6) {
            0 | 1 if has_dirfd => {
                let start = self.pick_directory(caller);
                fd = self.descriptor(start).as_raw_fd();
                up_from(start)
            }
            0..3 => from_cwd,
            _ if self.is_chrooted() => caller.pick(&["/", "//", "/../"]).to_owned(),
            3 => format!("/proc/self/cwd/{from_cwd}"),
            _ => format!(
                "{}{}/",
                caller.pick(&["", "/", "/.", "/..", "/proc/self/root"]),
                self.top
            ),
        };
        path += directory.strip_prefix(self.root).unwrap();

        for _ in 0..caller.random.random_range(0..3) {
            path += match caller.pick(&["/", "/.", "/here", "/sub/..", "/deep/../.."]) {
                // The manual says that `..` in a chroot is resolved before symlinks.
                "/deep/../.." if self.is_chrooted() => "",
                detour => detour,
            };
        }
        (fd.into(), format!("{path}/{name}"))
    }
}
