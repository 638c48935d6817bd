//! The fields that selectors may name: what each is called is not always where it stands.

use serde_json::Value;
use std::borrow::Cow;

/// A field as the table has it: its label, where its value is read (JSON pointers, of which the first that leads to one
/// counts), and what it is taken for where none does.
pub(crate) type Selectable = (&'static str, &'static [&'static str], &'static str);

/// Those of pods. What controllers made may lack what the API would have filled in.
pub(super) const POD: &[Selectable] = &[
    ("spec.nodeName", &["/spec/nodeName"], ""),
    // As old clients call it.
    ("spec.host", &["/spec/nodeName"], ""),
    ("spec.restartPolicy", &["/spec/restartPolicy"], "Always"),
    ("spec.schedulerName", &["/spec/schedulerName"], "default-scheduler"),
    ("spec.serviceAccountName", &["/spec/serviceAccountName"], "default"),
    ("spec.hostNetwork", &["/spec/hostNetwork"], "false"),
    ("status.phase", &["/status/phase"], "Pending"),
    ("status.podIP", &["/status/podIP"], ""),
    ("status.podIPs", &["/status/podIP"], ""),
    ("status.nominatedNodeName", &["/status/nominatedNodeName"], ""),
];

/// Those of Events. Who notes one by the newer interface names itself only as the one that reports.
pub(super) const EVENT: &[Selectable] = &[
    ("involvedObject.kind", &["/involvedObject/kind"], ""),
    ("involvedObject.namespace", &["/involvedObject/namespace"], ""),
    ("involvedObject.name", &["/involvedObject/name"], ""),
    ("involvedObject.uid", &["/involvedObject/uid"], ""),
    ("involvedObject.apiVersion", &["/involvedObject/apiVersion"], ""),
    ("involvedObject.resourceVersion", &["/involvedObject/resourceVersion"], ""),
    ("involvedObject.fieldPath", &["/involvedObject/fieldPath"], ""),
    ("reason", &["/reason"], ""),
    ("reportingComponent", &["/reportingComponent"], ""),
    ("source", &["/source/component", "/reportingComponent"], ""),
    ("type", &["/type"], ""),
];

/// The same by their names in `events.k8s.io/v1`, where they are read of what is kept.
pub(super) const EVENT_V1: &[Selectable] = &[
    ("regarding.kind", &["/involvedObject/kind"], ""),
    ("regarding.namespace", &["/involvedObject/namespace"], ""),
    ("regarding.name", &["/involvedObject/name"], ""),
    ("regarding.uid", &["/involvedObject/uid"], ""),
    ("regarding.apiVersion", &["/involvedObject/apiVersion"], ""),
    ("regarding.resourceVersion", &["/involvedObject/resourceVersion"], ""),
    ("regarding.fieldPath", &["/involvedObject/fieldPath"], ""),
    ("reason", &["/reason"], ""),
    ("reportingController", &["/reportingComponent"], ""),
    ("type", &["/type"], ""),
];

/// A field that selectors may name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    pub(crate) label: String,
    pointers: Vec<String>,
    absent: &'static str,
}

impl Field {
    /// One that is called by its path, `spec.color`, and is empty where there is none.
    pub(crate) fn at(path: &str) -> Self {
        let pointers = vec![format!("/{}", path.replace('.', "/"))];
        Self { label: path.to_owned(), pointers, absent: "" }
    }

    /// What an object says there, as selectors compare it.
    pub(crate) fn read<'a>(&self, object: &'a Value) -> Cow<'a, str> {
        let mut found = self.pointers.iter().filter_map(|pointer| match object.pointer(pointer)? {
            Value::String(text) if !text.is_empty() => Some(Cow::Borrowed(text.as_str())),
            Value::Bool(is) => Some(Cow::Owned(is.to_string())),
            Value::Number(number) => Some(Cow::Owned(number.to_string())),
            _ => None,
        });
        found.next().unwrap_or(Cow::Borrowed(self.absent))
    }
}

impl From<&Selectable> for Field {
    fn from((label, pointers, absent): &Selectable) -> Self {
        let pointers = pointers.iter().map(|pointer| (*pointer).to_owned()).collect();
        Self { label: (*label).to_owned(), pointers, absent: *absent }
    }
}
