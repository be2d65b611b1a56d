//! Environment variables that choose the seeds and the lengths of generated tests.

use std::{env, str::FromStr};

/// The number in the variable, or `usual` if it is not set.
///
/// # Panics
///
/// If the variable is no number.
pub fn number<T: FromStr>(variable: &str, usual: T) -> T {
    let Ok(text) = env::var(variable) else {
        return usual;
    };
    text.parse()
        .unwrap_or_else(|_| panic!("{variable} must be a number, not `{text}`"))
}
