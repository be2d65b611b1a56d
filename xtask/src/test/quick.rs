//! What the quick run has besides all unit tests and all tests of single packets.

/// Parts of the names of tests with real agents, at least one for each feature. `guests.rs` adds ESP and the oldest kernel.
pub(super) const FEATURES: &[&str] = &[
    // VXLAN, in the programs and by the kernel's device; MTU; the flow cache.
    "walks::the_program_encapsulates_on_an_ipv4",
    "walks::the_kernels_device_encapsulates_on_an_ipv6",
    "walks::containers_of_one_host",
    "interop::every_size_crosses_natively_on_an_ipv4",
    "a_busy_flow_reaches_the_next_holder",
    // Protection.
    "networks_with_the_same_addresses_are_isolated",
    "spoofed_packets_are_dropped",
    "without_policies_nothing_of_an_encrypted_network_leaves",
    "a_change_ends_the_connections_that_it_forbids",
    "the_suggested_labels_allow",
    "only_a_valid_token_lets_in",
    "security_page::",
    // The outside, and the host's firewall and IPsec.
    "containers_reach_the_outside_where_nothing",
    "an_internal_network_has_no_external_access",
    "a_ban_ends_open_connections",
    "a_closed_chain_gets_no_rule",
    "a_saved_ruleset_loads",
    "the_hosts_outbound_policies_apply",
    // What a bridge does.
    "by_default_multicast_and_broadcast_stay",
    "with_the_option_each_listener",
    "a_floating_address_leads_to_its_holder",
    // Services and published ports.
    "a_service_is_used_wherever_its_task_is",
    "services_are_made_changed_and_removed",
    "a_service_answers_at_its_fixed_vip",
    "with_balance_local",
    "a_detached_task_drains_first",
    "a_client_reaches_a_container_by_its_nodes_ports",
    "every_port_of_a_long_range_answers",
    "the_clients_that_may_use_a_port_change",
    "direct_server_return_gives_way",
    "xdp_serves_clients",
    "sockets::programs_are_attached",
    // Names.
    "names_resolve_behind_a_containers_firewall",
    "a_container_finds_our_names_and_those_of_its_engine",
    // The agent and the command line.
    "no_ping_and_no_endpoint_is_lost",
    "the_timer_repairs",
    "nothing_is_left_of_an_agent_with_filters",
    "systemd_hears",
    "the_example_of_a_static_cluster",
    "the_command_has_an_address_and_reaches",
    "a_healthy_host_is_diagnosed",
    "the_doctor_finds_a_fault",
    "looking::",
    "metrics_count_what_passes",
    // The cluster.
    "three_hosts_become_one_cluster",
    "the_first_command_after_the_leader_is_unplugged",
    "paths_are_tested_in_the_background",
    "keys_of_the_gossip_move_on",
    "a_node_that_was_away_follows_a_new_root",
    // Autolock, backup and restore.
    "a_backup_replaces_a_lost_unlock_key",
    // Docker, its stacks and the package.
    "containers_of_two_hosts_reach_each_other_by_name",
    "dockers_resolver_answers_while_the_agent_is_down",
    "a_network_made_by_docker_comes_to_every_host",
    "published_ports_answer_other_hosts",
    "labels_on_a_manager_define_a_service",
    "labels_say_who_may_talk_to_whom",
    "a_container_is_found_again_after_each_restart",
    "usual::the_example_runs",
    "usual::policies_of_the_example",
    "the_tutorial_runs_as_written",
    "a_purge_undoes_them",
    "an_unsuitable_host_keeps",
    "both_packages_have_the_same_files",
];
