//! The forms of names, labels and keys.

const LABEL_LENGTH: usize = 63;
const SUBDOMAIN_LENGTH: usize = 253;

/// RFC 1123 label: names of namespaces, containers, volumes.
pub(crate) fn label(name: &str) -> Result<(), String> {
    length(name, LABEL_LENGTH)?;
    if is_label(name) {
        return Ok(());
    }
    Err("a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start \
         and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is \
         '[a-z0-9]([-a-z0-9]*[a-z0-9])?')"
        .into())
}

/// RFC 1035 label: names of services, which become host names.
pub(crate) fn label_1035(name: &str) -> Result<(), String> {
    length(name, LABEL_LENGTH)?;
    if is_label(name) && name.starts_with(|c: char| c.is_ascii_lowercase()) {
        return Ok(());
    }
    Err("a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic \
         character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for \
         validation is '[a-z]([-a-z0-9]*[a-z0-9])?')"
        .into())
}

/// RFC 1123 subdomain: names of most objects.
pub(crate) fn subdomain(name: &str) -> Result<(), String> {
    length(name, SUBDOMAIN_LENGTH)?;
    if name.split('.').all(is_label) {
        return Ok(());
    }
    Err("a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and \
         must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is \
         '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
        .into())
}

/// Names of webhooks, which are somebody's: `check.example.com`.
pub(crate) fn qualified_domain(name: &str) -> Result<(), String> {
    subdomain(name)?;
    match name.split('.').count() {
        3.. => Ok(()),
        _ => Err("should be a domain with at least three segments separated by dots".into()),
    }
}

/// Names of controllers, which are somebody's: `example.com/ingress`.
pub(crate) fn domain_path(name: &str) -> Result<(), String> {
    match name.split_once('/') {
        Some((domain, path)) if !domain.is_empty() && !path.is_empty() => subdomain(domain),
        _ => Err("must be a domain-prefixed path (such as \"acme.io/foo\")".into()),
    }
}

/// Names of hosts, which may end with the root's dot.
pub(crate) fn host(name: &str) -> Result<(), String> {
    subdomain(name.strip_suffix('.').unwrap_or(name))
}

/// Names of CSI drivers.
pub(crate) fn driver(name: &str) -> Result<(), String> {
    subdomain(&name.to_lowercase())
}

/// Names that only have to fit a path: those of roles, such as `system:node`.
pub(crate) fn path_segment(name: &str) -> Result<(), String> {
    length(name, SUBDOMAIN_LENGTH)?;
    match name {
        "." => return Err("may not be '.'".into()),
        ".." => return Err("may not be '..'".into()),
        _ => {}
    }
    match name.chars().find(|c| matches!(c, '/' | '%')) {
        Some(c) => Err(format!("may not contain '{c}'")),
        None => Ok(()),
    }
}

pub(crate) fn label_value(value: &str) -> Result<(), String> {
    length(value, LABEL_LENGTH)?;
    if value.is_empty() || is_name_part(value) {
        return Ok(());
    }
    Err("a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must \
         start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used \
         for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')"
        .into())
}

/// Keys of labels and annotations: `name` or `example.com/name`.
pub(crate) fn qualified_name(key: &str) -> Result<(), String> {
    let name = match key.split_once('/') {
        Some((prefix, name)) => {
            if prefix.is_empty() {
                return Err("prefix part must be non-empty".into());
            }
            subdomain(prefix).map_err(|why| format!("prefix part {why}"))?;
            name
        }
        None => key,
    };
    if name.is_empty() {
        return Err("name part must be non-empty".into());
    }
    length(name, LABEL_LENGTH).map_err(|why| format!("name part {why}"))?;
    if is_name_part(name) {
        return Ok(());
    }
    Err("name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an \
         alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is \
         '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')"
        .into())
}

/// Keys of ConfigMaps and Secrets, which become file names.
pub(crate) fn data_key(key: &str) -> Result<(), String> {
    length(key, SUBDOMAIN_LENGTH)?;
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if key.is_empty() || !key.chars().all(plain) {
        return Err("a valid config key must consist of alphanumeric characters, '-', '_' or '.' (e.g. \
                    'key.name',  or 'KEY_NAME',  or 'key-name', regex used for validation is \
                    '[-._a-zA-Z0-9]+')"
            .into());
    }
    match key {
        "." => Err("must not be '.'".into()),
        ".." => Err("must not be '..'".into()),
        // Such names are a volume's own.
        key if key.starts_with("..") => Err("must not start with '..'".into()),
        _ => Ok(()),
    }
}

/// Names of environment variables: anything printable but `=`.
pub(crate) fn env_name(name: &str) -> Result<(), String> {
    if name.chars().all(|c| (' '..='~').contains(&c) && c != '=') {
        return Ok(());
    }
    Err("a valid environment variable name must consist only of printable ASCII characters other than '='"
        .into())
}

/// Names of ports, which are also those of services on the network.
pub(crate) fn port_name(name: &str) -> Result<(), String> {
    const LENGTH: usize = 15;
    length(name, LENGTH)?;
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let why = match () {
        () if name.is_empty() || !name.chars().all(plain) => {
            "must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)"
        }
        () if !name.contains(|c: char| c.is_ascii_lowercase()) => "must contain at least one letter (a-z)",
        () if name.contains("--") => "must not contain consecutive hyphens",
        () if name.starts_with('-') || name.ends_with('-') => "must not begin or end with a hyphen",
        () => return Ok(()),
    };
    Err(why.into())
}

/// Names of the kernel's settings, with dots or slashes.
pub(crate) fn sysctl(name: &str) -> Result<(), String> {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_part = |part: &str| {
        part.starts_with(plain) && part.ends_with(plain) && part.chars().all(|c| plain(c) || "-_".contains(c))
    };
    if name.len() <= SUBDOMAIN_LENGTH && name.split(['.', '/']).all(is_part) {
        return Ok(());
    }
    Err(format!(
        "must have at most {SUBDOMAIN_LENGTH} characters and match regex \
         ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"
    ))
}

fn length(text: &str, most: usize) -> Result<(), String> {
    if text.len() > most { Err(format!("must be no more than {most} characters")) } else { Ok(()) }
}

fn is_label(text: &str) -> bool {
    let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    text.starts_with(inner) && text.ends_with(inner) && text.chars().all(|c| inner(c) || c == '-')
}

fn is_name_part(text: &str) -> bool {
    let inner = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(inner)
        && text.ends_with(inner)
        && text.chars().all(|c| inner(c) || matches!(c, '-' | '_' | '.'))
}
