//! Builds statically linked programs for either architecture. Cargo also builds Rust's standard library for them, with
//! Debian's C libraries.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::Binaries;

use super::{
    ToolOptions,
    compiler::{Compiler, Purpose, compiler},
    symbols,
};
use crate::{
    architecture::Architecture, archive::Archive, files, packages::Install, process, workspace,
};

/// Below `target`.
const DIRECTORY: &str = "static";

const MUSL: &str = "musl-dev";

/// Panics need an unwinder, and that of GCC works only with glibc.
const UNWINDER: &str = "libunwind-14-dev";

/// Options of rustc that save a third of the build's CPU time, and half of its memory.
const FLAGS: [&str; 5] = [
    // rustc only does this from opt-level 2 on. Otherwise LLVM gets every small generic function, and inlines it there.
    "-Zinline-mir",
    // Crates with opt-level 3 would compile their own copies of the generic functions that their dependencies have.
    "-Zshare-generics",
    // With unstable options, the default is v0, whose names spell out every type argument.
    "-Zunstable-options",
    "-Csymbol-mangling-version=legacy",
    // LLVM's GlobalsAA visits all functions of a unit for each one that is deleted.
    "-Cllvm-args=-enable-global-analyses=false",
];

/// The first two are the default. The last replaces the sorting algorithms by small ones: each type that is collected into a
/// `BTreeMap` has a copy of them.
const LIBRARY_FEATURES: &str = "backtrace,panic-unwind,optimize_for_size";

/// The compiler and the libraries for one architecture.
#[derive(Debug)]
pub(crate) struct Musl {
    architecture: Architecture,
    compiler: Compiler,
    /// The unpacked packages.
    root: PathBuf,
    is_offline: bool,
}

impl Musl {
    /// Finds the tools, and gets missing ones.
    pub(crate) fn ready(architecture: Architecture, tooling: &ToolOptions) -> Result<Self> {
        architecture.ensure_toolchain(tooling.install())?;
        let root = workspace::target_dir(DIRECTORY).join(format!("musl-{architecture}"));
        ensure!(
            root.exists() || tooling.install() == Install::Allowed,
            "{} not found: run this command once without --no-install and --offline",
            workspace::relative(&root)
        );
        let _lock = workspace::lock(DIRECTORY)?;
        files::make_once(&root, |fresh| unpack(architecture, fresh))?;
        Ok(Self {
            architecture,
            compiler: compiler(Purpose::Musl, tooling.install())?,
            root,
            is_offline: tooling.offline,
        })
    }

    /// Builds the agent and the command line; the eBPF object must exist.
    pub(crate) fn agent(&self) -> Result<Binaries> {
        let built = self.build("overlay-agent")?;
        let (linked, programs) = (Binaries::within(&built)?, built.with_file_name("programs"));
        for program in [linked.agent, linked.cli] {
            symbols::shorten(
                &program,
                &programs.join(program.file_name().unwrap_or_default()),
            )?;
        }
        Binaries::within(&programs)
    }

    /// Builds the programs of a package, and returns their directory.
    pub(super) fn build(&self, package: &str) -> Result<PathBuf> {
        let mut cargo = self.cargo("build")?;
        cargo
            .args(["--release", "--locked", "--package", package])
            .env("CARGO_PROFILE_RELEASE_STRIP", "debuginfo");
        let title = format!("building {package} statically for {}", self.architecture);
        process::run(&title, cargo)?;
        let built = workspace::target_dir(DIRECTORY).join(target(self.architecture));
        Ok(built.join("release"))
    }

    /// `cargo VERB` for static programs.
    pub(crate) fn cargo(&self, verb: &str) -> Result<Command> {
        let (target, mut gcc) = (target(self.architecture), self.architecture.tool("gcc"));
        let compiler = gcc.get_program().to_owned();
        gcc.arg("-print-file-name=crtbegin.o");
        let start = PathBuf::from(process::output(gcc)?.trim());
        let of_gcc = start.parent().context("could not find GCC's libraries")?;
        let libraries = of_musl(self.architecture, &self.root, "lib");
        let mut flags = vec![format!("-Clinker={}", compiler.display())];
        flags.extend([&libraries, of_gcc].map(|it| format!("-Lnative={}", it.display())));
        flags.extend(FLAGS.map(str::to_owned));
        let mut cargo = self.compiler.cargo();
        cargo
            .args([verb, "-Zbuild-std=std,panic_unwind"])
            .arg(format!("-Zbuild-std-features={LIBRARY_FEATURES}"))
            .args(["--target", &target])
            .args(self.is_offline.then_some("--offline"))
            .arg("--target-dir")
            .arg(workspace::target_dir(DIRECTORY))
            .env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"))
            .env(format!("CC_{target}"), compiler)
            .env(
                "C_INCLUDE_PATH",
                of_musl(self.architecture, &self.root, "include"),
            );
        Ok(cargo)
    }

    /// The C libraries in the programs, each with the file that has its licence.
    pub(crate) fn licences(&self) -> [(&'static str, PathBuf); 2] {
        let of = |package| self.root.join(format!("usr/share/doc/{package}/copyright"));
        [("musl", of(MUSL)), ("LLVM's libunwind", of(UNWINDER))]
    }
}

/// Rust's name.
fn target(architecture: Architecture) -> String {
    format!("{}-unknown-linux-musl", architecture.cpu())
}

/// `part` is `lib` or `include`.
fn of_musl(architecture: Architecture, root: &Path, part: &str) -> PathBuf {
    root.join(format!("usr/{part}/{}-linux-musl", architecture.cpu()))
}

fn unpack(architecture: Architecture, root: &Path) -> Result<()> {
    Archive::of(architecture).unpack(&[MUSL, UNWINDER], root)?;
    let unwinder = of_musl(architecture, root, "lib").join("libunwind.a");
    files::copy(&root.join("usr/lib/llvm-14/lib/libunwind.a"), &unwinder)?;

    let (source, object) = (root.join("fprintf_chk.c"), root.join("fprintf_chk.o"));
    files::write(&source, include_str!("fprintf_chk.c"))?;
    let mut gcc = architecture.tool("gcc");
    gcc.args(["-c", "-fPIC", "-O2", "-Wall", "-Werror", "-isystem"])
        .arg(of_musl(architecture, root, "include"))
        .arg("-o")
        .args([&object, &source]);
    process::output(gcc)?;
    let mut ar = architecture.tool("ar");
    ar.arg("rs").args([&unwinder, &object]);
    process::output(ar).map(drop)
}
