//! The traits that describe a handler's signature.
//!
//! Each part of the signature has its own trait, so that a compiler error names the part that is wrong.
//! These traits cannot be named outside this crate.
#![allow(unreachable_pub, reason = "bounds of public implementations")]

use super::context::{DataType, FromAttempt, JobContext};
use super::error::JobError;

#[diagnostic::on_unimplemented(
    message = "this is not a job handler: expected a function that takes a job and up to five more arguments",
    note = "take every argument by value, as in `async fn send(job: SendMail, mailer: Data<Mailer>) -> Result<(), JobError>`"
)]
pub trait Function<J, Args> {
    type Returned;

    fn apply(&self, job: J, arguments: Args) -> Self::Returned;
}

/// The parameters of a handler that follow the job itself.
pub trait Arguments: Sized {
    fn needs() -> Vec<DataType>;

    fn extract(cx: &JobContext) -> Result<Self, JobError>;
}

macro_rules! signature {
    ($($arg:ident),*) => {
        #[allow(non_snake_case, reason = "a macro over the type parameters")]
        impl<F: Fn(J, $($arg),*) -> R, J, R, $($arg,)*> Function<J, ($($arg,)*)> for F {
            type Returned = R;

            fn apply(&self, job: J, ($($arg,)*): ($($arg,)*)) -> R {
                self(job, $($arg),*)
            }
        }

        impl<$($arg: FromAttempt,)*> Arguments for ($($arg,)*) {
            fn needs() -> Vec<DataType> {
                let needs: [Vec<DataType>; _] = [$($arg::needs(),)*];
                needs.concat()
            }

            fn extract(_cx: &JobContext) -> Result<Self, JobError> {
                Ok(($($arg::from_attempt(_cx)?,)*))
            }
        }
    };
}

signature!();
signature!(A);
signature!(A, B);
signature!(A, B, C);
signature!(A, B, C, D);
signature!(A, B, C, D, E);
