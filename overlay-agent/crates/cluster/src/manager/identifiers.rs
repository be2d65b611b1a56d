//! Identifiers that the leader derives from a request, so that its sender cannot choose them.

use overlay_model::{NodeId, RequestId, Role};
use ring::digest::{Context, SHA256};

/// The node that a join creates. Every attempt of one join gives the same node, and only the holder of the private key
/// can use its certificate.
pub(super) fn of_node(request: RequestId, public_key: &[u8], role: Role) -> NodeId {
    let role = [u8::from(role == Role::Manager)];
    let request = request.bits().to_be_bytes();
    NodeId::from_random(hash(&[b"node", &request, &role, public_key]))
}

/// The command for a request of `node`. The state machine remembers its replies by this number, so no caller gets the
/// reply to another's request, or keeps that request from being executed.
pub(super) fn of_command(node: NodeId, request: RequestId) -> u128 {
    let (node, request) = (node.bits().to_be_bytes(), request.bits().to_be_bytes());
    hash(&[b"command", &node, &request])
}

/// Only the last part may vary in length.
fn hash(parts: &[&[u8]]) -> u128 {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(part);
    }
    let mut bits = [0; 16];
    bits.copy_from_slice(&context.finish().as_ref()[..16]);
    u128::from_be_bytes(bits)
}
