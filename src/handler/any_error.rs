//! Adapts handlers that return an error type of their own.

use futures_util::future::{ErrInto, TryFuture, TryFutureExt};

use super::JobError;
use super::signature::Function;

/// Wraps an async handler that returns `anyhow::Result`, or any other error that `?` converts to a
/// [`JobError`].
///
/// Such an error retries the job, and is stored with its causes. To pass on a `JobError`, such as a
/// permanent one or that of a step, convert it with [`JobError::into_std`].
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
///     anyhow::ensure!(!path.is_empty(), JobError::permanent("no path").into_std());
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
    F::Returned: TryFuture<Error: Into<JobError>>,
{
    type Returned = ErrInto<F::Returned, JobError>;

    fn apply(&self, job: J, arguments: Args) -> Self::Returned {
        self.0.apply(job, arguments).err_into()
    }
}
