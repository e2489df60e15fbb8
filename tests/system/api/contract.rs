//! Validates requests and responses against the OpenAPI file.

use std::collections::HashMap;
use std::sync::LazyLock;

use boon::{Compiler, SchemaIndex, Schemas};
use serde_json::{Map, Value, json};

pub(super) static CONTRACT: LazyLock<Contract> = LazyLock::new(Contract::read);

/// The HTTP statuses that the OpenAPI file covers with its `default` response.
const OTHER_STATUSES: [u16; 5] = [405, 408, 421, 429, 501];

pub(super) struct Contract {
    /// The documented routes, such as `GET /jobs/{id}`.
    pub(super) routes: Vec<String>,
    schemas: Schemas,
    /// The body schemas, keyed by route and by either the response status or the word `request`.
    bodies: HashMap<(String, String), SchemaIndex>,
}

impl Contract {
    fn read() -> Self {
        let original: Value =
            serde_json::from_str(include_str!("../../../src/web/api/openapi.json")).unwrap();
        let mut file = original.clone();
        close(&mut file, &original);
        let (mut routes, mut bodies) = (Vec::new(), Vec::new());
        for (path, operations) in file["paths"].as_object().unwrap() {
            for (method, operation) in operations.as_object().unwrap() {
                let route = format!("{} {path}", method.to_uppercase());
                let mut parts = operation["responses"].as_object().unwrap().clone();
                parts.extend(operation.get("requestBody").map(|it| ("request".into(), it.clone())));
                for (name, part) in parts {
                    let schema = &resolved(&part, &file)["content"]["application/json"]["schema"];
                    bodies.extend(
                        schema.is_object().then(|| ((route.clone(), name), schema.clone())),
                    );
                }
                routes.push(route);
            }
        }
        let numbered = bodies.iter().enumerate().map(|(n, (_, it))| (n.to_string(), it.clone()));
        file["$defs"] = numbered.collect::<Map<_, _>>().into();
        let (mut compiler, mut schemas) = (Compiler::new(), Schemas::new());
        compiler.enable_format_assertions();
        compiler.add_resource("file:///openapi.json", file).unwrap();
        let bodies = bodies.into_iter().enumerate().map(|(n, (key, _))| {
            let location = format!("file:///openapi.json#/$defs/{n}");
            (key, compiler.compile(&location, &mut schemas).unwrap())
        });
        let bodies = bodies.collect();
        Self { routes, schemas, bodies }
    }

    /// Panics unless the OpenAPI file allows this response to `request`, such as
    /// `GET /jobs?limit=1`. If the request succeeded, the file must also allow the body that was
    /// `sent`.
    pub(super) fn check(&self, request: &str, sent: &str, status: u16, body: &Value) {
        let (route, name) = match self.route_of(request) {
            Some(route) if !OTHER_STATUSES.contains(&status) => (route, status.to_string()),
            Some(route) => (route, "default".into()),
            None => {
                assert!(matches!(status, 404 | 405), "{request} is not described: {status}");
                ("GET /session", "default".into())
            }
        };
        self.validate(route, name, body);
        if status < 300 && !sent.is_empty() {
            let sent = serde_json::from_str(sent.trim_start_matches('\u{feff}')).unwrap();
            self.validate(route, "request".into(), &sent);
        }
    }

    fn validate(&self, route: &str, name: String, body: &Value) {
        let key = (route.to_owned(), name);
        let schema =
            self.bodies.get(&key).unwrap_or_else(|| panic!("{key:?} is not described: {body}"));
        if let Err(error) = self.schemas.validate(body, *schema) {
            panic!("{key:?}: {error:#}\n{body:#}");
        }
    }

    fn route_of(&self, request: &str) -> Option<&str> {
        let given: Vec<_> = request.split('?').next()?.split('/').collect();
        let matches = |route: &&String| {
            route.split('/').count() == given.len()
                && route
                    .split('/')
                    .zip(&given)
                    .all(|(it, given)| it == *given || it.starts_with('{'))
        };
        self.routes.iter().filter(matches).min_by_key(|it| it.contains('{')).map(String::as_str)
    }
}

/// Adds the query parameters without which a `GET` route is refused. `{id}` stands for a job's id.
pub(super) fn with_required_query(route: &str) -> String {
    route.replace("/jobs/lookup", "/jobs/lookup?ids={id}")
}

fn resolved<'a>(value: &'a Value, file: &'a Value) -> &'a Value {
    value["$ref"].as_str().map_or(value, |target| file.pointer(&target[1..]).unwrap())
}

/// Makes every schema reject fields that it does not describe. The published file allows such
/// fields, so that clients accept later versions.
fn close(value: &mut Value, file: &Value) {
    if let Some(parts) = value["allOf"].as_array() {
        let (mut properties, mut required) = (Map::new(), Vec::new());
        for part in parts.iter().map(|part| resolved(part, file)) {
            properties.extend(part["properties"].as_object().unwrap().clone());
            required.extend(part["required"].as_array().unwrap().clone());
        }
        *value = json!({ "type": "object", "properties": properties, "required": required });
    }
    if value.get("properties").is_some() {
        value["additionalProperties"] = false.into();
    }
    match value {
        Value::Object(fields) => fields.values_mut().for_each(|it| close(it, file)),
        Value::Array(items) => items.iter_mut().for_each(|it| close(it, file)),
        _ => {}
    }
}

#[test]
#[should_panic(expected = "additionalProperties")]
fn contract_check_rejects_a_field_that_the_openapi_file_does_not_describe() {
    let body = json!({ "done": "", "changed": true, "extra": 1 });
    CONTRACT.check("POST /queues/q/pause", "", 200, &body);
}
