//! Finds or installs a Rust compiler for eBPF and for static programs: it must have the source of the standard library.

use std::{
    fmt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, bail, ensure};

use super::linker::LLVM;
use crate::{
    packages::{self, Install},
    process, workspace,
};

/// The compiler of the committed eBPF object. Any other one produces other bytes.
pub(super) const OF_OBJECT: &str = "rustc 1.96.0 with LLVM 22.1.8";

/// Debian's newest rustc, and the source of `core` for it.
const PACKAGES: [&str; 2] = ["rustc-web", "rust-web-src"];

/// Debian's clippy for it.
const CLIPPY: &str = "rust-web-clippy";

/// The oldest release that our crates support.
const OLDEST: &str = env!("CARGO_PKG_RUST_VERSION");

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Purpose {
    /// The compiler's LLVM must be no newer than bpf-linker's.
    Ebpf,
    Musl,
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ebpf => "eBPF programs",
            Self::Musl => "the standard library for musl",
        })
    }
}

#[derive(Debug)]
pub(super) struct Compiler {
    rustc: PathBuf,
    sysroot: PathBuf,
    release: String,
    llvm: String,
}

impl Compiler {
    /// Its version and that of its LLVM, which determine its output.
    pub(super) fn name(&self) -> String {
        format!("rustc {} with LLVM {}", self.release, self.llvm)
    }

    /// Cargo with this compiler, without environment variables that select another one.
    pub(super) fn cargo(&self) -> Command {
        let own = self.sysroot.join("bin/cargo");
        let mut command = if own.exists() {
            let mut command = Command::new(own);
            command.current_dir(workspace::root());
            command
        } else {
            workspace::cargo()
        };
        for variable in [
            "CARGO_BUILD_RUSTC",
            "CARGO_BUILD_RUSTFLAGS",
            "CARGO_BUILD_TARGET",
            "CARGO_ENCODED_RUSTFLAGS",
            "CARGO_TARGET_DIR",
            "LD_LIBRARY_PATH",
            "RUSTC_WORKSPACE_WRAPPER",
            "RUSTC_WRAPPER",
            "RUSTFLAGS",
            "RUSTUP_TOOLCHAIN",
        ] {
            command.env_remove(variable);
        }
        // Allows `-Z build-std` with a release compiler.
        command
            .env("RUSTC", &self.rustc)
            .env("RUSTC_BOOTSTRAP", "1");
        command
    }

    pub(super) fn clippy(&self, install: Install) -> Result<Command> {
        let program = self.sysroot.join("bin/cargo-clippy");
        if !program.exists() && self.sysroot == Path::new("/usr") {
            packages::ensure(&[CLIPPY], install)?;
        }
        ensure!(
            program.exists(),
            "clippy is not installed for {self}: run `rustup component add clippy`"
        );
        let cargo = self.cargo();
        let mut command = Command::new(program);
        command.arg("clippy").env("CARGO", cargo.get_program());
        for (name, value) in cargo.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command.current_dir(workspace::root());
        Ok(command)
    }

    fn at(rustc: &Path) -> Result<Self> {
        let ask = |question: &str| {
            let mut command = Command::new(rustc);
            command
                .args(question.split(' '))
                .env_remove("LD_LIBRARY_PATH")
                .env_remove("RUSTUP_TOOLCHAIN");
            process::output(command)
        };
        let version = ask("--version --verbose")?;
        let field = |name: &str| {
            let line = version.lines().find_map(|line| line.strip_prefix(name));
            line.unwrap_or_default().trim().to_owned()
        };
        Ok(Self {
            rustc: rustc.to_owned(),
            sysroot: ask("--print sysroot")?.trim().into(),
            release: field("release:"),
            llvm: field("LLVM version:"),
        })
    }

    /// Why this compiler cannot be used; `None` if it can.
    fn rejection(&self, purpose: Purpose) -> Option<String> {
        let core = self.sysroot.join("lib/rustlib/src/rust/library/core");
        if !core.exists() {
            Some("lacks the source of `core` (component rust-src)".to_owned())
        } else if purpose == Purpose::Ebpf && numbers(&self.llvm)[0] > LLVM {
            Some(format!("uses a newer LLVM than the linker (LLVM {LLVM})"))
        } else if numbers(&self.release) < numbers(OLDEST) {
            Some(format!("is older than {OLDEST}"))
        } else {
            None
        }
    }
}

impl fmt::Display for Compiler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            rustc,
            sysroot: _,
            release,
            llvm,
        } = self;
        write!(f, "{} {release} (LLVM {llvm})", rustc.display())
    }
}

/// Finds a compiler, or installs one.
pub(super) fn compiler(purpose: Purpose, install: Install) -> Result<Compiler> {
    let refused = match choose(purpose) {
        Ok(compiler) => return Ok(compiler),
        Err(refused) => refused,
    };
    eprintln!("no Rust compiler for {purpose} found{}", listed(&refused));
    if install == Install::Forbidden {
        bail!(
            "no Rust compiler for {purpose} found: install the packages {}, or run `rustup toolchain install nightly \
             --component rust-src`",
            PACKAGES.join(" ")
        );
    }
    // Outdated package lists may contain only an old compiler.
    packages::update()?;
    packages::install(&PACKAGES)?;
    choose(purpose).or_else(|refused| {
        bail!(
            "{} are installed, but no compiler can build {purpose}{}",
            PACKAGES.join(" and "),
            listed(&refused)
        )
    })
}

/// [`OF_OBJECT`] or else the first usable compiler, or the reasons against all.
fn choose(purpose: Purpose) -> Result<Compiler, Vec<String>> {
    let (mut usable, mut refused) = (Vec::new(), Vec::new());
    for rustc in candidates() {
        match Compiler::at(&rustc) {
            Ok(compiler) => match compiler.rejection(purpose) {
                None => usable.push(compiler),
                Some(rejection) => refused.push(format!("{compiler} {rejection}")),
            },
            Err(error) => refused.push(format!("could not run {}: {error:#}", rustc.display())),
        }
    }
    let best = usable.into_iter().min_by_key(|it| it.name() != OF_OBJECT);
    best.ok_or(refused)
}

/// rustup's toolchains and the system's compiler, as far as they exist.
fn candidates() -> Vec<PathBuf> {
    let mut list = Command::new("rustup");
    list.args(["toolchain", "list", "--verbose"]);
    // Without rustup there are no toolchains.
    let list = process::output(list).unwrap_or_default();
    let directories = list
        .lines()
        .filter_map(|line| line.split_whitespace().last());
    let all = directories
        .chain(["/usr"])
        .map(|it| Path::new(it).join("bin/rustc"));
    all.filter(|rustc| rustc.exists()).collect()
}

fn listed(refused: &[String]) -> String {
    let lines = refused.iter().map(|refused| format!("\n  {refused}"));
    lines.collect()
}

/// The numbers of a version; never empty.
fn numbers(version: &str) -> Vec<u32> {
    let number = |part: &str| {
        let digits = part.split(|c: char| !c.is_ascii_digit()).next();
        digits.and_then(|digits| digits.parse().ok()).unwrap_or(0)
    };
    version.split('.').map(number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_compare_by_their_numbers() {
        assert!(numbers("1.96.0") > numbers("1.95"));
        assert!(numbers("1.100.0-nightly") > numbers("1.99.3"));
        assert_eq!(numbers("22.1.8")[0], 22);
        assert_eq!(numbers("")[0], 0);
    }
}
