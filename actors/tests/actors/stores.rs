//! Runs the suites that every store must pass on the memory store and on SQLite.

mod memory {
    meshwork_test_support::conformance_tests!(Subject::memory());
}

mod sqlite {
    use meshwork_test_support::stores::model;

    meshwork_test_support::conformance_tests!(Subject::sqlite());

    #[test]
    fn answers_as_the_model() {
        model::check(async |rule| Subject::sqlite_with(rule));
    }

    #[test]
    fn hosts_actors_as_the_model_does() {
        model::check_actors(async |rule| Subject::sqlite_with(rule));
    }

    #[test]
    fn answers_like_the_memory_store_under_limits() {
        model::check_with_limits(
            async |rule| Subject::sqlite_with(rule),
            model::Parking::AsTheModel,
        );
    }
}

mod sqlite_shared {
    meshwork_test_support::conformance_tests!(Subject::sqlite_shared());
}
