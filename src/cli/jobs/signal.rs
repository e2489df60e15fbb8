//! Implements `meshwork signal`.

use std::process::ExitCode;

use clap::Args;
use meshwork::{HandlerName, SendSignal, SignalError, Tenant};
use meshwork_protocol::store::mailbox::Receiver;
use meshwork_protocol::store::mesh_limits::excerpt;
use serde_json::json;
use serde_json::value::RawValue;

use crate::cli::jobs::args::StoreArgs;
use crate::cli::{database, output};

#[derive(Args, Clone, Debug)]
#[command(
    about = "Send a signal to a job",
    long_about = "Sends a signal to an unfinished job, which receives it when it waits for that name. \
                  Fails if the job is unknown or has finished.",
    after_help = "Examples:\n  \
                  meshwork signal 0192f0c4-7e2a-7c3b-9d41-5b6a8e1f2c3d approved --db jobs.db\n  \
                  meshwork signal --handler order order-7 paid '{\"cents\": 1200}' --id evt_81"
)]
pub(crate) struct SignalArgs {
    /// Id of the job, or with --handler its unique key
    job: String,

    /// Name of the signal
    name: String,

    /// Payload of the signal, as JSON
    #[arg(default_value = "null", allow_negative_numbers = true)]
    payload: String,

    /// Id of the signal. Sending the same id again has no effect
    #[arg(long, value_name = "TEXT")]
    id: Option<String>,

    /// Find the job by its unique key, among the jobs of this handler
    #[arg(long, value_name = "NAME")]
    handler: Option<HandlerName>,

    /// Tenant of the unique key. Defaults to `default`
    #[arg(long, value_name = "NAME", requires = "handler")]
    tenant: Option<Tenant>,

    #[command(flatten)]
    store: StoreArgs,
}

impl SignalArgs {
    fn receiver(&self) -> Result<Receiver, SignalError> {
        if let Some(handler) = self.handler.clone() {
            let tenant = self.tenant.clone().unwrap_or_else(Tenant::default_tenant);
            return Ok(Receiver::Holder { handler, tenant, unique: self.job.as_str().into() });
        }
        self.job.trim().parse().map(|job| Receiver::Job { job }).map_err(|_| {
            let job = excerpt(&self.job);
            SignalError::Invalid(format!(
                "{job:?} is not a job id; for a unique key, add --handler"
            ))
        })
    }
}

pub(crate) fn run_signal(args: &SignalArgs) -> ExitCode {
    database::ask(args.store.db.as_ref(), async |admin| {
        let payload: &RawValue = serde_json::from_str(&args.payload)
            .map_err(|e| format!("the payload is not JSON: {e}; a string needs double quotes"))?;
        let signal = SendSignal::untyped(args.receiver(), &args.name, &payload);
        let job = admin.signal(args.id.iter().fold(signal, SendSignal::id)).await?;
        output::out(&match args.store.json {
            true => json!({ "job": job }).to_string(),
            false => format!("signalled: {job}"),
        });
        Ok(ExitCode::SUCCESS)
    })
}
