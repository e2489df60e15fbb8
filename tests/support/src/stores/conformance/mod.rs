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
mod failures;
mod fixtures;
mod flow_fixtures;
mod history;
mod inserts;
mod job_output;
mod leases;
mod limit_costs;
mod mailbox;
mod manual_retry;
mod mesh_limits;
mod nodes;
mod pauses;
mod periodic;
mod prerequisites;
mod queues;
mod reads;
mod relay;
mod resume;
mod retention;
mod runs;
mod safe_defaults;
mod schedules;
mod search;
mod serial;
mod serial_chunks;
mod served;
mod steps;
mod stuck;
mod successors;
mod transfers;
mod unwinding;
mod update;
mod waits;
mod weights;

use futures_util::future::LocalBoxFuture;

use super::subject::Subject;

/// Runs a case in a new actix system. The case is boxed, so that the runtime is compiled only once.
pub fn block_on(case: LocalBoxFuture<'static, ()>) {
    actix::System::new().block_on(case);
}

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

                $($(#[test]
                fn $case() {
                    $crate::stores::conformance::block_on(Box::pin(async {
                        $crate::stores::conformance::$case($subject).await;
                    }));
                })*)*
            };
        }
    };
}

cases! {
    safe_defaults {
        claim_reports_the_time_since_the_first_failure_of_a_series,
        dead_job_keeps_its_children_and_dependants_from_retention,
        dead_compensation_stays_until_an_operator_deletes_it,
        unique_key_is_unwinding_until_its_last_compensation_has_finished,
        flow_whose_compensations_were_dropped_undoes_nothing,
        cancelled_debounced_job_cannot_be_retried_after_a_newer_one,
    }
    job_output {
        appending_output_is_idempotent_and_requires_the_claim_of_the_running_attempt,
        output_is_paged_trimmed_and_deleted_with_its_job,
        polling_job_revisions_detects_each_changed_job_among_many_idle_ones,
    }
    relay {
        parcel_is_delivered_once_or_returned_to_its_sender_if_not_collected_in_time,
        subscriber_is_listed_until_it_withdraws_or_stops_renewing,
    }
    inserts {
        an_insert_sent_again_writes_nothing,
        duplicate_job_in_an_insert_does_not_prevent_storing_the_other_jobs,
        only_one_unfinished_job_can_have_a_given_unique_key,
        unique_key_is_freed_when_its_job_finishes_with_any_outcome,
        a_job_past_its_expiry_holds_no_unique_key,
        job_that_is_already_expired_when_inserted_holds_no_unique_or_serial_key,
        expired_job_does_not_block_the_retry_of_a_job_with_the_same_unique_key,
        unique_keys_are_scoped_to_their_tenant,
        insert_claims_a_job_only_if_that_is_requested_and_the_job_is_due,
        inserting_a_job_needs_no_lease_but_claiming_it_does,
    }
    stuck {
        a_dead_compensation_is_reported_until_it_is_retried_or_deleted,
        census_finds_a_job_that_keeps_failing_among_many_delayed_jobs,
        serial_key_is_reported_as_blocked_only_if_its_first_job_will_not_run_soon,
        singleton_that_runs_on_no_node_is_reported_until_an_operator_dismisses_it,
    }
    actor_admin {
        actors_are_listed_if_they_have_a_state_or_a_message,
        reads_of_actors_and_their_messages_stop_at_the_maximum_result_size,
        actor_details_include_state_and_timers_and_the_next_message,
        replacing_or_deleting_actor_state_requires_its_current_version,
        deleting_an_actor_deletes_the_message_of_its_fired_timer,
        replacing_actor_state_rejects_a_bad_address_a_missing_format_or_oversized_json,
        unreadable_actor_is_reported_whether_its_message_is_waiting_or_running,
        census_reports_a_halted_or_failing_singleton_until_it_is_resumed,
    }
    actor_commits {
        direct_actor_calls_are_recorded_as_succeeded_jobs,
        turn_changes_the_actor_state_only_if_it_knows_the_current_version,
        direct_call_is_declined_if_its_queue_is_paused_or_has_a_limit,
        call_that_skipped_reading_the_store_cannot_overtake_a_message_or_timer,
        closing_a_turn_is_atomic_and_idempotent,
        refused_turn_does_not_affect_other_turns_in_the_same_request,
        closing_a_turn_reports_pending_messages_and_due_timers,
        committing_a_turn_wakes_dependent_jobs_parent_flows_and_signalled_flows,
        turn_that_signals_a_flow_is_refused_only_if_the_mailbox_was_already_full,
        only_recently_succeeded_actor_messages_are_exempt_from_pruning,
    }
    actor_messages {
        opening_or_closing_a_turn_requires_a_live_lease,
        turns_of_different_tenants_and_actor_keys_are_opened_independently,
        opening_a_turn_claims_the_first_message_once_regardless_of_its_affinity,
        opening_a_turn_does_not_claim_a_message_that_cannot_run,
        turn_claims_but_does_not_start_a_suspect_expiring_or_at_most_once_message,
        turn_stops_reading_messages_at_the_first_blocked_message,
        compensating_flow_blocks_the_calls_timers_and_messages_of_its_serial_key,
        crash_is_blamed_on_suspect_actor_messages_before_suspect_jobs,
    }
    actor_timers {
        timers_and_messages_are_ordered_by_due_time_and_then_insertion,
        claiming_or_inserting_a_timer_never_marks_it_as_running,
        timer_does_not_fire_again_if_its_previous_message_was_interrupted,
        claimed_timer_that_has_to_wait_is_rescheduled_without_losing_its_position,
        due_timer_overtakes_a_later_message_that_the_same_node_has_claimed,
        timer_cannot_overtake_a_message_that_has_already_started,
        firing_a_timer_whose_message_already_exists_just_deletes_the_timer,
        turn_can_delete_only_the_timers_of_its_own_actor,
        timers_can_be_cancelled_retried_run_early_and_deleted_by_an_operator,
        timer_fired_by_an_older_version_stays_listed_until_its_message_finishes,
        earliest_timer_fires_first_even_if_the_timer_listing_is_truncated,
    }
    affinity {
        idle_node_can_claim_a_reserved_job_only_after_the_reservation_expires,
        affinity_reorders_only_jobs_with_a_key_and_only_within_a_window,
        jobs_whose_reservation_has_expired_take_turns_with_the_jobs_of_other_tenants,
        tenant_without_a_claimable_job_does_not_make_a_node_take_reserved_jobs,
        actor_messages_are_reserved_for_the_same_time_as_other_jobs_with_a_routing_key,
        routing_assigns_jobs_to_key_owners_and_gives_overflow_to_the_caller,
        routing_skips_queues_that_are_paused_or_that_the_sender_does_not_serve,
    }
    claims {
        jobs_are_claimed_in_order_of_priority_and_then_affinity,
        claimed_job_has_every_field_that_it_was_inserted_with,
        claim_takes_no_more_jobs_than_requested,
        claimed_job_can_be_started_only_once_and_only_by_its_owner,
        insert_can_claim_and_start_a_job_in_one_write_if_its_options_allow,
        claim_starts_the_requested_number_of_jobs,
        finishing_a_job_requires_the_fencing_token_of_the_running_attempt,
        former_owner_cannot_change_a_job_that_another_node_has_taken_over,
        only_the_running_attempt_of_a_job_can_record_progress,
        claim_skips_tenants_and_handlers_at_a_limit,
        claim_serves_tenants_by_weight,
        every_lower_priority_gets_turns_under_a_flood,
        claim_ends_at_its_size_limit_and_the_next_continues_the_round,
        tenants_take_turns_in_a_claim_regardless_of_the_affinity_of_their_jobs,
        new_tenants_cannot_starve_a_tenant_whose_name_sorts_first,
        claim_reports_how_long_each_job_was_due,
        poll_reports_which_tenants_have_the_most_urgent_due_jobs,
        claim_takes_only_jobs_of_registered_handlers,
        unserved_jobs_are_counted_using_the_stored_handler_sets,
    }
    transfers {
        transfer_moves_an_unstarted_job_to_the_thief_with_a_new_fencing_token,
        transfer_requires_the_current_owner_and_token,
        transfer_to_a_thief_fails_after_the_victim_has_taken_the_job_back,
        victim_cannot_take_a_job_back_after_it_was_transferred_to_a_thief,
        a_thief_without_a_lease_gets_nothing,
        released_jobs_are_claimable_by_others_and_keep_their_age,
    }
    leases {
        lease_is_reaped_only_if_it_was_not_renewed,
        reaping_a_lease_requeues_its_jobs_and_rejects_further_writes_from_its_node,
        job_becomes_dead_after_its_node_has_crashed_three_times_while_running_it,
        crashes_never_cost_a_claimed_but_unstarted_job_an_attempt,
        each_registration_has_a_greater_generation,
        registering_a_node_again_reaps_the_lease_of_its_previous_generation,
        a_generation_that_cannot_be_stored_is_refused,
        leases_are_listed_until_they_end,
        giving_up_a_lease_requeues_its_jobs_without_costing_them_an_attempt,
        node_can_list_and_recover_claims_that_it_has_lost_track_of,
        second_concurrent_registration_is_rejected,
    }
    nodes {
        a_node_is_listed_with_its_latest_report,
        node_report_is_no_longer_listed_once_the_lease_of_its_node_ends,
        node_whose_lease_ends_without_a_shutdown_is_listed_as_crashed,
        a_silent_node_becomes_unreachable_and_its_rates_decay,
        drain_request_applies_only_to_the_current_generation_of_a_node,
    }
    schedules {
        scheduled_jobs_become_due,
        wall_clock_jumps_affect_neither_delays_nor_queue_order,
        job_scheduled_for_a_fixed_time_follows_the_wall_clock,
        failed_job_is_retried_once_its_backoff_has_elapsed,
        reassigning_a_retry_to_another_node_requires_the_current_fencing_token,
    }
    periodic {
        schedule_is_written_only_if_it_still_has_the_expected_version,
        schedule_write_changes_nothing_if_the_unique_key_of_its_job_is_taken,
        only_an_edit_changes_the_edition_of_schedules,
        schedules_are_selected_by_each_of_their_indexes,
        only_one_of_several_concurrent_writes_to_a_schedule_inserts_its_jobs,
        tick_is_stored_although_its_cost_exceeds_the_burst,
    }
    cancellation {
        unstarted_jobs_are_cancelled_immediately,
        every_lease_renewal_reports_the_running_jobs_that_were_cancelled,
        cancelled_running_job_is_never_requeued,
        job_not_started_in_time_expires_and_never_runs,
        expiry_deadline_applies_only_to_jobs_that_never_ran,
        job_that_has_run_is_retried_past_its_expiry,
    }
    serial {
        jobs_of_a_serial_key_are_claimed_one_after_another_in_their_order,
        insert_starts_a_job_only_if_it_is_first_in_its_serial_key,
        refused_claim_does_not_queue_the_job_that_its_finish_frees,
        next_job_of_a_serial_key_can_run_after_any_outcome_of_the_previous_job,
        retried_job_respects_its_unique_and_serial_keys,
    }
    debounce {
        debounced_job_replaces_the_waiting_job_and_restarts_the_quiet_period,
        a_debounce_key_is_scoped_to_its_tenant_and_handler,
        debounced_jobs_arriving_during_a_run_cause_one_more_run,
        claimed_debounced_job_can_be_replaced_only_until_its_maximum_delay_has_passed,
        newer_debounced_job_replaces_one_that_awaits_a_retry_or_is_snoozed,
        debounced_job_whose_node_crashed_is_rerun_before_the_newer_job,
        cancelling_a_debounced_job_cancels_those_that_it_replaced,
        retried_debounced_job_does_not_override_newer_arguments,
        dead_debounced_job_cannot_be_rerun_once_a_newer_job_has_replaced_it,
        long_debounced_burst_is_cancelled_and_retried_as_a_whole,
        cancelling_one_replaced_job_does_not_affect_the_rest_of_a_long_burst,
        retry_of_a_debounced_job_covers_the_jobs_it_replaced_and_their_dependants,
        retrying_a_replaced_job_gives_it_the_result_of_its_replacement,
        a_large_debounced_result_reaches_every_replaced_job,
        a_debounced_job_that_waits_for_a_limit_is_replaced,
        debounced_job_does_not_inherit_the_stored_steps_of_the_job_it_replaces,
    }
    prerequisites {
        dependants_are_not_delayed_if_the_clock_is_ahead_when_their_prerequisite_ends,
        job_is_due_once_all_prerequisites_have_finished,
        every_outcome_of_a_job_unblocks_its_dependants,
        all_dependants_are_unblocked_even_if_that_takes_several_transactions,
        failed_prerequisite_cancels_dependants_transitively,
        insert_immediately_resolves_prerequisites_that_are_finished_or_unknown,
        dependant_waits_for_a_prerequisite_that_is_reinserted_as_a_duplicate,
        dependant_does_not_wait_again_for_a_finished_prerequisite_that_is_retried,
        prerequisites_stay_readable_in_order_until_their_dependant_has_finished,
    }
    manual_retry {
        retried_job_waits_again_for_unfinished_prerequisites,
        retried_job_is_cancelled_if_its_prerequisite_fails_again,
        missing_prerequisite_blocks_a_retry_unless_it_had_succeeded,
        retried_dependant_keeps_a_future_start_time,
        manual_retry_cannot_create_a_wait_cycle_between_prerequisites_and_serial_keys,
        many_cancelled_dependants_are_found_and_retried,
    }
    mailbox {
        signals_sent_before_the_flow_waits_are_delivered_in_order_without_duplicates,
        signal_wakes_its_flow_whether_it_arrives_before_or_after_the_flow_suspends,
        signal_with_a_claim_starts_its_flow_only_if_that_is_next,
        wait_for_several_signals_consumes_only_the_earliest_one,
        signal_is_refused_if_the_job_is_unknown_or_finished_or_its_mailbox_is_full,
        parent_wakes_after_its_last_child_finishes,
        cancelling_a_parent_cancels_its_attached_descendants,
        compensations_run_in_reverse_after_the_children_have_stopped,
        compensations_wait_for_running_descendants_at_any_depth,
        dead_flow_cancels_its_children_only_if_it_has_compensations,
        bulk_actions_respect_the_waits_and_compensations_of_a_flow,
        cancelled_parent_cancels_its_children_even_if_its_attempt_then_fails,
        a_repeated_signal_does_not_reach_the_next_holder_of_a_unique_key,
        undelivered_signal_can_be_sent_again,
        concurrent_signals_start_exactly_one_job_if_no_job_has_their_unique_key,
        signal_addressed_by_unique_key_does_not_reach_an_expired_job,
        the_next_outcome_of_a_retried_child_replaces_the_earlier_one,
        child_errors_are_truncated_and_exempt_from_the_size_limit,
    }
    resume {
        saving_a_step_also_claims_its_child_jobs_unless_they_have_to_wait,
        signal_of_a_withdrawn_wait_goes_to_a_wait_from_an_earlier_attempt,
        running_a_failed_flow_now_ends_its_backoffs_but_not_its_sleeps,
        wait_from_an_earlier_attempt_still_wakes_the_flow_once,
        incremental_reads_reconstruct_the_whole_flow,
        flow_events_are_listed_in_order_with_wall_clock_times,
    }
    runs {
        signal_wakes_a_failed_flow_unless_it_is_halted,
        notes_on_a_cancelled_flow_leave_its_retried_child_alone,
        continuing_a_flow_keeps_its_serial_key_and_signals_but_discards_its_steps,
        continued_flow_deduplicates_only_recent_signals,
        continuing_a_flow_restores_the_signals_that_its_handler_has_not_seen,
        cancelled_flow_can_store_a_last_step_but_cannot_receive_signals_or_continue,
        rewinding_a_flow_restores_the_signals_that_its_discarded_waits_had_consumed,
        rewind_restores_the_signal_of_a_deleted_wait_unless_the_flow_has_continued,
        rewinding_discards_later_children_and_keeps_compensations,
        rewinding_cancels_the_descendants_of_deleted_children,
        rewinding_is_refused_until_a_discarded_child_is_compensated,
        rewind_changes_the_flow_only_if_all_preconditions_hold,
        running_a_flow_early_ends_only_its_earliest_sleeps,
        running_a_flow_early_ends_its_current_sleep_despite_an_earlier_abandoned_sleep,
    }
    successors {
        unread_signals_pass_along_a_chain_of_successors_in_order,
        flow_has_no_successor_unless_it_receives_a_signal_and_succeeds,
        successor_waits_for_its_serial_key_and_gets_a_new_id,
    }
    unwinding {
        unwinding_reaches_the_descendants_of_finished_deleted_and_pruned_children,
        unwinding_skips_detached_children_and_unrelated_jobs,
        child_can_be_retried_if_its_cancelled_parent_had_no_compensations,
        compensations_of_a_flow_run_after_the_compensations_of_its_descendants,
        all_compensations_of_a_flow_finish_before_the_next_job_of_its_serial_key,
        remaining_compensations_run_in_order_after_one_is_cancelled,
        two_flows_do_not_deadlock_if_each_compensates_under_the_serial_key_of_the_other,
        compensation_overtakes_only_blocked_jobs_of_another_serial_key,
        compensation_blocks_its_serial_key_only_after_earlier_compensations_finish,
        compensation_message_does_not_block_its_actor_while_a_child_still_runs,
        compensation_that_ends_while_blocked_is_retried_under_its_serial_key,
        child_of_a_compensation_can_run_under_the_serial_key_that_its_flow_holds,
        retried_descendant_of_a_compensation_can_run_under_the_held_serial_key,
        flow_holds_its_serial_key_until_a_failed_child_is_compensated,
        serial_key_stays_held_if_a_flow_and_its_child_fail_together,
        unsuccessful_flow_holds_its_serial_key_until_its_children_are_compensated,
    }
    history {
        attempt_record_has_the_start_time_and_duration_that_its_node_measured,
        pruning_page_does_not_split_jobs_with_the_same_finish_time,
        prerequisite_is_pruned_once_no_dependant_needs_it,
        concurrent_additions_to_the_history_each_count_once,
    }
    serial_chunks {
        serial_chunk_commit_is_atomic_and_idempotent,
        state_of_a_serial_key_changes_only_if_the_writer_knows_its_current_version,
        concurrent_commits_of_serial_chunks_succeed_or_fail_independently,
        claim_finds_jobs_with_serial_keys_that_were_inserted_just_before_it,
    }
    steps {
        saving_a_step_is_idempotent_and_requires_the_claim_of_the_running_attempt,
        claims_and_transfers_report_whether_a_job_has_steps,
        sleep_keeps_its_original_deadline_if_it_is_saved_again_or_the_wall_clock_jumps,
        steps_survive_a_manual_retry_and_are_pruned_with_their_job,
    }
    search {
        search_lists_each_job_under_exactly_one_status,
        search_applies_each_query_condition,
        search_finds_jobs_by_the_time_range_in_which_an_event_occurred,
        a_search_finds_flows_by_version,
        halted_flows_are_found_and_resumed,
        text_of_an_error_does_not_decide_why_a_job_waits,
        search_text_is_literal_and_ignores_case,
        paging_through_a_search_returns_every_match_exactly_once,
        job_that_moves_during_a_search_is_listed_once,
        search_scans_only_the_requested_status_within_its_row_and_byte_limits,
        job_options_list_remaining_prerequisites_in_their_original_order,
        dead_jobs_are_grouped_by_handler_and_by_error_text_with_ids_masked,
    }
    bulk {
        running_a_job_early_preserves_its_attempt_count_dependants_and_serial_order,
        running_a_job_early_ends_its_sleep_but_respects_paused_queues_limits_and_expiry,
        running_flows_early_in_bulk_ends_only_one_sleep_of_each_flow,
        deletion_skips_running_jobs_and_jobs_whose_outcome_is_still_needed,
        deleting_a_job_frees_its_serial_unique_and_debounce_keys,
        bulk_action_changes_each_job_only_once_even_if_the_job_fails_again_meanwhile,
        bulk_action_skips_jobs_that_were_enqueued_after_its_matches_were_counted,
        pruning_can_be_stopped_between_batches_without_losing_count_of_removed_jobs,
        bulk_actions_find_jobs_that_were_stored_while_the_clock_was_wrong,
        pruning_continues_after_the_clock_is_corrected,
        bulk_action_skips_jobs_that_finished_after_its_matches_were_counted,
        deleting_an_error_group_deletes_exactly_the_jobs_in_that_group,
    }
    update {
        updated_priority_decides_the_order_of_claims_and_keeps_the_age_of_jobs,
        update_revokes_an_unstarted_claim_only_if_it_changes_the_job,
        moved_job_obeys_the_pause_of_its_new_queue_and_keeps_its_unique_key,
        moved_job_no_longer_inherits_the_queue_of_its_handler,
        new_start_time_keeps_attempts_serial_order_and_prerequisites,
        updated_parked_jobs_start_one_by_one_under_their_limit,
        refused_update_changes_nothing_and_names_its_reason,
        update_by_filter_counts_each_job_once_although_it_moves_in_the_indexes,
    }
    waits {
        store_lists_every_reason_why_a_job_is_waiting,
        a_snoozed_job_is_scheduled_and_has_no_error,
    }
    weights {
        renewal_reports_each_change_of_a_weight,
        weights_are_listed_in_pages_by_name,
        stored_weight_overrides_the_settings_in_a_claim,
    }
    limit_costs {
        start_takes_its_cost_from_the_rate_of_each_key,
        unstarted_claim_reserves_its_cost_until_it_is_released,
        job_holds_one_permit_of_each_key_or_none,
        cheap_jobs_do_not_starve_a_costly_one,
        older_backlog_in_another_lane_does_not_starve_a_costly_job,
        job_with_three_keys_starts_beside_older_backlogs_in_another_lane,
        costly_jobs_of_several_tenants_with_the_same_keys_all_start,
        tokens_saved_for_a_cancelled_job_go_to_the_next_jobs,
        saving_ends_within_two_seconds_once_its_job_cannot_start,
        urgent_job_gets_saved_tokens_within_a_second,
        customer_at_its_own_limit_does_not_hold_up_a_shared_key,
        job_starts_although_other_jobs_keep_both_of_its_keys_full,
        key_keeps_one_permit_for_a_job_at_a_wider_key_while_that_job_can_start,
        turn_of_a_tenant_with_an_older_backlog_leaves_no_permit_idle,
        backlog_between_two_rates_costs_little_work_per_start,
        backlog_between_a_concurrency_and_a_rate_costs_little_work_per_start,
        key_passes_one_turn_per_second_to_a_key_that_is_not_narrower,
        cost_above_a_lowered_burst_starts_on_a_full_bucket_and_is_repaid,
        pausing_any_key_of_a_job_holds_it,
        insert_leaves_a_job_with_costs_to_a_claim,
        costs_are_checked_against_the_current_rule_of_each_key,
    }
    pauses {
        pause_holds_back_only_its_own_jobs_and_ends_on_time,
        pause_revokes_unstarted_claims_and_lets_running_jobs_finish,
        later_pause_extends_but_never_shortens_an_earlier_one,
        pause_leaves_the_rule_of_its_pattern_and_the_spent_tokens_as_they_are,
        job_waits_for_the_pauses_of_both_its_key_and_its_tenant,
        backlog_of_a_paused_tenant_does_not_block_a_shared_limit_key,
        urgent_job_of_a_paused_tenant_does_not_block_a_shared_limit_key,
    }
    mesh_limits {
        concurrency_limit_applies_across_all_nodes_without_delaying_unrelated_jobs,
        permits_go_to_inserted_jobs_by_priority_then_age,
        flood_at_a_limit_key_starves_no_lower_priority_and_no_tenant,
        limit_key_gets_the_limit_of_the_most_specific_pattern_that_matches_it,
        a_default_limit_never_replaces_one_set_at_run_time,
        permit_is_freed_whenever_its_job_is_no_longer_claimed_or_running,
        rate_limit_admits_an_initial_burst_and_then_jobs_at_the_configured_rate,
        a_changed_limit_applies_to_the_next_claim,
        lowering_a_rate_limit_does_not_refill_its_token_bucket,
        setting_a_new_limit_revokes_the_claims_of_matching_jobs_that_have_not_started,
        undoing_a_start_refunds_at_most_one_rate_limit_token,
        rate_limit_counts_the_start_and_retries_of_a_flow_but_not_its_wakes,
        flow_resumes_past_the_backlog_of_an_empty_token_bucket,
        flow_that_resumes_under_a_rate_still_needs_a_permit,
        held_flows_of_two_tenants_take_turns_at_one_permit,
        held_flows_share_claims_by_priority_and_take_turns_by_tenant,
        refunded_rate_limit_token_goes_to_a_waiting_job,
        tenant_at_its_limit_does_not_block_other_tenants_that_use_the_same_limit_key,
        free_permit_goes_to_the_next_job_in_line_even_if_only_another_node_can_run_it,
        one_request_can_finish_a_job_and_start_the_next_job_of_its_serial_key,
        jobs_waiting_for_a_limit_stay_in_order_and_can_expire_or_be_cancelled,
        insert_claims_a_limited_job_only_if_half_of_the_limit_remains_free,
        insert_claims_no_job_if_the_batch_exceeds_half_of_a_limit,
        jobs_in_a_paused_queue_do_not_block_other_jobs_with_the_same_limit_key,
        tenants_share_a_limit_round_robin,
        tenants_take_turns_at_a_limit_key,
        tenants_share_every_kind_of_limit_by_weight,
        turns_at_one_limit_do_not_move_those_at_another,
        small_claims_serve_every_tenant_beside_any_kind_of_limit,
        lowest_priority_is_served_although_its_oldest_job_is_at_a_limit,
        handler_limit_inside_a_limited_queue_starves_no_other_tenant,
        new_tenants_do_not_prolong_the_round_at_a_limited_queue,
        limited_queue_does_not_take_every_turn_of_the_lowest_priority,
        tenants_take_turns_at_a_limited_queue_among_many_queues,
        tenants_in_different_queues_share_a_limit_key,
        urgent_jobs_do_not_restart_the_round_at_a_limit_key,
        other_claims_of_a_node_do_not_restart_a_round,
        turn_of_a_skipped_tenant_at_a_limit_key_goes_to_the_next,
        every_tenant_gets_its_permit_even_if_many_limit_keys_also_apply,
        many_queues_at_their_limits_delay_no_other_queue,
        queue_at_its_cap_does_not_block_other_queues_that_use_the_same_limit_key,
        claim_of_reserved_jobs_skips_jobs_blocked_by_a_limit,
    }
    queues {
        no_job_of_a_paused_queue_is_claimed_or_started,
        due_backlog_in_other_lanes_does_not_delay_a_job,
        queue_is_reported_as_used_once_it_has_had_a_job,
        jobs_that_name_no_queue_are_in_the_default_one,
        handler_operations_cover_jobs_in_every_queue,
    }
    defaults {
        job_inherits_unset_options_from_its_handler,
        first_registration_of_a_handler_applies_its_defaults_to_jobs_enqueued_earlier,
        large_backlog_stays_unclaimed_after_inheriting_a_paused_queue,
        handler_defaults_come_from_the_live_node_that_registered_last,
    }
    failures {
        each_death_of_a_job_is_reported_once,
        crash_and_expiry_are_reported_but_not_success_or_cancellation,
        deaths_are_reported_while_any_live_node_has_the_failure_handler,
    }
    census {
        a_census_counts_each_status_of_each_queue,
        census_counts_many_queues_separately,
        census_finds_a_halted_flow_among_many_delayed_jobs,
        census_estimates_a_count_only_if_it_exceeds_the_read_budget,
        census_with_a_small_budget_reads_the_newest_dead_jobs_first,
        a_scan_reads_no_more_jobs_than_it_is_asked_to,
        a_census_finds_unserved_jobs_and_reached_limits,
        census_counts_the_tokens_and_permits_of_jobs_with_costs,
        census_does_not_report_a_limit_if_its_jobs_only_wait_for_free_slots,
        only_one_node_at_a_time_can_claim_the_right_to_take_the_census,
    }
    retention {
        retention_settings_of_a_departed_node_expire_after_a_grace_period,
        manual_pruning_skips_jobs_that_a_retention_rule_keeps_forever,
        record_of_a_departed_node_is_deleted_once_no_job_refers_to_it,
    }
    served {
        a_restricted_node_sees_only_its_queues,
        jobs_of_queues_that_no_node_serves_are_unserved,
        claim_skips_queues_at_their_cap,
    }
    reads {
        lookup_returns_the_outcome,
        requests_ignore_unknown_jobs,
        closing_the_store_answers_earlier_requests_and_rejects_later_ones,
        jobs_are_listed_newest_first_in_pages,
        a_tenants_jobs_of_each_status_are_listed_newest_first,
        listing_applies_its_filter,
        job_summary_reports_the_state_and_timestamps_of_the_job,
        job_record_includes_recent_attempt_errors,
        retried_dead_job_restarts_from_its_first_attempt,
        old_jobs_are_pruned_in_batches_by_completion_time,
    }
    crashes {
        undoing_the_start_of_a_job_gives_its_attempt_back,
        crash_costs_every_started_job_an_attempt,
        jobs_of_one_request_start_in_the_listed_order,
        claim_can_exclude_crash_suspects,
        claim_does_not_start_a_job_that_has_to_wait_for_a_batch_to_fill,
        crash_counts_against_a_job_only_if_the_job_ran_alone,
        job_never_starts_more_than_max_attempts_times,
        at_most_once_job_is_dead_after_any_interruption,
        lease_expiry_is_not_a_crash_if_its_process_registers_again,
        repeated_lease_expiries_make_a_job_a_crash_suspect_and_then_kill_it,
        store_prefers_the_declared_reason_for_the_end_of_a_lease,
        attempt_aborted_through_no_fault_of_the_job_is_not_counted,
    }
}
