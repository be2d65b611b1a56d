//! Programs to build and run a virtual machine, unpacked into `target/vm/tools`, so that the machine's own packages
//! stay unchanged.

use std::{
    ffi::OsString,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use super::directory;
use crate::{architecture::Architecture, archive::Archive, files};

/// A shell and a module loader for the guest, and tools to unpack kernels.
const PACKAGES: [&str; 4] = ["busybox-static", "kmod", "xz-utils", "zstd"];

/// What the tests call in a guest that cannot run this machine's programs.
const SYSTEM: [&str; 17] = [
    "base-files",
    "base-passwd",
    "bash",
    "bpftool",
    "busybox-static",
    "coreutils",
    "dash",
    "ethtool",
    "grep",
    "iproute2",
    "iputils-ping",
    "kmod",
    "mount",
    "nftables",
    "procps",
    "tcpdump",
    "util-linux",
];

const LIBRARIES: &str = "usr/lib/x86_64-linux-gnu";

#[derive(Debug)]
pub(super) struct Tools {
    root: PathBuf,
    /// The guest's own files, if it cannot use those of this machine.
    system: Option<PathBuf>,
    /// The files of a QEMU that is used in place of the one in `root`.
    newer_qemu: Option<PathBuf>,
}

impl Tools {
    /// Unpacks the tools for a guest of this architecture, unless they are there.
    pub(super) fn ready(architecture: Architecture) -> Result<Self> {
        let (name, qemu, system) = match architecture {
            Architecture::Amd64 => ("tools", "qemu-system-x86", None),
            Architecture::Arm64 => ("tools-arm64", "qemu-system-arm", Some("system-arm64")),
        };
        let root = directory().join(name);
        files::make_once(&root, |fresh| {
            let packages = [&PACKAGES[..], &[qemu]].concat();
            Archive::of(Architecture::Amd64).unpack_tools(&packages, fresh)
        })?;
        let system = system.map(|name| directory().join(name));
        if let Some(system) = &system {
            files::make_once(system, |fresh| {
                Archive::of(architecture).unpack_system(&SYSTEM, fresh)?;
                // The scripts of the packages, which do this, have not run.
                let users = fresh.join("usr/share/base-passwd/passwd.master");
                files::copy(&users, &fresh.join("etc/passwd"))
            })?;
        }
        Ok(Self {
            root,
            system,
            newer_qemu: None,
        })
    }

    /// virtio offloads tunnels from QEMU 10.2 on, which only the backports of Debian 13 have.
    pub(super) fn use_newer_qemu(&mut self) -> Result<()> {
        let root = self.newer_qemu.insert(directory().join("newer-qemu"));
        files::make_once(root, |fresh| {
            Archive::of_next_release(Architecture::Amd64)
                .unpack_backports(&["qemu-system-x86"], fresh)
        })
    }

    /// Appends QEMU, with its libraries and firmware, to a command that runs its arguments.
    pub(super) fn add_qemu(&self, command: &mut Command, architecture: Architecture) {
        let name = format!("qemu-system-{}", architecture.cpu());
        if let Some(root) = &self.newer_qemu {
            // It needs the C library of its own release.
            let libraries = root.join(LIBRARIES);
            command
                .arg(libraries.join("ld-linux-x86-64.so.2"))
                .arg("--library-path")
                .arg(&libraries)
                .arg(root.join("usr/bin").join(name))
                .env("QEMU_MODULE_DIR", libraries.join("qemu"));
        } else {
            command
                .arg(self.path(&name))
                .env("LD_LIBRARY_PATH", self.libraries());
        }
        for firmware in [
            self.newer_qemu.as_ref().unwrap_or(&self.root),
            Path::new("/"),
        ] {
            for folder in ["usr/share/qemu", "usr/share/seabios"] {
                command.arg("-L").arg(firmware.join(folder));
            }
        }
    }

    /// Makes the next use download the tools again.
    pub(super) fn forget() -> Result<()> {
        files::remove_directory(&directory().join("tools"))
    }

    /// The directory that the guest sees as `/`.
    pub(super) fn system(&self) -> &Path {
        self.system.as_deref().unwrap_or(Path::new("/"))
    }

    /// The guest's first shell.
    pub(super) fn busybox(&self) -> PathBuf {
        let root = self.system.as_ref().unwrap_or(&self.root);
        root.join("usr/bin/busybox")
    }

    /// The directory that corresponds to `/`.
    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// The program `name`: an unpacked one, or else the machine's.
    pub(super) fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.path(name));
        // A link to the program with this name cannot be followed outside the guest.
        command.arg0(name).env("LD_LIBRARY_PATH", self.libraries());
        command
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        let file = match name {
            "depmod" => "kmod",
            other => other,
        };
        let places = ["bin", "sbin"].map(|folder| self.root.join("usr").join(folder).join(file));
        let found = places.into_iter().find(|place| place.exists());
        found.unwrap_or_else(|| file.into())
    }

    /// Where the tools' libraries are, as the loader's search path.
    pub(super) fn libraries(&self) -> OsString {
        self.root.join(LIBRARIES).into_os_string()
    }
}
