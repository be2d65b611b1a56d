//! Makes a program's symbol table smaller. Its backtraces and profiles still name every function.

use std::{fs, io::Write as _, os::unix::fs::OpenOptionsExt as _, path::Path};

use anyhow::{Context as _, Result};
use object::build::elf::Builder;

use crate::files;

/// A mangled name ends in `17h`, a hash of 16 digits, and `E`.
const HASH_BEGINNING: &[u8] = b"17h";
const HASH_END: &[u8] = b"0000000000000000E";

/// Begins the labels of the tables for unwinding, which nothing looks up.
const UNWINDING: &[u8] = b"GCC_except_table";

/// Writes a copy of `program` in which all instances of a generic function share one name.
pub(super) fn shorten(program: &Path, copy: &Path) -> Result<()> {
    let shown = program.display();
    let linked = fs::read(program).with_context(|| format!("could not read {shown}"))?;
    let mut elf = Builder::read(&*linked).with_context(|| format!("could not parse {shown}"))?;
    for symbol in &mut elf.symbols {
        symbol.delete = symbol.name.starts_with(UNWINDING);
        clear_hash(symbol.name.to_mut());
    }
    let mut shortened = Vec::new();
    elf.write(&mut shortened)
        .with_context(|| format!("could not shorten the symbols of {shown}"))?;

    // The former copy may be running.
    let directory = copy.parent().unwrap_or(Path::new("."));
    files::create_directory(directory)?;
    let fresh = copy.with_extension("new");
    let mut options = fs::File::options();
    let opened = options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o755)
        .open(&fresh);
    opened
        .and_then(|mut file| file.write_all(&shortened))
        .and_then(|()| fs::rename(&fresh, copy))
        .with_context(|| format!("could not write {}", copy.display()))
}

/// Tools only take a name for Rust's if it has a hash, and do not show that.
fn clear_hash(name: &mut [u8]) {
    let Some(length) = name.len().checked_sub(HASH_END.len()) else {
        return;
    };
    let (path, hash) = name.split_at_mut(length);
    if path.starts_with(b"_ZN") && path.ends_with(HASH_BEGINNING) && hash.ends_with(b"E") {
        hash.copy_from_slice(HASH_END);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hash_of_a_mangled_name_changes() {
        let cleared = |name: &str| {
            let mut name = name.as_bytes().to_vec();
            clear_hash(&mut name);
            String::from_utf8(name).expect("text")
        };

        assert_eq!(
            cleared("_ZN4core3ptr4drop17h0123456789abcdefE"),
            "_ZN4core3ptr4drop17h0000000000000000E"
        );
        for other in [
            "main",
            "ring_core_0_17_14__aes_hw_encrypt",
            "_ZN9libunwind17LocalAddressSpace7getULEBE",
        ] {
            assert_eq!(cleared(other), other);
        }
    }
}
