//! The vxlan device, as a number, and the host's ports.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
};

use overlay_model::{MacAddress, PortKey};

use crate::control::{
    Action, DriftKind, Gateway, HostNetwork, OperationError, OperationErrorKind, Repair, TakenPort,
};

/// The index that the device has now, shared with the test; 0 while it is gone.
#[derive(Clone, Debug)]
pub(in crate::control) struct FakeHostNetwork {
    pub(in crate::control) tunnel: Rc<Cell<u32>>,
    pub(in crate::control) next_ifindex: u32,
    /// Ports that are kept.
    pub(in crate::control) held: Rc<RefCell<BTreeSet<PortKey>>>,
    /// Ports that another process has.
    pub(in crate::control) taken: Rc<RefCell<BTreeSet<PortKey>>>,
    /// The near end of the gateway, shared with the test; 0 while it is gone.
    pub(in crate::control) gateway: Rc<Cell<u32>>,
}

impl HostNetwork for FakeHostNetwork {
    fn hold_port(&mut self, key: &PortKey) -> Result<Vec<TakenPort>, OperationError> {
        let taken = self.taken.borrow();
        if taken.contains(key) {
            let kind = OperationErrorKind::Taken;
            return Err(OperationError::new("publish", key, kind, "taken"));
        }
        self.held.borrow_mut().insert(*key);
        let inside = taken.iter().filter(|taken| key.overlaps(taken));
        Ok(inside
            .map(|taken| TakenPort {
                key: *taken,
                reason: "taken".to_owned(),
            })
            .collect())
    }

    fn leave_port_to_docker(&mut self, key: &PortKey) {
        self.release_port(key);
    }

    fn release_port(&mut self, key: &PortKey) {
        self.held.borrow_mut().remove(key);
    }

    fn ensure_tunnel(&mut self) -> Result<(u32, Option<Action>), OperationError> {
        let was_gone = self.tunnel.get() == 0;
        if was_gone {
            self.next_ifindex += 1;
            self.tunnel.set(self.next_ifindex);
        }
        Ok((self.tunnel.get(), was_gone.then_some(Action::Added)))
    }

    fn forward(&mut self, _forwarded: &overlay_model::Forwarded) -> Result<(), OperationError> {
        Ok(())
    }

    fn ensure_gateway(
        &mut self,
        _mtu: u32,
        _forwarded: &overlay_model::Forwarded,
    ) -> Result<(Option<Gateway>, Vec<Repair>), OperationError> {
        let mut repairs = Vec::new();
        if self.gateway.get() == 0 {
            self.next_ifindex += 2;
            self.gateway.set(self.next_ifindex);
            repairs.push(Repair {
                kind: DriftKind::Gateway,
                object: "the gateway".to_owned(),
                action: Action::Added,
            });
        }
        let near = self.gateway.get();
        let gateway = Gateway {
            has_bans: [false; 2],
            near,
            bridge: None,
            far: near + 1,
            mac: MacAddress([2, 0, 0, 0, 0, 9]),
            dns: Some(near + 2),
        };
        Ok((Some(gateway), repairs))
    }
}
