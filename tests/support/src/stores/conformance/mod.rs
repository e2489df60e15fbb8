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
mod manual_retry;
mod mesh_limits;
mod nodes;
mod periodic;
mod prerequisites;
mod queues;
mod reads;
mod relay;
mod resume;
mod retention;
mod runs;
mod schedules;
mod search;
mod serial;
mod serial_chunks;
mod served;
mod steps;
mod stuck;
mod transfers;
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
        revisions_detect_every_change_among_many_idle_jobs,
    }
    relay {
        parcels_are_taken_once_in_batches_or_returned,
    }
    inserts {
        an_insert_sent_again_writes_nothing,
        one_duplicate_does_not_stop_the_others,
        unique_key_admits_one_unfinished_job,
        unique_key_is_freed_by_every_outcome,
        a_job_past_its_expiry_holds_no_unique_key,
        a_job_that_is_inserted_past_its_expiry_holds_no_key,
        expired_key_holder_does_not_block_a_retry,
        unique_keys_are_scoped_to_their_tenant,
        a_job_is_inserted_claimed_only_when_asked_and_due,
        accepting_needs_no_lease_but_claiming_does,
    }
    stuck {
        a_dead_compensation_is_reported_until_it_is_retried_or_deleted,
        a_job_that_keeps_failing_is_found_among_sleeping_ones,
        key_is_reported_as_blocked_only_if_its_front_job_is_stalled,
        a_singleton_without_a_node_is_reported_until_it_is_dismissed,
    }
    actor_admin {
        actors_are_listed_if_they_have_a_state_or_a_message,
        actor_reads_respect_their_limits,
        an_actor_shows_its_live_timers_first_message_and_shelved_names,
        replacing_or_deleting_a_state_requires_its_version,
        deleting_an_actor_deletes_the_message_of_its_fired_timer,
        a_replacement_needs_an_address_a_format_and_a_bounded_state,
        unreadable_state_needs_attention_in_every_message_state,
        a_halted_or_failing_singleton_needs_attention_until_it_is_resumed,
    }
    actor_commits {
        calls_are_stored_in_order_as_if_they_had_run_on_the_owner,
        turn_changes_the_state_only_if_its_version_matches,
        a_call_under_a_pause_or_a_limit_has_to_be_stored_first,
        call_without_an_open_turn_overtakes_no_message_or_timer,
        closing_a_turn_is_atomic_and_idempotent,
        a_refused_turn_does_not_affect_the_others_of_its_request,
        a_turn_reports_its_own_messages_and_due_timers,
        a_turn_wakes_dependants_parents_and_receivers,
        turn_may_overfill_a_mailbox_but_the_next_is_refused,
        retention_spares_young_succeeded_messages_and_nothing_else,
    }
    actor_messages {
        turns_need_a_live_lease,
        actors_are_opened_independently_per_tenant_and_key,
        an_open_turn_claims_the_front_once_whatever_its_affinity,
        open_turn_does_not_claim_an_unrunnable_message,
        an_open_turn_starts_only_a_message_that_may_start_at_once,
        followers_end_before_the_first_message_that_has_to_wait,
        a_hold_blocks_calls_timers_and_messages,
        a_crash_is_charged_to_suspect_messages_before_a_suspect_job,
    }
    actor_timers {
        timers_and_messages_are_ordered_by_due_time_and_then_insertion,
        no_claim_or_insert_starts_a_timer,
        a_timer_does_not_fire_after_an_interrupted_message,
        claimed_timer_that_is_not_next_is_rescheduled_in_order,
        due_timer_overtakes_a_message_claimed_by_the_owner,
        timers_do_not_overtake_fired_retrying_or_foreign_fronts,
        firing_only_deletes_the_timer_if_its_message_exists,
        turn_deletes_only_its_own_actors_timers,
        operators_cancel_retry_run_and_delete_timers,
        a_timer_that_an_older_node_has_fired_is_listed_until_it_ends,
        only_the_newest_timers_are_listed_but_any_can_be_next,
    }
    affinity {
        a_keyed_job_is_left_to_its_node_until_it_is_old_and_needed,
        old_keyed_jobs_stay_in_the_tenant_rotation,
        messages_are_reserved_as_long_as_other_keyed_jobs,
        a_route_gives_jobs_to_their_owners_and_overflow_to_the_sender,
    }
    claims {
        claims_order_by_priority_then_affinity,
        a_claim_returns_what_was_inserted,
        a_claim_takes_no_more_than_is_asked_for,
        a_claim_is_started_once,
        insert_starts_a_claimed_job_if_its_terms_allow,
        claim_starts_the_requested_number_of_jobs,
        a_finish_needs_the_token_of_the_run,
        a_stale_owner_changes_nothing,
        progress_is_recorded_only_under_the_running_claim,
        claim_skips_tenants_and_handlers_at_a_limit,
        claim_serves_tenants_by_weight,
        tenant_rotation_ignores_affinity,
        new_tenants_with_rising_names_do_not_prolong_a_round,
        claim_reports_how_long_each_job_was_due,
        next_due_reports_the_highest_priority_and_its_tenants,
        claim_takes_only_jobs_of_registered_handlers,
        unserved_jobs_are_counted_and_handler_sets_are_stored,
    }
    transfers {
        a_transfer_moves_an_unstarted_claim_under_a_new_token,
        transfer_requires_the_current_owner_and_token,
        a_late_transfer_after_a_retake_fails,
        a_retake_after_a_transfer_hits_no_row,
        a_thief_without_a_lease_gets_nothing,
        released_jobs_are_claimable_by_others_and_keep_their_age,
    }
    leases {
        lease_is_reaped_only_if_it_was_not_renewed,
        reaping_requeues_and_fences,
        a_third_crash_ends_the_job_that_was_running,
        buffered_jobs_are_never_charged,
        each_registration_has_a_greater_generation,
        registering_reaps_the_older_generation,
        a_generation_that_cannot_be_stored_is_refused,
        leases_are_listed_until_they_end,
        retiring_requeues_without_a_charge,
        untracked_claims_are_listed_and_readopted,
        second_concurrent_registration_is_rejected,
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
        wall_clock_jumps_affect_neither_delays_nor_queue_order,
        job_scheduled_for_a_fixed_time_follows_the_wall_clock,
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
        unstarted_jobs_are_cancelled_immediately,
        cancelled_running_job_is_reported_at_each_renewal,
        cancelled_running_job_is_never_requeued,
        job_not_started_in_time_expires_and_never_runs,
        expiry_uses_the_jobs_clock_and_spares_jobs_that_have_run,
        job_that_has_run_is_retried_past_its_expiry,
    }
    serial {
        jobs_of_a_serial_key_are_claimed_one_after_another_in_their_order,
        an_insert_starts_only_the_job_at_the_front_of_a_serial_key,
        every_outcome_of_a_job_advances_its_serial_key,
        retried_job_respects_its_unique_and_serial_keys,
    }
    debounce {
        a_debounced_job_replaces_the_waiting_one_and_postpones_it,
        a_debounce_key_is_scoped_to_its_tenant_and_handler,
        debounced_jobs_arriving_during_a_run_cause_one_more_run,
        a_debounced_job_loses_its_claim_only_before_its_deadline,
        newer_debounced_arguments_replace_a_retry_or_a_snooze,
        a_crashed_debounced_job_finishes_before_the_newer_one,
        cancelling_a_debounced_job_cancels_those_that_it_replaced,
        retried_debounced_job_does_not_override_newer_arguments,
        dead_debounced_job_cannot_be_retried_after_a_newer_one,
        long_debounced_burst_is_cancelled_and_retried_as_a_whole,
        cancelling_a_replaced_job_of_a_long_burst_affects_no_other,
        retrying_a_debounced_job_includes_its_burst_and_their_dependants,
        retried_replaced_job_gets_the_newer_result,
        a_large_debounced_result_reaches_every_replaced_job,
        a_debounced_job_that_waits_for_a_limit_is_replaced,
        a_debounced_job_gets_no_steps_from_the_one_it_replaces,
    }
    prerequisites {
        fast_wall_clock_does_not_delay_dependants,
        job_is_due_once_all_prerequisites_have_finished,
        every_outcome_of_a_job_unblocks_its_dependants,
        dependants_beyond_one_transaction_are_all_unblocked,
        failed_prerequisite_cancels_dependants_transitively,
        finished_prerequisites_apply_at_insert_and_unknown_ones_fail,
        a_stored_prerequisite_counts_although_the_request_repeats_it_later,
        dependant_does_not_wait_for_a_retried_prerequisite,
        prerequisites_are_retained_and_read_in_order,
    }
    manual_retry {
        retried_job_waits_again_for_unfinished_prerequisites,
        retried_job_is_cancelled_if_its_prerequisite_fails_again,
        missing_prerequisite_blocks_a_retry_unless_it_had_succeeded,
        retried_dependant_keeps_a_future_start_time,
        retry_cannot_form_a_cycle_through_serial_keys,
        many_cancelled_dependants_are_found_and_retried,
    }
    mailbox {
        early_signals_are_kept_in_order_and_repeats_are_delivered_once,
        a_signal_wakes_its_job_whether_it_arrives_before_or_after_the_snooze,
        wait_consumes_only_the_earliest_source_within_its_deadline,
        signals_are_refused_by_unknown_full_and_finished_jobs,
        the_last_child_wakes_its_parent_and_deleted_children_do_not_start_again,
        cancelling_a_parent_cancels_its_attached_descendants,
        compensations_run_in_reverse_after_the_children_have_stopped,
        compensations_wait_for_the_running_descendants_of_every_generation,
        dead_job_unwinds_only_if_it_has_compensations,
        bulk_actions_neither_time_out_a_wait_nor_revive_the_child_of_an_undone_job,
        a_cancelled_parent_that_dies_first_still_cancels_its_children,
        a_repeated_signal_does_not_reach_the_next_holder_of_a_unique_key,
        undelivered_signal_can_be_sent_again,
        signals_start_one_job_if_their_key_has_no_holder,
        a_job_past_its_expiry_gets_no_signal_by_its_key,
        the_next_outcome_of_a_retried_child_replaces_the_earlier_one,
        child_errors_are_truncated_and_exempt_from_the_size_limit,
    }
    resume {
        a_step_claims_its_children_unless_something_holds_them_back,
        a_quiet_wait_wakes_its_job_once_without_another_poll,
        incremental_reads_reconstruct_the_whole_flow,
        events_are_listed_in_their_order_by_the_wall_clock,
    }
    runs {
        continuing_keeps_keys_and_signals_and_drops_the_rest,
        continuing_remembers_only_the_newest_received_signals,
        a_cancelled_flow_stores_its_last_step_but_neither_polls_nor_continues,
        rewinding_restores_the_signals_of_discarded_and_forgotten_waits,
        step_inherits_the_signal_of_a_wait_it_deletes_until_the_run_ends,
        rewinding_discards_later_children_and_keeps_compensations,
        rewinding_cancels_the_descendants_of_deleted_children,
        rewinding_is_refused_until_a_discarded_child_is_compensated,
        a_refused_rewind_changes_nothing_and_an_accepted_one_voids_the_claim,
        run_now_ends_only_the_next_sleeps_and_resuming_ends_none,
        run_now_looks_past_abandoned_sleeps,
    }
    unwinding {
        descendants_below_finished_deleted_and_pruned_children_are_undone,
        unwinding_spares_detached_families_and_reused_rows,
        the_child_of_a_cancelled_job_without_compensations_can_be_retried,
        compensations_wait_for_those_of_descendants,
        compensations_of_any_key_finish_before_the_next_job_of_their_flow,
        cancelling_a_waiting_compensation_keeps_the_order_and_the_key,
        flows_whose_compensations_have_each_others_keys_do_not_deadlock,
        compensation_overtakes_only_blocked_jobs_of_another_key,
        the_child_of_a_compensation_can_use_the_held_key,
        retried_descendants_of_a_compensation_can_use_the_held_key,
        a_key_waits_for_a_child_that_unwinds_before_or_after_its_parent_ends,
        a_key_waits_for_a_child_that_dies_in_the_same_request,
        a_key_waits_for_the_compensations_of_children_but_not_after_success,
    }
    history {
        an_attempt_has_the_times_that_its_node_has_observed,
        a_sweep_lists_old_jobs_and_never_splits_a_millisecond,
        pruning_later_deletes_a_job_that_it_had_to_spare,
        concurrent_additions_to_the_history_each_count_once,
    }
    serial_chunks {
        serial_chunk_commit_is_atomic_and_idempotent,
        keyed_state_changes_only_if_its_version_matches,
        concurrent_serial_chunks_each_get_their_own_outcome,
        a_claim_sees_the_serial_jobs_that_were_inserted_just_before_it,
    }
    steps {
        only_the_running_owner_stores_a_step_and_only_once,
        claims_and_transfers_report_whether_a_job_has_steps,
        a_sleep_keeps_its_first_deadline_on_the_monotonic_clock,
        steps_survive_a_manual_retry_and_are_pruned_with_their_job,
    }
    search {
        a_search_finds_each_job_under_one_status,
        search_applies_each_query_condition,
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
        run_now_keeps_attempts_dependants_and_ordering,
        run_now_ends_a_sleep_but_respects_pauses_limits_and_expiry,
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
        batch_exceeding_its_key_limit_starts_by_priority_and_age,
        each_name_has_the_limit_of_its_most_specific_pattern,
        a_default_limit_never_replaces_one_set_at_run_time,
        permit_is_freed_whenever_a_node_loses_the_job,
        a_rate_admits_its_burst_and_then_one_job_per_token,
        a_changed_limit_applies_to_the_next_claim,
        a_lowered_rate_is_not_refilled,
        a_new_limit_revokes_the_claims_that_have_not_started,
        undone_start_refunds_its_token_minus_the_time_held,
        refunded_token_goes_to_a_waiting_job,
        a_tenant_at_its_limit_does_not_block_the_rest_of_a_limit_key,
        free_permit_goes_to_the_first_job_across_nodes,
        one_request_ends_a_serial_job_and_starts_the_next,
        jobs_that_wait_for_a_limit_keep_their_order_and_can_end,
        insert_takes_permits_and_tokens_only_while_half_stay_free,
        each_job_of_a_large_insert_counts_under_its_limits,
        a_paused_queue_does_not_block_the_rest_of_a_limit_key,
        tenants_share_a_limit_round_robin,
        tenant_limits_are_fully_used_with_many_limit_keys,
        many_queues_at_their_limits_delay_no_other_queue,
        a_queue_at_its_cap_does_not_block_the_rest_of_a_limit_key,
        reserved_jobs_blocked_by_a_limit_are_replaced_by_others,
    }
    queues {
        no_job_of_a_paused_queue_is_claimed_or_started,
        due_backlog_in_other_lanes_does_not_delay_a_job,
        a_queue_is_used_once_it_has_had_a_job,
        jobs_that_name_no_queue_are_in_the_default_one,
        unique_keys_filters_and_registrations_span_a_handlers_queues,
    }
    defaults {
        a_job_inherits_the_options_that_it_does_not_name,
        first_registration_applies_defaults_to_earlier_jobs,
        large_backlog_inherits_a_paused_queue_before_any_claim,
        the_newest_live_registration_sets_the_defaults,
    }
    census {
        a_census_counts_each_status_of_each_queue,
        census_counts_many_queues_separately,
        sleeping_jobs_do_not_hide_a_halted_flow,
        a_census_estimates_only_what_exceeds_its_budget,
        a_census_reads_the_newest_dead_jobs,
        a_scan_reads_no_more_jobs_than_it_is_asked_to,
        a_census_finds_unserved_jobs_and_reached_limits,
        a_limit_is_not_blamed_while_its_jobs_wait_for_slots,
        only_one_reader_can_claim_the_census,
    }
    retention {
        concurrent_declarations_all_count_until_their_nodes_have_left,
        pruning_spares_the_jobs_that_are_kept_forever,
        departed_node_is_deleted_once_unreferenced,
    }
    served {
        a_restricted_node_sees_only_its_queues,
        jobs_of_queues_that_no_node_serves_are_unserved,
        claim_skips_queues_at_their_cap,
    }
    reads {
        lookup_returns_the_outcome,
        requests_ignore_unknown_jobs,
        close_answers_earlier_requests_and_rejects_later_ones,
        jobs_are_listed_newest_first_in_pages,
        listing_applies_its_filter,
        summary_reports_state_and_times,
        job_record_includes_recent_attempt_errors,
        retried_dead_job_restarts_from_its_first_attempt,
        old_jobs_are_pruned_in_batches_by_completion_time,
    }
    crashes {
        unstart_refunds_the_attempt,
        crash_costs_every_started_job_an_attempt,
        claim_can_exclude_crash_suspects,
        a_claim_starts_no_job_that_waits_for_a_chunk,
        crash_marks_suspects_and_charges_only_a_job_running_alone,
        job_never_starts_more_than_max_attempts_times,
        at_most_once_job_is_dead_after_any_interruption,
        lease_expiry_does_not_count_as_a_crash,
        declared_lease_end_overrides_the_observed_one,
        given_up_attempt_is_not_counted,
    }
}
