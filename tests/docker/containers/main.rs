//! Containers of real Docker engines on the networks of a swarm. `cargo xtask test engines` makes the hosts' files, and
//! runs this.
//!
//! All tests share two hosts, which take longer to start than most tests. After each test, nothing of it may be left.

#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "notes are for a terminal")]

mod examples;
mod failures;
mod labels;
mod mistakes;
mod names;
mod networks;
mod policies;
mod ports;
mod random;
mod restarts;
mod scene;
mod services;
mod several;
mod subnets;

use std::process::ExitCode;

use overlay_tests::debian::shared;

use self::scene::Scene;

struct Test {
    name: &'static str,
    run: fn(&Scene),
}

/// Tests by their paths.
macro_rules! tests {
    ($($path:path,)+) => { &[$(Test { name: stringify!($path), run: $path }),+] };
}

const TESTS: &[Test] = tests![
    names::containers_of_two_hosts_reach_each_other_by_name,
    names::a_container_has_aliases_and_a_short_id,
    names::an_address_leads_back_to_the_name,
    names::names_resolve_behind_a_containers_own_firewall,
    names::names_resolve_if_dockers_resolver_has_drawn_the_agents_port,
    networks::a_network_of_the_swarm_comes_to_every_engine_and_goes,
    networks::a_network_made_by_docker_comes_to_every_host,
    networks::a_network_unlike_the_one_of_the_swarm_is_refused_with_the_difference,
    networks::a_network_made_by_docker_does_not_stand_for_a_later_one_of_its_name,
    networks::a_network_may_have_ipv6_first_or_alone,
    networks::pruning_takes_nothing_from_other_hosts,
    networks::a_worker_makes_its_network_again_with_other_settings,
    labels::a_label_publishes_ports_for_some_clients,
    labels::a_label_turns_the_source_check_off,
    policies::a_vpn_gateway_needs_no_option_and_passes_no_policy,
    labels::a_container_whose_port_traefik_cannot_find_is_named,
    labels::labels_on_a_manager_define_a_service,
    labels::labels_mean_the_same_when_the_image_is_gone,
    labels::a_task_that_outlives_its_stop_signal_gets_connections_again,
    policies::labels_say_who_may_talk_to_whom,
    policies::a_job_connects_at_once_with_and_without_rules,
    policies::rules_that_do_less_than_they_say_are_named,
    names::bridges_and_our_networks_are_searched_in_one_order,
    names::all_names_resolve_while_the_agent_is_down,
    names::a_name_that_could_not_be_saved_is_reported_and_retried,
    failures::a_container_gets_its_service_although_that_cannot_be_saved,
    failures::an_attached_container_gets_its_network_once_that_is_back,
    failures::a_new_container_does_not_wait_for_dockers_list_of_all,
    failures::no_event_waits_for_the_image_of_a_created_container,
    failures::a_name_that_is_too_long_to_announce_is_reported,
    failures::a_removed_network_leaves_docker_once_that_agrees,
    failures::networks_come_to_docker_once_an_interrupted_removal_is_given_up,
    policies::a_container_is_closed_from_its_first_instruction,
    subnets::a_range_and_reserved_addresses_hold_on_every_host,
    subnets::containers_fill_several_subnets_of_one_family,
    subnets::free_subnets_have_the_requested_families_and_sizes,
    restarts::a_container_is_found_again_after_each_restart,
    restarts::a_container_that_restarts_keeps_its_address,
    restarts::the_fixed_address_of_a_stopped_container_is_not_the_next_one,
    restarts::a_fixed_address_returns_before_its_manager,
    restarts::a_container_that_dies_comes_back,
    restarts::a_container_that_ends_leaves_its_address,
    several::a_container_has_the_addresses_that_it_was_given,
    several::a_running_container_joins_and_leaves,
    several::a_container_is_on_two_networks_of_the_swarm,
    several::a_container_is_also_on_a_network_of_docker_alone,
    several::an_internal_network_has_no_way_out,
    several::a_network_carries_both_families,
    ports::published_ports_answer_other_hosts,
    ports::a_ban_in_docker_user_holds_for_both_drivers,
    ports::a_port_is_published_at_one_address_only,
    ports::an_unspecified_address_keeps_its_family,
    ports::a_range_gives_each_container_a_free_port,
    ports::each_family_is_published_through_its_own_gateway,
    ports::replies_leave_by_their_network_wherever_docker_puts_the_default_route,
    ports::a_failed_route_for_replies_is_reported_and_retried,
    ports::ports_and_their_connections_outlast_changes_of_networks,
    services::containers_talk_while_the_agent_is_away,
    services::a_container_that_starts_while_the_agent_is_away_waits_for_it,
    services::containers_that_end_while_the_agent_is_away_leave_nothing,
    services::containers_come_back_with_docker,
    services::containers_live_on_without_docker,
    mistakes::both_drivers_belong_together,
    mistakes::an_address_that_is_taken_is_refused,
    mistakes::a_subnet_of_the_host_is_refused,
    mistakes::a_port_that_is_taken_is_refused,
    examples::the_compose_file_connects_two_hosts,
    random::nothing_lasts_of_a_hundred_random_steps,
];

fn main() -> ExitCode {
    let test = |test: &'static Test| -> (String, shared::Test<Scene>) {
        let run = |scene: &Scene, _lane| {
            println!("note: containers ran on {}", scene.docker);
            (test.run)(scene);
            scene.clear();
            scene.hosts.check_dockers_logs()
        };
        (test.name.to_owned(), Box::new(run))
    };
    shared::main(Scene::boot, 1, TESTS.iter().map(test).collect())
}
