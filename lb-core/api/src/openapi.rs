//! The OpenAPI document, generated from the routes.

use crate::message::{EVENTS, JSON};
use crate::route::{Body, Route, Scope};
use crate::shape::Shape::{Any, Integer, List, Name, Object, Text};
use crate::shape::{Shape, members};
use serde_json::{Value, json};

const ERROR: Shape = Object(&[("code!", Integer), ("message!", Text)]);
const PER_NODE: Shape = List(&Object(&[("node!", Text), ("status!", Integer), ("body", Any)]));

pub(crate) fn document() -> Value {
    let mut paths = json!({});
    for route in crate::routes::all() {
        paths[route.path()][route.method().to_lowercase()] = operation(route);
    }
    json!({
        "openapi": "3.1.0",
        "info": { "title": "lb", "version": env!("CARGO_PKG_VERSION") },
        "security": [{ "basic": [] }],
        "components": { "securitySchemes": { "basic": { "type": "http", "scheme": "basic" } } },
        "paths": paths,
    })
}

fn operation(route: &Route) -> Value {
    let path = route.path();
    let parameter = |place: &str, (name, shape, is_required): (&str, Shape, bool)| json!({ "in": place, "name": name, "required": is_required, "schema": shape.schema(true) });
    let in_path = path.split('/').filter_map(|segment| {
        Some(parameter("path", (segment.strip_prefix('{')?.strip_suffix('}')?, Text, true)))
    });
    let in_query = members(route.query)
        .chain((route.scope != Scope::Cluster).then_some(("node", Name, false)))
        .map(|member| parameter("query", member));

    let response =
        |description: &str, body| json!({ "description": description, "content": content(body, false) });
    let mut responses = json!({ "default": response("Failure", Body::Json(ERROR)) });
    for status in route.statuses {
        responses[status.to_string()] = response("Result", route.output);
    }
    if route.scope == Scope::Node {
        responses["207"] = response("Each node's response, with node=all", Body::Json(PER_NODE));
    }
    json!({
        "operationId": route.method().to_lowercase() + &path.replace(['{', '}'], "").replace(['/', '.'], "_"),
        "summary": route.summary,
        "description": format!("Needs the role {}.", route.role.name()),
        "parameters": Vec::from_iter(in_path.chain(in_query)),
        "requestBody": content(route.input, true).map(|content| json!({ "required": true, "content": content })),
        "responses": responses,
    })
}

fn content(body: Body, is_input: bool) -> Option<Value> {
    let (media_type, schema) = match body {
        Body::None => return None,
        Body::Json(shape) => (JSON, shape.schema(is_input)),
        // Tools apply this schema to each event.
        Body::Raw(EVENTS) => (EVENTS, Object(&[("data id", Text)]).schema(false)),
        Body::Raw(media_type) => (media_type, Text.schema(false)),
        Body::Upload => {
            let properties = json!({ "file_upload": { "type": "string", "format": "binary" } });
            (
                "multipart/form-data",
                json!({ "type": "object", "required": ["file_upload"], "properties": properties }),
            )
        }
    };
    Some(json!({ media_type: { "schema": schema } }))
}
