//! Pass directories and clients for tests.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use meshwork_actors::passes::client::pass::Completion;
use meshwork_actors::passes::client::{ClientOptions, PassClient};
use meshwork_actors::passes::directory::host::PassHost;
use meshwork_protocol::passes::layout::Geometry;

use crate::wait::LIMIT;

/// Opens a pass directory sized for four clients.
pub fn open(directory: &Path) -> Arc<PassHost> {
    open_for(directory, 4)
}

/// Opens a pass directory sized for `clients` clients with 64 pass slots each.
pub fn open_for(directory: &Path, clients: u32) -> Arc<PassHost> {
    let geometry = Geometry { clients, slots_per_client: 64, ..Geometry::default() };
    PassHost::open(directory, Some(geometry)).expect("a directory of our own")
}

/// Joins the pass directory of `host` as a client called `name`.
pub fn join(host: &Arc<PassHost>, name: &str) -> PassClient {
    let options = ClientOptions { name: name.into(), ..ClientOptions::default() };
    PassClient::join(host, options).expect("there is a row")
}

/// Waits for a client's next `count` completions, and returns them in order of arrival.
#[track_caller]
pub fn collect(client: &PassClient, count: usize) -> Vec<Completion<'static>> {
    let begun = Instant::now();
    let mut ends = Vec::new();
    while ends.len() < count {
        if client.poll(|end| ends.push(end.into_owned())) == 0 {
            assert!(begun.elapsed() < LIMIT, "{} of {count} have come: {ends:?}", ends.len());
            std::thread::yield_now();
        }
    }
    assert_eq!(ends.len(), count, "{ends:?}");
    ends
}
