//! Traffic control, over netlink.

use overlay_datapath::control::{self, Filter, OperationError, TrafficControl};
use overlay_kernel::netlink::{BpfFilter, Direction, Socket};

use super::failed;

/// `ETH_P_ALL`: our filters see every packet.
const ALL_PROTOCOLS: u16 = 3;

/// Reads and changes the kernel's traffic control.
#[derive(Debug)]
pub(crate) struct KernelTraffic {
    socket: Socket,
}

impl KernelTraffic {
    /// Works in the calling thread's network namespace.
    pub(crate) fn open() -> Result<Box<Self>, OperationError> {
        let socket = Socket::open()
            .map_err(|error| failed("open", "a netlink socket for traffic control", error))?;
        Ok(Box::new(Self { socket }))
    }
}

impl TrafficControl for KernelTraffic {
    fn devices(&mut self) -> Result<Vec<u32>, OperationError> {
        let links = self
            .socket
            .interfaces()
            .map_err(|error| failed("list", "network interfaces", error))?;
        Ok(links.iter().map(|link| link.ifindex).collect())
    }

    fn filters(
        &mut self,
        ifindex: u32,
        direction: control::Direction,
    ) -> Result<Vec<Filter>, OperationError> {
        let filters = self
            .socket
            .bpf_filters(ifindex, netlink_direction(direction))
            .map_err(|error| failed("list", &filters_of(ifindex), error))?;
        let filter = |filter: BpfFilter| Filter {
            ifindex,
            direction,
            priority: filter.priority,
            handle: filter.handle,
            name: filter.name,
            program_id: filter.program_id,
        };
        Ok(filters.into_iter().map(filter).collect())
    }

    fn delete_filter(&mut self, filter: &Filter) -> Result<(), OperationError> {
        let wanted = BpfFilter {
            ifindex: filter.ifindex,
            direction: netlink_direction(filter.direction),
            priority: filter.priority,
            handle: filter.handle,
            protocol: ALL_PROTOCOLS,
            name: None,
            program_id: None,
        };
        match self.socket.delete_bpf_filter(&wanted) {
            Err(error) if !error.is_not_found() => {
                Err(failed("delete", &filters_of(filter.ifindex), error))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn add_qdisc(&mut self, ifindex: u32) -> Result<bool, OperationError> {
        match self.socket.add_clsact(ifindex) {
            Ok(()) => Ok(true),
            Err(error) if error.is_exists() => Ok(false),
            Err(error) => Err(failed("add", &qdisc_of(ifindex), error)),
        }
    }

    fn remove_unused_qdisc(&mut self, ifindex: u32) -> Result<(), OperationError> {
        for direction in [Direction::Ingress, Direction::Egress] {
            let filters = self
                .socket
                .bpf_filters(ifindex, direction)
                .map_err(|error| failed("list", &filters_of(ifindex), error))?;
            if !filters.is_empty() {
                return Ok(());
            }
        }
        match self.socket.delete_clsact(ifindex) {
            Err(error) if !error.is_not_found() => Err(failed("remove", &qdisc_of(ifindex), error)),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

fn netlink_direction(direction: control::Direction) -> Direction {
    match direction {
        control::Direction::Ingress => Direction::Ingress,
        control::Direction::Egress => Direction::Egress,
    }
}

fn filters_of(ifindex: u32) -> String {
    format!("tc filters on interface {ifindex}")
}

fn qdisc_of(ifindex: u32) -> String {
    format!("the clsact qdisc on interface {ifindex}")
}
