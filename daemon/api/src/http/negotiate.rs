//! In which form an answer is wanted: the `Accept` header.

use axum::http::{HeaderMap, header};
use gaggle_model::kinds::Kind;
use gaggle_model::status::ApiError;
use gaggle_model::table::{RowObject, partial};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

/// The forms in which objects can be had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Object,
    Table(RowObject),
    /// Metadata alone.
    Partial,
}

/// How answers can be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Media {
    Json,
    Yaml,
}

impl Media {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Yaml => "application/yaml",
        }
    }

    /// The one that a client wants, or JSON if there is none that it would take.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        accepted(headers, "", &[Self::Json, Self::Yaml]).map_or(Self::Json, |(media, _)| media)
    }

    fn is_meant_by(self, wanted: &str) -> bool {
        wanted == self.name() || (self == Self::Json && matches!(wanted, "application/*" | "*/*" | ""))
    }
}

/// The first medium and form that can be had, in the order in which the client names them, as Kubernetes does.
fn accepted(headers: &HeaderMap, include_object: &str, offered: &[Media]) -> Option<(Media, Form)> {
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or("*/*");
    accept.split(',').find_map(|wanted| {
        let mut parts = wanted.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let media = offered.iter().copied().find(|media| media.is_meant_by(name))?;
        let form = match parts.find_map(|part| part.strip_prefix("as=")) {
            None => Form::Object,
            Some("Table") => Form::Table(match include_object {
                "None" => RowObject::None,
                "Object" => RowObject::Object,
                _ => RowObject::Metadata,
            }),
            Some("PartialObjectMetadata" | "PartialObjectMetadataList") => Form::Partial,
            Some(_) => return None,
        };
        Some((media, form))
    })
}

impl Form {
    /// The form that a client wants.
    pub(crate) fn of(headers: &HeaderMap, include_object: &str) -> Result<Self, ApiError> {
        Self::among(headers, include_object, &[Media::Json, Media::Yaml])
    }

    /// The same for what is read line by line, or is there as JSON alone.
    pub(crate) fn of_json(headers: &HeaderMap, include_object: &str) -> Result<Self, ApiError> {
        Self::among(headers, include_object, &[Media::Json])
    }

    fn among(headers: &HeaderMap, include_object: &str, offered: &[Media]) -> Result<Self, ApiError> {
        accepted(headers, include_object, offered).map(|(_, form)| form).ok_or_else(|| {
            let names: Vec<&str> = offered.iter().map(|media| media.name()).collect();
            ApiError::not_acceptable(&names.join(", "))
        })
    }

    /// One object in this form.
    pub(crate) fn object(self, kind: &Kind, object: &Value, now: Timestamp) -> Value {
        match self {
            Self::Object => kind.shown(object).into_owned(),
            Self::Partial => partial(object),
            Self::Table(with) => {
                let revision = object.pointer("/metadata/resourceVersion").cloned().unwrap_or_default();
                kind.table([object], json!({"resourceVersion": revision}), with, now)
            }
        }
    }

    /// A list in this form; `metadata` is the list's.
    pub(crate) fn list<'a>(
        self,
        kind: &Kind,
        objects: impl IntoIterator<Item = &'a Value>,
        metadata: Value,
        now: Timestamp,
    ) -> Value {
        match self {
            Self::Table(with) => kind.table(objects, metadata, with, now),
            Self::Object => json!({
                "kind": kind.list, "apiVersion": kind.api_version(), "metadata": metadata,
                "items": objects.into_iter().map(|object| kind.shown(object).into_owned()).collect::<Vec<_>>(),
            }),
            Self::Partial => json!({
                "kind": "PartialObjectMetadataList", "apiVersion": "meta.k8s.io/v1", "metadata": metadata,
                "items": objects.into_iter().map(partial).collect::<Vec<_>>(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(accept: &str) -> Result<Form, ApiError> {
        let headers = HeaderMap::from_iter([(header::ACCEPT, accept.parse().unwrap())]);
        Form::of(&headers, "")
    }

    #[test]
    fn the_first_form_that_can_be_had_is_taken() {
        let kubectl = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
        assert_eq!(form(kubectl), Ok(Form::Table(RowObject::Metadata)));
        assert_eq!(form("application/vnd.kubernetes.protobuf,application/json"), Ok(Form::Object));
        assert_eq!(form("application/vnd.kubernetes.protobuf, */*"), Ok(Form::Object));
        let partial = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
        assert_eq!(form(partial), Ok(Form::Partial));
        assert_eq!(form("text/html").unwrap_err().code, 406);
        assert_eq!(form("application/json;as=Nonsense, application/yaml"), Ok(Form::Object));
        assert_eq!(Form::of(&HeaderMap::new(), ""), Ok(Form::Object));
    }

    #[test]
    fn yaml_is_written_only_for_who_would_rather_have_it_than_json() {
        let headers = |accept: &str| HeaderMap::from_iter([(header::ACCEPT, accept.parse().unwrap())]);
        let media = |accept: &str| Media::of(&headers(accept));
        assert_eq!(media("application/yaml"), Media::Yaml);
        assert_eq!(media("text/html, application/yaml;q=0.9, */*"), Media::Yaml);
        for json in ["application/json, application/yaml", "*/*", "text/html", "application/*"] {
            assert_eq!(media(json), Media::Json, "{json}");
        }
        let lines = Form::of_json(&headers("application/yaml"), "").unwrap_err();
        assert_eq!(lines.message, "only the following media types are accepted: application/json");
    }
}
