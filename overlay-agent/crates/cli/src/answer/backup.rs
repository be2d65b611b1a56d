//! `overlay swarm backup` and `overlay swarm init --restore`.

use std::{
    fs::File,
    io::{self, IsTerminal as _, Read},
    path::Path,
};

use anyhow::{Context as _, bail};
use overlay_api::{
    Client,
    types::{BackupFile, BackupOptions, SwarmBackup, SwarmRestore},
};
use overlay_files::TextError;
use zeroize::Zeroizing;

use super::Answer;
use crate::{arguments::swarm::InitArguments, format::Format, output, private_file};

/// Standard input or output.
const STREAM: &str = "-";

/// Maximum size of a backup, bytes.
const LONGEST: u64 = 512 << 20;

/// The first bytes of every backup.
const BACKUP: &[u8] = b"overlay swarm backup ";

const SECRET: &str = "anyone with this backup can read the cluster's keys and add nodes to it; store it encrypted, and not on a node";

const OLD: &str = "the cluster has no leader; the backup contains this manager's state and may be missing recent changes";

pub(super) async fn backup(
    client: &Client,
    file: &Path,
    force: bool,
    may_replace: bool,
    format: &Format,
) -> anyhow::Result<Answer> {
    let is_stream = file == Path::new(STREAM);
    if is_stream && io::stdout().is_terminal() {
        bail!(
            "refusing to write a secret backup to a terminal; specify a file or pipe it to a command"
        );
    }
    if !is_stream && !may_replace && file.exists() {
        bail!(exists(file));
    }
    let SwarmBackup {
        file: bytes,
        content,
    } = client.send(BackupOptions { force }).await?;
    let mut warnings = vec![SECRET.to_owned()];
    if !content.is_current {
        warnings.push(OLD.to_owned());
    }
    let text = if is_stream {
        String::from_utf8(bytes.reveal().to_vec()).context("BUG: the backup is not valid UTF-8")?
    } else {
        match private_file::write(file, bytes.reveal(), may_replace) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => bail!(exists(file)),
            written => written.with_context(|| format!("could not write {}", file.display()))?,
        }
        output::document(&content, format, |content| {
            output::swarm_backed_up(content, file)
        })?
    };
    Ok(Answer {
        text,
        warnings,
        ..Answer::default()
    })
}

fn exists(file: &Path) -> String {
    format!(
        "{} already exists; choose another name or use --replace",
        file.display()
    )
}

pub(super) async fn restore(
    client: &Client,
    typed: InitArguments,
    format: &Format,
) -> anyhow::Result<Answer> {
    let files = typed.restore.iter().map(|file| read(file));
    let request = SwarmRestore {
        files: files.collect::<anyhow::Result<_>>()?,
        addresses: typed.addresses.node.into(),
        gossip_port: typed.gossip_port,
        availability: typed.addresses.availability,
    };
    let restored = client.send(request).await?;
    Ok(Answer {
        text: output::document(&restored, format, output::swarm_restored)?,
        warnings: restored.warnings,
        ..Answer::default()
    })
}

fn read(file: &Path) -> anyhow::Result<BackupFile> {
    let bytes = if file == Path::new(STREAM) {
        read_at_most(io::stdin().lock(), LONGEST)
            .context("could not read the backup from standard input")?
    } else {
        File::open(file)
            .and_then(|file| {
                if file.metadata()?.len() > LONGEST {
                    return Err(io::Error::other(TextError::TooLarge { limit: LONGEST }));
                }
                read_at_most(file, LONGEST)
            })
            .with_context(|| format!("could not read backup {}", file.display()))?
    };
    Ok(BackupFile::new(original(bytes)))
}

fn read_at_most(input: impl Read, limit: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::new());
    if input.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit {
        // It is not a backup, and wiping it would take longer than reading it.
        drop(std::mem::take(&mut *bytes));
        return Err(io::Error::other(TextError::TooLarge { limit }));
    }
    Ok(bytes)
}

/// Undoes changes that a text tool made to the backup's encoding or line endings.
fn original(bytes: Zeroizing<Vec<u8>>) -> Zeroizing<Vec<u8>> {
    let first_line = bytes.split(|byte| *byte == b'\n').next();
    if bytes.starts_with(BACKUP) && first_line.is_some_and(|line| !line.ends_with(b"\r")) {
        return bytes;
    }
    match overlay_files::decode(&bytes).map(Zeroizing::new) {
        Ok(text) if text.as_bytes().starts_with(BACKUP) => {
            Zeroizing::new(text.replace("\r\n", "\n").into_bytes())
        }
        Ok(_) | Err(_) => bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_input_is_refused() {
        assert_eq!(*read_at_most(&b"1234"[..], 4).unwrap(), b"1234");
        let refused = read_at_most(io::repeat(0), 4).unwrap_err().to_string();
        assert!(refused.contains("exceeds 4 bytes"), "{refused}");
    }

    #[test]
    fn a_backup_that_went_through_an_editor_is_read_as_it_was_written() {
        let written = "overlay swarm backup 1\n{\"length\":2}\n{}5f2c\n";
        let dos = written.replace('\n', "\r\n");
        let mut utf16 = vec![0xff, 0xfe];
        utf16.extend(dos.encode_utf16().flat_map(u16::to_le_bytes));
        for changed in [
            written.into(),
            dos.clone().into(),
            format!("\u{feff}{written}").into(),
            utf16,
        ] {
            let read = original(Zeroizing::new(changed));

            assert_eq!(str::from_utf8(&read).unwrap(), written);
        }
        for other in [
            &b"overlay sealed swarm backup 1\n\r\n\xff"[..],
            b"PK\r\n",
            b"",
        ] {
            assert_eq!(*original(Zeroizing::new(other.to_vec())), other);
        }
    }
}
