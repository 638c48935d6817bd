//! The names by which a pod has its node save installed packages as an image. Pure.
//!
//! The node names the image after the pod's UID, so no pod can replace another's.

/// A label with the value `true`, on the nodes that have the installers and save environments.
pub const BUILDER_LABEL: &str = "gaggle.dev/builds-environments";
/// An annotation with the value `true`. Once the pod's container `main` has succeeded, its node saves that container's
/// image, with [`DIRECTORY`] and [`VARIABLES_FILE`] applied, as [`image_name`].
pub const SAVE: &str = "gaggle.dev/save-environment";
/// The only files of the container that reach the image.
pub const DIRECTORY: &str = "/gaggle-env";
/// The image's further variables, as lines of `NAME=VALUE`.
pub const VARIABLES_FILE: &str = "/gaggle-env/.variables";
/// A shell, common tools and the C library. Each node makes it from its own files.
pub const BASE_IMAGE: &str = "gaggle.internal/base:1";
/// [`BASE_IMAGE`] with uv and micromamba in `/installers`.
pub const INSTALLERS_IMAGE: &str = "gaggle.internal/installers:1";

pub(crate) const SAVED_PREFIX: &str = "gaggle.internal/env/";

/// The image that is saved from a pod.
pub fn image_name(namespace: &str, pod_uid: &str) -> String {
    format!("{SAVED_PREFIX}{namespace}:{pod_uid}")
}

/// Whether an image was saved from a pod. No registry has such an image.
pub fn is_saved(image: &str) -> bool {
    image.starts_with(SAVED_PREFIX)
}
