//! The conformance suite: every store gives the same answers to the same messages.
//!
//! [`conformance_tests!`](crate::conformance_tests) turns each case into a test of one store.

mod actor_admin;
mod actor_commits;
mod actor_fixtures;
mod actor_messages;
mod actor_timers;
mod affinity;
mod bulk;
mod cancellation;
mod census;
mod claims;
mod crashes;
mod debounce;
mod defaults;
mod fixtures;
mod flow_fixtures;
mod history;
mod inserts;
mod job_output;
mod leases;
mod mailbox;
mod mesh_limits;
mod nodes;
mod periodic;
mod prerequisites;
mod queues;
mod reads;
mod relay;
mod replay;
mod resume;
mod retention;
mod runs;
mod schedules;
mod search;
mod serial;
mod served;
mod steps;
mod stuck;
mod transfers;
mod turns;
mod unwinding;
mod waits;

use futures_util::future::LocalBoxFuture;

use super::subject::Subject;

macro_rules! cases {
    ($($module:ident { $($case:ident,)* })*) => {
        // Boxed, so that each case is compiled once and not once per store.
        $($(pub fn $case(subject: Subject) -> LocalBoxFuture<'static, ()> {
            Box::pin($module::$case(subject))
        })*)*

        /// Defines one test per case. The argument is an expression that opens a new `Subject`, and may await.
        #[macro_export]
        macro_rules! conformance_tests {
            ($subject:expr) => {
                use $crate::stores::Subject;

                $($(#[actix::test]
                async fn $case() {
                    $crate::stores::conformance::$case($subject).await;
                })*)*
            };
        }
    };
}

cases! {
    job_output {
        only_the_running_owner_appends_output_and_only_once,
        output_is_paged_trimmed_and_deleted_with_its_job,
        one_check_finds_any_change_among_idle_followed_jobs,
    }
    relay {
        parcels_are_taken_once_in_batches_or_returned,
    }
    inserts {
        an_insert_sent_again_writes_nothing,
        one_duplicate_does_not_stop_the_others,
        of_a_unique_key_one_job_is_there_until_it_has_ended,
        a_unique_key_is_free_after_every_end,
        a_job_past_its_expiry_holds_no_unique_key,
        a_job_that_is_inserted_past_its_expiry_holds_no_key,
        a_job_past_its_expiry_prevents_no_replay,
        each_tenant_has_a_job_of_its_own_of_a_unique_key,
        a_job_is_inserted_claimed_only_when_asked_and_due,
        accepting_needs_no_lease_but_claiming_does,
    }
    stuck {
        a_dead_compensation_is_reported_until_it_is_retried_or_deleted,
        a_job_that_keeps_failing_is_found_among_sleeping_ones,
        a_key_is_blocked_only_by_a_job_that_is_not_about_to_run,
        a_singleton_without_a_node_is_reported_until_it_is_dismissed,
    }
    actor_admin {
        actors_are_listed_if_they_have_a_state_or_a_message,
        reads_of_actors_keep_their_bounds,
        an_actor_shows_its_live_timers_first_message_and_shelved_names,
        a_state_is_replaced_or_deleted_only_at_its_version,
        deleting_an_actor_deletes_the_message_of_its_fired_timer,
        a_replacement_needs_an_address_a_format_and_a_bounded_state,
        an_unreadable_state_needs_attention_wherever_its_message_is,
        a_halted_or_failing_singleton_needs_attention_until_it_is_resumed,
    }
    actor_commits {
        calls_are_stored_in_order_as_if_they_had_run_on_the_owner,
        a_turn_keeps_replaces_or_deletes_the_state_at_its_version,
        a_call_under_a_pause_or_a_limit_has_to_be_stored_first,
        an_unread_call_overtakes_no_message_or_timer,
        a_closed_turn_takes_effect_once_and_whole_or_not_at_all,
        a_refused_turn_does_not_affect_the_others_of_its_request,
        a_turn_reports_its_own_messages_and_due_timers,
        a_turn_wakes_dependants_parents_and_receivers,
        one_turn_may_overfill_a_mailbox_but_not_the_next,
        retention_spares_young_succeeded_messages_and_nothing_else,
    }
    actor_messages {
        turns_need_a_live_lease,
        each_actor_of_each_tenant_is_opened_on_its_own,
        an_open_turn_claims_the_front_once_whatever_its_affinity,
        an_open_turn_claims_no_front_that_may_not_run,
        an_open_turn_starts_only_a_message_that_may_start_at_once,
        followers_end_before_the_first_message_that_has_to_wait,
        a_hold_blocks_calls_timers_and_messages,
        a_crash_is_charged_to_suspect_messages_before_a_suspect_job,
    }
    actor_timers {
        timers_and_messages_are_ordered_by_due_time_and_then_insertion,
        no_claim_or_insert_starts_a_timer,
        a_timer_does_not_fire_after_an_interrupted_message,
        a_claimed_timer_that_is_not_next_waits_again_in_its_place,
        a_timer_takes_the_front_from_a_message_of_the_owner,
        some_fronts_stay_ahead_of_every_timer,
        a_timer_whose_message_exists_is_only_deleted,
        a_turn_voids_only_the_timers_of_its_actor,
        operators_cancel_retry_run_and_delete_timers,
        a_timer_that_an_older_node_has_fired_is_listed_until_it_ends,
        only_the_newest_timers_are_listed_but_any_can_be_next,
    }
    affinity {
        a_keyed_job_is_left_to_its_node_until_it_is_old_and_needed,
        old_keyed_jobs_keep_their_tenants_turn,
        a_message_waits_as_long_for_its_node_as_other_keyed_jobs,
        a_route_gives_jobs_to_their_owners_and_overflow_to_the_sender,
    }
    claims {
        the_most_urgent_are_claimed_first_and_of_equals_own_ones,
        a_claim_returns_what_was_inserted,
        a_claim_takes_no_more_than_is_asked_for,
        a_claim_is_started_once,
        a_job_is_inserted_as_started_where_it_is_claimed_and_has_no_terms,
        a_claim_starts_as_many_of_its_first_jobs_as_it_is_asked_to,
        a_finish_needs_the_token_of_the_run,
        a_stale_owner_changes_nothing,
        progress_is_noted_of_jobs_that_run_by_the_claim,
        a_claim_leaves_out_who_is_at_a_limit,
        a_claim_takes_jobs_of_tenants_by_their_weights,
        a_tenant_has_its_turn_whatever_the_affinity_of_its_jobs,
        new_tenants_with_rising_names_do_not_prolong_a_round,
        a_claim_tells_how_long_its_jobs_were_due,
        what_waits_is_told_by_priority,
        a_claim_takes_only_what_its_node_runs,
        what_nobody_runs_is_counted_and_sets_are_on_record,
    }
    transfers {
        a_transfer_moves_an_unstarted_claim_under_a_new_token,
        only_the_holder_of_the_right_token_gives_a_claim_away,
        a_late_transfer_after_a_retake_fails,
        a_retake_after_a_transfer_hits_no_row,
        a_thief_without_a_lease_gets_nothing,
        released_jobs_are_anyones_and_keep_their_age,
    }
    leases {
        a_lease_is_reaped_only_if_it_did_not_move,
        reaping_requeues_and_fences,
        a_third_crash_ends_the_job_that_was_running,
        buffered_jobs_are_never_charged,
        each_registration_has_a_greater_generation,
        registering_reaps_the_older_generation,
        a_generation_that_cannot_be_stored_is_refused,
        leases_are_listed_until_they_end,
        retiring_requeues_without_a_charge,
        hidden_claims_are_listed_and_readopted,
        of_two_processes_started_at_once_one_is_told_of_the_other,
    }
    nodes {
        a_node_is_listed_with_its_latest_report,
        a_report_ends_with_its_lease,
        a_lease_that_ends_without_a_shutdown_is_listed_as_crashed,
        a_silent_node_becomes_unreachable_and_its_rates_decay,
        a_drain_request_reaches_only_the_current_lease,
    }
    schedules {
        scheduled_jobs_become_due,
        the_time_of_day_moves_what_is_due_by_it_and_nothing_else,
        a_job_at_a_time_of_day_comes_when_the_clock_shows_it,
        failed_jobs_are_tried_again_at_their_time,
        a_retry_is_reassigned_only_under_the_token_of_its_run,
    }
    periodic {
        schedule_is_swapped_only_at_its_expected_version,
        swap_writes_nothing_if_the_unique_key_is_held,
        schedules_are_read_again_only_after_an_edit_or_by_key,
        only_the_winning_swap_inserts_its_jobs,
    }
    cancellation {
        what_no_handler_has_begun_ends_when_it_is_cancelled,
        what_runs_is_marked_and_its_node_hears_of_it_until_it_has_ended,
        what_was_cancelled_never_waits_again,
        what_no_handler_has_begun_in_time_has_expired_and_never_is,
        a_job_expires_by_its_own_clock_and_not_once_it_has_begun,
        what_has_begun_once_is_run_again_past_its_time_whatever_its_node_does,
    }
    serial {
        jobs_of_a_serial_key_are_claimed_one_after_another_in_their_order,
        an_insert_starts_only_the_job_at_the_front_of_a_serial_key,
        whatever_ends_a_job_lets_the_next_of_its_serial_key_follow,
        a_replayed_job_keeps_to_its_keys,
    }
    debounce {
        a_debounced_job_replaces_the_waiting_one_and_postpones_it,
        a_debounce_key_is_scoped_to_its_tenant_and_handler,
        debounced_jobs_that_arrive_during_a_run_cause_one_more,
        a_debounced_job_loses_its_claim_only_before_its_deadline,
        newer_debounced_arguments_replace_a_retry_or_a_snooze,
        a_crashed_debounced_job_finishes_before_the_newer_one,
        cancelling_a_debounced_job_cancels_those_that_it_replaced,
        a_replayed_debounced_job_overrides_no_newer_arguments,
        a_dead_debounced_job_is_not_replayed_after_a_newer_one,
        a_long_debounced_burst_is_cancelled_and_replayed_as_a_whole,
        cancelling_a_replaced_job_of_a_long_burst_affects_no_other,
        a_replayed_debounced_job_brings_its_burst_and_their_dependants,
        a_replaced_job_is_replayed_by_taking_the_newer_result,
        a_large_debounced_result_reaches_every_replaced_job,
        a_debounced_job_that_waits_for_a_limit_is_replaced,
        a_debounced_job_gets_no_steps_from_the_one_it_replaces,
    }
    prerequisites {
        a_clock_that_is_ahead_when_a_prerequisite_ends_holds_no_job_back,
        a_job_is_due_once_all_that_it_waits_for_has_ended,
        whatever_ends_a_job_lets_those_follow_that_wait_for_it,
        however_many_wait_for_a_job_all_hear_of_its_end,
        what_depends_on_a_job_that_fails_ends_and_so_does_what_depends_on_that,
        what_has_ended_counts_at_once_and_what_is_unknown_has_failed,
        a_stored_prerequisite_counts_although_the_request_repeats_it_later,
        nobody_waits_for_another_life_of_a_job,
        what_others_have_waited_for_is_kept_and_read_in_its_order,
    }
    replay {
        a_replayed_job_waits_again_for_unfinished_prerequisites,
        a_replayed_job_is_cancelled_again_if_its_prerequisite_fails_again,
        a_missing_prerequisite_refuses_a_replay_unless_it_had_succeeded,
        a_replayed_dependant_keeps_a_start_time_that_is_still_ahead,
        a_replay_cannot_form_a_cycle_through_serial_keys,
        cancelled_dependants_are_found_and_replayed_however_many,
    }
    mailbox {
        early_signals_are_kept_in_order_and_repeats_are_delivered_once,
        a_signal_wakes_its_job_whether_it_arrives_before_or_after_the_snooze,
        the_earliest_source_that_meets_the_deadline_wins_and_losers_stay,
        signals_are_refused_by_unknown_full_and_finished_jobs,
        the_last_child_wakes_its_parent_and_deleted_children_do_not_start_again,
        cancelling_a_parent_cancels_its_attached_descendants,
        compensations_run_in_reverse_after_the_children_have_stopped,
        compensations_wait_for_the_running_descendants_of_every_generation,
        only_a_crash_or_failure_with_compensations_unwinds_a_job,
        bulk_actions_neither_time_out_a_wait_nor_revive_the_child_of_an_undone_job,
        a_cancelled_parent_that_dies_first_still_cancels_its_children,
        a_repeated_signal_does_not_reach_the_next_holder_of_a_unique_key,
        an_undelivered_signal_does_not_swallow_its_repeat,
        signals_start_one_job_if_their_key_has_no_holder,
        a_job_past_its_expiry_gets_no_signal_by_its_key,
        the_next_outcome_of_a_retried_child_replaces_the_earlier_one,
        the_errors_of_children_are_shortened_and_take_no_room,
    }
    resume {
        a_step_claims_its_children_unless_something_holds_them_back,
        a_quiet_wait_wakes_its_job_once_without_another_poll,
        changes_add_up_to_the_whole_flow,
        events_are_listed_in_their_order_by_the_wall_clock,
    }
    runs {
        continuing_keeps_keys_and_signals_and_drops_the_rest,
        continuing_remembers_only_the_newest_received_signals,
        a_cancelled_flow_stores_its_last_step_but_neither_polls_nor_continues,
        rewinding_restores_the_signals_of_discarded_and_forgotten_waits,
        the_signal_of_a_forgotten_wait_belongs_to_the_forgetting_step_until_the_run_ends,
        rewinding_parts_with_later_children_and_keeps_compensations,
        rewinding_cancels_the_descendants_of_deleted_children,
        rewinding_is_refused_until_a_discarded_child_is_compensated,
        a_refused_rewind_changes_nothing_and_an_accepted_one_voids_the_claim,
        run_now_ends_only_the_next_sleeps_and_resuming_ends_none,
        run_now_looks_past_abandoned_sleeps,
    }
    unwinding {
        descendants_below_finished_deleted_and_pruned_children_are_undone,
        unwinding_spares_detached_families_and_the_successor_of_a_deleted_row,
        the_child_of_a_cancelled_job_without_compensations_can_be_retried,
        compensations_wait_for_those_of_descendants,
        compensations_of_any_key_finish_before_the_next_job_of_their_flow,
        cancelling_a_waiting_compensation_keeps_the_order_and_the_key,
        flows_whose_compensations_have_each_others_keys_do_not_deadlock,
        a_compensation_passes_only_the_blocked_jobs_of_another_key,
        the_child_of_a_compensation_can_use_the_held_key,
        retried_descendants_of_a_compensation_can_use_the_held_key,
        a_key_waits_for_a_child_that_unwinds_before_or_after_its_parent_ends,
        a_key_waits_for_a_child_that_dies_in_the_same_request,
        a_key_waits_for_the_compensations_of_children_but_not_after_success,
    }
    history {
        an_attempt_has_the_times_that_its_node_has_observed,
        a_sweep_lists_old_jobs_and_never_splits_a_millisecond,
        pruning_returns_for_a_job_that_it_had_to_spare,
        concurrent_additions_to_the_history_each_count_once,
    }
    turns {
        a_turn_commits_once_and_whole_or_not_at_all,
        a_state_is_replaced_and_deleted_only_at_its_version,
        concurrent_turns_each_get_their_own_outcome,
        a_claim_sees_the_serial_jobs_that_were_inserted_just_before_it,
    }
    steps {
        only_the_running_owner_stores_a_step_and_only_once,
        claims_and_transfers_report_whether_a_job_has_steps,
        a_sleep_keeps_its_first_deadline_on_the_monotonic_clock,
        steps_survive_a_replay_and_are_pruned_with_their_job,
    }
    search {
        a_search_finds_each_job_under_one_status,
        a_search_has_what_its_query_names,
        a_search_finds_the_jobs_of_an_interval,
        a_search_finds_flows_by_version,
        halted_flows_are_found_and_resumed,
        search_text_is_literal_and_ignores_case,
        search_pages_miss_and_repeat_nothing,
        a_scan_reads_a_bounded_part_of_the_right_index,
        options_have_the_stored_prerequisites_in_their_order,
        dead_jobs_are_grouped_by_handler_and_masked_error,
    }
    bulk {
        run_now_keeps_attempts_and_dependants_and_jumps_no_other_job,
        run_now_ends_a_sleep_but_no_pause_limit_or_expiry,
        a_bulk_action_ends_only_one_sleep_of_each_job,
        delete_spares_running_jobs_and_needed_outcomes,
        delete_frees_serial_unique_and_debounce_keys,
        a_bulk_action_changes_each_job_once_although_it_fails_again,
        a_bulk_action_spares_jobs_accepted_after_the_count,
        pruning_stops_between_steps_and_counts_every_job,
        a_corrected_clock_hides_no_job,
        pruning_continues_after_the_clock_is_corrected,
        a_bulk_action_spares_jobs_that_finished_after_the_count,
        deleting_a_group_deletes_exactly_its_jobs,
    }
    waits {
        a_job_lists_everything_that_it_waits_for,
        a_snoozed_job_is_scheduled_and_has_no_error,
    }
    mesh_limits {
        a_concurrency_limit_holds_over_all_nodes_and_delays_no_other_job,
        a_batch_beyond_its_key_starts_by_priority_and_age,
        each_name_has_the_limit_of_its_most_specific_pattern,
        a_default_limit_never_replaces_one_set_at_run_time,
        whatever_takes_a_job_from_its_node_frees_its_permit,
        a_rate_admits_its_burst_and_then_one_job_per_token,
        a_changed_limit_applies_to_the_next_claim,
        a_lowered_rate_is_not_refilled,
        a_new_limit_revokes_the_claims_that_have_not_started,
        an_undone_start_returns_its_token_less_the_time_that_it_was_held,
        a_returned_token_goes_to_a_job_that_was_waiting_for_the_next,
        a_tenant_at_its_limit_does_not_block_the_rest_of_a_limit_key,
        a_free_place_goes_to_the_first_job_of_any_node,
        one_request_ends_a_serial_job_and_starts_the_next,
        jobs_that_wait_for_a_limit_keep_their_order_and_can_end,
        an_insert_takes_places_and_tokens_only_while_half_of_them_stay_free,
        each_job_of_a_large_insert_counts_under_its_limits,
        a_paused_queue_does_not_block_the_rest_of_a_limit_key,
        tenants_take_turns_at_a_shared_limit,
        tenant_limits_are_used_fully_above_many_limit_keys,
        many_queues_at_their_limits_delay_no_other_queue,
        a_queue_at_its_cap_does_not_block_the_rest_of_a_limit_key,
        jobs_at_a_limit_do_not_count_towards_the_need_for_reserved_jobs,
    }
    queues {
        no_job_of_a_paused_queue_is_claimed_or_started,
        jobs_that_became_due_elsewhere_hold_up_no_others,
        a_queue_is_used_once_it_has_had_a_job,
        jobs_that_name_no_queue_are_in_the_default_one,
        what_is_of_a_handler_is_of_all_its_queues,
    }
    defaults {
        a_job_inherits_the_options_that_it_does_not_name,
        the_first_registration_completes_earlier_jobs,
        no_job_of_a_large_early_backlog_escapes_its_paused_queue,
        the_newest_live_registration_sets_the_defaults,
    }
    census {
        a_census_counts_each_status_of_each_queue,
        a_census_tells_many_queues_apart,
        sleeping_jobs_do_not_hide_a_halted_flow,
        a_census_estimates_only_what_exceeds_its_budget,
        a_census_reads_the_newest_dead_jobs,
        a_scan_reads_no_more_jobs_than_it_is_asked_to,
        a_census_finds_unserved_jobs_and_reached_limits,
        a_limit_is_not_blamed_while_its_jobs_wait_for_slots,
        one_reader_of_the_census_row_wins_the_right_to_count,
    }
    retention {
        concurrent_declarations_all_count_until_their_nodes_have_left,
        pruning_spares_the_jobs_that_are_kept_forever,
        a_departed_node_is_forgotten_once_nothing_names_it,
    }
    served {
        a_restricted_node_sees_only_its_queues,
        jobs_of_queues_that_no_node_serves_are_unserved,
        a_claim_leaves_out_queues_at_their_cap,
    }
    reads {
        lookups_tell_the_outcome,
        what_is_unknown_is_left_out,
        a_closed_store_has_answered_what_was_sent_before,
        jobs_are_listed_newest_first_in_pages,
        a_list_has_what_its_filter_says,
        a_summary_tells_how_a_job_stands,
        a_job_is_read_whole_with_the_errors_of_its_last_attempts,
        the_dead_are_replayed_from_the_beginning,
        old_jobs_are_pruned_in_steps_by_the_time_of_their_end,
    }
    crashes {
        a_start_is_taken_back_with_its_attempt,
        a_crash_costs_an_attempt_whatever_was_started,
        a_claim_can_leave_out_suspects,
        a_claim_starts_no_job_that_waits_for_a_chunk,
        a_crash_makes_suspects_and_is_charged_to_one_that_was_started_alone,
        a_job_is_never_begun_more_often_than_it_has_attempts,
        what_runs_at_most_once_is_over_by_whatever_cuts_it_off,
        a_lapse_is_no_crash,
        a_lease_ends_as_it_was_foretold,
        what_is_given_up_counts_no_attempt,
    }
}
