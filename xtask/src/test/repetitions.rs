//! What only `--all` runs. A filter finds these tests, too.

/// Parts of the names of tests that repeat another one with other inputs or at a larger scale. The comments name what
/// every run has.
pub(super) const REPETITIONS: &[&str] = &[
    // Each operation of Docker by itself.
    "random::nothing_lasts",
    // A written day with the worst steps.
    "administrator::generated_day",
    // A pause without Docker, a frozen dockerd, and a trial of Docker's backup.
    "a_cut_link_a_crashed_dockerd_and_a_copy_of_the_managers_disk",
    // The tutorial, and a service that changes its network.
    "manual::a_running_stack_moves",
    // Agents that are killed, and for pings also with another configuration.
    "no_ping_is_lost_when_agents_are_stopped_and_started",
    "a_stream_goes_on_when_agents_are_stopped_and_started",
    "a_stream_goes_on_when_agents_start_with_another_configuration",
    "nothing_is_left_of_an_agent_that_was_stopped",
    // Each family of the underlay and each mode, but not each pair of them.
    "every_size_crosses_natively_on_an_ipv6_underlay",
    "every_size_crosses_by_the_device_on_an_ipv4_underlay",
    "questions_over_an_ipv6_underlay_are_answered_by_the_device",
    "questions_over_an_ipv4_underlay_are_answered_natively",
    "the_kernels_device_encapsulates_on_an_ipv4_underlay",
    "large_datagrams_arrive_whole_on_an_ipv4_underlay",
    "large_datagrams_arrive_whole_in_device_mode",
    "the_hosts_policies_apply_to_vxlan_on_an_ipv6_underlay",
    "learns_the_right_one_on_an_ipv6_underlay",
    "tcp_finds_the_mtu_in_device_mode",
    "no_outer_packet_is_too_large_on_an_ipv4_underlay_without_offloads",
    "no_outer_packet_is_too_large_in_device_mode_without_offloads",
    "what_may_be_fragmented_arrives_in_device_mode",
    "the_program_encapsulates_on_an_ipv4_underlay",
    "an_ipv4_underlay_leaves_1450_bytes",
    // The MTUs of an IPv6 underlay and of a larger one.
    "a_narrow_underlay_leaves_less",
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
