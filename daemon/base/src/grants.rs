//! What the API and `gaggle kubeconfig` share about people's roles.

use serde::{Deserialize, Serialize};

/// On a binding that `gaggle kubeconfig` made: whose it is.
pub const USER_ANNOTATION: &str = "gaggle.dev/user";
/// The route that tells any user which namespace to work in. Its query and its answer are a [`Home`].
pub const HOME: &str = "/gaggle/v1/home";

/// A user's default namespace.
#[derive(Debug, Serialize, Deserialize)]
pub struct Home {
    /// In the query, the kubeconfig's namespace; in the answer, the one to use.
    pub namespace: String,
}
