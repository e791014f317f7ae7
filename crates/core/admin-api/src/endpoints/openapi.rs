//! Describes endpoints in OpenAPI. The schemas and their texts come from the Rust types.

use std::any::TypeId;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

use super::responses::{Failure, Stream};
use super::{Endpoint, ServedBy};

/// A description that endpoints are added to.
pub(super) struct Document {
    schemas: SchemaGenerator,
    paths: Value,
}

impl Default for Document {
    fn default() -> Self {
        let mut settings = SchemaSettings::draft2020_12();
        settings.definitions_path = "/components/schemas".into();
        Self {
            schemas: settings.into_generator(),
            paths: json!({}),
        }
    }
}

impl Document {
    pub(super) fn add<Q, B, R>(&mut self, endpoint: &Endpoint<Q, B, R>)
    where
        Q: JsonSchema,
        B: JsonSchema + serde::de::DeserializeOwned,
        R: JsonSchema + 'static,
    {
        let route = &endpoint.route;
        let success = if TypeId::of::<R>() == TypeId::of::<Stream>() {
            json!({ "application/octet-stream": {} })
        } else {
            self.content::<R>()
        };
        let description = match route.by {
            ServedBy::Leader => {
                "The leader responds. Another coordinator returns 503, and names the leader in the \
                header X-COORD-LEADER. A server passes the request on."
            }
            ServedBy::AnyCoordinator => "Each coordinator responds.",
            ServedBy::Gateway => "The gateway responds.",
        };
        let mut operation = json!({
            "operationId": route.name.to_lowercase(),
            "summary": route.summary.trim(),
            "description": format!("{description} It needs {}.", route.needs.holders()),
            "parameters": self.parameters::<Q>(),
            "responses": {
                "200": { "description": "Success.", "content": success },
                "default": { "$ref": "#/components/responses/Failure" },
            },
        });
        if !route.example.is_empty() {
            let mut content = self.content::<B>();
            let example = serde_json::from_str(route.example).expect("examples are JSON");
            content["application/json"]["example"] = example;
            let is_required = serde_json::from_str::<B>("null").is_err();
            operation["requestBody"] = json!({ "required": is_required, "content": content });
        }
        self.paths[route.path][route.method.as_str().to_lowercase()] = operation;
    }

    pub(super) fn finish(mut self) -> Value {
        let failure = self.content::<Failure>();
        json!({
            "openapi": "3.1.0",
            "info": {
                "title": "The admin API of kvfs",
                "version": "1",
                "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
            },
            "security": [{ "adminToken": [] }, { "sigV4": [] }],
            "paths": self.paths,
            "components": {
                "securitySchemes": {
                    "adminToken": { "type": "http", "scheme": "bearer" },
                    "sigV4": {
                        "type": "apiKey", "in": "header", "name": "Authorization",
                        "description": "Signature Version 4 for s3, with a signed body.",
                    },
                },
                "responses": { "Failure": { "description": "An error.", "content": failure } },
                "schemas": self.schemas.take_definitions(true),
            },
        })
    }

    fn content<T: JsonSchema>(&mut self) -> Value {
        json!({ "application/json": { "schema": self.schemas.subschema_for::<T>() } })
    }

    fn parameters<Q: JsonSchema>(&mut self) -> Vec<Value> {
        let query = Q::json_schema(&mut self.schemas).to_value();
        let required = query["required"].as_array().cloned().unwrap_or_default();
        let parameter = |(name, schema): (&String, &Value)| {
            let is_required = required.iter().any(|field| field == name);
            json!({ "name": name, "in": "query", "required": is_required, "schema": schema })
        };
        let fields = query["properties"].as_object().into_iter().flatten();
        fields.map(parameter).collect()
    }
}
