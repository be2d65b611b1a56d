//! Advice that depends on how the agent was started.

/// Whether the agent is the package's service. Its unit has `Type=notify`.
fn is_systemd_service() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

pub(crate) fn restart_agent() -> &'static str {
    if is_systemd_service() {
        "restart the agent with `systemctl restart overlay-agent`"
    } else {
        "restart the agent"
    }
}

pub(crate) fn read_log() -> &'static str {
    if is_systemd_service() {
        "see `journalctl -u overlay-agent`"
    } else {
        "see the agent's log"
    }
}
