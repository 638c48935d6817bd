//! A container's user, and the checks on it. (Kubernetes, "Configure a Security Context for a Pod or Container".)

use super::SpecError;
use crate::identity::PodId;
use k8s_openapi::api::core::v1::{Container, PodSecurityContext, SecurityContext};

/// The settings to apply to the image's user, when the pod specifies none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ImageUser {
    non_root: bool,
    group: Option<i64>,
    /// For messages.
    whose: String,
}

impl ImageUser {
    /// The container's user in the engine's format; `None` keeps the image's. `user` is the image's `USER`, empty for root.
    pub(crate) fn settle(&self, user: &str) -> Result<Option<String>, SpecError> {
        let user = user.split(':').next().unwrap_or_default();
        let uid = if user.is_empty() { Some(0) } else { user.parse::<i64>().ok() };
        let whose = &self.whose;
        match uid {
            Some(0) if self.non_root => Err(SpecError::Invalid(format!(
                "container has runAsNonRoot and image will run as root ({whose})"
            ))),
            None if self.non_root => Err(SpecError::Invalid(format!(
                "container has runAsNonRoot and image has non-numeric user ({user}), cannot verify user is non-root \
                 ({whose})"
            ))),
            // With only a group, the engine would drop the image's user and use root.
            _ => Ok(self.group.map(|group| match uid {
                Some(uid) => format!("{uid}:{group}"),
                None => format!("{user}:{group}"),
            })),
        }
    }
}

/// The user that the pod specifies, in the engine's format, and what still depends on the image.
pub(crate) fn run_as(
    id: &PodId,
    pod: Option<&PodSecurityContext>,
    container: &Container,
) -> Result<(Option<String>, Option<ImageUser>), SpecError> {
    let none = SecurityContext::default();
    let own = container.security_context.as_ref().unwrap_or(&none);
    let user = own.run_as_user.or_else(|| pod?.run_as_user);
    let group = own.run_as_group.or_else(|| pod?.run_as_group);
    let non_root = own.run_as_non_root.or_else(|| pod?.run_as_non_root) == Some(true);
    let whose = format!("pod: \"{}_{}({})\", container: {}", id.name, id.namespace, id.uid, container.name);
    match (user, group) {
        (Some(0), _) if non_root => {
            Err(SpecError::Invalid(format!("container's runAsUser breaks non-root policy ({whose})")))
        }
        (Some(user), Some(group)) => Ok((Some(format!("{user}:{group}")), None)),
        (Some(user), None) => Ok((Some(user.to_string()), None)),
        (None, None) if !non_root => Ok((None, None)),
        (None, group) => Ok((None, Some(ImageUser { non_root, group, whose }))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn run_as(pod: Value, own: Value) -> Result<(Option<String>, Option<ImageUser>), SpecError> {
        let id = PodId { namespace: "lab".into(), name: "web".into(), uid: "u".into() };
        let pod: PodSecurityContext = serde_json::from_value(pod).unwrap();
        let container = json!({"name": "main", "image": "app:1", "securityContext": own});
        super::run_as(&id, Some(&pod), &serde_json::from_value(container).unwrap())
    }

    #[test]
    fn nothing_runs_as_root_that_must_not() {
        let whose = "(pod: \"web_lab(u)\", container: main)";
        let explicit =
            run_as(json!({"runAsNonRoot": true}), json!({"runAsUser": 0})).unwrap_err().to_string();
        assert_eq!(explicit, format!("container's runAsUser breaks non-root policy {whose}"));
        let (user, image) = run_as(json!({"runAsNonRoot": true}), json!({})).unwrap();
        let (None, Some(image)) = (user, image) else { panic!("only the image can tell") };
        for (user, allowed) in
            [("1000", true), ("1000:0", true), ("", false), ("0", false), ("0:1000", false)]
        {
            assert_eq!(image.settle(user).is_ok(), allowed, "{user:?}");
        }
        let root = image.settle("").unwrap_err().to_string();
        assert_eq!(root, format!("container has runAsNonRoot and image will run as root {whose}"));
        let named = image.settle("web:web").unwrap_err().to_string();
        let cannot =
            "container has runAsNonRoot and image has non-numeric user (web), cannot verify user is non-root";
        assert_eq!(named, format!("{cannot} {whose}"));
        // A container may say otherwise than its pod, and a user that is named needs no look at the image.
        assert_eq!(run_as(json!({"runAsNonRoot": true}), json!({"runAsNonRoot": false})), Ok((None, None)));
        let known = run_as(json!({"runAsNonRoot": true, "runAsUser": 7}), json!({"runAsGroup": 8}));
        assert_eq!(known, Ok((Some("7:8".into()), None)));
    }

    #[test]
    fn a_group_alone_leaves_the_user_that_the_image_names() {
        let (user, image) = run_as(json!({"runAsGroup": 3000}), json!({})).unwrap();
        let image = image.unwrap();
        assert_eq!(user, None);
        for (of_image, settled) in [("1000:5", "1000:3000"), ("web", "web:3000"), ("", "0:3000")] {
            assert_eq!(image.settle(of_image).unwrap().as_deref(), Some(settled));
        }
    }
}
