//! Scenarios of several suites, on shared clusters. Only workloads are deleted between two of them, so one that leaves
//! something in the way of others comes last.

use crate::scenario::{scenarios, share};
use crate::{access, autoscaling, claims, commands, fields, images, rust, streams};

#[test]
fn images_service_accounts_and_pod_fields() {
    share(
        1,
        scenarios![
            images::what_is_no_image_is_refused,
            access::programs_in_pods_speak_with_the_api_as_who_they_are,
            commands::logins::a_login_needs_no_sudo_and_sudo_works_in_a_squashed_home,
            // It restricts the default namespace.
            fields::pod_fields_are_honoured_or_reported_and_pod_security_is_enforced,
        ],
    );
}

#[test]
fn clients_claims_and_the_autoscaler() {
    share(
        2,
        scenarios![
            rust::the_rust_client_lists_watches_informs_applies_and_streams,
            streams::people_attach_to_what_runs,
            claims::claims_are_bound_mounted_and_reclaimed,
            autoscaling::horizontal::load_through_a_service_scales_a_deployment_up_and_down,
        ],
    );
}

#[test]
fn commands_and_map() {
    share(
        2,
        scenarios![
            commands::verbs_and_manifests_work_as_in_kubectl,
            commands::map::map_runs_only_what_failed_or_changed,
        ],
    );
}

#[test]
fn map_keys_and_random_edits() {
    share(
        2,
        scenarios![
            commands::map::cases::results_are_what_their_keys_say,
            commands::map::model::random_edits_end_as_a_run_from_nothing,
        ],
    );
}

#[test]
fn map_environment_and_control() {
    share(2, scenarios![commands::map::cases::runs_have_an_environment_and_can_be_controlled]);
}

#[test]
fn map_failures_and_records() {
    share(2, scenarios![commands::map::overnight::runs_get_through_and_account_for_their_tasks]);
}

#[test]
fn map_in_workers() {
    share(
        1,
        scenarios![
            commands::map::workers::each_task_has_its_own_result,
            commands::map::workers::the_queue_retries_shares_and_writes_little
        ],
    );
}

#[test]
fn map_on_a_private_node() {
    share(
        1,
        scenarios![
            autoscaling::caps::pods_leave_a_quarter_to_the_owner,
            commands::map::local::a_private_node_runs_beside_the_clusters
        ],
    );
}
