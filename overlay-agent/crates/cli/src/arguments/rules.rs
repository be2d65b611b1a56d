//! The flags for `allow-from` and `allow-to`.

use clap::Args;
use overlay_model::{
    policy::{Direction, Rules},
    rule,
};

use super::invalid;

#[derive(Debug, Args)]
pub(crate) struct RuleArguments {
    /// Network policy: only accept connections from these peers (repeatable), e.g. "api:5432 backup" or "none"
    #[arg(long, value_name = "RULES")]
    allow_from: Vec<String>,
    /// Network policy: only allow egress to these peers (repeatable), e.g. "db:5432 internet:443" or "none"
    #[arg(long, value_name = "RULES")]
    allow_to: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct RuleUpdateArguments {
    #[command(flatten)]
    pub(crate) replaced: RuleArguments,
    /// Remove the rules of --allow-from
    #[arg(long, conflicts_with = "allow_from")]
    pub(crate) allow_from_rm: bool,
    /// Remove the rules of --allow-to
    #[arg(long, conflicts_with = "allow_to")]
    pub(crate) allow_to_rm: bool,
}

impl RuleArguments {
    pub(crate) fn read(&self, verb: &[&str]) -> Result<Rules, clap::Error> {
        let mut rules = Rules::default();
        for (direction, typed) in Direction::BOTH
            .into_iter()
            .zip([&self.allow_from, &self.allow_to])
        {
            if !typed.is_empty() {
                let list = typed.join(" ");
                rule::parse(&list)
                    .map_err(|error| invalid(verb, format!("--{direction}: {error}")))?;
                rules.set(direction, Some(list));
            }
        }
        Ok(rules)
    }
}

impl RuleUpdateArguments {
    pub(crate) fn removed_labels(&self) -> impl Iterator<Item = String> {
        let both = Direction::BOTH
            .into_iter()
            .zip([self.allow_from_rm, self.allow_to_rm]);
        both.filter(|(_, is_removed)| *is_removed)
            .map(|(direction, _)| direction.label().to_owned())
    }
}
