//! Brings the data directory of any earlier release into today's format, before anything else reads it.
//!
//! Three kinds of stored data need no step here. A field that a file lacks has a default. The managers' log is replayed by the
//! rules that each entry names. Backups and the record in Docker's store arrive later, and are read in the format that they name.

use std::path::Path;

use anyhow::Result;
use overlay_kernel::netlink::Namespace;
use overlay_model::Attachment;

use crate::{
    host_network::legacy,
    owner::{GatewayRecord, Store},
};

/// Whether a release before 0.5.0 has used the directory last. Either record shows a later one, so the loss of one does not mislead.
pub(super) fn precedes_0_5(data_dir: &Path) -> bool {
    Store::exists(data_dir)
        && !legacy::Record::of(data_dir).exists()
        && !GatewayRecord::of(data_dir).exists()
}

/// A host that has run without a record of its addresses had the legacy ones. That record is written last, so the next start
/// repeats an interrupted conversion.
pub(super) fn convert(data_dir: &Path, run_dir: &Path) -> Result<()> {
    let record = legacy::Record::of(data_dir);
    if !Store::exists(data_dir) || record.read()?.is_some() {
        return Ok(());
    }
    let store = Store::open(data_dir, run_dir)?;
    for endpoint in Store::peek(data_dir, run_dir) {
        if let Some(endpoint) = with_cookie(endpoint) {
            store.save(&endpoint)?;
        }
    }
    Ok(record.write(true)?)
}

/// Adds the cookie of the namespace, which 0.1.0 did not save. `None` if it has one, or the namespace is gone.
fn with_cookie(endpoint: Attachment) -> Option<Attachment> {
    let namespace = Namespace::open(&endpoint.netns).ok()?;
    let is_needed = endpoint.cookie.is_none() && namespace.id() == endpoint.namespace;
    let cookie = Some(namespace.cookie().ok().filter(|_| is_needed)?);
    Some(Attachment { cookie, ..endpoint })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::testing::copy_of;

    #[test]
    fn every_release_keeps_its_endpoints_and_its_addresses() {
        for (fixture, is_old) in [
            ("format-1", true),
            ("format-1-0ec6b298", true),
            ("format-1-132201e9", true),
            ("format-1-04bf3d4a", true),
            ("format-1-32a1cb62", false),
            ("format-1-a55b46cd", false),
            ("format-1-bf5fd903", false),
        ] {
            let copy = copy_of(fixture);
            let data = copy.path();
            let before = Store::peek(data, data);
            assert_eq!(precedes_0_5(data), is_old, "{fixture}");

            convert(data, data).unwrap();

            let are_legacy = legacy::Record::of(data).read().unwrap();
            assert_eq!(are_legacy, Some(is_old), "{fixture}");
            assert!(!precedes_0_5(data), "{fixture}");
            assert!(!before.is_empty(), "{fixture}");
            assert_eq!(Store::peek(data, data), before, "{fixture}");
        }
    }

    #[test]
    fn neither_a_new_host_nor_a_lost_record_looks_like_an_old_release() {
        let new = tempfile::tempdir().unwrap();
        convert(new.path(), new.path()).unwrap();
        assert_eq!(fs::read_dir(new.path()).unwrap().count(), 0);

        Store::open(new.path(), new.path()).unwrap();
        let record = legacy::Record::of(new.path());
        assert_eq!(record.read().unwrap(), Some(false));

        record.remove().unwrap();
        assert!(!precedes_0_5(new.path()));
    }

    #[test]
    fn an_endpoint_of_the_first_release_gets_its_cookie() {
        let copy = copy_of("format-1");
        let (data, here) = (copy.path(), Namespace::current().unwrap());
        let endpoint = Attachment {
            netns: "/proc/thread-self/ns/net".into(),
            namespace: here.id(),
            cookie: None,
            ..Store::peek(data, data).remove(0)
        };
        Store::open(data, data).unwrap().save(&endpoint).unwrap();

        convert(data, data).unwrap();

        assert_eq!(Store::peek(data, data)[0].cookie, here.cookie().ok());
    }
}
