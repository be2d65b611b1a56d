//! Tokens and keys from standard input, where `ps` does not show them.

use std::io::{self, BufRead, IsTerminal as _, Write as _};

use anyhow::Context as _;
use overlay_model::chain;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use zeroize::Zeroizing;

/// Much more than a token or a key.
const LONGEST_LINE: u64 = 4096;

/// Reads one line. On a terminal, prompts for `what` and disables echo.
pub(crate) fn ask(what: &str) -> anyhow::Result<String> {
    let stdin = io::stdin();
    if !stdin.is_terminal() {
        return first_line(stdin.lock(), what).map_err(anyhow::Error::msg);
    }
    let asking = || -> io::Result<_> {
        let usual = tcgetattr(&stdin)?;
        let mut quiet = usual.clone();
        quiet.local_modes.remove(LocalModes::ECHO);
        quiet.local_modes.insert(LocalModes::ECHONL);
        tcsetattr(&stdin, OptionalActions::Now, &quiet)?;
        let asked = write!(io::stderr(), "Please enter {what}: ");
        let line = asked.map(|()| first_line(stdin.lock(), what));
        tcsetattr(&stdin, OptionalActions::Now, &usual)?;
        line
    };
    let line = asking().context("could not prompt on the terminal")?;
    line.map_err(anyhow::Error::msg)
}

/// The first line of standard input, without spaces around it.
pub(crate) fn first_line(input: impl BufRead, what: &str) -> Result<String, String> {
    let mut line = Zeroizing::new(Vec::new());
    let read = input.take(LONGEST_LINE).read_until(b'\n', &mut line);
    read.map_err(|error| format!("could not read standard input: {}", chain(&error)))?;
    line.pop_if(|byte| *byte == b'\n');
    if line.len() % 2 == 1 {
        // The other half of the line's end in UTF-16.
        line.pop_if(|byte| *byte == 0);
    }
    let line = overlay_files::decode(&line).map(Zeroizing::new);
    let line =
        line.map_err(|error| format!("could not read the {what} from standard input: {error}"))?;
    match line.trim() {
        "" => Err(format!("no {what} on standard input")),
        secret => Ok(secret.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_the_first_line_of_the_input() {
        let token = |input: &[u8]| first_line(input, "token");

        assert_eq!(token(b"SWMTKN-1-x \nmore").unwrap(), "SWMTKN-1-x");
        for text in ["\u{feff}SWMTKN-1-x\r\n", "\u{feff}SWMTKN-1-x"] {
            assert_eq!(token(text.as_bytes()).unwrap(), "SWMTKN-1-x");
            for order in [u16::to_le_bytes, u16::to_be_bytes] {
                let utf16: Vec<u8> = text.encode_utf16().flat_map(order).collect();
                assert_eq!(token(&utf16).unwrap(), "SWMTKN-1-x");
            }
        }
        assert!(token(b"\n").unwrap_err().contains("no token"));
        assert!(token(b"").is_err());
    }
}
