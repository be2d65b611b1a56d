//! Distinguishes a swarm from others, and from itself before `--force-new-cluster`.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use super::{
    super::StoreError,
    Store,
    tables::{META, decode, encode, meta},
};

/// The epoch; a manager that joins gets it from the leader's first message. Zero means none.
pub(crate) struct Epoch {
    store: Arc<Store>,
    known: AtomicU64,
}

impl Epoch {
    pub(crate) fn load(store: Arc<Store>) -> Result<Self, StoreError> {
        let known = store.read(|transaction| {
            let table = transaction.open_table(META)?;
            match table.get(meta::EPOCH)? {
                Some(bytes) => decode("the epoch", bytes.value()),
                None => Ok(0),
            }
        })?;
        Ok(Self {
            store,
            known: AtomicU64::new(known),
        })
    }

    pub(crate) fn get(&self) -> Option<u64> {
        match self.known.load(Ordering::Relaxed) {
            0 => None,
            epoch => Some(epoch),
        }
    }

    /// Stores the epoch, once.
    pub(crate) async fn learn(&self, epoch: u64) -> Result<(), StoreError> {
        let save = move |store: &Store| {
            store.write(|transaction| {
                let epoch = encode(&epoch)?;
                transaction.open_table(META)?.insert(meta::EPOCH, &*epoch)?;
                Ok(())
            })
        };
        Arc::clone(&self.store).spawn_blocking(save).await?;
        self.known.store(epoch, Ordering::Relaxed);
        Ok(())
    }
}
