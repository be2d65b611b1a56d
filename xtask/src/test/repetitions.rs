//! What only `--all` runs. A filter finds these tests, too.

/// Parts of the names of tests that repeat another one with other inputs or at a larger scale. The comments name what
/// a full run has.
pub(super) const REPETITIONS: &[&str] = &[
    // Each operation of Docker by itself.
    "random::nothing_lasts",
    // A written day with the worst steps.
    "administrator::generated_day",
    // A pause without Docker, a frozen dockerd, and a trial of Docker's backup.
    "a_cut_link_a_crashed_dockerd_and_a_copy_of_the_managers_disk",
    // A frozen dockerd, which misses its heartbeats, too.
    "a_bound_task_answers_while_single_ports_are_cut",
    // The tutorial, and a service that changes its network.
    "manual::a_running_stack_moves",
    // The same on an IPv4 underlay.
    "the_hosts_policies_apply_to_vxlan_on_an_ipv6_underlay",
    // The same with TCX.
    "it_follows_the_configuration_beside_filters",
    // The default settings, which balance by packets as well.
    "would_packet_by_packet",
    // A locked manager of three, which has the same files and one more.
    "a_manager_of_three_repairs_each_of_its_files",
    // Hosts that get addresses which nobody had.
    "nodes_go_on_when_their_hosts_get_each_others_addresses",
    // Such a leader that leaves, for which it is demoted.
    "a_leader_of_two_managers_can_be_demoted",
    // A new root with a node that is away meanwhile.
    "a_new_root_reaches_every_node_under_traffic",
    // A few listeners. This one attaches 513.
    "listeners_beyond_the_limit_are_counted",
    // The same balancing, by packets.
    "with_balance_client_and_only_sockets_balanced",
    // Leases between two nodes, and thirty nodes in the managers' state.
    "thirty_nodes_attach_to_one_default_network",
];

/// The environment variables that make generated tests longer, with their values for `--all`.
pub(super) const LENGTHS: [(&str, &str); 9] = [
    ("OVERLAY_COMBINATIONS", "200"),
    ("OVERLAY_DAMAGES", "4"),
    ("OVERLAY_FORGERIES", "1000000"),
    ("OVERLAY_HISTORIES", "300"),
    ("OVERLAY_POLICY_STEPS", "25"),
    ("OVERLAY_ROUNDS", "4"),
    ("OVERLAY_STARTS", "8"),
    ("OVERLAY_SWARM_HISTORIES", "4"),
    ("OVERLAY_TEST_PACKETS", "1000000"),
];
