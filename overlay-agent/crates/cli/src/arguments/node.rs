//! Arguments of `overlay node`.

use clap::{Args, Subcommand};
use overlay_api::types::{NodeInfo, NodeUpdate};
use overlay_model::{Availability, Role};

use super::{inspect_format, invalid, word};
use crate::{
    filter::Term,
    pair::{self, Pair},
};

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List nodes in the cluster
    #[command(visible_alias = "list")]
    Ls {
        /// Filter by name, id, label, role (worker, manager) or membership (accepted, pending), e.g. "role=manager"
        #[arg(short, long, value_name = "KEY=VALUE")]
        filter: Vec<Term<NodeInfo>>,
        /// Only display node IDs
        #[arg(short, long)]
        quiet: bool,
    },
    /// Display detailed information on one or more nodes
    #[command(arg(inspect_format()))]
    Inspect {
        /// Print the information in a human-friendly format
        #[arg(long)]
        pretty: bool,
        /// Node host names, IDs or ID prefixes, or "self"
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// List endpoints on one or more nodes
    Ps {
        /// Do not truncate the output
        #[arg(long)]
        no_trunc: bool,
        /// Only display endpoint IDs
        #[arg(short, long)]
        quiet: bool,
        /// Node host names or IDs, or "self"
        #[arg(value_name = "NODE", default_value = "self")]
        nodes: Vec<String>,
    },
    /// Update a node
    Update(NodeUpdateArguments),
    /// Promote one or more nodes to manager in the cluster
    Promote {
        /// Node host names or IDs
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Demote one or more nodes from manager in the cluster
    Demote {
        /// Node host names or IDs
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Remove one or more nodes from the cluster and revoke their certificates and keys
    #[command(visible_alias = "remove")]
    Rm {
        /// Force removal of a node that is still reachable
        #[arg(short, long)]
        force: bool,
        /// Node host names or IDs
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct NodeUpdateArguments {
    /// Availability of the node ("pause" rejects new containers; "drain" also stops new connections to its tasks)
    #[arg(long, value_name = "AVAILABILITY", value_parser = word::<Availability>())]
    pub(crate) availability: Option<Availability>,
    /// Role of the node
    #[arg(long, value_name = "ROLE", value_parser = word::<Role>())]
    pub(crate) role: Option<Role>,
    /// Add or update a node label (repeatable)
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(crate) label_add: Vec<Pair>,
    /// Remove a node label (repeatable)
    #[arg(long, value_name = "NAME")]
    pub(crate) label_rm: Vec<String>,
    /// Node host name or ID, or "self"
    #[arg(value_name = "NODE")]
    pub(crate) node: String,
}

impl TryFrom<NodeUpdateArguments> for NodeUpdate {
    type Error = clap::Error;

    fn try_from(typed: NodeUpdateArguments) -> Result<Self, clap::Error> {
        let nothing = Self {
            name: typed.node,
            ..Self::default()
        };
        let request = Self {
            name: nothing.name.clone(),
            availability: typed.availability,
            role: typed.role,
            add_labels: pair::by_name(typed.label_add),
            remove_labels: typed.label_rm.into_iter().collect(),
        };
        if request == nothing {
            let message =
                "nothing to update; specify --availability, --role, --label-add or --label-rm";
            return Err(invalid(&["node", "update"], message.to_owned()));
        }
        Ok(request)
    }
}
