//! What a handler's signature consists of. Each part is a trait of its own, so that the compiler names the one that is
//! wrong; none can be named outside of this crate.
#![allow(unreachable_pub, reason = "bounds of public implementations")]

use super::{DataType, FromAttempt, JobContext, JobError};

#[diagnostic::on_unimplemented(
    message = "this is no handler: a handler is a function of a job, and of up to five further values",
    note = "write it as `async fn send(job: Send, mailer: Data<Mailer>) -> Result<(), JobError>`, with all arguments by value"
)]
pub trait Function<J, Args> {
    type Returned;

    fn apply(&self, job: J, arguments: Args) -> Self::Returned;
}

/// All that a handler takes after its job.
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
