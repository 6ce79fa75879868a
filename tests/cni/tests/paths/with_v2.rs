//! Runs again with DataPath V2 the tests whose packets it carries differently. `all_nodes_have_v2` goes by this module's name.
//!
//! The long run repeats the other tests too, with `BERTH_TEST_DATA_PATH=v2`.

macro_rules! repeat {
    ($($test:ident in $module:path,)*) => {$(
        /// Promise: the test of this name passes with DataPath V2 too.
        #[test]
        fn $test() {
            use $module as original;
            assert!(berth_cni_tests::paths::bpf::all_nodes_have_v2());
            original::$test();
        }
    )*};
}

repeat! {
    selected_pods_share_the_address in crate::egress,
    each_pod_leaves_by_its_own_eni in crate::enis,
    own_groups_count_through_services in crate::enis,
    calls_keep_the_names_of_their_time in crate::flows,
    every_path_works_under_nat in crate::kube_proxy,
    on_the_overlay in crate::migration,
    pods_of_both_networks_keep_their_addresses in crate::other_network,
    pods_share_the_lan_with_its_hosts in crate::outside::routes,
    packets_leave_by_the_named_router in crate::outside::way_out,
    the_outside_sees_the_pod_whatever_masquerades in crate::outside::translation,
    a_static_address_takes_its_packets_along in crate::overlay,
    direct_routes in crate::overlay,
    everybody_answers in crate::overlay,
    sources_cannot_be_forged in crate::overlay,
    a_pod_cannot_borrow_an_address in crate::policy,
    only_forbidden_connections_end in crate::policy,
    verdicts_hold_on_every_way in crate::policy,
    isolated_pods_fail_closed in crate::policy::flush,
    the_next_holder_inherits_nothing in crate::policy::life,
    denials_are_listed_with_their_pods in crate::policy::reports,
    overlay_pods in crate::policy::verdicts,
    pods_on_enis in crate::policy::verdicts,
    masquerade in crate::reach,
    routed in crate::reach,
    shared in crate::reach,
    static_pods_move in crate::reach,
    every_call_goes_where_kube_proxy_sends_it in crate::service_table::calls,
    pods_on_enis_have_services in crate::service_table::enis,
    policies_judge_the_client_of_a_service in crate::service_table::policies,
    streams_follow_their_service in crate::service_table::udp,
    dual_stack_on_a_small_uplink in crate::small_links,
    pods_on_enis_send_only_from_their_own_addresses in crate::sources,
    shared_pods_are_adopted_while_they_run in crate::terway,
}
