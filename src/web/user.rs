//! The identity and role of a request's sender.

use serde::Serialize;

/// The permissions of a [`User`] on a dashboard and in its HTTP API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Role {
    /// May read everything, including `/metrics`, and change nothing.
    Viewer,
    /// May also enqueue, retry, cancel and delete jobs, change queues, limits and schedules, and drain
    /// nodes.
    Operator,
}

/// A user whom your application has authenticated. The hook of
/// [`Access::login`](crate::web::Access::login) returns it.
///
/// # Examples
///
/// ```
/// use meshwork::web::{Role, User};
///
/// let user = User::new("ada@shop.example", Role::Operator);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    name: String,
    role: Role,
}

impl User {
    /// Creates a user. The name is shown on the dashboard, and logged with each of the user's changes.
    pub fn new(name: impl Into<String>, role: Role) -> Self {
        Self { name: name.into(), role }
    }
}

/// The sender of a request, and how it was authenticated.
#[derive(Clone, Debug)]
pub(super) enum Principal {
    Token(Role),
    Login(User),
}

impl Principal {
    pub(super) fn role(&self) -> Role {
        match self {
            Self::Token(role) | Self::Login(User { role, .. }) => *role,
        }
    }

    pub(super) fn name(&self) -> Option<&str> {
        if let Self::Login(user) = self { Some(&user.name) } else { None }
    }

    /// Names the means of authentication, for the log.
    pub(super) fn via(&self) -> &'static str {
        match self {
            Self::Token(Role::Operator) => "token",
            Self::Token(Role::Viewer) => "read token",
            Self::Login(_) => "login",
        }
    }
}
