//! Programs that ask the C library for names, as containers do: with Debian's library (glibc), and with Alpine's (musl).

use std::{
    fmt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

use crate::{process, tools};

/// A C library, which has a resolver.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Library {
    /// Debian's.
    Glibc,
    /// Alpine's.
    Musl,
}

/// What a resolver found.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Found {
    pub count: usize,
    /// The first one, or `-`.
    pub first: String,
    /// How long it took, in milliseconds.
    pub took: u64,
}

impl fmt::Display for Library {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Glibc => "glibc",
            Self::Musl => "musl",
        })
    }
}

impl Library {
    /// Builds a program in `directory` that prints what this library finds for each of its arguments.
    pub fn build(self, directory: &Path) -> Result<PathBuf> {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/resolvers.c");
        let program = directory.join(format!("ask-{self}"));
        let mut compiler = Command::new("gcc");
        compiler.arg("-o").arg(&program);
        if self == Self::Glibc {
            process::run(compiler.arg(source))?;
            return Ok(program);
        }
        let musl = tools::directory("musl-dev");
        let folder = format!("{}-linux-musl", std::env::consts::ARCH);
        let library = |file: &str| musl.join("usr/lib").join(&folder).join(file);
        let archive = library("libc.a");
        if !archive.is_file() {
            process::run(
                Command::new("musl-gcc")
                    .args(["-static", "-o"])
                    .args([&program, &source]),
            )?;
            return Ok(program);
        }
        compiler.args(["-static", "-nostdinc", "-nostdlib", "-isystem"]);
        compiler.arg(musl.join("usr/include").join(&folder));
        compiler.args([library("crt1.o"), library("crti.o"), source, archive]);
        process::run(compiler.arg("-lgcc").arg(library("crtn.o")))?;
        Ok(program)
    }
}

/// Reads what the program has printed.
pub fn parse(printed: &str) -> Result<Vec<Found>> {
    let lines = printed.lines().map(|line| {
        let words: Vec<&str> = line.split(' ').collect();
        let [count, first, took] = words[..] else {
            anyhow::bail!("`{line}` is no result");
        };
        Ok(Found {
            count: count.parse().context("a number of addresses")?,
            first: first.to_owned(),
            took: took.parse().context("a time")?,
        })
    });
    lines.collect()
}
