//! One mesh per database, with tenants assigned to meshes.

use meshwork::Client;
use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork_test_support::stores::SERVER;

#[derive(serde::Serialize, serde::Deserialize)]
struct Where;

impl Job for Where {
    const NAME: &'static str = "where";
    type Output = String;
}

#[test_macros::actix]
async fn each_tenant_is_served_only_by_its_mesh() {
    let (names, mut meshes) = (["east", "west"], Vec::<(Mesh, Client)>::new());
    for name in names {
        SERVER.create(name, None);
        let store = || Store::postgres(&SERVER.url(name)).unwrap();
        let node = || Mesh::builder(name).mesh_name(name).store(store()).status_socket(None);
        // A seed from the other mesh is rejected instead of merging the two meshes.
        if let Some((other, _)) = meshes.first() {
            let error = node().seed(other.gossip_addr().to_string()).start().await.unwrap_err();
            assert!(error.to_string().contains("the peer's mesh has another name"), "{error}");
        }
        let node = node().job(async |Where, cx: JobContext| Ok(cx.node().to_string()));
        meshes.push((node.start().await.unwrap(), Client::connect(store()).await.unwrap()));
    }
    // The last entry moves the tenant `acme` to the other mesh.
    for (tenant, mesh) in [("acme", 0), ("globex", 1), ("initech", 0), ("acme", 1)] {
        assert_eq!(
            meshes[mesh].1.call(Enqueue::new(&Where).tenant(tenant)).await.unwrap(),
            names[mesh]
        );
    }
    for (node, client) in meshes {
        assert_eq!(
            (
                node.members().present().count(),
                client.counts().await.unwrap().of(JobState::Succeeded)
            ),
            (1, 2)
        );
    }
}
