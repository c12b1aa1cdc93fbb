//! The `use-service` action, which passes the request or TCP session to a service.

use crate::model::module;
use crate::model::rule::action::{ActionBuilder, ActionSpec, Error, act, action};
use crate::model::rule::{Kind, Verdict};
use crate::model::service::Choice;

pub(super) const ROWS: &[ActionSpec] =
    &[action("use-service", &[Kind::TcpContent, Kind::HttpRequest], |build| {
        act(find(build)?, |service, _| Verdict::Service(service.clone()))
    })];

fn find(build: &mut ActionBuilder<'_, '_>) -> Result<Choice, Error> {
    let name = build.text(0)?;
    build.context.service_userlist = build.bytes(1).ok().map(|name| name.display().to_owned());

    let mut scripted = module::all().iter().filter_map(|module| module.scripted.as_ref());
    if let Some(service) = scripted.find_map(|hooks| (hooks.service)(name, build.kind, build.context)) {
        return Ok(Choice::Own(service?));
    }

    if build.kind != Kind::HttpRequest {
        return Err(format!("the service '{name}' needs an 'http-request' rule").into());
    }
    match module::rows(|module| module.services).find(|spec| spec.name == name) {
        Some(spec) => Ok(Choice::Own((spec.build)(build.context)?)),
        None if name == "prometheus-exporter" => Ok(Choice::Exporter),
        None => Err(format!("'{name}' unknown service name").into()),
    }
}
