//! For tests: keeps the pages of the reference like the code from which they are generated.

use std::{env, fs, io, path::Path};

const COMMAND: &str = "OVERLAY_REWRITE=1 cargo test --workspace --lib -- reference";

/// Compares the end of a page in docs/reference with `text`. With `OVERLAY_REWRITE` in the environment, it replaces that instead.
///
/// # Errors
/// If they differ, or the page has no marker.
pub fn compare(page: &str, text: &str) -> io::Result<()> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference");
    let (path, marker) = (
        directory.join(page),
        format!("<!-- the rest is made by `{COMMAND}` -->\n"),
    );
    let written = fs::read_to_string(&path)?;
    let parts = written.split_once(&marker);
    let (introduction, rest) = parts.ok_or_else(|| io::Error::other("the marker is missing"))?;
    if rest == text {
        Ok(())
    } else if env::var_os("OVERLAY_REWRITE").is_some() {
        fs::write(&path, format!("{introduction}{marker}{text}"))
    } else {
        let error = format!("{page} differs from the code; run `{COMMAND}`");
        Err(io::Error::other(error))
    }
}
