//! Keeps a restart of the agent from lifting rules that are newer than the view on disk.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use overlay_model::ClusterView;

use crate::owner::RulesInForce;

pub(super) struct KeptRules {
    run_dir: PathBuf,
    /// What the file has.
    noted: Option<RulesInForce>,
    /// The rules of the view on disk, until the managers send others.
    on_disk: Option<RulesInForce>,
}

impl KeptRules {
    pub(super) fn new(run_dir: &Path, on_disk: &ClusterView) -> Self {
        Self {
            run_dir: run_dir.to_owned(),
            noted: RulesInForce::read(run_dir),
            on_disk: Some(RulesInForce::of(on_disk)),
        }
    }

    /// The view that the node may apply. Its rules are noted first.
    pub(super) fn pass(&mut self, view: Arc<ClusterView>) -> Arc<ClusterView> {
        let rules = RulesInForce::of(&view);
        self.on_disk.take_if(|it| !it.are_same(&rules));
        match &self.noted {
            Some(noted) if noted.are_same(&rules) => view,
            // The index alone does not decide: managers that were set back to a snapshot count from an earlier one.
            Some(noted) if noted.are_newer(&view) && self.on_disk.is_some() => {
                let mut view = Arc::unwrap_or_clone(view);
                noted.apply_to(&mut view);
                Arc::new(view)
            }
            Some(_) | None => {
                self.noted.insert(rules).write(&self.run_dir);
                view
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{blue, desired};

    fn view(index: u64, allow_to: Option<&str>) -> Arc<ClusterView> {
        let mut network = desired().networks.remove(0);
        let option = allow_to.map(|list| ("allow-to".to_owned(), list.to_owned()));
        network.options.extend(option);
        Arc::new(ClusterView {
            index,
            networks: [(blue(), network)].into(),
            ..ClusterView::default()
        })
    }

    #[test]
    fn newer_rules_outlast_restarts_until_the_managers_change_them() {
        let run_dir = tempfile::tempdir().unwrap();
        let on_disk = view(1, None);
        let start = || KeptRules::new(run_dir.path(), &on_disk);
        start().pass(view(5, Some("none")));

        for _ in 0..2 {
            let mut kept = start();
            assert_eq!(kept.pass(Arc::clone(&on_disk)), view(1, Some("none")));
            assert_eq!(kept.pass(view(3, None)), view(3, Some("none")));
        }

        assert_eq!(start().pass(view(4, Some("db"))), view(4, Some("db")));
        assert_eq!(start().pass(view(6, None)), view(6, None));
        assert_eq!(start().pass(Arc::clone(&on_disk)), on_disk);
    }
}
