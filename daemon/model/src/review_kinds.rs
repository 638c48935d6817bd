//! Descriptors of the authentication and authorization review kinds, which are never stored.

use super::kinds::{Scope, TypeScope};
use super::schema::{Describe, describe};
use k8s_openapi::Resource;
use k8s_openapi::api::authentication::v1::{SelfSubjectReview, TokenReview};
use k8s_openapi::api::authorization::v1::{
    LocalSubjectAccessReview, SelfSubjectAccessReview, SelfSubjectRulesReview, SubjectAccessReview,
};
use k8s_openapi::schemars::JsonSchema;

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
    Review::of::<SelfSubjectReview>("selfsubjectreview", Question::SelfSubject),
    Review::of::<TokenReview>("tokenreview", Question::Token),
    Review::of::<SelfSubjectAccessReview>("selfsubjectaccessreview", Question::SelfAccess),
    Review::of::<SelfSubjectRulesReview>("selfsubjectrulesreview", Question::SelfRules),
    Review::of::<SubjectAccessReview>("subjectaccessreview", Question::Access),
    Review::of::<LocalSubjectAccessReview>("localsubjectaccessreview", Question::LocalAccess),
];

impl Review {
    const fn of<T: Resource<Scope: TypeScope> + JsonSchema>(
        singular: &'static str,
        question: Question,
    ) -> Self {
        Self {
            group: T::GROUP,
            kind: T::KIND,
            plural: T::URL_PATH_SEGMENT,
            singular,
            scope: <T::Scope as TypeScope>::SCOPE,
            describe: describe::<T>,
            question,
        }
    }

    /// Where it is asked, as the router writes paths.
    pub fn route(&self) -> String {
        let inside = if self.scope == Scope::Namespaced { "namespaces/{namespace}/" } else { "" };
        format!("/apis/{}/{VERSION}/{inside}{}", self.group, self.plural)
    }
}
