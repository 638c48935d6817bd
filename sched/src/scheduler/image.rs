//! What an image is called: one name for all the ways to write it.

/// An image's name as Docker lists it: without the default registry, and with a digest or else a tag.
pub fn familiar(image: &str) -> String {
    let name = image.strip_prefix("docker.io/").or_else(|| image.strip_prefix("index.docker.io/"));
    let name = name.map_or(image, |name| name.strip_prefix("library/").unwrap_or(name));
    if name.starts_with("sha256:") {
        return name.to_owned();
    }
    match name.split_once('@') {
        // A digest makes the tag irrelevant.
        Some((_, digest)) => format!("{}@{digest}", repository(name)),
        None if repository(name) != name => name.to_owned(),
        None => format!("{name}:latest"),
    }
}

/// An image's name without its tag and digest.
pub fn repository(image: &str) -> &str {
    let name = image.split_once('@').map_or(image, |(name, _)| name);
    // A colon before a slash is that of a registry's port.
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(repository, _)| repository)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_has_one_name_however_it_is_written() {
        for (written, listed) in [
            ("busybox", "busybox:latest"),
            ("docker.io/library/busybox:1", "busybox:1"),
            ("index.docker.io/team/app", "team/app:latest"),
            ("lab:5000/app", "lab:5000/app:latest"),
            ("lab:5000/app:2", "lab:5000/app:2"),
            ("nginx@sha256:00", "nginx@sha256:00"),
            ("nginx:1.25@sha256:00", "nginx@sha256:00"),
            ("lab:5000/app:2@sha256:00", "lab:5000/app@sha256:00"),
            ("lab:5000/app@sha256:00", "lab:5000/app@sha256:00"),
            ("sha256:00", "sha256:00"),
        ] {
            assert_eq!(familiar(written), listed, "{written}");
            assert_eq!(familiar(listed), listed);
        }
    }

    #[test]
    fn a_port_is_no_tag() {
        for image in ["r:5000/a", "r:5000/a:1", "r:5000/a:1@sha256:2", "r:5000/a@sha256:2"] {
            assert_eq!(repository(image), "r:5000/a");
        }
    }
}
