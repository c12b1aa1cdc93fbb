//! Receives a request and routes it to a [`Target`].

mod body;
mod detour;
mod fork;
mod headers;
mod receive;
mod refuse;
mod route;
mod screen;

pub(super) use body::FilteredUpload;
pub(super) use fork::Resumption;

use super::Stop;
use crate::model::filter::LocalResponse;
use crate::model::proxy::Backend;
use crate::model::service::Choice;
use std::sync::Arc;

/// The result of routing.
pub(super) enum Target {
    /// A server of this backend responds.
    Backend(Arc<Backend>),
    /// A service responds, such as the statistics page.
    Service(Choice),
    /// A filter has responded, such as the cache.
    Filter(LocalResponse),
    /// The frontend's cache has responded, after the backend has admitted the request.
    Stored(LocalResponse),
    Stop(Stop),
}

impl From<Stop> for Target {
    fn from(stop: Stop) -> Self {
        Self::Stop(stop)
    }
}
