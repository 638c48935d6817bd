//! The namespace that a person's commands use. A new grant cannot rewrite their kubeconfigs on other computers.

use crate::access::{Attributes, Policy};
use crate::http::auth::User;
use crate::state::ApiState;
use axum::extract::{Query, State};
use axum::{Extension, Json};
use gaggle_base::grants::{Home, USER_ANNOTATION};
use k8s_openapi::api::rbac::v1::RoleBinding;

/// Answers with the kubeconfig's namespace, unless the user has no role there and has been granted another.
pub(crate) async fn answer(
    State(state): State<ApiState>,
    Extension(user): Extension<User>,
    Query(Home { namespace }): Query<Home>,
) -> Json<Home> {
    let granted = state.view.read(|store| {
        let policy = Policy(store);
        let has_role = policy.held(&user, &namespace).rules.len() > policy.held(&user, "").rules.len()
            || policy.decide(&user, &Attributes::object("list", "", "pods", &namespace, "")).is_allowed();
        let bindings = store.list_as::<RoleBinding>(None);
        let mut own = bindings.iter().map(|binding| &binding.metadata).filter(|metadata| {
            metadata.annotations.as_ref().and_then(|all| all.get(USER_ANNOTATION)) == Some(&user.name)
        });
        own.next().filter(|_| !has_role)?.namespace.clone()
    });
    Json(Home { namespace: granted.unwrap_or(namespace) })
}
