//! Runs the suites that every store must pass on the memory store and on SQLite.

mod memory {
    meshwork_test_support::conformance_tests!(Subject::memory());
}

mod sqlite {
    use meshwork_test_support::stores::model;

    meshwork_test_support::conformance_tests!(Subject::sqlite());

    #[test]
    fn store_gives_the_same_replies_as_the_model() {
        model::check(async |rule| Subject::sqlite_with(rule));
    }

    #[test]
    fn store_gives_the_same_replies_as_the_model_for_durable_actors() {
        model::check_actors(async |rule| Subject::sqlite_with(rule));
    }

    #[test]
    fn every_write_has_the_same_effect_as_in_the_model() {
        model::check_writes(async |rule| Subject::sqlite_with(rule));
    }

    #[test]
    fn store_gives_the_same_replies_as_the_model_under_limits() {
        model::check_with_limits(
            async |rule| Subject::sqlite_with(rule),
            model::Parking::AsTheModel,
        );
    }
}

mod sqlite_shared {
    meshwork_test_support::conformance_tests!(Subject::sqlite_shared());
}
