//! Programs whose Debian packages would start a server. `cargo xtask` unpacks those instead, unless the program is on the path.

use std::path::{Path, PathBuf};

pub fn directory(package: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../target/tools")
        .join(package)
}

/// The unpacked program, or else its name.
pub fn program(package: &str, name: &str) -> PathBuf {
    let places = ["usr/bin", "usr/sbin"].map(|it| directory(package).join(it).join(name));
    places
        .into_iter()
        .find(|it| it.is_file())
        .unwrap_or_else(|| name.into())
}
