//! A statement with its parameters.
//!
//! The types of the parameters are known, so a statement can be sent unnamed. It then takes one round
//! trip and leaves nothing on the server. The plans of writes are cached inside the SQL functions, and
//! a read chooses its [`Planning`].

use std::borrow::Cow;

use tokio_postgres::types::{ToSql, Type};
use uuid::Uuid;

/// One of the store's own statements, with its parameters.
pub(super) struct Query<'a> {
    pub(super) sql: &'static str,
    pub(super) values: Vec<(Box<dyn ToSql + Send + Sync + 'a>, Type)>,
}

/// How often the server plans a read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Planning {
    /// For each request, with the values of its parameters.
    EachTime,
    /// Once per direct connection, without those values. This is for a query that takes longer to
    /// plan than to run. Its text must fix the indexes and the join order, because the plan may be
    /// made while the tables are empty.
    Once,
}

impl Query<'_> {
    /// Returns the parameters in the form that the driver takes.
    pub(super) fn parameters(&self) -> Vec<(&(dyn ToSql + Sync), Type)> {
        self.values.iter().map(|(value, of)| (&**value as _, of.clone())).collect()
    }

    /// Returns the values of the parameters, and their types.
    pub(super) fn split(&self) -> (Vec<&(dyn ToSql + Sync)>, Vec<Type>) {
        self.parameters().into_iter().unzip()
    }
}

/// Creates a [`Query`] from its SQL and its parameters.
macro_rules! query {
    ($sql:expr $(, $value:expr)* $(,)?) => {
        $crate::store::postgres::query::Query {
            sql: $sql,
            values: vec![$($crate::store::postgres::query::typed($value)),*],
        }
    };
}
pub(super) use query;

pub(super) fn typed<'a, T: SqlParameter + 'a>(
    value: T,
) -> (Box<dyn ToSql + Send + Sync + 'a>, Type) {
    (Box::new(value), T::TYPE)
}

/// A parameter whose SQL type follows from its Rust type.
pub(super) trait SqlParameter: ToSql + Send + Sync {
    const TYPE: Type;
    const ARRAY: Type;
}

macro_rules! typed {
    ($($rust:ty: $sql:ident, $array:ident;)*) => {
        $(impl SqlParameter for $rust {
            const TYPE: Type = Type::$sql;
            const ARRAY: Type = Type::$array;
        })*
    };
}

typed! {
    bool: BOOL, BOOL_ARRAY;
    i16: INT2, INT2_ARRAY;
    i32: INT4, INT4_ARRAY;
    i64: INT8, INT8_ARRAY;
    &str: TEXT, TEXT_ARRAY;
    String: TEXT, TEXT_ARRAY;
    Cow<'_, str>: TEXT, TEXT_ARRAY;
    Uuid: UUID, UUID_ARRAY;
    &[u8]: BYTEA, BYTEA_ARRAY;
}

impl<T: SqlParameter> SqlParameter for Option<T> {
    const TYPE: Type = T::TYPE;
    const ARRAY: Type = T::ARRAY;
}

impl<T: SqlParameter> SqlParameter for Vec<T> {
    const TYPE: Type = T::ARRAY;
    const ARRAY: Type = T::ARRAY;
}

impl<T: SqlParameter> SqlParameter for &[T] {
    const TYPE: Type = T::ARRAY;
    const ARRAY: Type = T::ARRAY;
}
