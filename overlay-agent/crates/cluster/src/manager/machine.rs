//! The replicated state as the state machine of the consensus.

use overlay_model::NodeId;

use crate::{
    consensus::{SnapshotError, StateMachine},
    state::{ChangeRefusal, Command, Reply, State},
};

impl StateMachine for State {
    type Command = Command;
    type Reply = Result<Reply, ChangeRefusal>;

    fn apply(&mut self, index: u64, command: Command) -> Self::Reply {
        Self::apply(self, index, command)
    }

    fn continue_alone(&mut self, index: u64, node: NodeId) -> Result<(), SnapshotError> {
        Ok(Self::continue_alone(self, index, node)?)
    }

    fn snapshot(&self) -> Result<Vec<u8>, SnapshotError> {
        Ok(serde_json::to_vec(self)?)
    }

    fn restore(snapshot: &[u8]) -> Result<Self, SnapshotError> {
        Ok(serde_json::from_slice(snapshot)?)
    }
}
