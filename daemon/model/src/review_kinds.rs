//! Descriptors of the authentication and authorization review kinds, which are never stored.

use super::kinds::Scope;
use super::schema::{Describe, describe};
use k8s_openapi::api::authentication::v1::{SelfSubjectReview, TokenReview};
use k8s_openapi::api::authorization::v1::{
    LocalSubjectAccessReview, SelfSubjectAccessReview, SelfSubjectRulesReview, SubjectAccessReview,
};

/// The API version of all review kinds.
pub const VERSION: &str = "v1";

/// One kind of question.
pub struct Review {
    /// The API group, such as `authorization.k8s.io`.
    pub group: &'static str,
    /// As in an object's `kind`: `TokenReview`.
    pub kind: &'static str,
    /// The resource's name in URLs: `tokenreviews`.
    pub plural: &'static str,
    /// In lower case: `tokenreview`.
    pub singular: &'static str,
    /// Whether it is created in a namespace.
    pub scope: Scope,
    pub(crate) describe: Describe,
    /// Selects its handler.
    pub question: Question,
}

/// Selects the handler that answers a review.
#[derive(Clone, Copy)]
pub enum Question {
    /// SelfSubjectReview: who the caller is.
    SelfSubject,
    /// TokenReview: whom a token authenticates.
    Token,
    /// SelfSubjectAccessReview: whether the caller may do something.
    SelfAccess,
    /// SelfSubjectRulesReview: all that the caller may do in a namespace.
    SelfRules,
    /// SubjectAccessReview: whether a given user may do something.
    Access,
    /// LocalSubjectAccessReview: the same, within one namespace.
    LocalAccess,
}

/// The review kinds that the API serves.
pub static ALL: &[Review] = &[
    Review {
        group: "authentication.k8s.io",
        kind: "SelfSubjectReview",
        plural: "selfsubjectreviews",
        singular: "selfsubjectreview",
        scope: Scope::Cluster,
        describe: describe::<SelfSubjectReview>,
        question: Question::SelfSubject,
    },
    Review {
        group: "authentication.k8s.io",
        kind: "TokenReview",
        plural: "tokenreviews",
        singular: "tokenreview",
        scope: Scope::Cluster,
        describe: describe::<TokenReview>,
        question: Question::Token,
    },
    Review {
        group: "authorization.k8s.io",
        kind: "SelfSubjectAccessReview",
        plural: "selfsubjectaccessreviews",
        singular: "selfsubjectaccessreview",
        scope: Scope::Cluster,
        describe: describe::<SelfSubjectAccessReview>,
        question: Question::SelfAccess,
    },
    Review {
        group: "authorization.k8s.io",
        kind: "SelfSubjectRulesReview",
        plural: "selfsubjectrulesreviews",
        singular: "selfsubjectrulesreview",
        scope: Scope::Cluster,
        describe: describe::<SelfSubjectRulesReview>,
        question: Question::SelfRules,
    },
    Review {
        group: "authorization.k8s.io",
        kind: "SubjectAccessReview",
        plural: "subjectaccessreviews",
        singular: "subjectaccessreview",
        scope: Scope::Cluster,
        describe: describe::<SubjectAccessReview>,
        question: Question::Access,
    },
    Review {
        group: "authorization.k8s.io",
        kind: "LocalSubjectAccessReview",
        plural: "localsubjectaccessreviews",
        singular: "localsubjectaccessreview",
        scope: Scope::Namespaced,
        describe: describe::<LocalSubjectAccessReview>,
        question: Question::LocalAccess,
    },
];

impl Review {
    /// Where it is asked, as the router writes paths.
    pub fn route(&self) -> String {
        let inside = if self.scope == Scope::Namespaced { "namespaces/{namespace}/" } else { "" };
        format!("/apis/{}/{VERSION}/{inside}{}", self.group, self.plural)
    }
}
