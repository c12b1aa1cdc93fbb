//! The `use-service` action, which passes the request to a service.

use super::{ActionSpec, Error, REQUEST, act, action};
use crate::module;
use crate::rule::Verdict;
use crate::service::Choice;

pub(super) const ROWS: &[ActionSpec] = &[action("use-service", REQUEST, |build| {
    let service = match build.text(0)? {
        "prometheus-exporter" => Choice::Exporter,
        name => match module::rows(|module| module.services).find(|spec| spec.name == name) {
            Some(spec) => Choice::Own((spec.build)(build.context)?),
            None => return Err(Error::Text(format!("the service '{name}' is not supported by lb yet"))),
        },
    };
    act(service, |service, _| Verdict::Service(service.clone()))
})];
