//! Adapts handlers that return an error type of their own.

use std::any::Any;

use futures_util::future::{MapErr, TryFuture, TryFutureExt};

use super::error::JobError;
use super::signature::Function;

/// Wraps an async handler that returns `anyhow::Result`, or any other error that `?` converts to a
/// [`JobError`].
///
/// Such an error retries the job, and is stored with its causes. A `JobError` inside an
/// `anyhow::Error` keeps its kind, so a permanent error stays permanent and a snooze uses no attempt.
/// Formatting it into a new message, as in `bail!("{error}")`, loses the kind. For other error
/// types, convert it with [`JobError::into_std`].
///
/// # Examples
///
/// ```
/// use anyhow::Context;
/// use meshwork::{AnyError, prelude::*};
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Import(String);
/// # impl Job for Import { const NAME: &'static str = "import"; type Output = u64; }
///
/// async fn import(Import(path): Import) -> anyhow::Result<u64> {
///     anyhow::ensure!(!path.is_empty(), JobError::permanent("no path"));
///     Ok(std::fs::metadata(&path).context("cannot read the upload")?.len())
/// }
///
/// let node = Mesh::builder("worker-1").job(AnyError(import));
/// ```
#[doc(alias = "anyhow", alias = "eyre")]
#[derive(Clone, Copy, Debug)]
pub struct AnyError<F>(pub F);

impl<J, Args, F> Function<J, Args> for AnyError<F>
where
    F: Function<J, Args>,
    F::Returned: TryFuture<Error: Into<JobError> + 'static>,
{
    type Returned = MapErr<F::Returned, fn(<F::Returned as TryFuture>::Error) -> JobError>;

    fn apply(&self, job: J, arguments: Args) -> Self::Returned {
        self.0.apply(job, arguments).map_err(convert)
    }
}

fn convert<E: Into<JobError> + 'static>(error: E) -> JobError {
    let error: Box<dyn Any> = Box::new(error);
    match error.downcast::<anyhow::Error>() {
        Ok(error) => JobError::from_anyhow(*error),
        Err(other) => E::into(*other.downcast::<E>().expect("it was boxed as this type")),
    }
}
