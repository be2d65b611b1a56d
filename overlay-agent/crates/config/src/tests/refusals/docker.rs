//! Refusals of the sockets for Docker.

use super::refused;

#[test]
fn a_socket_does_not_depend_on_where_the_agent_was_started() {
    refused(
        "docker: {engine: docker.sock}",
        "agent.yaml: docker.engine: docker.sock must be an absolute path",
    );
}
