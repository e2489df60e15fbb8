//! Implements `meshwork signal`.

use std::process::ExitCode;

use clap::Args;
use meshwork_actors::jobs::detached::Placer;
use meshwork_protocol::store::Leases;
use meshwork_protocol::store::flows::signals::Receiver;
use meshwork_protocol::store::limits::rules::excerpt;
use serde_json::json;
use serde_json::value::RawValue;

use crate::cli::command::or_running_tenant;
use crate::cli::database::PayloadKeyArgs;
use crate::cli::database::{self, Fallible};
use crate::cli::jobs::args::StoreArgs;
use crate::cli::output;
use crate::jobs::{HandlerName, UntypedEnqueue};
use crate::{SendSignal, SignalError, Tenant};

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

    /// If no unfinished job has the unique key, start one with these arguments, as JSON
    #[arg(long, value_name = "ARGUMENTS", requires = "handler", allow_negative_numbers = true)]
    start: Option<String>,

    #[command(flatten)]
    store: StoreArgs,

    #[command(flatten)]
    keys: PayloadKeyArgs,
}

impl SignalArgs {
    fn job_to_start(&self) -> Fallible<Option<UntypedEnqueue>> {
        let (Some(arguments), Receiver::Holder { handler, tenant, unique }) =
            (&self.start, self.receiver()?)
        else {
            return Ok(None);
        };
        let arguments: &RawValue = serde_json::from_str(arguments)
            .map_err(|e| format!("--start is not JSON: {e}; a string needs double quotes"))?;
        let mut job = UntypedEnqueue::new(handler.as_str(), arguments)?;
        (job.tenant, job.unique) = (tenant, Some(unique));
        Ok(Some(job))
    }

    fn receiver(&self) -> Result<Receiver, SignalError> {
        if let Some(handler) = self.handler.clone() {
            let tenant = or_running_tenant(self.tenant.clone()).map_err(SignalError::Invalid)?;
            let tenant = tenant.unwrap_or_else(Tenant::default_tenant);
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
    database::with_admin(args.keys.on(args.store.db.as_ref()), async |admin| {
        let payload: &RawValue = serde_json::from_str(&args.payload)
            .map_err(|e| format!("the payload is not JSON: {e}; a string needs double quotes"))?;
        let signal = SendSignal::untyped(args.receiver(), &args.name, &payload);
        let signal = args.id.iter().fold(signal, SendSignal::id);
        let job = match args.job_to_start()? {
            Some(job) => {
                let job = Placer::new(admin.store().call(Leases).await?).place(job)?;
                admin.signal_or_start(signal, job).await?
            }
            None => admin.signal(signal).await?,
        };
        output::out(&match args.store.json {
            true => json!({ "job": job }).to_string(),
            false => format!("signalled: {job}"),
        });
        Ok(ExitCode::SUCCESS)
    })
}
