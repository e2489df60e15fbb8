//! Calls the HTTP API of a node.

use meshwork::JobId;
use meshwork::prelude::*;
use meshwork::web::{Access, Dashboard, Listener, Serving, serve};
use serde_json::{Value, json};

use super::{CRON, Change, Interface, decode, json_form};
use crate::http;
use crate::workload::{Echo, Note, Page};

pub(crate) struct Http(Serving);

impl Http {
    pub(crate) fn serve(mesh: &Mesh) -> Self {
        let access = Access::token(http::TOKEN).expect("a valid token");
        let listener = Listener::bind("127.0.0.1:0", &access).expect("a free port");
        let dashboard = Dashboard::new(mesh, access).expect("a dashboard");
        Self(serve(&dashboard, listener).expect("a server"))
    }

    async fn get(&self, path: &str) -> Value {
        http::get(self.0.address(), path).await
    }

    async fn post_job<J: Job>(&self, query: &str, job: Enqueue<J>) -> Value {
        let request = format!("POST /api/v1/jobs{query}");
        let response = http::text(self.0.address(), &request, &json_form(job)).await;
        serde_json::from_str(&response).expect("JSON")
    }
}

impl Interface for Http {
    async fn enqueue(&self, job: Enqueue<Echo>) -> Option<JobId> {
        Some(decode(&self.post_job("", job).await["id"]))
    }

    async fn call<J: Job>(&self, job: Enqueue<J>) -> Option<J::Output> {
        Some(decode(&self.post_job("?wait_s=60", job).await["result"]))
    }

    async fn signal(&self, flow: JobId, note: Note) -> Option<()> {
        let body = json!({ "job": flow, "signal": Note::NAME, "payload": note });
        http::post(self.0.address(), "signals", &body).await;
        Some(())
    }

    async fn actor_state(&self, key: &str) -> Option<Page> {
        Some(decode(&self.get(&format!("actors/{}/{key}", Page::NAME)).await["actor"]["state"]))
    }

    async fn output(&self, job: JobId) -> Option<Vec<usize>> {
        let request = format!("GET /api/v1/jobs/{job}/events");
        let events = http::text(self.0.address(), &request, "").await;
        let data = events.lines().filter_map(|line| line.strip_prefix("data: "));
        let data = data.map(|json| serde_json::from_str::<Value>(json).expect("JSON"));
        Some(data.filter_map(|event| event.get("value").map(decode)).collect())
    }

    async fn result_in_details(&self, job: JobId) -> Option<String> {
        Some(self.get(&format!("jobs/{job}")).await["result"].to_string())
    }

    async fn newest(&self, tenant: &str, max: usize) -> Option<Vec<JobId>> {
        let path = format!("jobs?tenant={tenant}&top_level=true&newest_first=true&limit={max}");
        let page = self.get(&path).await;
        Some(page["jobs"].as_array().expect("jobs").iter().map(|job| decode(&job["id"])).collect())
    }

    async fn change(&self, action: Change, jobs: &[JobId]) -> Option<usize> {
        let mut body = match action {
            Change::Cancel => json!({ "action": "cancel" }),
            Change::Retry => json!({ "action": "retry" }),
            Change::Update => {
                json!({ "action": "update", "set": { "priority": Change::PRIORITY } })
            }
        };
        body["ids"] = json!(jobs);
        Some(decode(&http::post(self.0.address(), "jobs/bulk", &body).await["changed"]))
    }

    async fn add_schedule(&self, tenant: &str, job: Echo) -> Option<()> {
        let job = json!({ "handler": Echo::NAME, "arguments": job, "tenant": tenant });
        let body = json!({ "cron": CRON, "job": job }).to_string();
        http::text(self.0.address(), "PUT /api/v1/schedules/leap", &body).await;
        Some(())
    }

    async fn count_schedules(&self, tenant: &str) -> Option<usize> {
        let page = self.get(&format!("schedules?tenant={tenant}")).await;
        Some(page["schedules"].as_array().expect("schedules").len())
    }
}
