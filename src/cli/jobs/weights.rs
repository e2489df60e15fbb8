//! Implements `meshwork weights`, which lists, sets and removes the stored weights of tenants.

use std::process::ExitCode;

use clap::{Args, Subcommand, value_parser};
use meshwork_protocol::fair::TenantWeight;
use meshwork_protocol::fair::bounds::TENANT_WEIGHT_MAX;
use meshwork_protocol::store::limits::weights::ListWeights;
use serde_json::json;

use crate::Tenant;
use crate::cli::jobs::args::StoreArgs;
use crate::cli::jobs::show;
use crate::cli::text::{align, new_table, push};
use crate::cli::{database, output};

#[derive(Args, Clone, Debug)]
#[command(
    about = "List or change the weights of tenants",
    long_about = "Lists the stored weights. While other tenants have work too, a tenant with weight \
                  3 gets three times the share of one with weight 1. A tenant without a stored \
                  weight has the one in each node's settings, which defaults to 1.",
    after_help = "Examples:\n  meshwork weights --db jobs.db\n  meshwork weights set acme 3",
    mut_arg("db", |arg| arg.global(true)),
    mut_arg("json", |arg| arg.global(true))
)]
pub(crate) struct WeightsArgs {
    #[command(subcommand)]
    change: Option<WeightCommand>,

    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum WeightCommand {
    #[command(
        about = "Set a tenant's weight",
        long_about = "Sets a tenant's weight. Each node applies it when it next renews its lease, \
                      which is within 5 s by default.",
        after_help = "Examples:\n  meshwork weights set acme 3"
    )]
    Set {
        /// The name of the tenant
        tenant: Tenant,

        /// The weight, 1 to 1000
        #[arg(value_parser = value_parser!(u32).range(1..=i64::from(TENANT_WEIGHT_MAX)))]
        weight: u32,
    },
    #[command(
        about = "Remove a tenant's weight",
        long_about = "Removes a tenant's stored weight, so that the nodes' settings apply again.\n\n\
                      The exit status is 1 if the tenant has no stored weight.",
        after_help = "Examples:\n  meshwork weights remove acme"
    )]
    Remove {
        /// The name of the tenant
        tenant: Tenant,
    },
}

/// Runs the command.
pub(crate) fn run(WeightsArgs { change, store }: &WeightsArgs) -> ExitCode {
    database::with_admin(store.db.as_ref(), async |admin| {
        let (tenant, weight, has_changed) = match change {
            None => {
                let weights = admin.weights(ListWeights::ALL).await?;
                let none = "no stored weights; add one with `meshwork weights set`";
                return show::list(&weights, store.json, none, || table(&weights));
            }
            Some(WeightCommand::Set { tenant, weight }) => {
                (tenant, Some(*weight), admin.set_weight(tenant, *weight).await?)
            }
            Some(WeightCommand::Remove { tenant }) => {
                if !admin.remove_weight(tenant).await? {
                    let remedy = "`meshwork weights` lists them";
                    return Err(format!("tenant {tenant} has no stored weight; {remedy}").into());
                }
                (tenant, None, true)
            }
        };
        let done = TenantWeight::outcome(tenant, weight);
        admin.mark(has_changed, &done).await;
        output::out(&if store.json {
            json!({ "tenant": tenant, "weight": weight, "changed": has_changed }).to_string()
        } else {
            done + if has_changed { "" } else { " (no change)" }
        });
        Ok(ExitCode::SUCCESS)
    })
}

fn table(weights: &[TenantWeight]) -> String {
    let mut table = new_table();
    table.set_header(["tenant", "weight"]);
    for TenantWeight { tenant, weight, .. } in weights {
        table.add_row([tenant.to_string(), weight.to_string()]);
    }
    align(&mut table, &[1]);
    let mut text = String::new();
    push(&mut text, &table);
    text
}
