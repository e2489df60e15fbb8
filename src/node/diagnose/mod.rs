//! The checks behind `meshwork doctor`, which find problems without starting a node.

mod machine;
mod peers;
#[cfg(feature = "postgres-no-provider")]
mod postgres;
mod store;

use crate::node::lifecycle::launch::AppParts;
use crate::node::lifecycle::system;
use crate::setup::config::Config;
use crate::setup::config::check::check;
use crate::setup::finding::{Finding, Severity};

/// Implements [`MeshBuilder::diagnose`](crate::MeshBuilder::diagnose).
#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "passes need Linux"))]
pub(super) async fn run(config: &Config, program: &AppParts) -> Vec<Finding> {
    if let Err(error) = system::on_system_arbiter().await {
        return vec![Severity::Error.of("settings", error)];
    }
    let mut config = config.clone();
    config.of_store.put_into(&mut config.store);
    let checked = check(&config);
    let mut found = match &checked {
        Ok(checked) => {
            vec![
                Severity::Ok
                    .of("settings", format!("the settings of node `{}` are valid", checked.id)),
                peers::keys(checked),
            ]
        }
        Err(error) => vec![Severity::Error.of("settings", error)],
    };
    found.extend([machine::clock(), machine::open_files(config.slots)]);
    found.extend(machine::status_socket());
    #[cfg(target_os = "linux")]
    found.extend(program.passes.iter().flat_map(|it| machine::passes(it.directory())));
    let known = store::examine(&config, &mut found).await;
    if let Ok(checked) = &checked {
        found.extend(peers::examine(&config, checked, known).await);
    }
    found
}
