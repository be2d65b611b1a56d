//! `REPLY_PATH`.

use overlay_common::reply::{REPLY_PATHS, ReplyKey, ReplyPath};
use overlay_model::{Replier, ReplyPathEntry};

use super::Codec;

const _: () = assert!(REPLY_PATHS == crate::control::planner::REPLY_PATHS);

impl Codec for (Replier, u32) {
    type Encoded = ReplyKey;

    fn encode(self) -> ReplyKey {
        let (container, position) = self;
        let first = match container {
            Replier::Namespace(cookie) => ReplyKey::of_namespace(cookie),
            Replier::BridgePort(ifindex) => ReplyKey::of_bridge_port(ifindex),
        };
        ReplyKey { position, ..first }
    }

    fn decode(key: ReplyKey) -> Option<Self> {
        let container = match key.is_bridge_port {
            0 => Replier::Namespace(key.container),
            1 => Replier::BridgePort(key.container.try_into().ok()?),
            _ => return None,
        };
        Some((container, key.position))
    }
}

impl Codec for ReplyPathEntry {
    type Encoded = ReplyPath;

    fn encode(self) -> ReplyPath {
        let Self { ifindex, name } = self;
        ReplyPath { ifindex, name }
    }

    fn decode(ReplyPath { ifindex, name }: ReplyPath) -> Option<Self> {
        Some(Self { ifindex, name })
    }
}
