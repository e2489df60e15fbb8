//! Runs generated declared flows. `MESHWORK_FLOWS=FIRST..END` chooses the seeds.

use meshwork::Store;
use meshwork::testing::TestMesh;
use meshwork_test_support::folder_in_memory;
use meshwork_test_support::generated::declared::harness::{
    check_in_a_test_mesh, check_with_restarts,
};
use meshwork_test_support::generated::harness::seeds;

#[test_macros::actix]
async fn generated_flows_keep_the_rules() {
    check_in_a_test_mesh(seeds(30), |test| test).await;
}

#[test_macros::actix]
async fn generated_flows_keep_the_rules_when_replayed_after_every_step() {
    check_in_a_test_mesh(seeds(30), TestMesh::replay_every_step).await;
}

#[test_macros::actix]
async fn generated_flows_keep_the_rules_across_drains_and_crashes() {
    for drains in [true, false] {
        let folder = folder_in_memory();
        check_with_restarts(seeds(40), drains, Store::sqlite(folder.path().join("db"))).await;
    }
}
