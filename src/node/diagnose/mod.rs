//! First aid: what would stand in the way of a node, found without starting it.

pub(crate) mod finding;
mod machine;
mod peers;
mod store;

use self::finding::{Finding, Severity};
use crate::node::builder::MeshBuilder;
use crate::node::lifecycle::system;

impl MeshBuilder {
    /// Looks at all that this node would use, as `meshwork doctor` does: settings, keys, clock, the limit of open files,
    /// the store and its filesystem, ports, passes; and it greets the seeds, and the nodes that the store knows.
    ///
    /// It makes no database, upgrades none, joins no mesh and runs no job, so it may be called beside the node. Ports
    /// are bound for a moment. It needs a `System`, as [`start`](Self::start) does.
    pub async fn diagnose(&self) -> Vec<Finding> {
        if let Err(error) = system::on_system_arbiter().await {
            return vec![Severity::Error.of("settings", error)];
        }
        let mut config = self.config.clone();
        config.of_store.put_into(&mut config.store);
        let checked = config.check();
        let mut found = match &checked {
            Ok(checked) => {
                vec![
                    Severity::Ok
                        .of("settings", format!("usable, for a node called `{}`", checked.id)),
                    peers::keys(checked),
                ]
            }
            Err(error) => vec![Severity::Error.of("settings", error)],
        };
        found.extend([machine::clock(), machine::open_files(config.slots)]);
        found.extend(machine::status_socket());
        #[cfg(target_os = "linux")]
        found.extend(self.passes.iter().flat_map(|it| machine::passes(it.directory())));
        let known = store::examine(&config, &mut found).await;
        if let Ok(checked) = &checked {
            found.extend(peers::examine(&config, checked, known).await);
        }
        found
    }
}
