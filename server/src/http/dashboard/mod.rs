//! The dashboard: a page about the whole cluster, and its data as JSON. See `docs/reference/http-api.md`.
//!
//! Everything is read-only. All viewers share the answers of the nodes, which are asked at most once a second.

mod history;
mod keys;
mod login;
mod shared_answers;
mod status;

use std::sync::Arc;
use std::time::Duration;

use base::unix_ms;
use cluster::Connections;
use cluster::overview::ClusterView;
use hyper::http::request::Parts;

use self::shared_answers::SharedAnswers;
use super::Answer;
use crate::admin_service;
use crate::node::Node;

/// How long viewers get the same answers of the nodes.
const VIEW_AGE_MAX: Duration = Duration::from_secs(1);
/// The same for the history, which hardly changes.
const HISTORY_AGE_MAX: Duration = Duration::from_secs(10);

/// The files of the page: path, type and content.
const FILES: [(&str, &str, &str); 17] = [
    ("/", "text/html; charset=utf-8", include_str!("index.html")),
    ("/dashboard.css", "text/css; charset=utf-8", include_str!("dashboard.css")),
    ("/dashboard/bars.js", JAVASCRIPT, include_str!("bars.js")),
    ("/dashboard/chart.js", JAVASCRIPT, include_str!("chart.js")),
    ("/dashboard/elements.js", JAVASCRIPT, include_str!("elements.js")),
    ("/dashboard/format.js", JAVASCRIPT, include_str!("format.js")),
    ("/dashboard/health.js", JAVASCRIPT, include_str!("health.js")),
    ("/dashboard/keys.js", JAVASCRIPT, include_str!("keys.js")),
    ("/dashboard/machines.js", JAVASCRIPT, include_str!("machines.js")),
    ("/dashboard/main.js", JAVASCRIPT, include_str!("main.js")),
    ("/dashboard/overview.js", JAVASCRIPT, include_str!("overview.js")),
    ("/dashboard/poll.js", JAVASCRIPT, include_str!("poll.js")),
    ("/dashboard/ring.js", JAVASCRIPT, include_str!("ring.js")),
    ("/dashboard/scale.js", JAVASCRIPT, include_str!("scale.js")),
    ("/dashboard/shards.js", JAVASCRIPT, include_str!("shards.js")),
    ("/dashboard/summary.js", JAVASCRIPT, include_str!("summary.js")),
    ("/dashboard/traffic.js", JAVASCRIPT, include_str!("traffic.js")),
];
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

/// Answers requests for the dashboard.
#[derive(Default)]
pub(super) struct Dashboard {
    nodes: Connections,
    views: SharedAnswers<(), Arc<ClusterView>>,
    histories: SharedAnswers<u32, Arc<str>>,
}

impl Dashboard {
    /// `node` asks the others.
    pub(super) async fn answer(self: &Arc<Self>, node: &Arc<Node>, request: &Parts) -> Answer {
        if let Some((_, content_type, text)) =
            FILES.iter().find(|(path, ..)| *path == request.uri.path())
        {
            return Answer { content_type, ..Answer::plain(200, *text) };
        }
        match request.uri.path() {
            "/status.json" => json(status::json(node, &*self.view(node).await)),
            "/history.json" => match history::hours(request.uri.query().unwrap_or_default()) {
                Ok(hours) => json(self.history(node, hours).await.to_string()),
                Err(why) => Answer::plain(400, why),
            },
            "/keys.json" => match login::check(node, &request.headers) {
                Ok(()) => json(keys::json(&*self.view(node).await)),
                Err(why) => Answer::plain(401, why),
            },
            _ => Answer::plain(404, "there are /, /metrics, /healthz and /readyz\n"),
        }
    }

    async fn view(&self, node: &Arc<Node>) -> Arc<ClusterView> {
        let (node, nodes) = (node.clone(), self.nodes.clone());
        let ask = async move {
            let (node, nodes) = (&node, &nodes);
            let (topology, wire) = (admin_service::topology(node), node.router.peers().wire());
            let own =
                (admin_service::status(node, 0).await, admin_service::measurements(node, false));
            Arc::new(ClusterView::of(topology, nodes, &wire, Some(&own), unix_ms).await)
        };
        self.views.get((), VIEW_AGE_MAX, ask).await
    }

    async fn history(self: &Arc<Self>, node: &Arc<Node>, hours: u32) -> Arc<str> {
        let (dashboard, node) = (self.clone(), node.clone());
        let ask = async move {
            let view = dashboard.view(&node).await;
            history::json(&node, &dashboard.nodes, &view, hours).await.into()
        };
        self.histories.get(hours, HISTORY_AGE_MAX, ask).await
    }
}

fn json(text: String) -> Answer {
    Answer { content_type: "application/json", ..Answer::plain(200, text) }
}
