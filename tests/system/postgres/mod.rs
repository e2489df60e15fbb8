//! The PostgreSQL store, on servers that the tests start themselves.

mod cli;
mod client;
mod connections;
mod copies;
mod costs;
mod current_schema;
mod debounce;
mod defaults;
mod doctor;
mod entry_points;
mod failover;
mod fixtures;
mod floods;
mod flows;
mod full_server;
mod generated;
mod guest;
mod history;
mod idle;
mod json;
mod late_start;
mod limits;
mod live;
mod live_upgrade;
mod lost_replies;
mod meshes;
mod overlaps;
mod overview;
mod periodic;
mod plans;
mod receipts;
mod registration;
mod relay;
mod released;
mod restores;
mod schema;
mod snapshots;
mod split;
mod steps;
mod store;
mod transactions;
mod turns;
mod upgrade;

mod conformance {
    use meshwork_test_support::stores::model;

    meshwork_test_support::conformance_tests!(Subject::postgres().await);

    #[test]
    fn responses_match_the_model() {
        model::check(Subject::postgres_with);
    }

    #[test]
    fn actor_turns_match_the_model() {
        model::check_actors(Subject::postgres_with);
    }

    #[test]
    fn every_write_has_the_same_effect_as_in_the_model() {
        model::check_writes(Subject::postgres_with);
    }

    #[test]
    fn responses_match_the_model_under_limits() {
        model::check_with_limits(Subject::postgres_with, model::Parking::Own);
    }
}
