//! Which names an endpoint may have.

use overlay_api::{ApiError, types::AttachRequest};
use overlay_dns::is_dns_name;

const MAX_NAME_LENGTH: usize = 128;

/// Refuses a name for which no DNS query can ask. Containers of Docker and of earlier releases may have such names; they are
/// found by their other ones.
pub(crate) fn check_dns_names<'a>(
    mut names: impl Iterator<Item = &'a String>,
) -> Result<(), ApiError> {
    let Some(name) = names.find(|name| !is_dns_name(name)) else {
        return Ok(());
    };
    Err(
        ApiError::bad_request(format!("`{name}` is not a valid DNS name"))
            .with_help("use at most 63 characters between dots, and no trailing dot"),
    )
}

pub(super) fn check_names(request: &AttachRequest) -> Result<(), ApiError> {
    check_name(&request.name)?;
    request
        .options
        .aliases
        .iter()
        .try_for_each(|alias| check_name(alias))
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    let starts_well = name
        .bytes()
        .next()
        .is_some_and(|byte| byte.is_ascii_alphanumeric());
    if starts_well && name.len() <= MAX_NAME_LENGTH && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(ApiError::bad_request(format!("`{name}` is not a valid endpoint name")).with_help(format!(
        "use 1 to {MAX_NAME_LENGTH} letters, digits, `_`, `.` and `-`, starting with a letter or digit"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_names_are_plain() {
        for name in ["c1", "web.1-a_b", "0"] {
            assert!(check_name(name).is_ok(), "{name}");
        }
        for name in ["", "-x", ".x", "a b", "a/b", "ä", &"x".repeat(129)] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }
}
