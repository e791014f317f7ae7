//! Declares a test for each demo, so that demos run in parallel and fail separately.

/// Calls the macro `$tests` with the names of all demos, with `_` in place of `-`.
#[macro_export]
macro_rules! with_all_demos {
    ($tests:ident) => {
        $tests! {
            a_backup_outlives_its_store
            a_bucket_goes_back_in_time
            a_partition_causes_no_split_brain
            a_feed_never_skips
            a_fork_copies_nothing
            a_group_elects_and_forgets_nothing
            a_lost_coordinator_is_taken_in_anew
            a_mirror_continues_at_its_cursor
            a_new_node_takes_its_share
            a_node_is_drained
            a_request_chooses_w_and_r
            an_audit_finds_a_deleted_file
            any_k_shards_answer_a_read
            any_m_shards_may_be_lost
            any_rack_may_be_lost
            ask_before_a_server_stops
            backups_are_taken_by_themselves
            content_says_where_stripes_end
            content_says_where_to_cut
            coordinators_flap
            coordinators_know_where_everything_is
            damage_is_repaired
            each_body_has_its_own_key
            events_wait_for_their_receiver
            followers_answer_at_once
            heartbeats_notice_a_silent_node
            lost_data_is_named
            lost_shards_are_computed
            memory_does_not_grow_with_object_size
            metadata_come_back_from_a_backup
            nodes_and_coordinators_fail
            nodes_come_and_go_by_command
            nodes_fail_in_turn
            objects_are_cut_into_chunks
            only_surplus_is_deleted
            only_what_shrinks_is_compressed
            placement_follows_the_registry
            repair_keeps_its_limits
            repair_needs_no_operator
            replicas_follow_the_layout
            replication_survives_a_dead_node
            signed_urls_expire
            stripes_move_one_shard
            the_disks_are_enough
            two_sites_converge
            url_keys_rotate
            without_a_majority_nothing_is_promised
        }
    };
}

#[cfg(test)]
mod tests {
    macro_rules! names {
        ($($name:ident)*) => {
            const NAMES: &[&str] = &[$(stringify!($name)),*];
        };
    }

    with_all_demos!(names);

    #[test]
    fn each_demo_has_tests() {
        for script in demos::all().unwrap() {
            let name = script.header.name.replace('-', "_");
            assert!(NAMES.contains(&name.as_str()), "add {name} to the list");
        }
    }
}
